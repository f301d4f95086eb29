#!/usr/bin/env bash
# Build static release binaries and print their paths, with bramble on the last line.
# The binaries are not position-independent, so executors share all of their pages. Relocations would
# cost each executor about 1 MB of private memory.
#
#   cross/build.sh [TARGET [BINARY...]]
#
# TARGET  aarch64 | armv7 | x86_64; default: only bramble, for this host
# BINARY  bramble-init, bramble-image or bramble; default: all three
# PROFILE=dist-fast omits link-time optimisation.
set -euo pipefail
cd "$(dirname "$0")/.."
export PATH="$HOME/.cargo/bin:$PATH"
target=${1:-}
profile=${PROFILE:-release}
[[ $# -eq 0 ]] || shift
binaries=("$@")
packages=(-p bramble)
if [[ -z $target ]]; then
    # Running on this host needs only the node binary.
    [[ ${#binaries[@]} -gt 0 ]] || binaries=(bramble)
else
    # Always select all packages, so that shared dependencies compile once for any choice of binaries.
    packages+=(-p bramble-image -p bramble-init)
    [[ ${#binaries[@]} -gt 0 ]] || binaries=(bramble-init bramble-image bramble)
fi

# shellcheck source=cross/toolchain.sh
source cross/toolchain.sh
toolchain "$target"
# Panics abort, so nothing unwinds. The compiler still emits unwind tables, a sixth of the binary, and the
# linker script discards them. RUSTFLAGS is space-separated, so the path must not contain spaces.
RUSTFLAGS+=" -C force-unwind-tables=no"
[[ ${cargo[0]} != cargo || $PWD == *[[:space:]]* ]] ||
    RUSTFLAGS+=" -C link-arg=-Wl,-T,$PWD/cross/no-unwinding.ld"
# Fold identical functions. This needs LLVM's linker, which ships with rustup's toolchain.
# On 32-bit ARM, folding breaks the comparison of type IDs, so the binary aborts while it parses its arguments.
folding="$(rustc --print sysroot)/lib/rustlib/$(rustc -vV | sed -n 's/^host: //p')/bin/gcc-ld"
if [[ ${cargo[0]} == cargo && $target != armv7 && -x $folding/ld.lld ]]; then
    RUSTFLAGS+=" -C link-arg=-B$folding -C link-arg=-fuse-ld=lld -C link-arg=-Wl,--icf=all"
fi
release_environment "$profile"
"${cargo[@]}" build --profile "$profile" --locked \
    ${JOBS:+-j "$JOBS"} --target "$triple" "${packages[@]}" \
    "${binaries[@]/#/--bin=}" "${build_options[@]}" >&2
printf "${CARGO_TARGET_DIR:-target}/$triple/$profile/%s\n" "${binaries[@]}"
