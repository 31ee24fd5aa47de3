# `make demo` shows a simulated cloud, `make up` creates a cluster, `make test` runs the tests. Each target first installs what it
# needs: Python libraries into .venv, and for real hosts, packages with apt.
# tests/Makefile has the targets that run for hours, or in a real account.

PYTHON ?= python3
FILE   ?= inventories/local.yml
ARGS   ?=

# mmdebstrap and the keyring build the hosts' image, e2fsprogs creates their disks; the others are for networks, namespaces and keys.
FOR_HOSTS   := ca-certificates debian-archive-keyring e2fsprogs iproute2 mmdebstrap nftables openssh-client procps python3-venv util-linux
# The tests also need an SSH server and a browser. Those of `https` need a certificate authority and a load generator,
# and those of the routing mesh a kernel that has it, which Debian builds only for x86. On some processors, it needs a small library in C.
FOR_E2E     := $(FOR_HOSTS) chromium chromium-driver curl fonts-dejavu-core gnupg jq libnss3-tools openssh-server
FOR_NIGHTLY := $(FOR_E2E) pebble wrk $(if $(filter x86_64,$(shell uname -m)),gcc libc6-dev user-mode-linux)

# Commands that need root use sudo and keep these variables.
KEEP   := BOOTSTRAP_CACHE_DIR,BOOTSTRAP_LOCAL_DIR,CHAOS_SEED,PYTHONDONTWRITEBYTECODE,http_proxy,https_proxy,no_proxy,HTTP_PROXY,HTTPS_PROXY,NO_PROXY
ROOT   := $(if $(filter 0,$(shell id -u)),,sudo --preserve-env=$(KEEP))
REQUIRE_ROOT = [ -z '$(ROOT)' ] || { command -v sudo >/dev/null && sudo true; } || \
  { echo 'this needs root or sudo; `make demo` and `make test` need neither' >&2; exit 1; }
# Root leaves no files in the checkout. It needs the user's PATH for micromamba.
AS_ROOT = $(ROOT) env PATH="$$PATH:/usr/sbin:/sbin" PYTHONDONTWRITEBYTECODE=1 HYPOTHESIS_STORAGE_DIRECTORY=/tmp/bootstrap-hypothesis
PYTEST  = $(AS_ROOT) .venv/bin/pytest -p no:cacheprovider --dist loadgroup --no-loadscope-reorder --durations 30

# The stamps contain a checksum of pyproject.toml, so that new dependencies are installed.
WANTED := $(firstword $(shell cksum pyproject.toml))
RUN    := .venv/.run-$(WANTED)
DEV    := .venv/.dev-$(WANTED)
DOCS   := .venv/.docs-$(WANTED)
OLDEST := .venv/python3.9

.DEFAULT_GOAL := help
.NOTPARALLEL:
.PHONY: help demo setup may-be-root up down lint docs test long e2e nightly prerelease packages-hosts packages-e2e packages-nightly compiled

help: ## list all targets
	@awk -F ':.*## ' '/^[a-z0-9]+:.*## / { printf "%-12s%s\n", $$1, $$2 }' $(MAKEFILE_LIST)

demo: $(DEV) ## show `up` on a simulated cloud, without root; PROVIDER=gcp, FILE=mine.yml and HOSTS=real change it
	@PYTHONDONTWRITEBYTECODE=1 .venv/bin/python -m tests.demo \
	  $(if $(PROVIDER),--provider "$$PROVIDER") $(if $(HOSTS),--hosts "$$HOSTS") $(if $(filter file,$(origin FILE)),,--file "$$FILE")

setup: packages-hosts $(RUN) ## install what `bootstrap` needs

up down: export PYTHONDONTWRITEBYTECODE := 1

up: may-be-root setup ## create a cluster of real Docker engines on this machine
	$(ROOT) .venv/bin/bootstrap up $(FILE) --yes

down: may-be-root $(RUN) ## delete that cluster
	$(ROOT) .venv/bin/bootstrap down $(FILE) --yes

