#!/bin/sh
# Makes a new Raspberry Pi OS, Ubuntu or Debian host a bramble node at its first boot, through cloud-init.
#
# On a card, save this file as vendor-data on the boot partition. cloud-init runs it in addition to the
# user-data that Raspberry Pi Imager has written there. For a cloud VM, pass it as user data.

# The join token, from `bramble token` or from Add node in the web UI. Without one, the node creates a cluster.
token=''
# HOST:PORT of a node of that cluster, for networks without multicast.
join=''
# For a new cluster: a secret of at least 8 characters, with which you create the first user in the web UI.
setup_code=''
# The URL of the release. The directory bramble on the boot partition takes precedence. It needs install.sh,
# SHA256SUMS and the .deb file.
from='@BASE_URL@'
# For a URL: the output of `sha256sum SHA256SUMS` in the release. Nothing that differs from it is run.
checksum='@CHECKSUM@'

set -eu
self=/var/lib/bramble-setup
unit=/etc/systemd/system/bramble-setup.service

# cloud-init runs a script only once, but the network or the clock may not be ready yet. A unit retries.
schedule() {
    install -m 700 "$0" "$self"
    cat > "$unit" <<UNIT
[Unit]
Description=Install bramble
After=cloud-final.service
StartLimitIntervalSec=0

[Service]
Type=oneshot
ExecStart=/bin/sh $self install
Restart=on-failure
RestartSec=30s
StandardOutput=journal+console

[Install]
WantedBy=cloud-init.target
UNIT
    systemctl daemon-reload
    systemctl enable --now --no-block bramble-setup.service
}

# A Raspberry Pi disables the memory cgroup, without which apps have no memory limits. Succeeds if the host
# must reboot for it.
enable_memory_cgroup() {
    ! grep -qsw memory /sys/fs/cgroup/cgroup.controllers || return 1
    for cmdline in /boot/firmware/current/cmdline.txt /boot/firmware/cmdline.txt /boot/cmdline.txt; do
        [ -f "$cmdline" ] || continue
        ! grep -qw cgroup_enable=memory "$cmdline" || return 1
        sed -i '1s/[[:space:]]*$/ cgroup_enable=memory/' "$cmdline"
        return
    done
    return 1
}

# download NAME SHA256 FILE
download() {
    curl -fsSL -o "$3" "${from%/}/$1" || wget -nv -O "$3" "${from%/}/$1"
    [ "$(sha256sum < "$3" | cut -d ' ' -f 1)" = "$2" ] ||
        { echo "bramble: $1 at $from does not match the checksum in $self. Nothing was installed" && exit 1; }
}

install_node() {
    for directory in /boot/firmware/bramble /boot/bramble; do
        [ ! -f "$directory/install.sh" ] || from=$directory
    done
    case $from in
    /*) cp "$from/install.sh" "$self.sh" ;;
    http*)
        download SHA256SUMS "$checksum" "$self.sums"
        download install.sh "$(awk '$2 == "install.sh" { print $1 }' "$self.sums")" "$self.sh"
        export BRAMBLE_SHA256SUMS="$self.sums"
        ;;
    *) echo "bramble: copy the release to the directory bramble on the boot partition" && exit 1 ;;
    esac
    export BRAMBLE_SETUP_CODE="$setup_code"
    sh "$self.sh" --from "$from" ${token:+--token "$token"} ${join:+--join "$join"}
}

# cloud-init keeps copies of this file. One is a pickle, so the replacement must have the same length.
erase_token() {
    secret=${token##*-}
    [ -n "$secret" ] || return 0
    zeros=$(printf %s "$secret" | tr -c 0 0)
    echo "$secret" | grep -rlsFf - /var/lib/cloud /run/cloud-init | while read -r copy; do
        echo "s/$secret/$zeros/g" | LC_ALL=C sed -i -f - "$copy"
    done
}

if [ "${1:-}" != install ]; then
    schedule
elif enable_memory_cgroup; then
    echo "bramble: rebooting to enable the memory cgroup"
    systemctl reboot
else
    install_node
    systemctl disable bramble-setup.service
    # Every user can read the boot partition, and the file has the secrets.
    ! grep -qs bramble-setup /boot/firmware/vendor-data || shred -n 1 -u /boot/firmware/vendor-data
    erase_token
    rm -f "$unit" "$self" "$self.sh" "$self.sums"
fi
