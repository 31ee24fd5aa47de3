# The tests that run for hours or in a real account, and the benchmarks. In the top folder, run `make -f tests/Makefile TARGET`.

ifeq ($(wildcard pyproject.toml),)
$(error run `make -f tests/Makefile TARGET` in the top folder)
endif
include Makefile

MINUTES  ?=
SEED     ?= 1
SEEDS    ?= 1..40
ROUNDS   ?= 100
EXAMPLES ?= 20000
RESULTS  ?= chaos.results
ALL_PIECES := checkpoints ssh aws election schedules replace nodes changes machines fuzz
PIECES   ?= $(ALL_PIECES)

TRIALS    = env PYTHONDONTWRITEBYTECODE=1 CHAOS_MINUTES=$(MINUTES) .venv/bin/python -m tests
CHAOS     = $(ROOT) $(TRIALS).chaos

.PHONY: real bench fuzz chaos year

# It shows the expected cost and asks first. Tests run it only in simulated clouds.
real: $(DEV) ## run the manual's page of PROVIDER=aws or gcp in your own account, and write a report
	@.venv/bin/python -m tests.real $(PROVIDER)

bench: packages-nightly $(DEV) ## measure speed and memory on this machine; results are also in bench.results/
	@set -e; for script in benchmarks/*.py; do \
	  [ -e "$$script" ] || { echo 'there is no benchmark yet'; exit 0; }; \
	  echo "== $$script"; $(ROOT) env PYTHONDONTWRITEBYTECODE=1 .venv/bin/python "$$script" $(ARGS); \
	done

fuzz: $(DEV) ## run the random tests with many more examples
	.venv/bin/python -m tests.inventory.fuzz --n 20000 --seed $(SEED)
	.venv/bin/pytest --hypothesis-profile=fuzz --timeout=3600 -m 'hypothesis and not lab and not process' $(ARGS)

# This takes most of a day on two cores. An interrupted run continues with the results in chaos.results/.
# PIECES='election schedules' runs only these parts. With MINUTES=10, a part starts no trial after ten
# minutes; `fuzz` has no such limit.
chaos: packages-e2e $(DEV) $(if $(filter fuzz,$(PIECES)),fuzz) ## inject faults at every step; the report is in chaos.results/
	@mkdir -p $(RESULTS)
	@worst=0; \
	for piece in $(filter-out fuzz,$(PIECES)); do \
	  case $$piece in \
	    machines) $(TRIALS).agent.machines all --examples $(EXAMPLES) --seed $(SEED) --parallel 2 --results $(RESULTS)/machines.jsonl ;; \
	    checkpoints) $(CHAOS).sweep local --parallel 2 --results $(RESULTS)/checkpoints.jsonl ;; \
	    ssh) $(CHAOS).sweep ssh --results $(RESULTS)/ssh.jsonl ;; \
	    aws) $(TRIALS).chaos.sweep aws --parallel 2 --results $(RESULTS)/aws.jsonl ;; \
	    changes) $(CHAOS).sweep changes --parallel 2 --results $(RESULTS)/changes.jsonl ;; \
	    replace) $(CHAOS).replace --results $(RESULTS)/replace.jsonl ;; \
	    nodes) $(CHAOS).nodes --results $(RESULTS)/nodes.jsonl ;; \
	    election) $(CHAOS).election --rounds $(ROUNDS) --results $(RESULTS)/election.jsonl ;; \
	    schedules) $(CHAOS).schedules --parallel 2 --seeds $(SEEDS) --results $(RESULTS)/schedules.jsonl ;; \
	    *) echo "unknown piece $$piece; choose from: $(ALL_PIECES)" >&2; exit 2 ;; \
	  esac || worst=1; \
	done; \
	.venv/bin/python -m tests.chaos.report --results $(RESULTS); \
	[ $$worst = 0 ] || { echo 'some tests failed: see $(RESULTS)/report.md' >&2; exit 1; }
	@$(if $(MINUTES)$(filter-out $(PIECES),$(ALL_PIECES)),,rm -f $(RESULTS)/*.jsonl)

# An interrupted run continues with the results in year.results/. ARGS=--help lists the options.
year: packages-nightly $(DEV) ## run a local cluster through a year of changes; the report is in year.results/
	$(ROOT) $(TRIALS).year $(ARGS)
