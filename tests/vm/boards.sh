#!/usr/bin/env bash
# Whether the distribution's packages of today have all that ARM boards need, by name: builds their
# images, with stand-ins for bramble's own programs. They start nothing; `make acceptance` boots real
# ones.
#
#   tests/vm/boards.sh
set -euo pipefail
cd "$(dirname "$0")/../.."
target=${CARGO_TARGET_DIR:-target}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# The head of a program for 64-bit ARM that needs no library, and nothing behind it.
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
