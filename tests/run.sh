#!/usr/bin/env bash
# Run every test that needs no virtual machine (`make test`), and print a summary.
#
# The simulation uses virtual time, so it runs at idle priority beside the other tests. If IDLE is set,
# that command runs after it at the same priority.
set -euo pipefail
cd "$(dirname "$0")/.."
export PATH="$HOME/.cargo/bin:$PATH" JOBS=${JOBS:-2}
target=${CARGO_TARGET_DIR:-target}
logs=$target/test-logs
begun=$SECONDS
mkdir -p "$logs"

cross/prerequisites.sh test
# Install the clients before anything runs as root, so that the current user owns them. If there is no
# network, the tests report it.
for client in python npm; do
    tests/conformance/install.sh "$client" "$target/conformance" || true
done
tests/build.sh
BRAMBLE_PREVIOUS=$(cross/previous.sh)
export BRAMBLE_PREVIOUS

# Build this first: at idle priority it would hold cargo's build lock and block the other tests.
cargo test --locked -j "$JOBS" --workspace --test simulation --no-run
simulate() {
    cargo test --locked -j "$JOBS" --workspace --test simulation
    bash -c "${IDLE:-}"
}
export -f simulate
setsid tests/idle.sh bash -euc simulate > "$logs/simulation.log" 2>&1 < /dev/null &
simulation=$!
trap 'kill -- "-$simulation" 2>/dev/null || true' EXIT
tests/run-as-root.sh cargo test --locked -j "$JOBS" --workspace --exclude bramble-simulation \
    --no-fail-fast 2>&1 | tee "$logs/tests.log"
wait "$simulation" || { cat "$logs/simulation.log" >&2; exit 1; }
trap - EXIT
grep -v Compiling "$logs/simulation.log"

passed=$(sed -n 's/^test result: ok\. \([0-9]*\) passed.*/\1/p' "$logs/tests.log" |
    awk '{ sum += $1 } END { print sum + 0 }')
more=$(grep -c '^test .* \.\.\. ok (' "$logs/tests.log" || true)
printf '\nAll passed: %s tests and the simulation, in %s min.\n' \
    "$((passed + more))" "$(((SECONDS - begun + 59) / 60))"
# List the skipped tests with their reasons.
grep -h SKIPPED "$logs/tests.log" || true
