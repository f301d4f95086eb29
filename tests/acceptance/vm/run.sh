#!/usr/bin/env bash
# Boot a guest that has only cgroup v2 (QEMU without KVM, the distribution's kernel) and run the container
# tests in it: the scenarios and the agent's suite, as built for this host, against the real binary. Needs
# no root, guest network or disk image. The guest powers itself off.
#
#   tests/acceptance/vm/run.sh [FILTER]     with a filter: only the end-to-end tests whose names contain it
#
# Uses the debug binary unless BRAMBLE_X86 is set. A static binary, as in images, starts five times faster,
# and each container starts it several times.
set -euo pipefail
cd "$(dirname "$0")/../../.."
filter=${1:-}
target=${CARGO_TARGET_DIR:-target}
work=$target/vm
root=$work/root
log=$work/console.log
# Detects a hang. A slow host needs ten minutes, or twenty under load.
seconds_max=2400
mkdir -p "$work"

fail() {
    echo "tests/acceptance/vm: $*" >&2
    exit 1
}

# Print the newest kernel package, which is a dependency of a metapackage.
newest_kernel() {
    local meta package
    # Debian's and Ubuntu's small kernels for virtual machines, then any.
    for meta in linux-image-cloud-amd64 linux-image-virtual linux-image-amd64; do
        package=$(apt-cache depends "$meta" 2>/dev/null |
            awk '/Depends: linux-image-[0-9]/ {print $2; exit}')
        [[ -z $package ]] || { echo "$package" && return; }
    done
}

refresh_package_lists() {
    local as_root=()
    [[ $(id -u) -eq 0 ]] || as_root=(sudo)
    "${as_root[@]}" apt-get update -q
}

# Download a kernel and, if they are packaged separately (Ubuntu), its modules.
download_kernel() {
    local image=$1 modules=${1/linux-image-/linux-modules-}
    (cd "$work/kernel" && apt-get download -q "$image") || return
    if apt-cache show "$modules" >/dev/null 2>&1; then
        (cd "$work/kernel" && apt-get download -q "$modules") || return
    fi
}

