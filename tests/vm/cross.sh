#!/usr/bin/env bash
# Build for ARM with Debian's packages and run what can be run of it here, under qemu-user: the
# unit tests of the crates that need no kernel of their own, and one node that answers its API.
#
#   tests/vm/cross.sh [TARGET [build]]     aarch64 | armv7; without: aarch64; `build`: nothing else
#
# Builds with little optimisation, which takes a part of the time and gives larger programs.
#
# qemu-user translates system calls, it is no machine: clone3 with namespaces, seccomp filters and
# most of netlink are not there, so that no container runs. What needs those is tested for
# x86-64 only.
set -euo pipefail
cd "$(dirname "$0")/../.."
export PATH="$HOME/.cargo/bin:$PATH"
target=${CARGO_TARGET_DIR:-target}
profile=cross-check
cpu=${1:-aarch64}
declare -A emulators=([aarch64]=qemu-aarch64-static [armv7]=qemu-arm-static)
qemu=${emulators[$cpu]:?there are aarch64 and armv7}
work=$target/vm/cross/$cpu
cgroup=/bramble-emulated-$$
as_root=()
[[ $(id -u) -eq 0 ]] || as_root=(sudo)
tests_of=(--lib --test cluster)
# Tests that need nothing which qemu lacks; there are more.
tests_min=150
# For the tests of a crate; minutes beside other work.
tests_seconds_max=900
# For each of the waits below; a node is up in seconds.
seconds_max=120

fail() {
    echo "tests/vm/cross: $*" >&2
    exit 1
}

# One choice of packages, and a test each time, so that others' crates are compiled once (see
# tests/build.sh). Ours are compiled for programs alone, too: with what tests need of them, they would
# be too large for a card's slot.
build() {
    # shellcheck source=cross/toolchain.sh
    source cross/toolchain.sh
    toolchain "$cpu"
    ours=(bramble-{core,protocol,net,image-format,oci,disk,init,lab,image,tests} bramble)
    options=(--locked --profile "$profile" --target "$triple" ${JOBS:+-j "$JOBS"}
        ${sources[@]+"${sources[@]}"}
        "${ours[@]/#/-p}")
    RUSTC_WORKSPACE_WRAPPER=$PWD/tests/vm/static.sh BRAMBLE_ARCHIVES=$LIBSECCOMP_LIB_PATH \
        "${cargo[@]}" build "${options[@]}" --bin bramble --bin bramble-init --test tidy
    "${cargo[@]}" test "${options[@]}" "${tests_of[@]}" --no-run
}

unit_tests() {
    local upper=${triple^^} log=$work/tests.log passed
    # One test after the other, in one thread: an emulated process that has several may stand still
    # for ever when it starts another (seen, rarely).
    export RUST_TEST_THREADS=1 "CARGO_TARGET_${upper//-/_}_RUNNER=timeout $tests_seconds_max $qemu"
    # What only chance finds is looked for where a processor is real.
    export PROPTEST_CASES=20
    mkdir -p "$work"
    # Not for all to read: there are tests in it that fail and may.
    "${cargo[@]}" test "${options[@]}" "${tests_of[@]}" --no-fail-fast > "$log" 2>&1 ||
        excuse_missing_calls "$log"
    passed=$(sed -n 's/^test result: .* \([0-9]*\) passed.*/\1/p' "$log" | awk "{ sum += \$1 } END { print sum + 0 }")
    # Fewer would mean that something else kept them from running.
    [[ $passed -ge $tests_min ]] || fail "only $passed tests passed; see $log"
    tests="$passed passed"
}

