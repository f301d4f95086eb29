# `make run` and `make test` are all a newcomer needs.
SHELL := /bin/bash
.SHELLFLAGS := -eu -o pipefail -c
export PATH := $(HOME)/.cargo/bin:$(PATH)
# Containers, cgroups and namespaces need root; a test binary asks for it itself.
ROOT := $(if $(filter 0,$(shell id -u)),,sudo --preserve-env=CI,PATH)
JOBS ?= 2
# For each fuzz target.
FUZZ_SECONDS ?= 600
ARGS ?=
# How many, or which one, `make soak` simulates.
SEEDS ?= 2000
FROM ?= 1
SEED ?=
# Cases of each of the two corruption sweeps of `make soak`.
CASES ?= 250
# Chosen from the whole workspace, so that dependencies are as tests/build.sh compiles them.
SIMULATION := cargo test --locked -j $(JOBS) --workspace --test simulation
# How often `make test-vm` takes a node's power.
CUTS ?= 20
# aarch64 | armv7 | x86_64, of `make cross` and `make deb` (there: without, this machine).
TARGET ?=
# For `make dist`: the CPUs to build for, and the URL at which the release will be published.
TARGETS ?= x86_64 aarch64 armv7
BASE_URL ?=
# For `make acceptance`: any of image, package, package-docker, lab and arm (default: all).
JOURNEY ?=

.PHONY: run build release install dist acceptance check test test-boot test-vm test-arm cross deb bench fuzz soak verify fix lint deny advisories

run: build
	@$(ROOT) $$(cat target/bramble-path) up $(ARGS)

build: PROFILE = quick
# The program as it is released: half the size, and several times as long to build.
release: PROFILE = release
build release:
	@cross/prerequisites.sh run
	@mkdir -p target && PROFILE=$(PROFILE) cross/build.sh | tail -n 1 > target/bramble-path

# Installs the release build of this host; `make run` builds an unoptimised one.
install: release
	$(ROOT) install -m 755 $$(cat target/bramble-path) /usr/local/bin/bramble

dist:
	@JOBS=$(JOBS) TARGETS="$(TARGETS)" BASE_URL="$(BASE_URL)" cross/dist.sh

acceptance:
	@JOBS=$(JOBS) tests/acceptance/run.sh $(JOURNEY)

# What to run after each change: formatting, lints, unit and property tests. Needs no root; tests that do
# say so and are left out. Lints come from the compiler that builds the tests.
check:
	@cross/prerequisites.sh check
	cargo fmt --all --check
	env -u CI RUSTC_WORKSPACE_WRAPPER=clippy-driver \
		CLIPPY_ARGS=-D__CLIPPY_HACKERY__warnings__CLIPPY_HACKERY__ \
		cargo test --locked -j $(JOBS) --workspace --exclude bramble-simulation --lib --bins --test cluster --test tidy

# The binary under test is the debug one, so that nothing is built twice.
test:
	@JOBS=$(JOBS) tests/run.sh

# CI's boot tests: the short acceptance journey, a power cut, a two-node lab, and the packages of
# all boards.
test-boot: vm-ready
	$(MAKE) --no-print-directory -j $(JOBS) -o vm-image vm-plain vm-boot vm-pair vm-boards || \
		tests/vm/logged.sh

# Checks of the x86 image that the acceptance journeys do not cover. The second stage reuses the
# image of the first (-o).
test-vm:
	@cross/prerequisites.sh vm
	JOBS=$(JOBS) tests/build.sh
	JOBS=1 $(MAKE) --no-print-directory -j $(JOBS) vm-x86 vm-guest vm-settings || tests/vm/logged.sh
	$(MAKE) --no-print-directory -j $(JOBS) -o vm-x86 vm-powercuts vm-lab || tests/vm/logged.sh

# What is not make knows nothing of its jobs.
ALONE := env -u MAKEFLAGS -u MFLAGS -u MAKELEVEL
# Programs of images, by little optimisation: a release of each takes longer than CI has.
X86 := $${CARGO_TARGET_DIR:-target}/vm/cross-check
IMAGES := BRAMBLE_X86=$(X86)/bramble BRAMBLE_INIT_X86=$(X86)/bramble-init
# Each by its name and with what it needs.
LOGGED = $(ALONE) $(IMAGES) tests/vm/logged.sh $@
.PHONY: vm-static vm-ready vm-image vm-x86 vm-guest vm-settings vm-lab vm-pair vm-plain vm-boot \
	vm-boards vm-powercuts
