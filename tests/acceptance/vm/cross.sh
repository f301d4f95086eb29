#!/usr/bin/env bash
# Cross-compile for ARM with Debian's packages and test under qemu-user: run the unit tests that need no
# real kernel, and start one node to check its API.
#
#   tests/acceptance/vm/cross.sh [TARGET [build]]     aarch64 | armv7; default: aarch64; `build`: only build
#
# The build uses little optimisation, which is faster but produces larger binaries.
#
# qemu-user only translates system calls. It lacks clone3 with namespaces, seccomp filters and most of
# netlink, so containers cannot run. Features that need them are tested only on x86-64.
set -euo pipefail
cd "$(dirname "$0")/../../.."
export PATH="$HOME/.cargo/bin:$PATH"
target=${CARGO_TARGET_DIR:-target}
profile=cross-check
cpu=${1:-aarch64}
declare -A emulators=([aarch64]=qemu-aarch64-static [armv7]=qemu-arm-static)
qemu=${emulators[$cpu]:?use aarch64 or armv7}
work=$target/vm/cross/$cpu
cgroup=/bramble-emulated-$$
as_root=()
[[ $(id -u) -eq 0 ]] || as_root=(sudo)
tests_of=(--lib --test cluster)
# A lower bound on the number of tests that work under qemu-user.
tests_min=150
# Timeout for one crate's tests, which take minutes on a busy host.
tests_seconds_max=900
# Timeout for each wait below. A node normally starts in seconds.
seconds_max=120

fail() {
    echo "tests/acceptance/vm/cross: $*" >&2
    exit 1
}

# Always select the same packages and include a test, so that dependencies compile once (see
# tests/build.sh). Workspace crates are compiled again for the binaries, because their test builds are much
# larger.
build() {
    # shellcheck source=cross/toolchain.sh
    source cross/toolchain.sh
    toolchain "$cpu"
    ours=(bramble-{core,protocol,net,image-format,oci,disk,init,lab,image,tests} bramble)
    options=(--locked --profile "$profile" --target "$triple" ${JOBS:+-j "$JOBS"}
        "${build_options[@]}"
        "${ours[@]/#/-p}")
    RUSTC_WORKSPACE_WRAPPER=$PWD/tests/acceptance/vm/static.sh BRAMBLE_ARCHIVES=$LIBSECCOMP_LIB_PATH \
        "${cargo[@]}" build "${options[@]}" --bin bramble --bin bramble-init --test tidy
    "${cargo[@]}" test "${options[@]}" "${tests_of[@]}" --no-run
}

unit_tests() {
    local upper=${triple^^} log=$work/tests.log passed
    # Run tests in one thread: a multi-threaded emulated process occasionally hangs when it spawns a child.
    export RUST_TEST_THREADS=1 "CARGO_TARGET_${upper//-/_}_RUNNER=timeout $tests_seconds_max $qemu"
    # The full set of property test cases runs on real CPUs.
    export PROPTEST_CASES=20
    mkdir -p "$work"
    local harness=()
    [[ $(id -u) -ne 0 ]] || harness=(--include-ignored)
    # The output goes to a log because it contains expected failures.
    "${cargo[@]}" test "${options[@]}" "${tests_of[@]}" --no-fail-fast -- "${harness[@]}" > "$log" 2>&1 ||
        excuse_missing_calls "$log"
    passed=$(sed -n 's/^test result: .* \([0-9]*\) passed.*/\1/p' "$log" | awk "{ sum += \$1 } END { print sum + 0 }")
    # A lower count means that something else prevented tests from running.
    [[ $passed -ge $tests_min ]] || fail "only $passed tests passed; see $log"
    tests="$passed passed"
}

# A test may fail only because qemu-user lacks a system call (openat2, which resolves every path of an
# archive) or a netlink family (sock_diag). These tests do not print that cause: two expect another
# error, and four receive no multicast.
excused=(
    unpack::tests::bombs_and_full_disks_are_named
    store::tests::concurrent_loads_share_layers_and_failures_take_none_away
    discovery::tests::a_node_with_a_web_ui_responds_to_its_mdns_name
    discovery::tests::an_announced_node_is_found_without_loopback_and_skipped_interfaces
    discovery::tests::bootstrap_candidates_are_discovered_separately_from_nodes
    discovery::tests::an_ipv4_only_node_announces_and_discovers_only_ipv4
)
excuse_missing_calls() {
    local log=$1 name missing=0
    # Without a failed test result, the error came from cargo itself.
    grep -q '^test result: FAILED' "$log" || fail "the tests were not built; see $log"
    while read -r name; do
        missing=$((missing + 1))
        [[ " ${excused[*]} " != *" $name "* ]] || continue
        awk -v head="---- $name stdout ----" '
            $0 == head { inside = 1; next }
            /^---- .* stdout ----$/ { inside = 0 }
            inside && /SKIPPED: |Function not implemented|Protocol not supported/ { found = 1 }
            END { exit !found }' "$log" || fail "$name failed; see $log"
    done < <(sed -n 's/^test \(.*\) \.\.\. FAILED$/\1/p' "$log")
    echo "tests/acceptance/vm/cross: $missing tests need features that $qemu lacks; make test runs them on the" \
        "host architecture" >&2
}

api() {
    "${as_root[@]}" curl -sS -m 10 --unix-socket "$work/run/bramble.sock" "$@"
}

# until_seen DESCRIPTION COMMAND...: wait until the command succeeds.
until_seen() {
    local what=$1 waited
    shift
    for ((waited = 0; waited < seconds_max * 5; waited++)); do
        "$@" >/dev/null 2>&1 && return
        kill -0 "$node" 2>/dev/null || fail "the node exited while waiting for $what; see $work/log"
        sleep 0.2
    done
    fail "timed out after $seconds_max s waiting for $what; see $work/log"
}

# Remove the process and its cgroups on any exit.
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
    # A private network namespace isolates the node from other nodes and leaves nothing behind.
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
    api -f http://localhost/v2/apps//hello | grep -q '"cmd":"sleep 1000"' || fail "the app is missing"
    "${as_root[@]}" kill -TERM "$node"
    wait "$node" || fail "the node exited with $?; see $work/log"
    [[ ! -e $work/run/bramble.sock ]] || fail "the node did not remove its socket"
}

[[ $(uname -m) != "$cpu" ]] || { echo "this host is $cpu; run make test instead" && exit; }
begun=$SECONDS
build
echo "$cpu: built in $((SECONDS - begun)) s"
[[ ${2:-} != build ]] || exit 0
begun=$SECONDS
unit_tests
echo "$cpu: $tests, in $((SECONDS - begun)) s"
begun=$SECONDS
one_node "$target/$triple/$profile/bramble"
echo "$cpu: a node responded and stopped in $((SECONDS - begun)) s"
