#!/usr/bin/env bash
# Cut a node's power twenty times at random during its first boot and an update. Uses the x86 image built by
# tests/acceptance/vm/images.sh.
#
#   tests/acceptance/vm/powercuts.sh [CUTS] [SEED]
set -euo pipefail
cd "$(dirname "$0")/../../.."
target=${CARGO_TARGET_DIR:-target}
work=$target/images
[[ $(uname -m) == x86_64 ]] || {
    echo "tests/acceptance/vm/powercuts: needs an x86_64 host to run the node's binary; this host is $(uname -m)" >&2
    exit 1
}
[[ -e $work/x86.img ]] || tests/acceptance/vm/images.sh
# shellcheck source=tests/acceptance/vm/programs.sh
source tests/acceptance/vm/programs.sh
mkdir -p "$work/powercuts"
make_next_update "$work/powercuts/next.update"
exec python3 tests/acceptance/vm/powercuts.py \
    "$work/x86.img" "$work/powercuts/next.update" "$bramble_x86" "$work/powercuts" "$@"
