#!/usr/bin/env bash
# Run a command at idle CPU priority.
#
#   setsid tests/idle.sh COMMAND... & kill -- "-$!"      stops it and its children
#
# Run it in its own session: with autogroup scheduling, a nice value applies only within the session.
set -euo pipefail
# The kernel rate-limits this write. If it fails, the process's nice value still applies.
[[ ! -e /proc/self/autogroup ]] || echo 19 > /proc/self/autogroup || true
exec nice -n 19 "$@"
