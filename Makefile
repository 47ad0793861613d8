# Targets for developers and CI. `make` without a target lists them. Works with GNU make and BSD make.

CARGO ?= cargo
# Under this name, `make -n` does not run the line that contains it.
SUBMAKE = $(MAKE)
# `make demo CARGO_FLAGS=--release BIN_DIR=target/release` uses optimised programs.
CARGO_FLAGS ?=
BIN_DIR ?= target/debug
DEMO_DIR ?= .demo
# Programs that `make demo` starts. With `--workspace`, cargo selects the same features of dependencies as for
# `make test`, and does not build them again.
DEMO_PROGRAMS = --workspace --bin scrapd --bin scrap-keeper --bin scrap-guard --bin scrapctl \
	--bin scrap-demo --bin scrap-guestbook
# With huge pages, rustc needs about 15 % less time.
BUILD = MALLOC_CONF=thp:always,metadata_thp:always $(CARGO) build $(CARGO_FLAGS)
# Builds scrap-zfs if this machine has the library of OpenZFS.
BUILD_ZFS = ! pkg-config --exists libzfs_core 2>/dev/null || $(CARGO) build --locked -p scrap-zfs --features libzfs
# Selects the Node.js that `.ci/tools ui` installs.
USE_NODE = export PATH="$$PWD/target/node/bin:$$PATH"
# Programs that are installed.
RELEASE_PROGRAMS = --release -p scrapd -p scrapctl -p scrap-demo --bins
# Debian architectures of `make packages`, `make test-packages` and `make test-cross`.
ARCHES ?= amd64 arm64 armhf
# Architectures of `make packages-freebsd`.
FREEBSD_ARCHES ?= amd64 arm64
# The key of gpg that signs `make downloads`.
KEY ?=
# Directories of `make install` and `make uninstall`. With DESTDIR, they only copy or remove files below it.
PREFIX ?= /usr/local
DESTDIR ?=
# Program and options of the lab, such as `make lab LAB_UP="--nodes 2 --size 20G"`.
LAB ?= tests/lab/lab
LAB_UP ?=
# Number of random histories of a simulated cluster that `make histories` and `make sim` play.
SEEDS ?= 2000
# First seed of `make sim`, `make sim-night`, `make accept` and `make test-all`. With `new`, each run uses a new seed and
# prints it. `make sim SEED=1000000` repeats a run. `make test` always uses the same seeds.
SEED ?= new
RUN_TESTS = CARGO="$(CARGO)" tests/run
# Duration of `make sim-night`.
HOURS ?= 8
# Acceptance figure that `make accept` measures, such as `ID=A1`, and the number of measurements: `N=100000`.
ID ?=
N ?=
# Duration and other options of `make chaos`, such as `CHAOS="--nodes 5 --seed 7"`.
MINUTES ?= 5
CHAOS ?=
# Guides that `make test-guides` runs, such as `apps.md backup.md`. The default is all.
PAGES ?=
# Names of benchmarks, such as `writes list`. The default is all.
BENCH ?=

help: ## Print these targets
	@sed -n 's/^\([a-z-]*\):.*## /\1\t/p' Makefile | awk -F '\t' '{ printf "  make %-15s %s\n", $$1, $$2 }'

build: tools ## Build every program
	@$(BUILD) --workspace --bins
	@$(BUILD_ZFS) $(CARGO_FLAGS)

release: tools ## Build optimised programs for this machine
	@$(CARGO) build --locked $(RELEASE_PROGRAMS)
	@$(BUILD_ZFS) --release

install: ## Install the programs of `make release`, the service and the manual: `make install PREFIX=/usr/local`
	@# Under sudo, the toolchain of the user is not available.
	@if $(CARGO) --version >/dev/null 2>&1; then $(SUBMAKE) release; \
	else echo "cargo is not available to this user: installing the programs of the last 'make release'"; fi
	@work=$$(mktemp -d) && trap 'rm -rf "$$work"' EXIT && scrapd/package/stage target/release "$$work/tree" && \
		PREFIX="$(PREFIX)" DESTDIR="$(DESTDIR)" "$$work/tree/install"

