#!/usr/bin/env bash
# Install Docker and Docker Compose below target/conformance. With `servers`, also build the image that
# servers.py needs. Requires root and Debian.
set -euo pipefail
cd "$(dirname "$0")/../../.."
tests/e2e/conformance/install.sh compose target/conformance
tests/bench/install-docker.sh target/conformance/docker
[[ ${1:-} != servers ]] ||
    tests/bench/debian-root.sh target/conformance/servers.tar busybox,mosquitto,mosquitto-clients,nginx-light,postgresql,s6
