# `make help` lists the common targets. CONTRIBUTING.md describes the others.
SHELL := /bin/bash
.SHELLFLAGS := -eu -o pipefail -c
export PATH := $(HOME)/.cargo/bin:$(PATH)
# Containers, cgroups and namespaces need root.
ROOT := $(if $(filter 0,$(shell id -u)),,sudo --preserve-env=CI,PATH)
# Concurrent compilers, or virtual machines. For `make run` and `make install`, the default depends on the memory.
BUILD_JOBS := $(or $(JOBS),$(shell cross/jobs.sh))
export JOBS ?= 2
# `make test`, `make test-full` and `make stress`: run only the tests whose names contain one of these words.
TEST ?=
# `make test` and `make test-full`: run only the tests of these areas, such as `compose,volumes`.
AREA ?=
# `make stress`: the number of runs.
RUNS ?= 20
# Arguments of `make run`, `make bench` and `make screenshots`.
ARGS ?=
# `make dist`: the CPUs and the clients (or `none`) to build, and the URL at which the release will be published.
TARGETS ?= x86_64 aarch64 armv7
CLIENTS ?= macos-aarch64 macos-x86_64 windows-x86_64
BASE_URL ?=
# `make cross` and `make deb`: aarch64, armv7 or x86_64.
TARGET ?=
# `make acceptance`: any of the journeys in docs/internals/testing.md (default: all).
JOURNEY ?=
# `make test-vm`: the number of power cuts.
CUTS ?= 20
# `make fuzz`: seconds for each fuzz target.
FUZZ_SECONDS ?= 600
# `make soak`: the seeds to simulate, or a single one; the cases of each corruption sweep.
SEEDS ?= 2000
FROM ?= 1
SEED ?=
CASES ?= 250
# `make soak`: the duration of the whole-system test.
MINUTES ?= 60

.PHONY: run help install dist dist-fast check test test-full stress test-boot acceptance bench soak lint fix
.PHONY: build release release-fast cross deb test-ci test-links test-vm test-arm fuzz fuzz-check verify deny advisories
.PHONY: soak-simulation soak-properties soak-corruption soak-system screenshots

run: build ## Build an unoptimised binary and start a node (default)
	@cross/run.sh $$(cat target/bramble-path) $(ARGS)

install: release-fast ## Build an optimised binary and install it in /usr/local/bin
	$(ROOT) install -m 755 $$(cat target/bramble-path) /usr/local/bin/bramble

dist: ## Build packages, node images and the installer into target/dist
	@TARGETS="$(TARGETS)" CLIENTS="$(CLIENTS)" BASE_URL="$(BASE_URL)" cross/dist.sh

dist-fast: ## Build the same files without link-time optimisation, for `make acceptance`
	@TARGETS="$(TARGETS)" CLIENTS="$(CLIENTS)" BASE_URL="$(BASE_URL)" PROFILE=dist-fast cross/dist.sh

check: ## Check formatting and lints, and run the unit tests; needs no root
	@cross/prerequisites.sh check
	cargo fmt --all --check
	RUSTC_WORKSPACE_WRAPPER="$(CURDIR)/tests/lint/clippy.sh" cargo test --locked -j $(JOBS)

test: ## Run the unit tests, real containers, clusters with faults and a short simulation
	@tests/run.sh $(if $(TEST),any $(TEST),quick --label-flaky) $(AREA:%=--area %)

# `make test test-full` runs no test twice.
test-full: ## Also test with third-party clients and servers, a browser, earlier releases and the node image
	@tests/run.sh $(if $(filter test,$(MAKECMDGOALS)),extra,full) $(or $(TEST),--label-flaky) $(AREA:%=--area %)
	@[[ -n "$(TEST)$(AREA)" ]] || $(MAKE) --no-print-directory fuzz-check test-links test-boot

# The part of `make test-full` that `.ci/run` adds to `make test`.
test-ci:
	@tests/run.sh ci --label-flaky
	@tests/acceptance/vm/suite.sh ci

test-links:
	@for purpose in run cross-aarch64; do $(ROOT) env HOME="$$HOME" tests/fresh.sh tests/links.sh $$purpose; done

stress: ## Run the tests that match TEST=name 20 times under CPU load
	@[[ -n "$(TEST)" ]] || { echo "usage: make stress TEST=name [RUNS=20]" >&2; exit 2; }
	@PROPTEST_RNG_SEED=random tests/run.sh any --repeat $(RUNS) --cpu-load $(TEST)

test-boot: ## Boot the x86 node image under QEMU and test it
	@tests/acceptance/vm/suite.sh boot

acceptance: ## Run the user journeys on the output of `make dist` or `make dist-fast`
	@tests/acceptance/run.sh $(JOURNEY)

