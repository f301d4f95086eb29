#!/usr/bin/env bash
# Build the previous release with its own scripts, once, and print the directory that holds it:
# bramble, bramble.deb and x86.img. The journeys upgrade from these.
set -euo pipefail
cd "$(dirname "$0")/../.."
export PATH="$HOME/.cargo/bin:$PATH"
revision=$(sed -n 's/^previous //p' cross/releases.txt)
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
cache=$target/releases/dist-$revision
# Beside a fast build, the previous release needs no link-time optimisation either.
if [[ -e $target/dist/FAST-BUILD && ! -d $cache ]]; then
    cache+=-fast
    export CARGO_PROFILE_RELEASE_LTO=off CARGO_PROFILE_RELEASE_CODEGEN_UNITS=4
fi
if [[ ! -d $cache ]]; then
    echo "building the previous release ($revision); later runs reuse it" >&2
    cross/prerequisites.sh deb >&2
    source=$cache.source
    mkdir -p "$source/out"
    git -c safe.directory='*' archive "$revision" | tar -x -C "$source"
    (
        cd "$source"
        unset CARGO_TARGET_DIR PROFILE
        cp "$(cross/deb.sh x86_64)" out/bramble.deb
        binaries=target/x86_64-unknown-linux-gnu/release
        cp "$binaries/bramble" out/
        "$binaries/bramble-image" build --board x86 --cache "$target/images/cache" -o out/x86.img
    ) >&2
    mv "$source/out" "$cache"
    rm -rf "$source"
fi
echo "$cache"