PROGRAMS = $(shell find bootstrap -path '*/programs/*.sh')
lint: $(DEV) ## run ruff, mypy, import contracts and shellcheck
	.venv/bin/ruff check .
	.venv/bin/ruff format --check .
	.venv/bin/mypy
	.venv/bin/mypy --platform darwin --cache-dir .mypy_cache/darwin --follow-imports silent --exclude '^bootstrap/(agent|lab)/'
	.venv/bin/lint-imports --no-logo
	.venv/bin/shellcheck .ci/* docs/container/*.sh
	.venv/bin/shellcheck --shell=sh $(PROGRAMS)
	.venv/bin/shfmt --diff --indent 2 .ci docs/container $(PROGRAMS)

docs: $(DOCS) ## build the manual as a site in docs/.site; a broken link is an error
	.venv/bin/zensical build --clean --strict --config-file docs/mkdocs.yml

test: $(DEV) ## run the quick tests, which need neither root nor system packages
	.venv/bin/pytest --numprocesses 2 --dist loadfile -m 'not long and not lab and not slow' $(ARGS)

# Naming the files saves the time to collect all others. pytest uses `testpaths` unless ARGS names a folder.
# The files keep their order, because xdist would start those with few tests last, and these take longest.
LONG        = $(sort $(shell grep -rl --include='test_*.py' 'mark\.long' tests))
PYTEST_LONG = .venv/bin/pytest --numprocesses 2 --dist loadfile --no-loadscope-reorder -m 'long and not lab and not slow' \
                --override-ini 'testpaths=$(LONG)'
long: $(DEV) ## run the other tests that need no root; `make e2e` includes them
	@$(PYTEST_LONG) $(ARGS)

# Two clusters keep two cores busy. With more, the hosts' own background work makes the run longer, and their checks time out.
# The files that take longest come first, so that both processes end at about the same time.
# pytest returns 2 if it is interrupted, and 5 if it finds no test. With ARGS, that is right for one of the last two runs.
LONGEST = $(addprefix tests/,e2e/backups/test_tutorial.py e2e/ssh/test_racks.py repo/test_readme.py e2e/clouds/test_swarm.py \
            e2e/test_local_swarm.py e2e/test_recover.py)
LAB     = $(LONGEST) $(filter-out $(LONGEST),$(sort $(shell grep -rl --include='test_*.py' 'mark\.lab' tests)))
PYTEST_OLDEST = $(OLDEST)/bin/python -m pytest --numprocesses 2 --dist loadfile tests/agent
e2e: may-be-root packages-e2e compiled ## run the long tests, then the tutorial and the main features on real hosts
	@$(PYTEST_LONG) $(ARGS); long=$$?; \
	[ $$long = 2 ] || { $(PYTEST) --numprocesses 2 -m 'lab and not slow' --override-ini 'testpaths=$(LAB)' $(ARGS); lab=$$?; }; \
	case $$long$$lab in 00 $(if $(ARGS),| 05 | 50)) ;; *) exit 1 ;; esac

# Runs the tests with the markers $1, and prints the slowest files. The user creates the record, so that root does not own it.
# pytest returns 2 if it is interrupted, and 5 if it finds no test. With ARGS, that is right for one of the two runs.
TIMES = nightly.results/$@.times
define run_slow_tests
@mkdir -p nightly.results && touch $(TIMES)
@$(PYTEST) --times=$(TIMES) --numprocesses 3 -m '$1 and not alone' $(ARGS); shared=$$?; \
[ $$shared = 2 ] || { $(PYTEST) --times=$(TIMES) -m '$1 and alone' $(ARGS); alone=$$?; }; \
.venv/bin/python -m tests.support.timing $(TIMES); \
case $$shared$$alone in 00 | 05 | 50) ;; *) exit 1 ;; esac
endef

nightly: packages-nightly compiled $(if $(ARGS),,$(OLDEST)/.installed) ## run the tests of faults, restores and upgrades, which takes hours; ARGS selects a folder
	$(if $(ARGS),,$(PYTEST_OLDEST) -m 'not lab and not slow')
	$(call run_slow_tests,slow and not prerelease)

prerelease: packages-nightly compiled ## run the remaining variants and the longest tests, before a release
	$(call run_slow_tests,prerelease)

# ---- installation ------------------------------------------------------------------------------------------

# It comes first, so that nothing is installed in vain.
may-be-root:
	@$(REQUIRE_ROOT)

packages-hosts:   PACKAGES = $(FOR_HOSTS)
packages-e2e:     PACKAGES = $(FOR_E2E)
packages-nightly: PACKAGES = $(FOR_NIGHTLY)
# macOS runs no hosts, so it needs none of these.
# Debian starts an SSH server when it is installed, and at each boot, unless the file sshd_not_to_be_run exists.
packages-hosts packages-e2e packages-nightly:
	@[ "$$(uname)" != Darwin ] || exit 0; \
	missing=; for name in $(PACKAGES); do \
	  dpkg-query -W -f '$${Status}' $$name 2>/dev/null | grep -q 'ok installed' || missing="$$missing $$name"; \
	done; \
	[ -n "$$missing" ] || exit 0; \
	command -v apt-get >/dev/null || { echo "please install what these Debian packages hold:$$missing" >&2; exit 0; }; \
	$(REQUIRE_ROOT); \
	case $$missing in *openssh-server*) \
	  echo 'the SSH server stays off until you delete /etc/ssh/sshd_not_to_be_run'; \
	  $(if $(ROOT),sudo) install -D -m 644 /dev/null /etc/ssh/sshd_not_to_be_run || exit ;; \
	esac; \
	echo "apt-get install$$missing"; \
	$(if $(ROOT),sudo) env DEBIAN_FRONTEND=noninteractive sh -c "apt-get -qq update && \
	  apt-get -qq -y --no-install-recommends -o Dpkg::Use-Pty=0 install $$missing" >/dev/null

$(RUN):
	@$(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 11))' || { echo 'Python 3.11 or newer is needed' >&2; exit 1; }
	@echo 'python -m venv .venv; pip install -e .[aws]'
	@$(PYTHON) -m venv .venv
	@.venv/bin/pip install --quiet --disable-pip-version-check -e '.[aws]'
	@.venv/bin/python -m compileall -q bootstrap # as the user, since root writes no cache here
	@touch $@

$(DEV): $(RUN)
	@echo 'pip install -e .[dev]'
	@.venv/bin/pip install --quiet --disable-pip-version-check -e '.[dev]'
	@touch $@

$(DOCS): $(RUN)
	@echo 'pip install -e .[docs]'
	@.venv/bin/pip install --quiet --disable-pip-version-check -e '.[docs]'
	@touch $@

# Otherwise each process of root would compile what has changed.
compiled: $(DEV)
	@.venv/bin/python -m compileall -q bootstrap tests/simulators

# The oldest Python that nodes can have, with the libraries that the agent's tests import.
$(OLDEST)/.installed: | $(DEV)
	@command -v micromamba >/dev/null || { echo 'please install micromamba: it gets Python 3.9 and rclone for these tests' >&2; exit 1; }
	@echo 'micromamba create python=3.9'
	@micromamba create --quiet --yes --root-prefix '$(CURDIR)/.venv/conda' --prefix '$(CURDIR)/$(OLDEST)' --channel conda-forge python=3.9 pip
	@$(OLDEST)/bin/python -m pip install --quiet --disable-pip-version-check cryptography hypothesis pynacl pytest pytest-timeout pytest-xdist
	@touch $@
