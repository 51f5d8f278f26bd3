# `make demo` shows a swarm of three hosts on this machine.  `make check`, `make test` and `make test-all` run more and more of
# the tests, and install what they need (docs/design/contributing.md).

PYTHON ?= python3
VENV ?= .venv
BIN = $(VENV)/bin
# The latest release.
RELEASED = 6bb5cd7c

.PHONY: demo demo-down package package-arm64 lock release release-packages releasable docs
.PHONY: check quick-tests test test-all test-benchmarks test-tools booted lint lint-workflows report seeds setup system clean

demo: system setup
	@$(MAKE) --silent $(BIN)/restic || echo "demo: to back up volumes, install restic 0.17.1 or newer yourself" >&2
	@$(BIN)/python -m tools.demo up

# Needs nothing but Python: removing the demo must not install anything.
demo-down:
	@$(if $(wildcard $(BIN)/python),$(BIN)/python,$(PYTHON)) -m tools.demo down

# swarmd with its own Python and restic: a .deb and an archive, in dist.  Two builds of one commit are equal.
PACKAGE = SOURCE_DATE_EPOCH=$$(git log -1 --format=%ct 2>/dev/null) $(BIN)/swarmd package --output dist
package: dist/built

dist/built: $(VENV)/installed $(shell find swarmd packaging -type f -not -name '*.pyc')
	$(PACKAGE)
	@touch $@

package-arm64: setup
	$(PACKAGE) --architecture arm64

# Renews the locks of the Python packages, and of the package's Python and restic.  On Debian.
lock: setup
	$(BIN)/uv lock --upgrade
	$(BIN)/uv export --quiet --group dev --no-emit-project --no-header --output-file requirements.lock
	$(BIN)/python -m tools.lock_archives

# All files of a release, in dist/release (docs/design/releasing.md).  SIGNING_KEY=FINGERPRINT names a key of gpg.
ARCHITECTURES = amd64 arm64
release: releasable release-packages
	tools/release build "$(SIGNING_KEY)" $(VENV) $(ARCHITECTURES)

release-packages: setup releasable
	$(PACKAGE) $(ARCHITECTURES:%=--architecture %)

# Refuses before the packages are built.
releasable:
	@tools/system release
	@tools/release check "$(SIGNING_KEY)"

# The manual as a site with search, in dist/site.  A broken link fails the build.
docs: setup
	rm -rf dist/site dist/doctrees
	$(BIN)/sphinx-build --quiet --fail-on-warning --conf-dir docs --doctree-dir dist/doctrees . dist/site
	cp dist/site/README.html dist/site/index.html

check: setup
	@$(MAKE) --no-print-directory --jobs=2 lint quick-tests

# AREA=TEXT: only the files whose path contains it.  Without bytecode, each daemon of a test would compile the source again.
PYTEST = env -u PYTHONDONTWRITEBYTECODE $(BIN)/python -m pytest --instafail --durations=20 $(AREA:%=--area %)
# Tests with engines wait for a part of their time.  More workers than this only slow each other down.
WORKERS ?= $(shell expr $$(nproc) + 1)
WITH_ENGINES = --numprocesses $(WORKERS) --maxprocesses 8

quick-tests: setup
	$(PYTEST) --numprocesses auto --tier quick

test: system setup .engine/bin/docker-compose
	$(PYTEST) --numprocesses auto --tier quick --tier smoke

# SHARD=N: only that shard of the slow tests, with the smoke tier and the upgrade from the release.
test-all: test-tools
	$(PYTEST) $(WITH_ENGINES) --tier smoke --tier upgrade --tier slow $(if $(SHARD),--shard $(SHARD),--tier quick)

# A tiny run of each benchmark.
test-benchmarks: test-tools
	$(PYTEST) --tier benchmarks tests/benchmarks

test-tools: system setup package .engine/bin/docker-compose .firewalls/fetched .sshd/fetched
	@tools/system test

# The client also runs on macOS.  What only the daemon imports is left out, and so is code for Linux.
AS_ON_A_MAC = --platform darwin --follow-imports silent --no-warn-unreachable --cache-dir .mypy_cache/darwin

lint: setup
	$(BIN)/ruff format --check .
	$(BIN)/ruff check .
	$(BIN)/mypy
	files=$$($(BIN)/python -m tools.client_modules) && $(BIN)/mypy $(AS_ON_A_MAC) $$files
	$(BIN)/lint-imports

