#!/bin/sh
# Installs or upgrades bramble and starts its systemd service. `make dist` fills in the two values
# below and publishes this script with the release.
set -eu
version=@VERSION@
from='@BASE_URL@'
config=/etc/bramble/bramble.toml
start_seconds_max=120
token='' join='' method='' start=yes dirty_limit=auto
dirty_limit_file=/etc/sysctl.d/60-bramble.conf

usage() {
    cat <<USAGE
Install bramble $version and start it as a systemd service.

Usage: sudo sh install.sh [OPTIONS]

  --from URL|DIR     location of the release (default: ${from:-the directory of this script})
  --token TOKEN      join a cluster; 'bramble token' prints it. Without one, a new cluster is created
  --join HOST:PORT   a node of that cluster, for networks without multicast
  --binary           install the static binary even on a host that has apt
  --no-start         install only
  --dirty-limit WHEN limit the host's unwritten data to 8 MiB, so that apps cannot stall the cluster on a
                     slow disk: 'always', or 'auto' (default) to leave it to the node, which limits
                     SD cards, eMMC and removable disks

With BRAMBLE_SETUP_CODE in the environment, that secret creates the first user in the web UI.
BRAMBLE_SHA256SUMS names a trusted copy of the release's checksums, which are otherwise downloaded.
USAGE
}

fail() {
    printf 'install.sh: %s\n' "$*" >&2
    exit 1
}

have() { command -v "$1" >/dev/null 2>&1; }

parse() {
    while [ $# -gt 0 ]; do
        case $1 in
        --from | --token | --join | --dirty-limit)
            [ -n "${2:-}" ] || fail "$1 needs a value"
            case $1 in --from) from=$2 ;; --token) token=$2 ;; --join) join=$2 ;; *) dirty_limit=$2 ;; esac
            shift
            ;;
        --from=* | --token=* | --join=* | --dirty-limit=*) parse "${1%%=*}" "${1#*=}" ;;
        --binary) method=binary ;;
        --no-start) start=no ;;
        -h | --help) usage && exit ;;
        *) fail "unknown option '$1'; see --help" ;;
        esac
        shift
    done
    case $dirty_limit in auto | always) ;; *) fail "--dirty-limit is '$dirty_limit'; write always or auto" ;; esac
}

# Sets cpu, architecture and method.
detect() {
    [ "$(uname -s)" = Linux ] || fail "bramble runs only on Linux"
    machine=$(uname -m)
    # An earlier --binary installation is upgraded in place: its unit would override the package's.
    ! grep -qs '^ExecStart=/usr/local/bin/bramble' /etc/systemd/system/bramble.service || method=binary
    if [ -z "$method" ] && have apt-get && have dpkg; then
        method=package
        # A 64-bit kernel may run a 32-bit system.
        [ "$machine" = armv6l ] || machine=$(dpkg --print-architecture)
    fi
    case $machine in
    x86_64 | amd64) cpu=x86_64 architecture=amd64 ;;
    aarch64 | arm64) cpu=aarch64 architecture=arm64 ;;
    armv7l | armv8l | armhf) cpu=armv7 architecture=armhf ;;
    *) fail "there is no release for $machine; bramble supports x86_64, aarch64 and armv7" ;;
    esac
}

fetch() {
    case $from in
    http://* | https://*)
        if have curl; then
            curl -fsSL --retry 3 --connect-timeout 15 -o "$work/$1" "${from%/}/$1"
        else
            have wget || fail "install curl or wget first"
            wget -nv -T 15 -t 3 -O "$work/$1" "${from%/}/$1"
        fi
        ;;
    *) cp "${from#file://}/$1" "$work/$1" ;;
    esac || fail "cannot fetch $1 from $from; give the release's URL or directory with --from"
}