uninstall: ## Stop the node and remove the files of `make install`; keeps all data
	@PREFIX="$(PREFIX)" DESTDIR="$(DESTDIR)" scrapd/package/uninstall

packages: tools ## On Debian: build a .deb and an archive with static programs into target/packages: `ARCHES=arm64`
	@./.ci/tools packages
	@for arch in $(ARCHES); do \
		scrapd/package/cross $$arch build $(RELEASE_PROGRAMS) && scrapd/package/cross $$arch --zfs && \
		rm -f target/packages/scrap_*_$$arch.deb target/packages/scrap-*-linux-$$arch.tar.gz && \
		scrapd/package/pack $$arch "$$(scrapd/package/cross $$arch --programs)" target/packages || exit 1; \
	done

packages-freebsd: build ## On Debian: build a .pkg and an archive for FreeBSD into target/packages: `FREEBSD_ARCHES=amd64`
	@./.ci/tools freebsd-packages
	@for arch in $(FREEBSD_ARCHES); do \
		scrapd/package/cross freebsd-$$arch build $(RELEASE_PROGRAMS) && \
		rm -f target/packages/scrap-*-freebsd-$$arch.* && \
		BIN_DIR="$(BIN_DIR)" scrapd/package/pack freebsd-$$arch \
			"$$(scrapd/package/cross freebsd-$$arch --programs)" target/packages || exit 1; \
	done

downloads: ## Sign target/packages, and write the files of a download address into target/downloads: `KEY=FINGERPRINT`
	@./.ci/tools downloads
	@rm -rf target/downloads
	@scrapd/package/release "$(KEY)" target/packages target/downloads

demo: tools ## Start three nodes on this machine, show a migration and a failover, and serve the dashboard
	@$(BUILD) $(DEMO_PROGRAMS)
	@$(BIN_DIR)/scrap-demo --dir $(DEMO_DIR) up
	@$(BIN_DIR)/scrap-demo --dir $(DEMO_DIR) ui
	@if test -t 0; then printf '\nWatch the tour there. It begins when you press Enter, or in 30 s. '; \
		timeout --foreground 30 head -n 1 || echo; fi
	@$(BIN_DIR)/scrap-demo --dir $(DEMO_DIR) tour
	@$(BIN_DIR)/scrap-demo --dir $(DEMO_DIR) ui

demo-stop: ## Stop the demo and remove its files
	@if test -x $(BIN_DIR)/scrap-demo; then $(BIN_DIR)/scrap-demo --dir $(DEMO_DIR) stop --purge; \
	elif test -d $(DEMO_DIR); then echo "$(BIN_DIR)/scrap-demo does not exist: run 'make build' first"; exit 1; \
	else echo "there is no demo"; fi

ui: ## Build the bundle of the dashboard in scrapd/ui/dist, after a change of its sources
	@./.ci/tools ui
	@$(USE_NODE) && cd scrapd/ui && npm ci --no-audit --no-fund --ignore-scripts && npm run build

lab: build ## As root: start three nodes with real ZFS, LXC and networks on this machine
	@./.ci/tools platform
	@$(LAB) up --bin-dir $(BIN_DIR) $(LAB_UP)
	@$(LAB) hints

lab-stop: ## Stop the lab and remove its files
	@$(LAB) down

check: tools ## After an edit: run the linters, and the unit tests of the changed packages
	@CARGO="$(CARGO)" tests/check

test: tools ## Run the tests that every change needs; as root also those on real ZFS, LXC and networks
	@$(RUN_TESTS) short

test-long: tools ## Run the linters, and the slower tests of daemons, labs, the dashboard and the playbooks
	@$(RUN_TESTS) long

lint: tools ## Run rustfmt, shellcheck and clippy
	@CARGO="$(CARGO)" tests/lint format shell clippy

check-freebsd: tools ## On Debian: type-check the workspace and its tests for FreeBSD (part of `make test-all`)
	@scrapd/package/cross freebsd-amd64 check --workspace --all-targets

test-all: tools ## As root: run all tests, before a release: several hours on two cores
	@seed=$(SEED); [ "$$seed" != new ] || seed=$$(date +%s); echo "property tests use PROPTEST_RNG_SEED=$$seed"; \
		PROPTEST_RNG_SEED=$$seed NEXTEST_PROFILE=all $(RUN_TESTS) 'default()'; status=$$?; \
		$(SUBMAKE) -k upgrade sim check-freebsd $${SCRAP_FREEBSD_IMAGE:+platform-freebsd} \
		test-packages test-roles test-protected test-ddns && exit $$status

