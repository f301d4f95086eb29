#!/usr/bin/env bash
# Unpack Debian's Docker into DIRECTORY without installing it.
set -euo pipefail
cd "$(dirname "$0")/../.."
directory=${1:?a directory}
[[ ! -e $directory ]] || exit 0
work=$directory.new
rm -rf "$work"
mkdir -p "$work"
trap 'rm -rf "$work"' EXIT

(cd "$work" && apt-get download -qq docker.io containerd runc)
for package in "$work"/*.deb; do dpkg -x "$package" "$work"; done
rm "$work"/*.deb
mv "$work" "$directory"
