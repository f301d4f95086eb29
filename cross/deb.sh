#!/usr/bin/env bash
# Build and check the Debian package for a target. It also works on Raspberry Pi OS.
#
#   cross/deb.sh [TARGET]      aarch64 | armv7 | x86_64; default: this host
#
# BRAMBLE_HOST names a bramble that runs on this host, to write the man pages.
# armv7 packages are Debian's armhf, which the original Raspberry Pi and the Zero do not support.
set -euo pipefail
cd "$(dirname "$0")/.."
export PATH="$HOME/.cargo/bin:$PATH"
target=${1:-}

fail() {
    echo "cross/deb: $*" >&2
    exit 1
}

binary=$(cross/build.sh "$target" | tail -n 1)
triple=$(basename "$(dirname "$(dirname "$binary")")")
# The man pages are the same for all targets, so a binary that runs on this host generates them.
# cargo-deb looks for `target/release/` in the binary's directory, and warns of any other path in `target`.
manual=$(dirname "$binary")/manual
rm -rf "$manual" && mkdir -p "$manual"
here=${BRAMBLE_HOST:-$binary}
"$here" --version >/dev/null 2>&1 || { tests/build.sh --bin bramble --test tidy >&2 && here=target/debug/bramble; }
"$here" manual "$manual"
# The main page is not generated; see cross/packaging/deb/bramble.1.
rm "$manual/bramble.1"
gzip -9n "$manual"/*.1
for shell in bash zsh fish; do
    "$here" completion "$shell" >"$manual/$shell"
done
python3 cross/notices.py | tee target/NOTICES > "$(dirname "$binary")/NOTICES"
# Nothing is compiled here, so the host toolchain is sufficient.
package=$(cargo deb --no-build --no-strip --profile "${PROFILE:-release}" --target "$triple" -p bramble | tail -n 1)
[[ -e $package ]] || fail "cargo-deb produced no package"

case $triple in
aarch64-*) architecture=arm64 machine=AArch64 ;;
armv7-*) architecture=armhf machine=ARM ;;
x86_64-*) architecture=amd64 machine=X86-64 ;;
esac
[[ $(dpkg-deb -f "$package" Architecture) == "$architecture" ]] || fail "the package is not for $architecture"
content=$(mktemp -d)
trap 'rm -rf "$content"' EXIT
dpkg-deb -R "$package" "$content"
for file in usr/bin/bramble etc/bramble/bramble.toml usr/share/man/man1/bramble.1.gz \
    usr/share/man/man1/bramble-deploy.1.gz usr/share/bash-completion/completions/bramble \
    usr/lib/systemd/system/bramble-shutdown.service etc/needrestart/conf.d/bramble.conf \
    usr/lib/NetworkManager/conf.d/90-bramble.conf usr/lib/systemd/network/05-bramble.network \
    usr/share/doc/bramble/NOTICES usr/share/doc/bramble/copyright DEBIAN/postinst DEBIAN/prerm DEBIAN/postrm; do
    [[ -s $content/$file ]] || fail "the package has no $file"
done
compgen -G "$content/*lib/systemd/system/bramble.service" >/dev/null ||
    compgen -G "$content/usr/lib/systemd/system/bramble.service" >/dev/null ||
    fail "the package has no systemd unit"
readelf -h "$content/usr/bin/bramble" | grep -q "Machine:.*$machine" || fail "the binary is not for $machine"
readelf -l "$content/usr/bin/bramble" | grep -q INTERP && fail "the binary is not static"
grep -qx /etc/bramble/bramble.toml "$content/DEBIAN/conffiles" || fail "bramble.toml is not a conffile"
grep -q 'systemctl.* start\|deb-systemd-invoke.* start' "$content"/DEBIAN/postinst &&
    fail "postinst must not start the service"
for script in postinst prerm postrm; do
    sh -n "$content/DEBIAN/$script"
done
if command -v lintian >/dev/null; then
    lintian --fail-on error "$package" >&2
fi
echo "$package"