test-real: ## As root: install the package in virtual machines with OpenZFS, and use and upgrade it as a household does
	@$(SUBMAKE) packages ARCHES=amd64
	@tests/vm/first-steps household
	@tests/vm/upgrade
	@tests/vm/systems
	@tests/vm/disks
	@tests/vm/one-disk
	@tests/vm/encryption

test-arm: ## As root: run the packages in a cluster of virtual x86 and ARM machines
	@$(SUBMAKE) packages ARCHES='amd64 arm64'
	@tests/vm/arm

test-packages: packages ## As root: install, upgrade, remove and purge the packages in a minimal Debian
	@ARCHES="$(ARCHES)" tests/packages/run

test-cross: tools ## Run the unit tests of the static programs, for ARM in an emulator: `make test-cross ARCHES=armhf`
	@tests/packages/cross $(ARCHES)

test-roles: build packages ## As root: set up nodes and services in labs with the roles of the Ansible collection
	@./.ci/tools platform
	@./.ci/tools role-tests
	@for suite in trixie bookworm; do \
		tests/ansible/roles/nodes --suite $$suite && tests/ansible/roles/nodes --suite $$suite --datasets dir machines site && \
		tests/ansible/roles/services --suite $$suite || exit 1; \
	done
	@tests/ansible/roles/services --tunnel --init systemd

test-samba: build ## As root: run the example for Samba in a lab, through a move, a power cut and a restore
	@./.ci/tools platform
	@tests/lab/samba $(BIN_DIR)

test-ddns: build ## As root: run the example for dynamic DNS in a lab whose router gets a new address
	@./.ci/tools platform
	@tests/lab/ddns $(BIN_DIR)

test-protected: build ## As root: damage protected backup targets with a node's login, and recover from them
	@tests/lab/protected-targets $(BIN_DIR)

test-guides: build ## As root: run the commands of the guides in labs, or those of some pages: `PAGES=apps.md`
	@./.ci/tools platform
	@tests/docs/guides/run $(BIN_DIR) $(PAGES)

test-playbooks: ## Check the playbooks and the Ansible collection (part of `make test-long`)
	@./.ci/tools playbooks
	@tests/ansible/playbooks/run

upgrade: tools ## Upgrade a cluster of the last release node by node while clients write
	@CARGO="$(CARGO)" tests/daemons/upgrade/run

platform-vm: tools ## As root: test OpenZFS, LXC, clusters, watchdogs and power cuts in virtual machines
	@tests/vm/platform $(SUITES)

platform-freebsd: tools ## As root: test in a virtual machine with FreeBSD: `SCRAP_FREEBSD_IMAGE=/path/to/image.qcow2`
	@CARGO="$(CARGO)" tests/vm/freebsd $(SUITES)

platform: tools ## As root: run the tests that need real ZFS, LXC and networks, and clusters in labs
	@NEXTEST_PROFILE=all $(RUN_TESTS) 'package(scrap-host*) | binary(platform)'

soak: build ## Kill daemons a hundred times under load, and measure an idle cluster for a minute
	@SCRAP_KILL_ROUNDS=100 SCRAP_IDLE_SECS=60 $(CARGO) test $(CARGO_FLAGS) -p scrap-tests --test cluster -- \
		--nocapture --test-threads 1 soak idle

histories: tools ## Play random histories of a simulated cluster
	@$(CARGO) build --workspace --bin scrap-sim
	@target/debug/scrap-sim --seeds $(SEEDS) --from $(SEED)

sim: histories ## Run `histories`, and check that the simulator finds planted bugs
	@$(CARGO) build --workspace --features scrap-tests/mutants --bin scrap-sim
	@target/debug/scrap-sim --mutants --seeds 300

sim-night: tools ## Play random histories for hours, with optimised programs: `make sim-night HOURS=8`
	@$(CARGO) build --release -p scrap-tests --bin scrap-sim
	@target/release/scrap-sim --seeds 1000000000 --from $(SEED) --minutes $$(( $(HOURS) * 60 ))

