#!/usr/bin/env bash
# A node on the plainest PC, through a power cut, a restart and its end (plain.py). After
# tests/vm/images.sh, whose image it takes.
#
#   tests/vm/plain.sh
set -euo pipefail
cd "$(dirname "$0")/../.."
images=${CARGO_TARGET_DIR:-target}/images
work=$images/plain
[[ -e $images/x86.img ]] || tests/vm/images.sh
rm -rf "$work"
mkdir -p "$work"
ssh-keygen -q -t ed25519 -N '' -C plain -f "$work/key"
ln "$images/x86.img" "$work/node.img"
exec python3 tests/vm/plain.py "$work"