kernel() {
    [[ -e $work/vmlinuz ]] && return
    local image version package
    image=$(newest_kernel)
    if [[ -z $image ]]; then
        refresh_package_lists
        image=$(newest_kernel)
    fi
    [[ -n $image ]] || fail "apt has no kernel package for x86-64"
    rm -rf "$work/kernel" && mkdir -p "$work/kernel/tree"
    # The usual cause of a failure is a stale package list that names a superseded kernel.
    if ! download_kernel "$image"; then
        refresh_package_lists
        image=$(newest_kernel)
        download_kernel "$image" || fail "$image could not be downloaded"
    fi
    for package in "$work"/kernel/*.deb; do
        dpkg-deb -x "$package" "$work/kernel/tree"
    done
    version=$(ls "$work/kernel/tree/lib/modules")
    /sbin/depmod -b "$work/kernel/tree" "$version"
    echo "$version" > "$work/version"
    # Install this last and atomically, because it marks the download as complete.
    install -m 644 "$work/kernel/tree/boot/vmlinuz-$version" "$work/vmlinuz.new"
    mv "$work/vmlinuz.new" "$work/vmlinuz"
}

# Copy a program with the libraries it is linked to, if any.
program() {
    local source destination=$root$2 library
    source=$(readlink -f "$1")
    install -D -m 755 "$source" "$destination"
    { ldd "$source" 2>/dev/null | grep -o '/[^ ]*' || true; } | while read -r library; do
        [[ -e $root$library ]] || install -D -m 755 "$(readlink -f "$library")" "$root$library"
    done
}

# Add a kernel module and what it depends on to the list of modules, in order of loading.
module() {
    local version=$1 name=$2 path inside
    /sbin/modprobe -d "$work/kernel/tree" -S "$version" --show-depends "$name" 2>/dev/null |
        awk '$1 == "insmod" {print $2}' | while read -r path; do
        inside=/lib/modules/$version/${path#*"/lib/modules/$version/"}
        [[ -e $root$inside ]] || install -D "$path" "$root$inside"
        grep -qxF "$inside" "$root/modules" 2>/dev/null || echo "$inside" >> "$root/modules"
    done
}

build() {
    local e2e
    e2e=$(tests/build.sh --test e2e --message-format json-render-diagnostics |
        sed -n 's|.*"executable":"\([^"]*/e2e-[^"]*\)".*|\1|p')
    strip -o "$work/e2e" "$e2e"
    strip -o "$work/bramble" "${BRAMBLE_X86:-$target/debug/bramble}"
}

tree() {
    local version=$1 applet tool name
    rm -rf "$root"
    mkdir -p "$root"/{proc,sys,dev,tmp,run,etc,root,new,usr/bin,usr/sbin,sbin,var/lib}
    install -D -m 755 /bin/busybox "$root/bin/busybox"
    for applet in $(/bin/busybox --list); do
        [[ -e $root/bin/$applet ]] || ln -s busybox "$root/bin/$applet"
    done
    for name in bramble e2e; do
        program "$work/$name" "/opt/$name"
    done
    for tool in curl nft ip nsenter perl setpriv setsid sha256sum unshare; do
        rm -f "$root/bin/$tool"
        program "$(command -v "$tool" || echo "/usr/sbin/$tool")" "/usr/bin/$tool"
    done
    # Unlike busybox's, kmod's loads compressed modules.
    rm -f "$root/bin/insmod"
    program /sbin/insmod /usr/bin/insmod
    printf 'root:x:0:0:root:/root:/bin/sh\nnobody:x:65534:65534:nobody:/:/bin/sh\n' \
        > "$root/etc/passwd"
    printf 'root:x:0:\nnogroup:x:65534:\n' > "$root/etc/group"
    printf '127.0.0.1 localhost\n' > "$root/etc/hosts"
    for name in overlay veth bridge nf_tables nft_chain_nat nft_nat nft_masq nft_ct nft_fib_inet \
        nft_reject_inet nft_reject_ipv4 nft_redir nft_numgen nft_objref af_packet nft_meta_bridge tun wireguard; do
        module "$version" "$name"
    done
    install -m 755 tests/acceptance/vm/init "$root/init"
    printf '%s\n' "$filter" > "$root/filter"
    (cd "$root" && find . -print0 | cpio --null -o -H newc --quiet --owner=+0:+0) |
        gzip -1 > "$work/initramfs.gz"
}

# Run the VM until it powers off, copying its console to stdout.
boot() {
    local machine watched=0
    : > "$log"
    local words="console=ttyS0 quiet panic=-1 cgroup_no_v1=all random.trust_cpu=on cryptomgr.notests"
    # Some tests need two CPUs. Both run in one thread and share a clock, which the kernel would distrust.
    words+=" tsc=reliable"
    # tests/acceptance/vm/machine.py explains these options. QEMU and tail are killed when this script exits.
    setpriv --pdeathsig KILL qemu-system-x86_64 \
        -machine q35,sata=off,smbus=off -accel tcg,thread=single -cpu max,-erms,-fsrm -smp 2 -m 1536 \
        -nographic -no-reboot -nic none \
        -kernel "$work/vmlinuz" -initrd "$work/initramfs.gz" \
        -append "$words" \
        < /dev/null > "$log" 2>&1 &
    machine=$!
    setpriv --pdeathsig TERM timeout "$seconds_max" tail --pid="$machine" -n +1 -f "$log" |
        tr -d '\r' || watched=$?
    if [[ $watched -ne 0 ]]; then
        kill -KILL "$machine" 2>/dev/null || true
        wait "$machine" 2>/dev/null || true
        fail "the guest timed out after $seconds_max s; see $log"
    fi
    wait "$machine" || fail "QEMU exited with $?; see $log"
}

# Fail unless the guest ran all of the tests.
judge() {
    local console result ran
    console=$(tr -d '\r' < "$log")
    result=$(sed -n 's/^GUEST-RESULT: //p' <<< "$console" | tail -n 1)
    [[ -n $result ]] || fail "the guest exited before its tests finished; see $log"
    [[ $result == 0 ]] || fail "tests failed in the guest; see $log"
    ran=$(sed -n 's/^\([1-9][0-9]*\) passed, 0 failed, 0 skipped$/\1/p' <<< "$console")
    [[ -n $ran ]] || fail "no test ran in the guest${filter:+ (filter $filter)}"
    echo "cgroup v2: $ran tests passed in the guest"
}

[[ $(uname -m) == x86_64 ]] ||
    fail "the guest runs this machine's binaries under an x86-64 kernel; this is $(uname -m)"
kernel
build
tree "$(cat "$work/version")"
echo "booting Linux $(cat "$work/version") with cgroup v2 only"
boot
judge
