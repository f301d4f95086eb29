#!/usr/bin/env bash
# Build the debug binaries and all tests except the simulation in one cargo invocation.
#
#   tests/build.sh [programs] [CARGO-OPTION...]     `programs`: only the binaries
#
# Cargo unifies a dependency's features across the selected packages and recompiles it when the selection
# changes, so every debug build goes through this script. The simulation is built separately because its
# features change the agent and the master.
set -euo pipefail
cd "$(dirname "$0")/.."
export PATH="$HOME/.cargo/bin:$PATH"
what=(--bins --tests)
if [[ ${1:-} == programs ]]; then
    shift
    # Include one test so that dependencies get the same features as in a test build.
    what=(--bins --test tidy)
fi
exec cargo build --locked ${JOBS:+-j "$JOBS"} --workspace --exclude bramble-simulation "${what[@]}" "$@"