bench: release ## Measure speed and memory
	@cross/prerequisites.sh bench
	@$(ROOT) tests/bench/install-peers.sh
	$(ROOT) python3 tests/bench/run.py $$(cat target/bramble-path) $(ARGS)
	@if [[ "$(ARGS)" == *--only* ]]; then :; \
	elif [[ -e $${CARGO_TARGET_DIR:-target}/dist/SHA256SUMS ]]; then tests/acceptance/run.sh clock; \
	else echo "The node image was not measured: run 'make dist TARGETS=x86_64' first."; fi

screenshots: release
	@cross/prerequisites.sh screenshots
	tests/e2e/conformance/install.sh page target/conformance
	$(ROOT) python3 tests/bench/screenshots.py $$(cat target/bramble-path) $(ARGS)

soak: soak-simulation $(if $(SEED),,soak-properties soak-corruption soak-system) ## Run many seeds, corruption cases and an hour of faults

lint: ## Lint the Rust code and all scripts
	tests/lint/run.sh
	cargo fmt --all --check
	cargo clippy --locked -j $(JOBS) --workspace --all-targets -- -D warnings
	cargo clippy --locked -j $(JOBS) --workspace --test e2e -- -D warnings

fix: ## Format the code and apply clippy's suggestions
	cargo fmt --all
	cargo clippy --workspace --all-targets --fix --allow-dirty
	cargo clippy --workspace --test e2e --fix --allow-dirty

help: ## Show this list
	@awk -F ':.* ## ' '/^[a-z-]+:.* ## / { printf "  make %-12s %s\n", $$1, $$2 }' Makefile

# The same build as for the tests, so that `make test` compiles nothing twice.
build:
	@cross/prerequisites.sh run
	@JOBS=$(BUILD_JOBS) tests/build.sh --bin bramble --test skip
	@mkdir -p target && echo "$${CARGO_TARGET_DIR:-target}/debug/bramble" > target/bramble-path

release: PROFILE = release
release-fast: PROFILE = dist-fast
release release-fast:
	@cross/prerequisites.sh run
	@mkdir -p target && JOBS=$(BUILD_JOBS) PROFILE=$(PROFILE) cross/build.sh | tail -n 1 > target/bramble-path

# Static binaries for another CPU. CROSS_WITH selects the compiler; see cross/toolchain.sh.
cross:
	@[[ -n "$(TARGET)" ]] || { echo "usage: make cross TARGET=aarch64|armv7|x86_64" >&2; exit 2; }
	@cross/prerequisites.sh cross-$(TARGET)
	@# Optional: building an image is the usual next step.
	@cross/prerequisites.sh image || true
	@cross/build.sh $(TARGET)

deb:
	@cross/prerequisites.sh $(if $(TARGET),cross-$(TARGET),run)
	@cross/prerequisites.sh deb
	@cross/deb.sh $(TARGET)

test-vm:
	@CUTS=$(CUTS) tests/acceptance/vm/suite.sh full

# Unit tests and a node under qemu-user. `make acceptance` boots the ARM images.
test-arm:
	@for cpu in aarch64 armv7; do \
		cross/prerequisites.sh cross-$$cpu && cross/prerequisites.sh emulate-$$cpu || exit; done
	tests/acceptance/vm/cross.sh aarch64
	tests/acceptance/vm/cross.sh armv7

fuzz:
	@cross/prerequisites.sh fuzz
	tests/fuzz/run.sh $(FUZZ_SECONDS)

fuzz-check:
	@tests/fuzz/check.sh

# --workspace gives dependencies the same features as in tests/build.sh, which avoids a rebuild.
soak-simulation:
	@cross/prerequisites.sh check
	cargo test --locked -j $(JOBS) $(if $(SEED),--workspace,--profile soak -p bramble-simulation) --test simulation -- \
		$(if $(SEED),--seed $(SEED) --trace,--seeds $(SEEDS) --from $(FROM))

soak-properties:
	@PROPTEST_RNG_SEED=random tests/run.sh quick --repeat 5 bramble_ cluster:: --skip netns::

soak-corruption:
	@BRAMBLE_CORRUPTION_CASES=$(CASES) tests/run.sh any --show-output --timeout 86400 netns::corruption::

soak-system:
	@BRAMBLE_SOAK_MINUTES=$(MINUTES) BRAMBLE_SOAK_SEED=$(SEED) tests/run.sh soak --show-output --timeout 86400

verify: FUZZ_SECONDS = 30
verify: lint deny test-full fuzz
	@tests/lint/deny.sh --if-online advisories

deny:
	@tests/lint/deny.sh bans licenses sources

# Separate from `deny`, because it downloads the advisory database.
advisories:
	@tests/lint/deny.sh advisories
