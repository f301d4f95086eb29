#!/usr/bin/env bash
# Check that the distribution's current packages contain every file that ARM boards need, by building their
# images with stub binaries. These images cannot boot; `make acceptance` boots real ones.
#
#   tests/acceptance/vm/boards.sh [docs]     `docs`: build all boards, and write docs/reference/hardware.md
set -euo pipefail
cd "$(dirname "$0")/../../.."
target=${CARGO_TARGET_DIR:-target}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# stub MACHINE: writes only the ELF header of a static executable.
stub() {
    python3 - "$work/program" "$1" <<'PYTHON'
import struct
import sys

PROGRAM, VERSION, HEAD_BYTES = 2, 1, 64
head = b"\x7fELF" + bytes([2, 1, 1]) + bytes(9)
head += struct.pack("<HHIQQQIHHHHHH", PROGRAM, int(sys.argv[2]), VERSION, 0, 0, 0, 0, HEAD_BYTES, 0, 0, 0, 0, 0)
with open(sys.argv[1], "wb") as program:
    program.write(head)
PYTHON
}

boards=(arm64-uefi pi)
[[ ${1:-} != docs ]] || boards=(pi pi5 x86 arm64-uefi)
cat > "$work/page" <<'TEXT'
# Hardware

<!-- Generated from image-tools/disk/src/hardware and the kernel packages by `tests/acceptance/vm/boards.sh docs`. -->

These are the devices for which each [node image](node-image.md#boards) has a driver and its firmware. A driver
usually supports more models than its row names. No image has been run on real hardware.
TEXT
for board in "${boards[@]}"; do
    if [[ $board == x86 ]]; then stub 62; else stub 183; fi
    "$target/debug/bramble-image" build --board "$board" --bramble "$work/program" --init "$work/program" \
        --cache "$target/images/cache" --hardware "$work/$board.md" -o "$work/$board.img"
    printf '\n## %s\n\n' "$board" | cat - "$work/$board.md" >> "$work/page"
    rm -f "$work/$board".*
done
[[ ${1:-} != docs ]] || cp "$work/page" docs/reference/hardware.md
