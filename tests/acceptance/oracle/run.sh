#!/usr/bin/env bash
# Compare `bramble compose` with Docker Compose. Requires root, and install.sh first.
#
#   tests/acceptance/oracle/run.sh BINARY [SCENARIO...]
set -euo pipefail
binary=$(realpath "${1:?the bramble binary}")
cd "$(dirname "$0")/../../.."
export PATH="$PATH:/usr/sbin:/sbin" PYTHONDONTWRITEBYTECODE=1 PYTHONPATH=$PWD/tests/bench
exec python3 -u tests/acceptance/oracle/main.py "$binary" "${@:2}"