vm-static:
	@$(LOGGED) env JOBS=2 tests/vm/static.sh $(X86)
vm-ready:
	@cross/prerequisites.sh vm
	@cross/prerequisites.sh acceptance
	JOBS=$(JOBS) tests/build.sh
	$(MAKE) --no-print-directory vm-image
vm-image: vm-static
	@$(LOGGED) tests/vm/images.sh build
vm-boot: vm-image
	@$(LOGGED) tests/acceptance/run.sh boot
vm-plain: vm-image
	@$(LOGGED) tests/vm/plain.sh
vm-pair: vm-image
	@$(LOGGED) tests/vm/lab.sh short
vm-boards:
	@$(LOGGED) tests/vm/boards.sh
vm-x86: vm-static
	@$(LOGGED) tests/vm/images.sh
vm-guest: vm-static
	@$(LOGGED) tests/vm/run.sh
vm-powercuts: WITH = $(CUTS)
vm-settings vm-lab vm-powercuts: vm-%: vm-x86
	@$(LOGGED) tests/vm/$*.sh $(WITH)

# Unit tests and a node under qemu-user. The ARM images are booted by `make acceptance`.
test-arm:
	@for cpu in aarch64 armv7; do \
		cross/prerequisites.sh cross-$$cpu && cross/prerequisites.sh emulate-$$cpu || exit; done
	tests/vm/cross.sh aarch64
	tests/vm/cross.sh armv7

# Static programs for other machines; CROSS_WITH (cross/toolchain.sh) says by which compiler.
cross:
	@[[ -n "$(TARGET)" ]] || { echo "make cross TARGET=aarch64|armv7|x86_64" >&2; exit 2; }
	@cross/prerequisites.sh cross-$(TARGET)
	@# What an image needs, which most often comes next. Programs are built without it, too.
	@cross/prerequisites.sh image || true
	@JOBS=$(JOBS) cross/build.sh $(TARGET)

deb:
	@cross/prerequisites.sh $(if $(TARGET),cross-$(TARGET),run)
	@JOBS=$(JOBS) cross/prerequisites.sh deb
	@JOBS=$(JOBS) cross/deb.sh $(TARGET)

bench: release
	@cross/prerequisites.sh bench
	$(ROOT) python3 tests/bench/run.py $$(cat target/bramble-path) $(ARGS)
	@[[ "$(ARGS)" == *--only* && "$(ARGS)" != *jobs* ]] || \
		cargo run --quiet --locked --release -j $(JOBS) -p bramble-core --example due
	@if [[ "$(ARGS)" == *--only* ]]; then :; \
	elif [[ -e $${CARGO_TARGET_DIR:-target}/dist/SHA256SUMS ]]; then tests/acceptance/run.sh timing; \
	else echo "The node image was not measured: run 'make dist TARGETS=x86_64' first."; fi

fuzz:
	@cross/prerequisites.sh fuzz
	JOBS=$(JOBS) tests/fuzz/run.sh $(FUZZ_SECONDS)

# The simulation (many seeds, or one with its trace), then the corruption sweep.
soak: soak-simulation $(if $(SEED),,soak-corruption)

.PHONY: soak-simulation soak-corruption
soak-corruption:
	@cross/prerequisites.sh test
	JOBS=$(JOBS) tests/build.sh
	BRAMBLE_CORRUPTION_CASES=$(CASES) tests/run-as-root.sh cargo test --locked -j $(JOBS) --workspace \
		--exclude bramble-simulation --test netns -- corruption:: --nocapture

soak-simulation:
	@cross/prerequisites.sh test
	$(SIMULATION) -- \
		$(if $(SEED),--seed $(SEED) --trace,--seeds $(SEEDS) --from $(FROM))

# Read-only.
verify: FUZZ_SECONDS = 30
verify: lint deny advisories test fuzz

lint:
	@cross/prerequisites.sh test
	tests/lint/run.sh
	cargo fmt --all --check
	cargo clippy --locked -j $(JOBS) --workspace --all-targets -- -D warnings

deny:
	@# Not optimised, which takes half as long to build: it runs for seconds.
	@command -v cargo-deny >/dev/null || cargo install --locked --debug -j $(JOBS) cargo-deny
	cargo deny check bans licenses sources

# Known flaws of dependencies. Apart from `deny`, as it downloads the database of them.
advisories:
	@command -v cargo-deny >/dev/null || cargo install --locked --debug -j $(JOBS) cargo-deny
	cargo deny check advisories

fix:
	cargo fmt --all
	cargo clippy --workspace --all-targets --fix --allow-dirty
