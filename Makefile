# `make up` creates a cluster, `make test` runs the tests. Both first install what is missing: packages with apt, and Python
# libraries into .venv.

PYTHON   ?= python3
FILE     ?= inventories/local.yml
ARGS     ?=
MINUTES  ?=
SEED     ?= 1
SEEDS    ?= 1..40
ROUNDS   ?= 100
EXAMPLES ?= 20000
RESULTS  ?= chaos.results
ALL_PIECES := checkpoints ssh aws election schedules replace nodes changes machines fuzz
PIECES   ?= $(ALL_PIECES)

# mmdebstrap and the keyring build the hosts' image, e2fsprogs creates their disks; the others are for networks, namespaces and
# keys. Only the tests need curl and gnupg.
PACKAGES := ca-certificates curl debian-archive-keyring e2fsprogs gnupg iproute2 mmdebstrap nftables openssh-client procps python3-venv util-linux

# Commands that need root use sudo and keep these variables.
KEEP     := BOOTSTRAP_CACHE_DIR,BOOTSTRAP_LOCAL_DIR,CHAOS_SEED,PYTHONDONTWRITEBYTECODE,http_proxy,https_proxy,no_proxy,HTTP_PROXY,HTTPS_PROXY,NO_PROXY
ROOT     := $(if $(filter 0,$(shell id -u)),,sudo --preserve-env=$(KEEP))
PYTEST    = $(ROOT) env PYTHONDONTWRITEBYTECODE=1 HYPOTHESIS_STORAGE_DIRECTORY=/tmp/bootstrap-hypothesis \
            .venv/bin/pytest -p no:cacheprovider

TRIALS    = env PYTHONDONTWRITEBYTECODE=1 CHAOS_MINUTES=$(MINUTES) .venv/bin/python -m tests
CHAOS     = $(ROOT) $(TRIALS).chaos

WANTED   := $(shell sha256sum pyproject.toml | cut -c 1-12)
RUN      := .venv/.run-$(WANTED)
DEV      := .venv/.dev-$(WANTED)

.DEFAULT_GOAL := help
.PHONY: help setup up down test long sweep alone unit quick lint e2e real bench fuzz chaos year packages browser

help: ## list all targets
	@grep -hE '^[a-z0-9]+:.*## ' $(MAKEFILE_LIST) | sed -E 's/:.*## /\t/' | expand -t 10

setup: $(RUN) ## install what `bootstrap` needs

# Leave no files of root in the checkout.
up down: export PYTHONDONTWRITEBYTECODE := 1

up: $(RUN) ## create a cluster of real Docker engines on this machine
	$(ROOT) .venv/bin/bootstrap up $(FILE) --yes

down: $(RUN) ## delete that cluster
	$(ROOT) .venv/bin/bootstrap down $(FILE) --yes

# One life cycle per provider on real hosts, all at the same time, since they wait a lot. The tests without processes use the
# time that these leave, and their output follows. Hosts can keep them waiting for minutes, which tests with processes would not
# survive, so those come afterwards. Only the tests on real hosts run as root; the others cache their bytecode.
AS_USER  = env -u PYTHONDONTWRITEBYTECODE .venv/bin/pytest
PARALLEL = $(AS_USER) --numprocesses 2 --dist loadfile
QUICK    = not lab and not sweep
# The folders of the clouds have no unit tests, and their imports take seconds.
UNIT     = -m '$(QUICK) and not process and not cloud' $(addprefix --ignore=tests/,simulators providers/aws providers/gcp agent/aws)
LAB      = $(shell grep -rl --include='test_*.py' 'mark\.lab' tests)
test: $(DEV) ## run the tests that every change must pass, with real hosts
	@.venv/bin/python -m compileall -q bootstrap tests/simulators # or each process of root compiles what has changed
	@worst=0; output=$$(mktemp); trap 'rm -f $$output' EXIT; trap 'exit 130' INT; trap 'exit 143' TERM HUP; \
	env --default-signal=INT $(PARALLEL) -m '$(QUICK) and not process' --timeout 900 --durations 10 >$$output 2>&1 & unit=$$!; \
	$(PYTEST) -m 'lab and not long and not sweep' --numprocesses 4 --dist loadgroup --durations 20 $(LAB) || worst=$$?; \
	tail -n +1 --follow --pid $$unit $$output; \
	wait $$unit || worst=$$?; \
	$(PARALLEL) -m '$(QUICK) and process' --durations 20 || worst=$$?; \
	[ $$worst = 0 ] || echo 'some tests failed: see the three summaries above' >&2; \
	exit $$worst

# The files that take longest come first, so that all processes end at about the same time.
LONGEST = $(addprefix tests/,e2e/clouds/test_managers.py test_readme.py compatibility/test_upgrade_with_data.py \
            e2e/ssh/test_engine_settings.py e2e/test_roll.py e2e/aws/test_quick_start.py compatibility/test_upgrade.py e2e/ssh/test_quick_start.py)
