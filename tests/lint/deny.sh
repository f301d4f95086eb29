#!/usr/bin/env bash
# Run checks of cargo-deny on the dependencies: tests/lint/deny.sh [--if-online] CHECK...
set -euo pipefail
cd "$(dirname "$0")/../.."
tools=$(realpath -m "${CARGO_TARGET_DIR:-target}")/conformance
export PATH="$HOME/.cargo/bin:$PATH:$tools/cargo-deny"
# Compiling it takes minutes, so prefer conda-forge's build. A debug build takes half as long as a release
# build, and the tool runs for only seconds.
command -v cargo-deny >/dev/null || tests/e2e/conformance/install.sh cargo-deny "$tools" ||
    cargo install --locked --debug ${JOBS:+-j "$JOBS"} cargo-deny
if [[ ${1:-} == --if-online ]]; then
    shift
    if ! cargo deny fetch db; then
        echo "UNCHECKED: security advisories, because their database cannot be fetched. Run 'make advisories' when online." >&2
        exit 0
    fi
fi
cargo deny check "$@"
