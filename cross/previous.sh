#!/usr/bin/env bash
# Build a debug binary of the previous release (releases.txt), once, and link it to target/releases/previous.
# It never changes, so all checkouts share it in the user's cache directory.
#
# A source archive or a shallow clone lacks that commit, and the tests that need it are then skipped.
set -euo pipefail
cd "$(dirname "$0")/.."
export PATH="$HOME/.cargo/bin:$PATH"
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
releases=$target/releases
# The binaries are linked dynamically, so they belong to one distribution.
cache=${XDG_CACHE_HOME:-$HOME/.cache}/bramble/releases-$(uname -m)-$(getconf GNU_LIBC_VERSION | tr -d ' ')
mkdir -p "$releases" "$cache"
# safe.directory allows a checkout owned by another user.
git() { command git -c safe.directory='*' "$@"; }

build() {
    local commit=$1 source=$releases/source
    rm -rf "$source"
    mkdir "$source"
    git archive "$commit" | tar -x -C "$source"
    # Cargo identifies workspace packages by name and version rather than by path.
    sed -i -E '0,/^version = "([^"]*)"/s//version = "\1-previous"/' "$source/Cargo.toml"
    # Dependencies are reused only if their profiles match.
    {
        awk '/^\[/ { is_profile = /^\[profile\./ } !is_profile' "$source/Cargo.toml"
        awk '/^\[/ { is_dev = /^\[profile\.dev/ } is_dev' Cargo.toml
    } > "$source/Cargo.new"
    mv "$source/Cargo.new" "$source/Cargo.toml"
    # Reuse the dependencies of tests/build.sh without overwriting its binaries, which may be in use. Unset
    # the wrapper, because current lints do not apply to old code.
    env -u RUSTC_WORKSPACE_WRAPPER CARGO_BUILD_BUILD_DIR="$target" CARGO_TARGET_DIR="$source/target" \
        CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false cargo build ${JOBS:+-j "$JOBS"} --workspace \
        --exclude bramble-simulation --bin bramble --test tidy --manifest-path "$source/Cargo.toml"
    # A move between file systems is not atomic.
    mv "$source/target/debug/bramble" "$cache/partial"
    mv "$cache/partial" "$cache/bramble-$commit"
    rm -rf "$source"
}

exec 9> "$cache/lock"
flock 9
commit=$(sed -n 's/^previous //p' cross/releases.txt)
if [[ ! -x $cache/bramble-$commit ]] && git cat-file -e "$commit^{commit}" 2>/dev/null; then
    build "$commit"
fi
ln -sf "$cache/bramble-$commit" "$releases/previous"