fetch_verified() {
    expected=$(awk -v name="$1" '{ sub(/\r$/, "") } $2 == name { print $1 }' "$work/SHA256SUMS")
    [ -n "$expected" ] || fail "the release at $from has no $1; it was built without $cpu, or is another version"
    echo "Fetching $1"
    fetch "$1"
    actual=$(sha256sum < "$work/$1" | cut -d ' ' -f 1)
    [ "$actual" = "$expected" ] ||
        fail "checksum mismatch for $1: expected $expected, got $actual. Nothing was installed; download the release again"
}

# Lets the new binary validate the options before anything is changed.
check_options() {
    [ -z "$join" ] || [ -n "$token" ] || fail "--join needs --token"
    case $token$join in
    *[!]A-Za-z0-9.:%_[-]*) fail "--token or --join contains a space or another invalid character" ;;
    esac
    [ -z "$join" ] || { printf %s "$join" | grep -Eq '^([^:]+|\[.+\]):[1-9][0-9]{0,4}$' && [ "${join##*:}" -le 65535 ]; } ||
        fail "--join is '$join'; write HOST:PORT, for example 192.168.1.10:7443"
    if [ -z "$token" ]; then
        "$1" up --print-config >/dev/null || fail "correct $config first. Nothing was installed"
        [ -d /var/lib/bramble/identity ] || ! grep -qs '^[[:space:]]*token *=' "$config" ||
            echo "The node will join the cluster of the token in $config; remove that line to create a new one"
        return
    fi
    # The node has erased the token's secret, but the rest still names its cluster.
    [ ! -d /var/lib/bramble/identity ] || grep -qsF "${token%-*}-" "$config" ||
        fail "this node already belongs to a cluster. To upgrade, omit --token; to move it, run 'bramble uninstall' first"
    BRAMBLE_TOKEN=$token "$1" up --print-config >/dev/null || fail "the settings are invalid. Nothing was installed"
}

install_package() {
    package=bramble_$version-1_$architecture.deb
    fetch_verified "$package"
    dpkg-deb -x "$work/$package" "$work/unpacked"
    check_options "$work/unpacked/usr/bin/bramble"
    set -- apt-get install -y -q -o Dpkg::Options::=--force-confold "$work/$package"
    export DEBIAN_FRONTEND=noninteractive
    # A new host has no package lists for the dependencies.
    "$@" || { apt-get update -q && "$@"; } || fail "apt could not install $package"
    bramble=/usr/bin/bramble
    [ ! -e /usr/local/bin/bramble ] ||
        echo "warning: remove /usr/local/bin/bramble; it comes before the package's $bramble in PATH" >&2
}

install_binary() {
    [ ! -e /usr/bin/bramble ] || fail "bramble is installed as a package; omit --binary"
    binary=bramble-$version-$cpu
    for file in "$binary" bramble.service bramble-shutdown.service bramble.toml bramble.network \
        bramble-networkmanager.conf; do
        fetch_verified "$file"
    done
    chmod +x "$work/$binary"
    check_options "$work/$binary"
    bramble=/usr/local/bin/bramble
    install -D -m 755 "$work/$binary" "$bramble.new"
    mv "$bramble.new" "$bramble"
    [ -e "$config" ] || install -D -m 600 "$work/bramble.toml" "$config"
    mkdir -p /etc/systemd/system
    for unit in bramble.service bramble-shutdown.service; do
        sed "s|/usr/bin/bramble|$bramble|" "$work/$unit" > "/etc/systemd/system/$unit"
    done
    install -D -m 644 "$work/bramble-networkmanager.conf" /etc/NetworkManager/conf.d/90-bramble.conf
    install -D -m 644 "$work/bramble.network" /etc/systemd/network/05-bramble.network
    if [ -d /run/systemd/system ]; then
        ! systemctl is-active --quiet NetworkManager || systemctl reload NetworkManager || true
        ! systemctl is-active --quiet systemd-networkd || networkctl reload || true
    fi
    have nft || echo "warning: install nftables; without it, containers cannot reach other hosts" >&2
}

