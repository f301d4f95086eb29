#!/usr/bin/env bash
# Build a Debian root file system for a container image, unless it exists.
#
#   tests/bench/debian-root.sh ARCHIVE PACKAGE,...
set -euo pipefail
cd "$(dirname "$0")/../.."
archive=${1:?a tar archive}
[[ ! -e $archive ]] || exit 0
cross/prerequisites.sh fresh
work=$archive.new
rm -rf "$work"
mkdir -p "$work/sources"
trap 'rm -rf "$work"' EXIT

# shellcheck source=cross/sources.sh
source cross/sources.sh
own_sources "$work/sources"
find "$work/sources" -type f -empty -delete
release=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)
unshare --mount mmdebstrap --quiet --variant=minbase --dpkgopt=force-unsafe-io --include="${2:?packages}" \
    "$release" "$work/root.tar" "$work"/sources/*
mv "$work/root.tar" "$archive"
