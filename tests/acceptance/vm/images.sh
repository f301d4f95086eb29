#!/usr/bin/env bash
# Build the x86 image from the binaries of tests/acceptance/vm/static.sh, check its file systems and that it is
# reproducible, and boot it with BIOS and UEFI. Needs no root.
#
#   tests/acceptance/vm/images.sh [build]     `build`: only build it
set -euo pipefail
cd "$(dirname "$0")/../../.."
# shellcheck source=tests/acceptance/vm/programs.sh
source tests/acceptance/vm/programs.sh
work=$target/images
image=$work/x86.img
tool=$target/debug/bramble-image
export PATH="$PATH:/usr/sbin:/sbin"
mkdir -p "$work"

fail() {
    echo "tests/acceptance/vm/images: $*" >&2
    exit 1
}

# check_partition NUMBER COMMAND...
check_partition() {
    local number=$1 start sectors part=$work/x86.part output
    shift
    read -r start sectors < <(od -An -j $((446 + 16 * (number - 1) + 8)) -N 8 -t u4 "$image")
    dd if="$image" of="$part" bs=4M iflag=skip_bytes,count_bytes conv=sparse status=none \
        skip=$((start * 512)) count=$((sectors * 512))
    truncate -s $((sectors * 512)) "$part"
    output=$("$@" "$part" 2>&1) || fail "partition $number of $image: $output"
    rm "$part"
}

tests/build.sh
build=("$tool" build --board x86 --bramble "$bramble_x86" --init "$init_x86" --cache "$work/cache")
"${build[@]}" -o "$image"
[[ ${1:-} != build ]] || exit 0
# Another umask and another format must give the same contents.
for format in qcow2 vmdk; do
    (umask 077 && "${build[@]}" --format $format -o "$work/again.$format")
    qemu-img check -q -f $format "$work/again.$format" || fail "the $format image is damaged"
    qemu-img compare -q -f raw -F $format "$image" "$work/again.$format" ||
        fail "two builds differ, one of them as $format"
    cmp "$work/x86.update" "$work/again.update" || fail "two builds of the update differ"
    rm -f "$work"/again.*
done
for number in 1 2 3; do check_partition $number fsck.vfat -n; done
check_partition 4 e2fsck -fn
"$tool" configure "$image" --hostname node-x86 --open-api
python3 tests/acceptance/vm/images.py "$work"
