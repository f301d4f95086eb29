#!/usr/bin/env bash
# Build static binaries for images of the host architecture. This reuses the dependencies compiled by
# tests/build.sh and recompiles only workspace crates.
#
#   tests/acceptance/vm/static.sh DIRECTORY     gets bramble and bramble-init
#
# For another architecture tests/acceptance/vm/cross.sh builds them, with the same flags.
set -euo pipefail

# Cargo runs this script as the rustc wrapper for workspace crates, because a profile cannot link only
# binaries statically. Cargo does not detect changes to these flags; run `cargo clean` after editing.
if [[ -n ${BRAMBLE_ARCHIVES:-} ]]; then
    # Most of a binary is generic code instantiated in workspace crates, so these flags make it much
    # smaller. Tests need unwinding.
    flags=(-C debug-assertions=off -C overflow-checks=off)
    case " $* " in
    *" --crate-name bramble_test"* | *" --crate-name bramble_skip "* | *" --test "*) ;;
    *) flags+=(-C panic=abort -C force-unwind-tables=no) ;;
    esac
    case " $* " in
    *" --crate-name bramble "* | *" --crate-name bramble_init "*)
        flags+=(-C target-feature=+crt-static -C relocation-model=static -C strip=symbols
            -L "native=$BRAMBLE_ARCHIVES")
        # The GNU linkers used for cross builds do not support this option.
        [[ " $* " == *" --target "* ]] || flags+=(-C "link-arg=-Wl,--icf=all")
        ;;
    esac
    exec "$@" "${flags[@]}"
fi

directory=$(mkdir -p "$1" && cd "$1" && pwd)
cd "$(dirname "$0")/../../.."
target=$(mkdir -p "${CARGO_TARGET_DIR:-target}" && cd "${CARGO_TARGET_DIR:-target}" && pwd)
# Without the shared library, which the linker would prefer.
archives=$directory/archives
mkdir -p "$archives"
cp "$(pkg-config --variable=libdir libseccomp)/libseccomp.a" "$archives"
# Reuse the existing build directory without overwriting the debug binaries, which may be in use.
BRAMBLE_ARCHIVES=$archives RUSTC_WORKSPACE_WRAPPER=$PWD/tests/acceptance/vm/static.sh \
    CARGO_BUILD_BUILD_DIR=$target CARGO_TARGET_DIR=$directory/build \
    tests/build.sh --quiet --bin bramble --bin bramble-init --test tidy
for program in bramble bramble-init; do
    cp "$directory/build/debug/$program" "$directory/$program"
done
