#!/usr/bin/env bash
# Build the previous release with its own scripts, once, and print the directory that holds it:
# bramble, bramble-image, bramble.deb and x86.img, and with the argument `arm` also arm64-uefi.img.
# The journeys upgrade from these.
set -euo pipefail
cd "$(dirname "$0")/../.."
export PATH="$HOME/.cargo/bin:$PATH"
revision=$(sed -n 's/^previous //p' cross/releases.txt)
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
cache=$target/releases/dist-$revision

# shellcheck disable=SC2030,SC2031
without_lto() { export CARGO_PROFILE_RELEASE_LTO=off CARGO_PROFILE_RELEASE_CODEGEN_UNITS=4; }

x86() {
    local binaries=target/x86_64-unknown-linux-gnu/release
    cp "$(cross/deb.sh x86_64)" out/bramble.deb
    cp "$binaries"/bramble{,-image} out/
    "$binaries/bramble-image" build --board x86 --cache "$target/images/cache" -o out/x86.img
}

# No journey measures this image.
arm() {
    local binaries
    without_lto
    binaries=$(dirname "$(cross/build.sh aarch64 bramble-init bramble | tail -n 1)")
    "$cache/bramble-image" build --board arm64-uefi --bramble "$binaries/bramble" \
        --init "$binaries/bramble-init" --cache "$target/images/cache" -o out/arm64-uefi.img
}

# build FUNCTION PREREQUISITES: run the function in a copy of the release's source, and cache its files.
build() {
    local source=$cache.source
    echo "building the previous release ($revision) for $1; later runs reuse it"
    cross/prerequisites.sh "$2"
    mkdir -p "$source/out" "$cache"
    git -c safe.directory='*' archive "$revision" | tar -x -C "$source"
    (
        cd "$source"
        unset CARGO_TARGET_DIR PROFILE
        "$1"
    )
    mv "$source"/out/* "$cache"
    rm -rf "$source"
}

# Beside a fast build, the previous release needs no link-time optimisation either.
if [[ -e $target/dist/FAST-BUILD && ! -e $cache/x86.img ]]; then
    cache+=-fast
    without_lto
fi
[[ -e $cache/x86.img && -e $cache/bramble-image ]] || build x86 deb >&2
[[ ${1:-} != arm || -e $cache/arm64-uefi.img ]] || build arm cross-aarch64 >&2
echo "$cache"