# Overwrites the token in the command line of this shell and of its sudo, where local users and the journal read it.
hide_token() {
    pid=$$
    while [ -n "$token" ]; do
        stat=$(sed 's/.*) //' "/proc/$pid/stat")
        offset=$(echo "$token" | grep -aboFf - "/proc/$pid/cmdline" | cut -d : -f 1 | head -n 1)
        [ -z "$offset" ] || printf %s "$token" | tr -c x x |
            dd of="/proc/$pid/mem" bs=1 seek=$(($(echo "$stat" | cut -d ' ' -f 46) + offset)) conv=notrunc || return 0
        pid=$(echo "$stat" | cut -d ' ' -f 2)
        grep -qx sudo "/proc/$pid/comm" || return 0
    done
}

# Replaces both settings, because the address of an earlier cluster is useless with a new token.
set_cluster() {
    sed -i -E '/^[[:space:]]*(token|join) *=/d' "$config"
    printf '\ntoken = "%s"\n' "$token" >> "$config"
    [ -z "$join" ] || printf 'join = "%s"\n' "$join" >> "$config"
}

# The new binary has validated the code, because it reads the same variable.
set_setup_code() {
    sed -i -E '/^[[:space:]]*setup-code *=/d' "$config"
    printf '\nsetup-code = "%s"\n' "$(printf %s "$BRAMBLE_SETUP_CODE" | sed 's/["\\]/\\&/g')" >> "$config"
}

limit_dirty_pages() {
    [ "$dirty_limit" = always ] || return 0
    limits='vm.dirty_bytes=8388608 vm.dirty_background_bytes=2097152'
    mkdir -p "$(dirname "$dirty_limit_file")"
    echo "$limits" | tr ' ' '\n' > "$dirty_limit_file"
    sysctl -q -p "$dirty_limit_file" || echo "warning: $dirty_limit_file could not be applied now" >&2
    echo "Limited the host's unwritten data in $dirty_limit_file"
}

start_service() {
    systemctl daemon-reload
    systemctl enable --quiet bramble
    # The package restarts a running node by itself.
    if [ "$method" = package ]; then systemctl start bramble; else systemctl restart bramble; fi
    echo "Waiting for the node"
    deadline=$(($(date +%s) + start_seconds_max))
    until "$bramble" status > "$work/status" 2>&1 && ! grep -q '^leader *none' "$work/status"; do
        # Only a master sends this refusal.
        ! grep -q 'connected as a restricted agent' "$work/status" || break
        if [ "$(date +%s)" -ge "$deadline" ]; then
            journalctl --no-pager -u bramble -n 10 >&2
            fail "bramble is installed and keeps trying, but has not reached a leader; see 'journalctl -u bramble'"
        fi
        sleep 1
    done
    cat "$work/status"
}

# Everything is in functions, so that a truncated download of this script runs nothing.
main() {
    parse "$@"
    [ "$(id -u)" -eq 0 ] || fail "run this script as root"
    hide_token 2>/dev/null
    [ "$start" = no ] || [ -d /run/systemd/system ] ||
        fail "systemd is not running; use --no-start, then run 'bramble up' yourself"
    from=${from:-$(dirname "$0")}
    PATH=$PATH:/usr/sbin:/sbin
    detect
    # /tmp may be mounted noexec.
    work=$(mktemp -d /var/lib/bramble-install.XXXXXX)
    trap 'rm -rf "$work"' EXIT
    trap 'exit 130' INT TERM
    # apt reads the package as another user.
    chmod 755 "$work"
    if [ -n "${BRAMBLE_SHA256SUMS:-}" ]; then cp "$BRAMBLE_SHA256SUMS" "$work/SHA256SUMS"; else fetch SHA256SUMS; fi
    if [ "$method" = package ]; then install_package; else install_binary; fi
    [ -z "$token" ] || set_cluster
    [ -z "${BRAMBLE_SETUP_CODE:-}" ] || set_setup_code
    [ "$start" = no ] || start_service
    limit_dirty_pages
    echo "Installed $("$bramble" --version)"
}

main "$@"
