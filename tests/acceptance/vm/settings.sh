#!/usr/bin/env bash
# Boot a node with mistakes in its bramble.toml and a preloaded container image, and check the result
# through the API, SSH and the SD card.
#
#   tests/acceptance/vm/settings.sh
#
# Uses the same binaries as tests/acceptance/vm/images.sh.
set -euo pipefail
cd "$(dirname "$0")/../../.."
# shellcheck source=tests/acceptance/vm/programs.sh
source tests/acceptance/vm/programs.sh
work=$target/images/settings
[[ -e $init_x86 ]] || tests/acceptance/vm/images.sh
rm -rf "$work"
mkdir -p "$work"
ssh-keygen -q -t ed25519 -N '' -C settings -f "$work/key"
python3 tests/acceptance/vm/settings.py archive "$work/app.tar"
"$target/debug/bramble-image" build --board x86 --bramble "$bramble_x86" --init "$init_x86" \
    --cache "$target/images/cache" --preload "$work/app.tar" -o "$work/node.img"
exec python3 tests/acceptance/vm/settings.py boot "$work"
