#!/usr/bin/env bash
# Check that the simulation catches every planted bug: apply each patch in planted/ to a copy of the tree,
# build the simulation there, and expect it to fail for the right reason. tests/lint/tidy only checks that the
# patches still apply, because each build takes minutes.
set -euo pipefail
cd "$(dirname "$0")/../.."
patches=$PWD/tests/simulation/planted
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$PWD/target}/planted
tree=$CARGO_TARGET_DIR/tree
mkdir -p "$CARGO_TARGET_DIR"
for patch in "$patches"/*.patch; do
    name=$(basename "$patch" .patch)
    echo "== $name"
    rm -rf "$tree" && mkdir "$tree"
    # Reset modification times (-m) so that cargo rebuilds the files that the previous patch changed.
    git ls-files -z | tar --null -T - -c | tar -x -m -C "$tree"
    (cd "$tree" && GIT_CEILING_DIRECTORIES=$CARGO_TARGET_DIR git apply -C1 "$patch")
    (cd "$tree" && cargo test --locked -j "${JOBS:-2}" -p bramble-simulation --test simulation -- \
        --caught "$name")
done
rm -rf "$tree"