chaos: build ## As root: cause faults in a cluster in a lab while clients use it: `make chaos MINUTES=60`
	@./.ci/tools platform
	@$(BIN_DIR)/scrap-chaos --minutes $(MINUTES) $(CHAOS)

accept: tools ## Measure an acceptance figure: `make accept ID=A1 N=1000000 SEED=7` (as root for A4, A6, A7 and A8)
	@case "$(ID)" in \
	A1|A2|A12|A13) $(CARGO) build --release -p scrap-tests --bin scrap-sim && \
		target/release/scrap-sim accept $(ID) --seed $(SEED) $(if $(N),--n $(N)) ;; \
	A3) $(CARGO) build --release -p scrap-tests --features mutants --bin scrap-sim && \
		target/release/scrap-sim accept A3 --seed $(SEED) $(if $(N),--n $(N)) ;; \
	A4|A6|A7|A8) $(MAKE) build && ./.ci/tools platform && \
		$(BIN_DIR)/scrap-chaos accept $(ID) $(if $(SEED:new=),--seed $(SEED)) $(if $(N),-n $(N)) ;; \
	A18|A19|A21) CARGO="$(CARGO)" tests/fuzz/accept $(ID) $(N) ;; \
	*) echo "make accept ID=A1|A2|A3|A4|A6|A7|A8|A12|A13|A18|A19|A21"; exit 2 ;; \
	esac

mutants: tools ## Plant known bugs one after another, and show which ones the simulator finds
	@$(CARGO) build --release -p scrap-tests --features mutants --bin scrap-sim
	@target/release/scrap-sim --mutants --seeds 10000

bench: tools ## Measure clusters with optimised programs beside etcd, or run one benchmark: `make bench BENCH=writes`
	@case " $(BENCH) " in "  "|*" dashboard "*) \
		./.ci/tools ui-tests && $(USE_NODE) && cd scrapd/ui && npm ci --no-audit --no-fund --ignore-scripts ;; esac
	@./.ci/tools etcd
	@$(CARGO) build --release --workspace --bins
	@$(USE_NODE) && $(CARGO) bench --workspace --bench cluster -- $(BENCH)

bench-platform: tools ## As root: compare clusters in labs with plain ZFS tools, or run one benchmark: `BENCH=migrate`
	@./.ci/tools platform
	@./.ci/tools syncoid
	@$(CARGO) build --release --workspace --bins
	@SCRAP_LAB_LOG=info,scrapd::agent=debug,openraft=error $(CARGO) bench --workspace --bench platform -- $(BENCH)

verify: test ## Run `make test`, and check the dependencies with cargo-deny
	@$(CARGO) deny --version >/dev/null 2>&1 || { echo "missing: cargo-deny: cargo install --locked cargo-deny"; exit 1; }
	@$(CARGO) deny --log-level error check bans licenses sources

fix: ## Format the code and apply the automatic fixes of clippy
	@$(CARGO) clippy --workspace --all-targets --fix --allow-dirty --allow-staged
	@$(CARGO) fmt --all

bless: tools ## Replace the expected output of all tests with the current output, and list the changed files
	@$(CARGO) build --workspace --bins
	@UPDATE_EXPECT=1 $(CARGO) test --workspace --no-fail-fast
	@git --no-pager diff --stat

docs: build ## Build the manual as a site with search into target/docs/site
	@./.ci/tools docs
	@python3 -B scrapd/package/manual/build.py $(BIN_DIR) target/docs
	@echo "open file://$$PWD/target/docs/site/index.html"

man: build ## Write the manual pages of scrapctl and scrapd into target/man
	@mkdir -p target/man
	@$(BIN_DIR)/scrapctl man target/man
	@$(BIN_DIR)/scrapd man target/man

tools:
	@./.ci/tools

.PHONY: help build release install uninstall packages packages-freebsd downloads check-freebsd platform-freebsd demo demo-stop ui lab lab-stop check test test-long lint test-all test-real test-arm test-packages test-cross test-roles test-samba test-ddns test-guides test-playbooks upgrade platform platform-vm soak histories sim sim-night accept chaos mutants bench bench-platform verify fix bless docs man tools
