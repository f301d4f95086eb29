#!/usr/bin/env bash
# Run a command as root in a privileged Debian 12 container with Rust, on a runner of GitHub Actions.
set -euo pipefail
cd "$(dirname "$0")/.."
# The builds need about 50 GB, which these preinstalled tools take up.
sudo rm -rf /usr/local/lib/android /usr/share/dotnet /usr/local/.ghcup /opt/hostedtoolcache
sudo modprobe --all btrfs loop overlay tun fuse nf_tables
docker run --rm --privileged --cgroupns host --volume /dev:/dev --volume "$PWD:$PWD" --workdir "$PWD" \
    --env BASE_URL rust:1-bookworm sh -euc '
        apt-get update -q
        rustup component add clippy rustfmt
        git config --global --add safe.directory "$PWD"
        exec "$@"' sh "$@"