long: $(DEV) ## run the longer tests on real hosts; CI runs a part
	$(PYTEST) -m 'long and not sweep' --numprocesses 3 --dist loadgroup --no-loadscope-reorder --durations 30 $(ARGS) $(LONGEST) $(LAB)

# With ARGS='--minutes 5', tests start only for this time, and each commit begins with other ones.
sweep: $(DEV) browser ## run the long random tests, all variants, and rare faults on real hosts; CI runs a part
	$(PYTEST) -m 'sweep and not alone' --numprocesses 3 --dist loadgroup --no-loadscope-reorder --durations 30 $(ARGS)

alone: $(DEV) ## run the tests that depend on the free CPU time, without others; CI does so for every eighth commit
	$(PYTEST) -m alone $(ARGS)

unit: $(DEV) ## run the tests that need no processes and no simulated clouds
	$(PARALLEL) $(UNIT) $(ARGS)

quick: $(DEV) ## run all tests of `make test` that need no real hosts and no root
	$(PARALLEL) -m '$(QUICK)' $(ARGS)

lint: $(DEV) ## run ruff, mypy, import contracts and shellcheck
	.venv/bin/ruff check .
	.venv/bin/ruff format --check .
	.venv/bin/mypy
	.venv/bin/lint-imports --no-logo
	.venv/bin/shellcheck .ci/run
	.venv/bin/shfmt --diff --indent 2 .ci/run

e2e: $(DEV) browser ## run only the tests on real hosts
	$(PYTEST) -m lab $(ARGS)

# It shows the expected cost and asks first. Tests run it only in simulated clouds.
real: $(DEV) ## run the manual's page of PROVIDER=aws or gcp in your own account, and write a report
	@.venv/bin/python -m tests.real $(PROVIDER)

bench: $(DEV) ## measure speed and memory on this machine; results are also in bench.results/
	@set -e; for script in benchmarks/*.py; do \
	  [ -e "$$script" ] || { echo 'there is no benchmark yet'; exit 0; }; \
	  echo "== $$script"; $(ROOT) env PYTHONDONTWRITEBYTECODE=1 .venv/bin/python "$$script" $(ARGS); \
	done

fuzz: $(DEV) ## run the random tests with many more examples
	.venv/bin/python -m tests.inventory.fuzz --n 20000 --seed $(SEED)
	.venv/bin/pytest --hypothesis-profile=fuzz --timeout=3600 -m 'hypothesis and not lab and not process' $(ARGS)

# This takes most of a day on two cores. An interrupted run continues with the results in chaos.results/.
# `make chaos PIECES='election schedules'` runs only these parts. With MINUTES=10, a part starts no trial after ten
# minutes; `fuzz` has no such limit.
chaos: $(DEV) $(if $(filter fuzz,$(PIECES)),fuzz) ## inject faults at every step; the report is in chaos.results/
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

# An interrupted run continues with the results in year.results/. `make year ARGS=--help` lists the options.
year: $(DEV) ## run a local cluster through a year of changes; the report is in year.results/
	$(ROOT) $(TRIALS).year $(ARGS)

# ---- system packages ---------------------------------------------------------------------------------------

# Only the tests of the dashboard need a browser.
browser: PACKAGES := chromium chromium-driver fonts-dejavu-core
packages browser:
	@missing=; for name in $(PACKAGES); do \
	  dpkg-query -W -f '$${Status}' $$name 2>/dev/null | grep -q 'ok installed' || missing="$$missing $$name"; \
	done; \
	[ -n "$$missing" ] || exit 0; \
	command -v apt-get >/dev/null || { echo "please install what these Debian packages hold:$$missing" >&2; exit 0; }; \
	echo "apt-get install$$missing"; \
	$(if $(ROOT),sudo) env DEBIAN_FRONTEND=noninteractive sh -c "apt-get -qq update && \
	  apt-get -qq -y --no-install-recommends -o Dpkg::Use-Pty=0 install $$missing" >/dev/null

# Only the tests of `https` need these: a certificate authority, a tool for the browser's certificates, and a load generator.
.PHONY: https-tools
sweep alone e2e bench year: https-tools
https-tools:
	@$(MAKE) --no-print-directory packages PACKAGES='jq libnss3-tools pebble wrk'

# The stamps contain the hash of pyproject.toml, so that new dependencies are installed.
$(RUN): | packages
	@$(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 11))' || { echo 'Python 3.11 or newer is needed' >&2; exit 1; }
	@echo 'python -m venv .venv; pip install -e .[aws]'
	@$(PYTHON) -m venv .venv
	@.venv/bin/pip install --quiet --disable-pip-version-check -e '.[aws]'
	@.venv/bin/python -m compileall -q bootstrap # as the user, since root writes no cache here
	@touch $@

$(DEV): PACKAGES += openssh-server # only for the tests: it opens port 22
$(DEV): $(RUN)
	@echo 'pip install -e .[dev]'
	@.venv/bin/pip install --quiet --disable-pip-version-check -e '.[dev]'
	@$(AS_USER) --collect-only >/dev/null 2>&1 || true # compiles the tests once, not in each of their processes
	@touch $@
