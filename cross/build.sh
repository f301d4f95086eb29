#!/usr/bin/env bash
# Build static release binaries; prints their paths, bramble's as the last line.
# Statically linked and not relocatable: an executor shares every page of it with the others,
# where a relocated one would hold about 1 MB of its own.
#
#   cross/build.sh [TARGET [BINARY...]]
#
# TARGET  aarch64 | armv7 | x86_64; without: bramble for this machine
# BINARY  bramble-init, bramble-image, bramble; without: all
# PROFILE=quick builds in a fraction of the time what is larger and a little slower.
set -euo pipefail
cd "$(dirname "$0")/.."
export PATH="$HOME/.cargo/bin:$PATH"
target=${1:-}
profile=${PROFILE:-release}
[[ $# -eq 0 ]] || shift
binaries=("$@")
packages=(-p bramble)
if [[ -z $target ]]; then
    # What this machine runs needs the node alone.
    binaries=(bramble)
else
    # Always both, so that what they share is compiled once, whichever is asked for.
    packages+=(-p bramble-image -p bramble-init)
    [[ ${#binaries[@]} -gt 0 ]] || binaries=(bramble-init bramble-image bramble)
fi

# shellcheck source=cross/toolchain.sh
source cross/toolchain.sh
toolchain "$target"
# A panic aborts, so nothing is ever unwound. The compiler still makes tables for it, a sixth of the
# program; the linker leaves them out. Flags are separated by spaces, so a path may have none.
RUSTFLAGS+=" -C force-unwind-tables=no"
[[ $profile != release || ${cargo[0]} != cargo || $PWD == *[[:space:]]* ]] ||
    RUSTFLAGS+=" -C link-arg=-Wl,-T,$PWD/cross/no-unwinding.ld"
# Functions that became the same code are kept once. Only LLVM's linker does that, which rustup's compiler
# brings along.
folding="$(rustc --print sysroot)/lib/rustlib/$(rustc -vV | sed -n 's/^host: //p')/bin/gcc-ld"
if [[ $profile == release && ${cargo[0]} == cargo && -x $folding/ld.lld ]]; then
    RUSTFLAGS+=" -C link-arg=-B$folding -C link-arg=-fuse-ld=lld -C link-arg=-Wl,--icf=all"
fi
# Code names the files that it came from: without the directory they were in on this machine.
for registry in "${CARGO_HOME:-$HOME/.cargo}"/registry/src/*/; do
    [[ $registry == *[[:space:]]* ]] || RUSTFLAGS+=" --remap-path-prefix=$registry="
done
export RUSTFLAGS
# The version string for `--version`. The commit is "unknown" in a source archive.
commit=$(git -c safe.directory='*' describe --always --dirty --exclude='*' 2>/dev/null || echo unknown)
BRAMBLE_BUILD_VERSION="$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml) (commit $commit)"
export BRAMBLE_BUILD_VERSION
"${cargo[@]}" build --profile "$profile" --locked \
    ${JOBS:+-j "$JOBS"} --target "$triple" "${packages[@]}" \
    "${binaries[@]/#/--bin=}" ${sources[@]+"${sources[@]}"} >&2
printf "${CARGO_TARGET_DIR:-target}/$triple/$profile/%s\n" "${binaries[@]}"