# A test may fail only because qemu-user lacks a system call (openat2, which resolves every path of an
# archive) or a netlink family (sock_diag). These tests do not print that cause: two expect another
# error, and four receive no multicast.
excused=(
    unpack::tests::bombs_and_full_disks_are_named
    store::tests::concurrent_loads_share_layers_and_failures_take_none_away
    discovery::tests::a_node_with_a_page_answers_for_its_name
    discovery::tests::an_announced_node_is_found_without_loopback_and_skipped_interfaces
    discovery::tests::candidates_are_heard_until_they_go_and_are_no_nodes
    discovery::tests::who_listens_on_ipv4_alone_is_found_there_and_finds_nothing_else
)
excuse_missing_calls() {
    local log=$1 name missing=0
    # What cargo itself says of an error that is no test's.
    grep -q '^test result: FAILED' "$log" || fail "the tests were not built; see $log"
    while read -r name; do
        missing=$((missing + 1))
        [[ " ${excused[*]} " != *" $name "* ]] || continue
        awk -v head="---- $name stdout ----" '
            $0 == head { inside = 1; next }
            /^---- .* stdout ----$/ { inside = 0 }
            inside && /Function not implemented|Protocol not supported/ { found = 1 }
            END { exit !found }' "$log" || fail "$name failed; see $log"
    done < <(sed -n 's/^test \(.*\) \.\.\. FAILED$/\1/p' "$log")
    echo "tests/vm/cross: $missing tests need what $qemu does not have; for this machine's own" \
        "architecture make test runs them" >&2
}

api() {
    "${as_root[@]}" curl -sS -m 10 --unix-socket "$work/run/bramble.sock" "$@"
}

# Wait until the program after the words succeeds.
until_seen() {
    local what=$1 waited
    shift
    for ((waited = 0; waited < seconds_max * 5; waited++)); do
        "$@" >/dev/null 2>&1 && return
        kill -0 "$node" 2>/dev/null || fail "the node ended before $what; see $work/log"
        sleep 0.2
    done
    fail "no $what within $seconds_max s; see $work/log"
}

# However this ends, nothing stays: no process, no cgroup.
leave() {
    "${as_root[@]}" kill -KILL "$node" 2>/dev/null || true
    wait "$node" 2>/dev/null || true
    "${as_root[@]}" find /sys/fs/cgroup -depth -type d -path "*$cgroup*" -exec rmdir {} + 2>/dev/null ||
        true
}

leads() { api -f http://localhost/v2/leader; }
known() { api http://localhost/v1/bramble/status | grep -q '"agents":\[{'; }

one_node() {
    local bramble=$1 app
    "${as_root[@]}" rm -rf "$work/data" "$work/run"
    # In a network of its own: nothing of it may meet another node, nor stay.
    "${as_root[@]}" setpriv --pdeathsig KILL unshare --net --mount -- \
        sh -c 'ip link set lo up; exec "$@"' node \
        "$qemu" "$bramble" up --data-dir "$work/data" --run-dir "$work/run" --name emulated \
        --cgroup-parent "$cgroup" > "$work/log" 2>&1 &
    node=$!
    trap leave EXIT
    until_seen "a leader" leads
    until_seen "an agent" known
    api http://localhost/ping | grep -q pong || fail "no pong"
    app='{"id":"hello","cmd":"sleep 1000","cpus":0.1,"mem":16,"instances":0}'
    api -f -H 'Content-Type: application/json' -d "$app" http://localhost/v2/apps > "$work/app" ||
        fail "the app was refused: $(api -d "$app" http://localhost/v2/apps)"
    api -f http://localhost/v2/apps//hello | grep -q '"cmd":"sleep 1000"' || fail "the app is not there"
    "${as_root[@]}" kill -TERM "$node"
    wait "$node" || fail "the node ended with $?; see $work/log"
    [[ ! -e $work/run/bramble.sock ]] || fail "the node left its socket"
}

[[ $(uname -m) != "$cpu" ]] || { echo "this machine is $cpu itself: make test says more" && exit; }
begun=$SECONDS
build
echo "$cpu: built in $((SECONDS - begun)) s"
[[ ${2:-} != build ]] || exit 0
begun=$SECONDS
unit_tests
echo "$cpu: $tests, in $((SECONDS - begun)) s"
begun=$SECONDS
one_node "$target/$triple/$profile/bramble"
echo "$cpu: a node answered and stopped in $((SECONDS - begun)) s"
