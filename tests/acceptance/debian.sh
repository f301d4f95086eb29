#!/usr/bin/env bash
# Build the hosts of the journeys, once. Docker and ufw are installed but disabled.
#
#   tests/acceptance/debian.sh DIRECTORY 12    a bootable Debian 12 with systemd, and a Debian 13 root
#   tests/acceptance/debian.sh DIRECTORY 13    a bootable Debian 13 with cloud-init and two network managers
set -euo pipefail
cd "$(dirname "$0")/../.."
directory=$1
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

# bootstrap SUITE ROOT PACKAGES
bootstrap() {
    unshare --mount mmdebstrap --quiet --variant=apt --dpkgopt=force-unsafe-io \
        --keyring=/usr/share/keyrings/debian-archive-keyring.gpg --include="$3" "$1" "$2" "$mirror"
}

debian_12() {
    local nss=libnss-mdns,libnss-myhostname,libnss-resolve
    bootstrap trixie "$directory/trixie" "$nss"
    bootstrap bookworm "$root" "$nss,systemd-sysv,systemd-resolved,dbus,udev,avahi-daemon,apparmor,\
openssh-server,ca-certificates,curl,nftables,procps,needrestart,busybox-static,btrfs-progs,docker.io,ufw,\
linux-image-cloud-amd64"
    echo debian > "$root/etc/hostname"
    printf '127.0.0.1 localhost\n127.0.1.1 debian\n' > "$root/etc/hosts"
    echo '/dev/vda / ext4 defaults 0 0' > "$root/etc/fstab"
    printf '[Match]\nName=en* eth*\n[Network]\nDHCP=ipv4\n[DHCPv4]\nClientIdentifier=mac\n' \
        > "$root/etc/systemd/network/lan.network"
    ln -sf ../run/systemd/resolve/stub-resolv.conf "$root/etc/resolv.conf"
    chroot "$root" systemctl --quiet enable systemd-networkd
    chroot "$root" systemctl --quiet disable docker.service docker.socket containerd ufw apt-daily.timer \
        apt-daily-upgrade.timer systemd-networkd-wait-online
}

debian_13() {
    bootstrap trixie "$root" "systemd-sysv,systemd-resolved,dbus,udev,openssh-server,ca-certificates,curl,\
nftables,procps,cloud-init,netplan.io,network-manager,ufw,iproute2,linux-image-cloud-amd64"
    printf '/dev/vda / ext4 defaults 0 0\nLABEL=CIDATA /boot/firmware vfat defaults 0 0\n' > "$root/etc/fstab"
    mkdir -p "$root/boot/firmware"
    # The test's SSH key is already in place.
    printf 'disable_root: false\nssh_genkeytypes: [ed25519]\nresize_rootfs: false\n' \
        > "$root/etc/cloud/cloud.cfg.d/test.cfg"
    ln -sf ../run/systemd/resolve/stub-resolv.conf "$root/etc/resolv.conf"
    chroot "$root" systemctl --quiet disable ufw apt-daily.timer apt-daily-upgrade.timer
    chroot "$root" systemctl --quiet mask systemd-networkd-wait-online
}

root=$directory/root
"debian_$2"
mkdir -p "$root/root/.ssh"
cp "$root"/boot/vmlinuz-* "$directory/vmlinuz"
cp "$root"/boot/initrd.img-* "$directory/initrd"
mke2fs -q -t ext4 -d "$root" "$directory/root.img" 4G
rm -rf --one-file-system "$root"
echo "$stamp" > "$directory/stamp"
