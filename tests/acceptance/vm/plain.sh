#!/usr/bin/env bash
# Test a node on a minimal PC through a power cut, a reboot and a shutdown (plain.py). Uses the image built
# by tests/acceptance/vm/images.sh.
#
#   tests/acceptance/vm/plain.sh
set -euo pipefail
cd "$(dirname "$0")/../../.."
images=${CARGO_TARGET_DIR:-target}/images
work=$images/plain
[[ -e $images/x86.img ]] || tests/acceptance/vm/images.sh
rm -rf "$work"
mkdir -p "$work"
ssh-keygen -q -t ed25519 -N '' -C plain -f "$work/key"
ln "$images/x86.img" "$work/node.img"
exec python3 tests/acceptance/vm/plain.py "$work"
