#!/usr/bin/env bash
# Build the client-only binary for another OS, and print its path. Exits with 3 if the toolchain is
# missing and cannot be installed.
#
#   cross/client.sh macos-aarch64 | macos-x86_64 | windows-x86_64
#
# Rust's standard library comes from rustup. zig links for macOS without Apple's SDK, and Debian's
# MinGW links for Windows. PROFILE is as in build.sh.
set -euo pipefail
cd "$(dirname "$0")/.."
export PATH="$HOME/.cargo/bin:$PATH"
# shellcheck source=cross/toolchain.sh
source cross/toolchain.sh
platform=${1:-}
profile=${PROFILE:-release}
link_options=()

missing() {
    echo "the $platform client needs $*" >&2
    exit 3
}

case $platform in
macos-aarch64 | macos-x86_64)
    triple=${platform#macos-}-apple-darwin suffix='' builder=cargo-zigbuild
    zig=$(directory_of_target)/client-toolchains/zig
    [[ -x $zig/bin/cargo-zigbuild ]] ||
        PIP_ROOT_USER_ACTION=ignore python3 -m pip install --quiet --target "$zig" \
            'ziglang==0.17.*' 'cargo-zigbuild==0.24.*' >&2 ||
        missing "ziglang and cargo-zigbuild from PyPI"
    export PATH=$zig/bin:$PATH PYTHONPATH=$zig
    # chrono links CoreFoundation to find the local time zone, which the client never asks for. This stub
    # exports nothing, so the link fails if a symbol is needed after all.
    frameworks=$(directory_of_target)/client-toolchains/frameworks
    mkdir -p "$frameworks/CoreFoundation.framework"
    printf '%s\n' '--- !tapi-tbd' 'tbd-version: 4' 'targets: [ x86_64-macos, arm64-macos ]' \
        'install-name: /System/Library/Frameworks/CoreFoundation.framework/Versions/A/CoreFoundation' '...' \
        > "$frameworks/CoreFoundation.framework/CoreFoundation.tbd"
    link_options=(-C "link-arg=-F$frameworks")
    # rustc warns unless xcrun names an SDK. zig brings its own libraries, so a directory without any will do.
    printf '#!/bin/sh\necho %q\n' "$frameworks" > "$zig/bin/xcrun"
    chmod +x "$zig/bin/xcrun"
    ;;
windows-x86_64)
    triple=x86_64-pc-windows-gnu suffix=.exe builder=cargo
    cross/prerequisites.sh windows >&2 || missing "MinGW"
    ;;
*)
    echo "unknown platform '$platform'; use macos-aarch64, macos-x86_64 or windows-x86_64" >&2
    exit 2
    ;;
esac
rustup_has "$triple" || missing "rustup's target $triple"
release_environment "$profile"
"$builder" rustc --profile "$profile" --locked ${JOBS:+-j "$JOBS"} --target "$triple" -p bramble-client \
    --bin bramble-client -- "${link_options[@]}" >&2
echo "${CARGO_TARGET_DIR:-target}/$triple/$profile/bramble-client$suffix"
