#!/usr/bin/env bash
# Unpack Debian packages of a foreign architecture into a directory without adding that architecture to
# the host's apt. Package lists, settings and state live in a private apt root; the sources and keys
# are the host's.
#
#   cross/foreign.sh ARCHITECTURE DIRECTORY PACKAGE[=VERSION]...
set -euo pipefail
[[ $# -ge 3 ]] || { sed -n '2,6s/^# \{0,1\}//p' "$0" >&2; exit 2; }
architecture=$1 directory=$2
shift 2
stamp=$directory/.packages-$architecture
wanted="$*"
[[ -e $stamp && $(< "$stamp") == "$wanted" ]] && exit

command -v apt-get >/dev/null || {
    echo "cannot fetch $wanted ($architecture): apt-get not found" >&2
    exit 1
}
mkdir -p "$directory"
root=$(cd "$directory" && pwd)/.apt-$architecture
rm -rf "$root"
mkdir -p "$root"/{state,lists/partial,cache/archives/partial,sources,packages}
: > "$root/state/status"

# shellcheck source=cross/sources.sh
source "$(dirname "$0")/sources.sh"
own_sources "$root/sources"

cat > "$root/apt.conf" <<CONF
Dir::State "$root/state";
Dir::State::lists "$root/lists";
Dir::State::status "$root/state/status";
Dir::Cache "$root/cache";
Dir::Etc::sourcelist "/dev/null";
Dir::Etc::sourceparts "$root/sources";
APT::Architecture "$architecture";
APT::Architectures { "$architecture"; };
APT::Sandbox::User "root";
Acquire::Languages "none";
Acquire::IndexTargets::deb::DEP-11::DefaultEnabled "false";
CONF
export APT_CONFIG=$root/apt.conf

echo "fetching for $architecture: $wanted" >&2
log=$root/log
# Ignore unreachable sources here. Only the download has to succeed.
apt-get update -q > "$log" 2>&1 || true
(cd "$root/packages" && apt-get download -q "$@") >> "$log" 2>&1 || {
    cat "$log" >&2
    echo "failed to fetch packages for $architecture: $wanted" >&2
    exit 1
}
for package in "$root"/packages/*.deb; do
    dpkg-deb -x "$package" "$directory"
done
rm -rf "$root"
# Write the stamp last, because it marks the directory as complete.
echo "$wanted" > "$stamp"
