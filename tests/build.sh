#!/usr/bin/env bash
# Build debug binaries and tests.
#
#   tests/build.sh [CARGO-OPTION...]     default: the binaries and the end-to-end tests
#
# Cargo unifies a dependency's features across the selected packages and recompiles it when the selection
# changes, so every debug build goes through this script. Select at least one test, which gives dependencies
# their test features; `--test skip` is the smallest.
set -euo pipefail
cd "$(dirname "$0")/.."
export PATH="$HOME/.cargo/bin:$PATH"
[[ $# -gt 0 ]] || set -- --bins --test e2e
exec cargo build --locked ${JOBS:+-j "$JOBS"} --workspace "$@"
