#!/usr/bin/env bash
# Install the missing prerequisites for a purpose:
# run | test | test-ci | test-full | lint | fresh | fuzz | vm | lab | image | deb | acceptance | file-servers |
# bench | screenshots | windows | wine | cross-TARGET | emulate-TARGET.
# Supports Debian, Ubuntu and Raspberry Pi OS. On other systems, it lists the missing packages.
set -euo pipefail

purpose=${1:-run}
packages=()
missing_for_others=()

# need COMMAND-OR-FILE PACKAGE WHY
need() {
    if [[ $1 == /* ]]; then [[ -e $1 ]] && return; else command -v "$1" >/dev/null && return; fi
    packages+=("$2")
    missing_for_others+=("  $2: $3")
}

# need_pip WHY
need_pip() {
    python3 -m pip --version >/dev/null 2>&1 && return
    packages+=(python3-pip)
    missing_for_others+=("  python3-pip: $1")
}

export PATH="$HOME/.cargo/bin:/usr/sbin:/sbin:$PATH"
top=$(dirname "$0")/..
# need_version NAME MINIMUM INSTALLED ADVICE: Debian's packages of these are too old.
need_version() {
    [[ $(printf '%s\n' "$2" "${3:-0}" | sort -V | head -n 1) != "$2" ]] || return 0
    echo "bramble requires $1 $2 or newer; installed version: ${3:-none}." >&2
    echo "$4, then run this again." >&2
    exit 1
}
need_version Rust "$(sed -n 's/^rust-version = "\(.*\)"/\1/p' "$top/Cargo.toml")" \
    "$(cargo --version 2>/dev/null | cut -d' ' -f2)" "Install Rust with rustup (see the Rust project's install page)"
case $purpose in
test-ci | test-full | lint | screenshots)
    need_version Node.js "$(sed -n 's/.*"node": ">=\(.*\)"/\1/p' "$top/tests/lint/package.json")" \
        "$(node --version 2>/dev/null | tr -d v)" "Install Node.js with npm (see the Node.js download page)"
    ;;&
bench | screenshots)
    if [[ $(id -u) -ne 0 ]] && ! command -v sudo >/dev/null; then
        echo "Containers need root: run this as root, or install sudo." >&2
        exit 1
    fi
    ;;
esac
need cc gcc "links the binary"
# gcc only recommends it.
echo '#include <stdlib.h>' | cc -E - >/dev/null 2>&1 || {
    packages+=(libc6-dev)
    missing_for_others+=("  libc6-dev: the C library to link with")
}
need pkg-config pkg-config "finds libseccomp"
need nft nftables "publishes container ports and connects containers to other hosts"
need ip iproute2 "shows networks while testing"
need curl curl "deploys the example app"
pkg-config --exists libseccomp 2>/dev/null || {
    packages+=(libseccomp-dev)
    missing_for_others+=("  libseccomp-dev: compiles the system call filter")
}
# compiler_for TARGET GNU-NAME DEBIAN-NAME: require the cross toolchain for a target.
compiler_for() {
    [[ $(uname -m) != "$1"* ]] || return 0
    local way
    # shellcheck source=cross/toolchain.sh
    way=$(source "$(dirname "$0")/toolchain.sh" && way_to "$1")
    [[ $way != zig ]] || return 0
    # Query the package, because rustup's compiler and an older Debian one are also named rustc.
    [[ $way == rustup ||
        $(dpkg-query -W -f '${db:Status-Abbrev}' rustc-web 2>/dev/null) == ii* ]] || {
        packages+=(rustc-web)
        missing_for_others+=("  rustc-web: Debian's compiler, with a standard library for each architecture")
    }
    need "$2-gcc" "gcc-${2//_/-}" "links for $1"
    need "/usr/$2/lib/libc.a" "libc6-dev-$3-cross" "the C library of $1"
}

case $purpose in
test | bench | screenshots)
    need busybox busybox-static "test images"
    need python3 python3 "test servers and reports"
    need tc iproute2 "slows links down while testing"
    need nsenter util-linux "enters the networks of hosts while testing"
    need iptables iptables "sets up a firewall like Docker's while testing"
    need mke2fs e2fsprogs "formats the disks of hosts while testing"
    ;;&
test | image | vm)
    need fsck.vfat dosfstools "checks the file systems of images"
    ;;&
vm)
    need cpio cpio "packs and reads an initramfs"
    ;;&
image | vm)
    need mksquashfs squashfs-tools "builds the root file system of images"
    need grub-mkimage grub-common "an image's boot loader"
    need mke2fs e2fsprogs "an image's data partition"
    need qemu-img qemu-utils "images for virtual machines"
    need xz xz-utils "compresses images"
    ;;&
test)
    need ssh-keygen openssh-client "keys of a lab"
    need openssl openssl "test certificates"
    need zstd zstd "compressed archives"
    need bzip2 bzip2 "compressed archives"
    need xz xz-utils "compressed archives"
    need zip zip "compressed archives"
    need setpriv util-linux "stops a test when its runner exits"
    need faketime faketime "a node that boots with a wrong clock"
    need btrfs btrfs-progs "stores replicated volumes"
    need setfattr attr "extended attributes in volumes"
    ;;
test-ci | test-full)
    need_pip "installs a third-party client for the tests"
    need chromium chromium "a browser for the web UI tests"
    ;;&
test-full)
    need docker-registry docker-registry "a third-party registry to pull from"
    need skopeo skopeo "creates test images in every format"
    need htpasswd apache2-utils "the registry's users"
    need haproxy haproxy "a load balancer fed from the task list"
    need dnsmasq dnsmasq-base "a DNS server that runs as an app"
    need nghttpd nghttp2-server "an HTTP/2-only server, like gRPC servers"
    need nghttp nghttp2-client "a client that shows response trailers"
    need pebble pebble "an ACME test server"
    need pebble-challtestsrv pebble "DNS for the ACME test server"
    need knotd knot "a DNS server that accepts updates"
    need knsupdate knot-dnsutils "updates it from a job"
    need prometheus prometheus "tests service discovery through the API"
    need prometheus-alertmanager prometheus-alertmanager "receives notifications in tests"
    need qemu-storage-daemon qemu-system-common "emulates a slow SD card"
    need buildah buildah "builds the image of a Compose service"
    need sqlite3 sqlite3 "a database that writes to a replicated volume"
    need pg_ctlcluster postgresql "a database that writes to a replicated volume"
    need etcd etcd-server "the reference for the key-value endpoint"
    need etcdctl etcd-client "a client of the key-value endpoint"
    need /usr/lib/python3/dist-packages/etcd python3-etcd "connects Patroni to the key-value endpoint"
    need iptables iptables "Docker, the reference for Compose projects"
    need dmsetup dmsetup "has a library that Docker needs"
    need restic restic "takes scheduled backups"
    need rclone rclone "serves a restic repository"
    need patroni patroni "elects a primary through the key-value endpoint"
    ;;
screenshots)
    need chromium chromium "shows the web UI"
    need_pip "installs the browser's driver"
    need btrfs btrfs-progs "stores replicated volumes"
    need /usr/share/doc/fonts-inter fonts-inter "the font of the screenshots"
    ;;
bench)
    need haproxy haproxy "a load balancer to compare with"
    need wrk wrk "sends as many requests as it can"
    need iptables iptables "Docker, the reference for Compose projects"
    need dmsetup dmsetup "has a library that Docker needs"
    need etcd etcd-server "a key-value store to compare with"
    need qemu-storage-daemon qemu-system-common "emulates a slow SD card"
    need docker-registry docker-registry "a registry to pull from"
    need skopeo skopeo "pushes an image to the registry"
    need mmdebstrap mmdebstrap "builds a Debian image to deploy"
    ;;
fresh)
    need mmdebstrap mmdebstrap "creates a fresh Debian root"
    ;;
lint)
    need shellcheck shellcheck "lints shell scripts"
    need_pip "installs the Python linter"
    ;;
acceptance)
    need python3 python3 "runs the journeys"
    need qemu-system-x86_64 qemu-system-x86 "boots the nodes"
    need ssh openssh-client "logs in to the nodes"
    need dnsmasq dnsmasq-base "DHCP and DNS of the test network"
    need docker-registry docker-registry "the private registry"
    need skopeo skopeo "pushes the test image"
    need htpasswd apache2-utils "the registry's users"
    need openssl openssl "the registry's certificate"
    need busybox busybox-static "the test image"
    need losetup mount "flashes images to loop devices"
    need mcopy mtools "edits files on the cards"
    need mkfs.vfat dosfstools "formats test disks"
    ;;
file-servers)
    need sqlite3 sqlite3 "a database that writes to a replicated volume"
    need smbd samba "an SMB server"
    need ganesha.nfsd nfs-ganesha "an NFS server that needs no kernel module"
    need /usr/lib/x86_64-linux-gnu/ganesha/libfsalvfs.so nfs-ganesha-vfs "exports a directory over NFS"
    ;;
deb)
    need readelf binutils "checks the binary in a package"
    need python3 python3 "collects the license notices"
    # An unoptimised build is enough: it runs for seconds.
    command -v cargo-deb >/dev/null || cargo install --locked --debug ${JOBS:+-j "$JOBS"} cargo-deb
    ;;
windows)
    need x86_64-w64-mingw32-gcc gcc-mingw-w64-x86-64-win32 "links the Windows client"
    ;;
wine)
    need wine wine "runs the Windows client"
    need /usr/lib/wine/wine64 wine64 "runs the Windows client"
    need x86_64-w64-mingw32-gcc gcc-mingw-w64-x86-64-win32 "builds a library that Wine 8 lacks"
    ;;
fuzz)
    need c++ g++ "compiles the fuzzer"
    ;;
vm)
    need busybox busybox-static "the guest's userland"
    need python3 python3 "drives the VMs"
    need qemu-system-x86_64 qemu-system-x86 "boots the guest"
    need /usr/share/ovmf/OVMF.fd ovmf "boots images by UEFI"
    need ssh openssh-client "logs in on a node"
    need /sbin/depmod kmod "finds the guest's modules"
    ;;
emulate-aarch64)
    need qemu-aarch64-static qemu-user-static "runs programs of another architecture"
    need qemu-system-aarch64 qemu-system-arm "boots images for ARM"
    need /usr/share/qemu-efi-aarch64/QEMU_EFI.fd qemu-efi-aarch64 "boots ARM images by UEFI"
    ;;
emulate-armv7)
    need qemu-arm-static qemu-user-static "runs programs of another architecture"
    ;;
cross-aarch64)
    compiler_for aarch64 aarch64-linux-gnu arm64
    ;;
cross-armv7)
    need patch patch "patches crates for 32-bit targets"
    need ld.lld lld "links for 32-bit ARM"
    compiler_for armv7 arm-linux-gnueabihf armhf
    ;;
cross-x86_64)
    compiler_for x86_64 x86_64-linux-gnu amd64
    ;;
lab)
    need vagrant vagrant "reads the lab's Vagrantfile"
    need /usr/share/doc/vagrant-libvirt vagrant-libvirt "Vagrant's libvirt provider"
    need /usr/sbin/libvirtd libvirt-daemon-system "runs the lab's machines"
    need virsh libvirt-clients "cleans up after a failed run"
    need dnsmasq dnsmasq-base "gives the lab's machines addresses"
    need qemu-system-x86_64 qemu-system-x86 "runs the lab's machines"
    need qemu-img qemu-utils "the disks of the lab's machines"
    need ssh openssh-client "logs in on the lab's machines"
    ;;
esac
[[ ${#packages[@]} -eq 0 ]] && exit 0

say() {
    echo "Missing packages:" >&2
    printf '%s\n' "${missing_for_others[@]}" >&2
}
# shellcheck source=cross/root.sh
source "$(dirname "$0")/root.sh"
if ! find_root; then
    say
    # Trial mode and the unit tests need only a linker. Tests that need more are skipped.
    if [[ $purpose =~ ^(run|test|check)$ && ! " ${packages[*]} " =~ \ (gcc|libc6-dev)\  ]]; then
        echo "Continuing without them, because installing them needs root." >&2
        exit 0
    fi
    echo "Run as root: apt-get install -y --no-install-recommends ${packages[*]}" >&2
    exit 1
fi
if ! command -v apt-get >/dev/null; then
    say
    echo "apt-get not found. Install these with your package manager." >&2
    exit 1
fi
say
echo "Installing them with apt-get." >&2
"${as_root[@]}" apt-get update -q >&2
# Debian's QEMU packages conflict with those of other releases. If qemu-utils came from backports, install
# the same version of the new packages. If no source has that version, replace qemu-utils with the release's
# version.
one_qemu() {
    local here release at
    here=$(dpkg-query -W -f '${Version}' qemu-utils 2>/dev/null) || return 0
    for at in "${!packages[@]}"; do
        [[ ${packages[at]} == qemu-system-* ]] || continue
        release=$(apt-cache policy "${packages[at]}" | awk '$1 == "Candidate:" { print $2 }')
        [[ $release != "$here" ]] || continue
        if apt-cache madison "${packages[at]}" | awk '{ print $3 }' | grep -qxF "$here"; then
            packages[at]+="=$here"
        elif [[ " ${packages[*]} " != *" qemu-utils="* ]]; then
            echo "Replacing qemu-utils $here with $release, which ${packages[at]} needs"
            packages+=("qemu-utils=$release")
        fi
    done
}
one_qemu
# Debian starts the services that it installs, which would expose a registry or a load balancer to the
# network. Mask them during the installation and leave them disabled afterwards.
quiet_services=()
for service in docker-registry haproxy prometheus prometheus-node-exporter libvirt-daemon-system postgresql \
    samba nfs-ganesha etcd-server patroni prometheus-alertmanager; do
    if [[ " ${packages[*]} " == *" $service "* && -d /run/systemd/system ]]; then
        case $service in
        # libvirtd would add a bridge and firewall rules to the host network; the lab has its own network.
        libvirt-daemon-system) quiet_services+=(libvirtd.service libvirtd.socket) ;;
        etcd-server) quiet_services+=(etcd.service) ;;
        samba) quiet_services+=(smbd.service nmbd.service) ;;
        nfs-ganesha) quiet_services+=(nfs-ganesha.service rpcbind.service rpcbind.socket) ;;
        *) quiet_services+=("$service.service") ;;
        esac
    fi
done
# Without systemd, Debian's packages consult this script before they start a service.
policy=/usr/sbin/policy-rc.d
if [[ " ${packages[*]} " == *" libvirt-daemon-system "* && ! -d /run/systemd/system &&
    ! -e $policy ]]; then
    printf '#!/bin/sh\nexit 101\n' | "${as_root[@]}" install -m 755 /dev/stdin "$policy"
    trap '"${as_root[@]}" rm -f "$policy"' EXIT
fi
if [[ ${#quiet_services[@]} -gt 0 ]]; then
    "${as_root[@]}" systemctl mask --quiet "${quiet_services[@]}"
    trap '"${as_root[@]}" systemctl unmask --quiet "${quiet_services[@]}"' EXIT
fi
"${as_root[@]}" env DEBIAN_FRONTEND=noninteractive \
    apt-get install -y -q --no-install-recommends --no-remove --allow-downgrades "${packages[@]}" >&2
if [[ ${#quiet_services[@]} -gt 0 ]]; then
    "${as_root[@]}" systemctl unmask --quiet "${quiet_services[@]}"
    trap - EXIT
    "${as_root[@]}" systemctl disable --quiet "${quiet_services[@]}"
fi
