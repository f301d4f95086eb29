#!/usr/bin/env bash
# Start a node for `make run`: as root if this host can run containers, and otherwise in trial mode.
#
#   cross/run.sh BINARY [FLAG...]
set -euo pipefail
binary=$1
shift
# shellcheck source=cross/root.sh
source "$(dirname "$0")/root.sh"

# An explicit choice is never overridden.
isolation=${BRAMBLE_ISOLATION:-}
[[ ! " $*" =~ \ --isolation[\ =]([a-z]*) ]] || isolation=${BASH_REMATCH[1]}
[[ $isolation != none ]] || exec "$binary" up "$@"

# Only root can list a node's data directory. An empty one is only the mount point of a volume.
has_node() {
    [[ -e /etc/bramble/bramble.toml || (-e /var/lib/bramble && -n $(ls -A /var/lib/bramble 2>&1)) ]]
}

reason=
find_root || reason="containers need root, and this user cannot use sudo"
if [[ -n $isolation ]] || has_node; then
    [[ -n $isolation ]] || echo "Starting this host's existing node. For trial mode, add ARGS='--isolation none'." >&2
    exec "${as_root[@]}" "$binary" up "$@"
fi
[[ -n $reason ]] || reason=$("${as_root[@]}" "$binary" check-kernel "$@" 2>/dev/null | sed -n 's/^FAILED  containers: //p') || true
[[ -n $reason ]] || exec "${as_root[@]}" "$binary" up "$@"
echo "Falling back to trial mode: $reason." >&2
exec "$binary" up --isolation none "$@"
