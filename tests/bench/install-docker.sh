#!/usr/bin/env bash
# Unpack Debian's Docker into DIRECTORY without installing it, and build the Debian root file system that
# the benchmark deploys.
set -euo pipefail
cd "$(dirname "$0")/../.."
directory=${1:?a directory}
[[ ! -e $directory ]] || exit 0
work=$directory.new
rm -rf "$work"
mkdir -p "$work/sources"
trap 'rm -rf "$work"' EXIT

(cd "$work" && apt-get download -qq docker.io containerd runc)
for package in "$work"/*.deb; do dpkg -x "$package" "$work"; done

# shellcheck source=cross/sources.sh
source cross/sources.sh
own_sources "$work/sources"
find "$work/sources" -type f -empty -delete
release=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)
unshare --mount mmdebstrap --quiet --variant=minbase --dpkgopt=force-unsafe-io --include=python3,perl \
    "$release" "$work/debian.tar" "$work"/sources/*
rm -r "$work"/*.deb "$work/sources"
mv "$work" "$directory"