# Not part of `lint`, because it needs micromamba.
lint-workflows: .actionlint/bin/actionlint
	$< .github/workflows/*.yml

.actionlint/bin/actionlint:
	tools/conda-install $(abspath .actionlint) actionlint=1.7

# Lengths of files, and counts of modules and words.  They fail nothing.
report: setup
	@$(BIN)/python -m tools.report

seeds: setup
	$(BIN)/python -m swarmd.sim --seeds 50

# The package on a virtual machine with Debian 13, as a node of a swarm.
booted: system setup package .engine/bin/docker-compose .machine/trixie/disk .hosts/released/built
	@tools/system booted
	$(BIN)/python -m pytest --exitfirst --verbose -rP tests/machine

.machine/trixie/disk: tools/get-machine
	@tools/system booted
	tools/get-machine $(@D)

# The packages of the latest release, which the machine and the hosts are upgraded from, and its Python.
test-tools: .hosts/released/built
.hosts/released/built: tests/fixtures/$(RELEASED)/packaging.tar.xz tools/get-released | $(BIN)/restic
	@PYTHON=/usr/bin/python3 tools/system released
	tools/get-released $(<D) $(VENV) $(@D)

# The files of hosts with Debian 12 and 13.
test-tools: .hosts/bookworm/built .hosts/trixie/built
.hosts/bookworm/built .hosts/trixie/built: tools/get-hosts
	@tools/system hosts
	tools/get-hosts $(notdir $(@D)) $(@D)

# A current engine beside the system's, for the real tests.
.engine/bin/docker-compose: | system
	tools/get-engine .engine

# The images of the shop in tests/real.
test-tools: .images/built
.images/built: $(wildcard tools/images/*.py) | setup
	$(BIN)/python -m tools.images
	@touch $@

# The next four need micromamba.  Without it their tests fail, and the others still run.
# The current docker command, for tests/compat.
test-tools: .cli/bin/docker
.cli/bin/docker:
	-tools/get-cli .cli

# buildx, for the tests of builds.
test-tools: .buildx/bin/docker-buildx
.buildx/bin/docker-buildx:
	-tools/conda-install $(abspath .buildx) docker-buildx

# Traefik, for the test of its example and as the judge of routes.
test-tools: .traefik/bin/traefik
.traefik/bin/traefik:
	-tools/get-traefik .traefik

# rclone, as the S3 server for the tests of backups.
test-tools: .rclone/bin/rclone
.rclone/bin/rclone:
	-tools/get-rclone .rclone

# A newer rsync beside the system's, for the tests of copies.
test-tools: .rsync/bin/rsync
.rsync/bin/rsync: tools/get-rsync tools/unpack-program
	tools/get-rsync .rsync

# A newer HAProxy beside the system's, for the tests of routes.
test-tools: .haproxy/bin/haproxy
.haproxy/bin/haproxy: tools/get-haproxy tools/unpack-program
	tools/get-haproxy .haproxy

# A newer keepalived beside the system's, for the tests of the floating address.
test-tools: .keepalived/bin/keepalived
.keepalived/bin/keepalived: tools/get-keepalived tools/unpack-program
	tools/get-keepalived .keepalived

# swarmd looks for restic beside its Python.  Not part of `setup`, because it is a program for Linux.
test-tools: $(BIN)/restic
$(BIN)/restic: packaging/archives.lock | setup
	$(BIN)/python -m tools.get_restic

.firewalls/fetched: tools/get-firewalls | system
	tools/get-firewalls .firewalls

test-tools: .mirrors/fetched
.mirrors/fetched: tools/get-mirrors requirements.lock | setup
	tools/get-mirrors $(VENV) .mirrors

.sshd/fetched: tools/get-sshd | system
	tools/get-sshd .sshd

setup: $(VENV)/installed

$(VENV)/installed: pyproject.toml requirements.lock
	@PYTHON="$(PYTHON)" tools/system python
	@PYTHON="$(PYTHON)" tools/setup $(VENV)

system:
	@tools/system

clean:
	rm -rf $(VENV) .actionlint .engine .cli .traefik .haproxy .keepalived .rclone .rsync .firewalls .sshd .mirrors .buildx .images .hosts .machine dist
