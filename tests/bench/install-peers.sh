#!/usr/bin/env bash
# Install Nomad, Docker and a Debian image for the benchmarks, which have no network access themselves.
# A benchmark whose peer is missing is skipped.
set -euo pipefail
cd "$(dirname "$0")/../.."
# conda-forge does not have Nomad for every CPU.
if command -v micromamba >/dev/null; then
    tests/e2e/conformance/install.sh nomad target/conformance || echo "Nomad could not be installed."
fi
if command -v apt-get >/dev/null; then
    tests/acceptance/oracle/install.sh
    tests/bench/debian-root.sh target/conformance/docker/debian.tar python3,perl
fi
