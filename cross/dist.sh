#!/usr/bin/env bash
# Build a release into target/dist: binaries, clients, Debian packages, node images, update files,
# Vagrant boxes, the Raspberry Pi Imager manifest, install.sh, vendor-data for cloud-init, license
# notices and SHA256SUMS.
#
# TARGETS   any of x86_64, aarch64 and armv7 (default: all); images are built for these only
# CLIENTS   any of macos-aarch64, macos-x86_64 and windows-x86_64, or none (default: all)
# BASE_URL  where the directory will be published; used by install.sh and the Imager manifest
# PROFILE   release (default), or dist-fast for files that are tested but not published
set -euo pipefail
cd "$(dirname "$0")/.."
export PATH="$HOME/.cargo/bin:$PATH:/usr/sbin:/sbin"
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
read -ra targets <<< "${TARGETS:-x86_64 aarch64 armv7}"
read -ra clients <<< "${CLIENTS:-macos-aarch64 macos-x86_64 windows-x86_64}"
[[ ${clients[*]} != none ]] || clients=()
version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
profile=${PROFILE:-release}
# The previous release stays in place until this one is complete.
out=$target/dist.new
work=$target/dist.work
declare -A boards=([x86_64]="x86" [aarch64]="arm64-uefi pi pi5" [armv7]="")
# Size limits in bytes.
image_max=56000000
binary_max=38000000
client_max=12000000
# The size of an update slot is fixed when a card is flashed. An eighth is reserved for later releases.
slot_size=$((128 << 20))
slot_max=$((slot_size * 7 / 8))

fail() {
    echo "make dist: $*" >&2
    exit 1
}

# check_size NAME BYTES LIMIT
check_size() {
    awk -v name="$1" -v bytes="$2" -v limit="$3" \
        'BEGIN { printf "%-48s %6.1f MB of %5.1f MB\n", name, bytes / 1e6, limit / 1e6 }' >> "$work/sizes"
    # A fast build is larger than the release, and only has to fit the slot, which bramble-image checks.
    [[ $profile == release ]] || return 0
    (($2 <= $3)) || fail "$1 has $2 bytes; the limit is $3"
}

build_binaries() {
    local cpu=$1 path name
    echo "make dist: building for $cpu" >&2
    cross/prerequisites.sh "cross-$cpu"
    cross/build.sh "$cpu" > "$work/binaries"
    while read -r path; do
        name=$(basename "$path")-$version-$cpu
        cp "$path" "$out/$name"
        check_size "$name" "$(stat -c %s "$path")" "$binary_max"
    done < "$work/binaries"
}

build_client() {
    local platform=$1 path status=0 name=bramble-client-$version-$1
    echo "make dist: building the client for $platform" >&2
    path=$(cross/client.sh "$platform") || status=$?
    if ((status == 3)); then
        echo "$name was skipped, because its toolchain is missing" | tee -a "$work/sizes" >&2
        return
    fi
    ((status == 0)) || fail "the client for $platform did not build"
    [[ $path != *.exe ]] || name+=.exe
    cp "$path" "$out/$name"
    check_size "$name" "$(stat -c %s "$path")" "$client_max"
}

# The released binary if it runs on this host, or else a debug build.
host_binary() {
    local released
    released=$out/$1-$version-$(uname -m)
    [[ -x $released ]] || { tests/build.sh --bin "$1" --test tidy >&2 && released=$target/debug/$1; }
    echo "$released"
}

build_image() {
    local cpu=$1 board=$2 name=bramble-$version-$2 used provider filters=()
    echo "make dist: building the $board image" >&2
    used=$("$tool" build --board "$board" --bramble "$out/bramble-$version-$cpu" \
        --init "$out/bramble-init-$version-$cpu" --cache "$target/images/cache" --json \
        --notices "$out/$name.notices.txt" -o "$work/$name.img" | sed -n 's/.*"slotBytes":\([0-9]*\).*/\1/p')
    check_size "$board system in its 128 MiB slot" "$used" "$slot_max"
    mv "$work/$name.update" "$out/"
    if [[ $board == x86 ]]; then
        filters=(--x86)
        for provider in libvirt virtualbox; do
            "$tool" box "$work/$name.img" --provider "$provider" -o "$out/bramble-$version-$provider.box" >/dev/null
        done
        tar -czf "$out/bramble-$version-lab.tar.gz" --sort=name --mtime=@0 --owner=0 --group=0 -C tests \
            lab/{Vagrantfile,VagrantConfig.yaml,lab.rb,none.rb}
    fi
    # The dictionary must span the initramfs and the root, which contain the same files on ARM boards.
    local compression=preset=6,dict=64MiB
    [[ $profile == release ]] || compression=preset=0
    xz -T1 "${filters[@]}" --lzma2="$compression" -c "$work/$name.img" > "$out/$name.img.xz"
    rm "$work/$name.img"
    check_size "$name.img.xz" "$(stat -c %s "$out/$name.img.xz")" "$image_max"
}

for cpu in "${targets[@]}"; do
    [[ -v boards[$cpu] ]] || fail "TARGETS has '$cpu'; use x86_64, aarch64 or armv7"
done
for platform in "${clients[@]}"; do
    [[ $platform =~ ^(macos-aarch64|macos-x86_64|windows-x86_64)$ ]] ||
        fail "CLIENTS has '$platform'; use macos-aarch64, macos-x86_64, windows-x86_64 or none"
done
[[ ${BASE_URL:-https://default} =~ ^https?://[A-Za-z0-9._~:/%@+-]+$ ]] ||
    fail "BASE_URL is '$BASE_URL'; write a URL such as https://example.org/bramble/$version"
cross/prerequisites.sh image
cross/prerequisites.sh deb
rm -rf "$out" "$work"
mkdir -p "$out" "$work"
trap 'rm -rf "$out" "$work"' EXIT

for cpu in "${targets[@]}"; do build_binaries "$cpu"; done
for platform in "${clients[@]}"; do build_client "$platform"; done
tool=$(host_binary bramble-image)
host=$(host_binary bramble)
for cpu in "${targets[@]}"; do
    package=$(BRAMBLE_HOST=$host cross/deb.sh "$cpu")
    cp "$package" "$out/"
    for board in ${boards[$cpu]}; do build_image "$cpu" "$board"; done
done
if [[ -e $out/bramble-$version-pi.img.xz ]]; then
    "$tool" manifest "$out"/bramble-"$version"-pi{,5}.img.xz --url "${BASE_URL:-file://$target/dist}" \
        > "$out/rpi-imager.json"
fi
cp cross/packaging/bramble{.service,-shutdown.service,.toml,.network,-networkmanager.conf} "$out/"
sed -e "s|@VERSION@|$version|" -e "s|@BASE_URL@|${BASE_URL:-}|" cross/packaging/install.sh > "$out/install.sh"
chmod +x "$out/install.sh"
cp target/NOTICES LICENSE "$out/"
(cd "$out" && sha256sum -- * > "$work/SHA256SUMS" && mv "$work/SHA256SUMS" .)
# vendor-data pins SHA256SUMS, which therefore cannot list it.
checksum=$(sha256sum < "$out/SHA256SUMS" | cut -d ' ' -f 1)
sed -e "s|@BASE_URL@|${BASE_URL:-}|" -e "s|@CHECKSUM@|$checksum|" cross/packaging/vendor-data.sh > "$out/vendor-data"

[[ $profile == release ]] || echo "Built by make dist-fast, for tests. Publish the output of make dist." > "$out/FAST-BUILD"

rm -rf "$target/dist"
mv "$out" "$target/dist"
cat "$work/sizes"
echo "bramble $version is in $target/dist"
