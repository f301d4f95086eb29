#!/usr/bin/env bash
# Cut a node's power twenty times at random during its first boot and an update. Uses the x86 image built by
# tests/vm/images.sh.
#
#   tests/vm/powercuts.sh [CUTS] [SEED]
set -euo pipefail
cd "$(dirname "$0")/../.."
target=${CARGO_TARGET_DIR:-target}
work=$target/images
[[ $(uname -m) == x86_64 ]] || {
    echo "tests/vm/powercuts: needs an x86_64 host to run the node's binary; this host is $(uname -m)" >&2
    exit 1
}
[[ -e $work/x86.img ]] || tests/vm/images.sh
# shellcheck source=tests/vm/programs.sh
source tests/vm/programs.sh
mkdir -p "$work/powercuts"
make_next_update "$work/powercuts/next.update"
exec python3 tests/vm/powercuts.py \
    "$work/x86.img" "$work/powercuts/next.update" "$bramble_x86" "$work/powercuts" "$@"
