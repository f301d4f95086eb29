#!/usr/bin/env bash
# Check that the distribution's current packages contain every file that ARM boards need, by building their
# images with stub binaries. These images cannot boot; `make acceptance` boots real ones.
#
#   tests/vm/boards.sh
set -euo pipefail
cd "$(dirname "$0")/../.."
target=${CARGO_TARGET_DIR:-target}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# The stub is only the ELF header of a static AArch64 executable.
python3 - "$work/program" <<'PYTHON'
import struct
import sys

AARCH64, PROGRAM, VERSION, HEAD_BYTES = 183, 2, 1, 64
head = b"\x7fELF" + bytes([2, 1, 1]) + bytes(9)
head += struct.pack("<HHIQQQIHHHHHH", PROGRAM, AARCH64, VERSION, 0, 0, 0, 0, HEAD_BYTES, 0, 0, 0, 0, 0)
with open(sys.argv[1], "wb") as program:
    program.write(head)
PYTHON
for board in arm64-uefi pi; do
    "$target/debug/bramble-image" build --board "$board" --bramble "$work/program" \
        --init "$work/program" --cache "$target/images/cache" -o "$work/$board.img"
    rm -f "$work/$board".*
done
