#!/usr/bin/env bash
# Build the hosts of the journeys, once. Docker and ufw are installed but disabled.
#
#   tests/acceptance/debian.sh DIRECTORY KIND [arm64|armhf]
#
# 12       a bootable Debian 12 with systemd, and a Debian 13 root
# 13       a bootable Debian 13 with cloud-init and two network managers
# minimal  a bootable Debian 13 with only systemd and the package's dependencies
set -euo pipefail
cd "$(dirname "$0")/../.."
directory=$1 architecture=${3:-amd64}
stamp=$(sha256sum < "$0")
[[ ! -e $directory/stamp || $(< "$directory/stamp") != "$stamp" ]] || exit 0
[[ $(id -u) -eq 0 ]] || exec sudo --preserve-env=PATH "$0" "$@"
cross/prerequisites.sh fresh
echo "building Debian hosts for the package journeys; later runs reuse them" >&2
rm -rf --one-file-system "$directory"
mkdir -p "$directory"
# shellcheck disable=SC2016
mirror=$(apt-get indextargets --format '$(REPO_URI) $(RELEASE) $(ORIGIN)' 'Created-By: Packages' |
    awk '$3 == "Debian" && $2 !~ /security/ && !found++ { print $1 }')
[[ -n $mirror ]] || { echo "the package journeys need a host with a Debian mirror" >&2 && exit 1; }

# Registers qemu-user for the packages' scripts, unless systemd has already done so.
emulate() {
    local handlers=/proc/sys/fs/binfmt_misc
    mountpoint -q "$handlers" || mount -t binfmt_misc binfmt_misc "$handlers"
    [[ -e $handlers/$1 ]] || cat "/usr/lib/binfmt.d/$1.conf" > "$handlers/register"
}
export -f emulate

# bootstrap SUITE ROOT PACKAGES
bootstrap() {
    local -A emulators=([amd64]="" [arm64]=qemu-aarch64 [armhf]=qemu-arm)
    # QEMU's default CPU has pointer authentication, which Debian 13 uses and which is very slow to emulate.
    [[ $architecture != arm64 ]] || local -x QEMU_CPU=cortex-a53
    local settings=$2/etc/initramfs-tools/conf.d
    # Under emulation, debconf's preconfiguration and an initramfs with all drivers each take minutes.
    # shellcheck disable=SC2016
    unshare --mount bash -euc '[[ -z $0 ]] || emulate "$0"; exec "$@"' "${emulators[$architecture]}" \
        mmdebstrap --quiet --variant=apt --dpkgopt=force-unsafe-io --skip=check/qemu \
        --aptopt='#clear DPkg::Pre-Install-Pkgs' \
        --architectures="$architecture" --keyring=/usr/share/keyrings/debian-archive-keyring.gpg \
        --setup-hook="mkdir -p '$settings' && echo MODULES=list > '$settings/test'" \
        --setup-hook="mkdir -p '$2/usr/share/initramfs-tools/modules.d' &&
            printf '%s\n' virtio_pci virtio_blk ext4 crc32c > '$2/usr/share/initramfs-tools/modules.d/test'" \
        --include="$3" "$1" "$2" "$mirror"
}

# use_networkd HOSTNAME. The root's own systemctl may be for another CPU, so units are linked directly.
use_networkd() {
    echo "$1" > "$root/etc/hostname"
    printf '127.0.0.1 localhost\n127.0.1.1 %s\n' "$1" > "$root/etc/hosts"
    echo '/dev/vda / ext4 defaults 0 0' > "$root/etc/fstab"
    printf '[Match]\nName=en* eth*\n[Network]\nDHCP=ipv4\n[DHCPv4]\nClientIdentifier=mac\n' \
        > "$root/etc/systemd/network/lan.network"
    ln -sf /lib/systemd/system/systemd-networkd.service "$root/etc/systemd/system/multi-user.target.wants/"
}

debian_12() {
    local nss=libnss-mdns,libnss-myhostname,libnss-resolve
    bootstrap trixie "$directory/trixie" "$nss"
    bootstrap bookworm "$root" "$nss,$base,avahi-daemon,apparmor,needrestart,busybox-static,btrfs-progs,\
docker.io,ufw"
    use_networkd debian
    chroot "$root" systemctl --quiet disable docker.service docker.socket containerd ufw
}

debian_minimal() {
    bootstrap trixie "$root" "$base"
    use_networkd vm
}

debian_13() {
    bootstrap trixie "$root" "$base,cloud-init,netplan.io,network-manager,ufw,iproute2"
    printf '/dev/vda / ext4 defaults 0 0\nLABEL=CIDATA /boot/firmware vfat defaults 0 0\n' > "$root/etc/fstab"
    mkdir -p "$root/boot/firmware"
    # The test's SSH key is already in place.
    printf 'disable_root: false\nssh_genkeytypes: [ed25519]\nresize_rootfs: false\n' \
        > "$root/etc/cloud/cloud.cfg.d/test.cfg"
    rm "$root/etc/systemd/system/multi-user.target.wants/ufw.service"
}

root=$directory/root
kernel=cloud-$architecture
[[ $architecture != armhf ]] || kernel=armmp-lpae
base=linux-image-$kernel,systemd-sysv,systemd-resolved,dbus,udev,openssh-server,ca-certificates,curl
base+=,nftables,procps
"debian_$2"
ln -sf ../run/systemd/resolve/stub-resolv.conf "$root/etc/resolv.conf"
ln -sf /dev/null "$root/etc/systemd/system/systemd-networkd-wait-online.service"
rm "$root"/etc/systemd/system/timers.target.wants/apt-daily*.timer
mkdir -p "$root/root/.ssh"
cp "$root"/boot/vmlinuz-* "$directory/vmlinuz"
cp "$root"/boot/initrd.img-* "$directory/initrd"
mke2fs -q -t ext4 -d "$root" "$directory/root.img" 4G
rm -rf --one-file-system "$root"
echo "$stamp" > "$directory/stamp"
