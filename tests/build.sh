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
# Incremental compilation slows down the first build, so it begins with the first edit and then stays on.
if git diff --quiet HEAD -- '*.rs' 2>/dev/null && ! compgen -G "${CARGO_TARGET_DIR:-target}/debug/incremental/*" >/dev/null; then
    export CARGO_INCREMENTAL=${CARGO_INCREMENTAL:-0}
fi
# Without root, libseccomp-dev may be missing. The library itself is part of every Debian system.
if ! pkg-config --exists libseccomp 2>/dev/null; then
    LIBSECCOMP_LIB_PATH=$(realpath -m "${CARGO_TARGET_DIR:-target}")/libseccomp
    export LIBSECCOMP_LIB_PATH
    mkdir -p "$LIBSECCOMP_LIB_PATH"
    ln -sf "$(cc -print-file-name=libseccomp.so.2)" "$LIBSECCOMP_LIB_PATH/libseccomp.so"
fi
[[ $# -gt 0 ]] || set -- --bins --test e2e
exec cargo build --locked ${JOBS:+-j "$JOBS"} --workspace "$@"
