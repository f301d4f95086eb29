#!/usr/bin/env bash
# Build the previous release in test configuration and print the path of its binary. Prints nothing outside
# a git repository or in a clone without history.
#
#   cross/previous.sh [REVISION]     build this revision instead
set -euo pipefail
cd "$(dirname "$0")/.."
export PATH="$HOME/.cargo/bin:$PATH"
target=$(mkdir -p "${CARGO_TARGET_DIR:-target}" && cd "${CARGO_TARGET_DIR:-target}" && pwd)
# The baseline release until a version is tagged (vX.Y.Z).
first=73be8eb
# Search from HEAD^, so that a release is not its own predecessor. safe.directory allows a checkout owned by
# another user.
git() { command git -c safe.directory='*' "$@"; }
revision=${1:-$(git describe --tags --abbrev=0 --match 'v[0-9]*' 'HEAD^' 2>/dev/null ||
    git rev-parse --verify --quiet "$first^{commit}" || true)}
[[ -n $revision ]] || exit 0
commit=$(git rev-parse --verify --quiet "$revision^{commit}") || {
    echo "cross/previous.sh: unknown revision $revision" >&2
    exit 1
}
binary=$target/previous/bramble-$commit
if [[ ! -x $binary ]]; then
    source=$target/previous/source
    rm -rf "$source"
    mkdir -p "$source"
    git archive "$commit" | tar -x -C "$source"
    # Share the target directory, so that unchanged dependencies build once. Change the version, because
    # cargo identifies workspace packages by name and version rather than by path.
    sed -i -E '0,/^version = "([^"]*)"/s//version = "\1-previous"/' "$source/Cargo.toml"
    # Include one test so that dependencies get their test features (tests/build.sh). Unset the wrapper,
    # because current lints do not apply to old code.
    env -u RUSTC_WORKSPACE_WRAPPER CARGO_TARGET_DIR="$target" cargo build ${JOBS:+-j "$JOBS"} --workspace \
        --exclude bramble-simulation --bin bramble --test tidy \
        --manifest-path "$source/Cargo.toml" >&2
    cp "$target/debug/bramble" "$binary.new"
    mv "$binary.new" "$binary"
    rm -rf "$source"
    # Restore the current version's binary for the tests.
    tests/build.sh >&2
fi
echo "$binary"
