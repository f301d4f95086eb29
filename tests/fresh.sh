#!/usr/bin/env bash
# Run a command in this repository on a fresh Debian that has only git, make and this host's Rust and Node.js.
# This finds prerequisites that a new contributor would be missing.
#
#   tests/fresh.sh COMMAND...
#
# Requires root. Packages that the command installs are discarded; build output is kept.
set -euo pipefail
top=$(cd "$(dirname "$0")/.." && pwd)
cd "$top"

# Switch to the new root, with the kernel file systems, the repository, Rust and the cache mounted in it.
inside() {
    local root=$1 directory
    shift
    mount --bind "$root" "$root"
    mount -t proc proc "$root/proc"
    mount --rbind /dev "$root/dev"
    mount --rbind /sys "$root/sys"
    mount -t tmpfs -o mode=755 tmpfs "$root/run"
    for directory in "$top" "$target" "$CARGO_HOME" "$RUSTUP_HOME" "${XDG_CACHE_HOME:-$HOME/.cache}/bramble"; do
        mkdir -p "$directory" "$root$directory"
        mount --bind "$directory" "$root$directory"
    done
    if command -v node >/dev/null; then
        install "$(node --print process.execPath)" "$root/usr/local/bin/node"
        cp -a "$(npm root --global)/npm" "$root/usr/local/lib/npm"
        ln -s ../lib/npm/bin/npm-cli.js "$root/usr/local/bin/npm"
    fi
    cp /etc/hosts /etc/resolv.conf "$root/etc/"
    # Copy the host's trusted CAs, because packages may come through a private cache.
    rm -r "$root/etc/ssl/certs"
    cp -rL /etc/ssl/certs "$root/etc/ssl/"
    cd "$root"
    mkdir .before
    pivot_root . .before
    umount -l /.before
    rmdir /.before
    cd "$top"
    export PATH=$CARGO_HOME/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
    # Do not exec: as PID 1, this shell must reap orphaned processes.
    "$@"
}

# Create the base root that each run copies.
debian() {
    [[ ! -e $fresh/debian ]] || return 0
    local sources=$fresh/sources release
    rm -rf "$fresh/debian.new" "$sources"
    mkdir -p "$sources"
    # shellcheck source=cross/sources.sh
    source cross/sources.sh
    own_sources "$sources"
    find "$sources" -empty -delete
    release=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)
    # The mount namespace cleans up mounts on any exit. Skipping fsync is safe because an interrupted root
    # is rebuilt from scratch.
    unshare --mount mmdebstrap --quiet --variant=minbase --dpkgopt=force-unsafe-io \
        --include=ca-certificates,git,make "$release" "$fresh/debian.new" "$sources"/*
    mv "$fresh/debian.new" "$fresh/debian"
}

[[ $# -gt 0 ]] || { sed -n '2,7s/^# \{0,1\}//p' tests/fresh.sh >&2; exit 2; }
[[ $(id -u) -eq 0 ]] || {
    echo "This script needs root. Run: sudo env HOME=\"\$HOME\" tests/fresh.sh $*" >&2
    exit 1
}
export CARGO_HOME=${CARGO_HOME:-$HOME/.cargo} RUSTUP_HOME=${RUSTUP_HOME:-$HOME/.rustup}
target=$(mkdir -p "${CARGO_TARGET_DIR:-target}" && cd "${CARGO_TARGET_DIR:-target}" && pwd)
fresh=$target/fresh
if [[ $1 == --inside ]]; then
    shift
    inside "$@"
    exit
fi
mkdir -p "$fresh"
(
    # Serialize concurrent runs.
    flock 9
    cross/prerequisites.sh fresh >&2
    debian
) 9> "$fresh/lock"
root=$(mktemp -d "$fresh/root-XXXXXX")
trap 'rm -rf --one-file-system "$root"' EXIT
cp -a "$fresh/debian/." "$root"
# All processes in the namespace exit with its PID 1, which exits with this script.
setpriv --pdeathsig KILL unshare --mount --pid --fork --kill-child -- \
    tests/fresh.sh --inside "$root" "$@"
