#!/usr/bin/env bash
# Build the aarch64 program and the QEMU plugin of the benchmark `instructions` into target/instructions.
set -euo pipefail
cd "$(dirname "$0")/../../.."
export PATH="$HOME/.cargo/bin:$PATH"
cross/prerequisites.sh cross-aarch64
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
out=$target/instructions
mkdir -p "$out"

# QEMU 9 changed the plugin interface, but not the functions that count.c uses.
major=$(qemu-aarch64 --version | sed -n 's/.* version \([0-9]*\)\..*/\1/p')
cc -O2 -Wall -Werror -shared -fPIC -DPLUGIN_VERSION=$((major < 9 ? 1 : 2)) -o "$out/count.so" \
    tests/bench/instructions/count.c
aarch64-linux-gnu-gcc -O2 -Wall -Werror -c -o "$out/board.o" tests/bench/instructions/board.c

# shellcheck source=cross/toolchain.sh
source cross/toolchain.sh
toolchain aarch64
# board.c can only replace system calls that go through the C library.
RUSTFLAGS+=" --cfg rustix_use_libc"
cargo rustc --release --locked ${JOBS:+-j "$JOBS"} --target "$triple" -p bramble-oci --example pull \
    "${build_options[@]}" -- -C opt-level=s -C link-arg=-Wl,--wrap=getauxval,--wrap=syscall -C "link-arg=$out/board.o" \
    -C link-arg=-Wl,-Bstatic,-lc
cp "$target/$triple/release/examples/pull" "$out"
