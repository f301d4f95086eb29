#!/usr/bin/env bash
# Test a small QEMU lab (bramble-image lab): start two machines, add a third, deploy apps with curl,
# interrupt a start, and check that nothing is left behind.
#
#   tests/acceptance/vm/lab.sh [short]      `short`: only two machines and one app
#
# IMAGE=FILE selects an x86 image; the default is the one built by tests/acceptance/vm/images.sh.
#
# BRAMBLE_IMAGE=FILE and BRAMBLE=FILE override the debug builds of bramble-image and bramble (which creates
# the lab's keys). BRAMBLE_LAB_ACCEL is tcg, kvm or auto; the default, tcg, works everywhere.
set -euo pipefail
cd "$(dirname "$0")/../../.."
target=${CARGO_TARGET_DIR:-target}
[[ ${1:-short} == short ]] || { sed -n '5,7s/^# \{0,1\}//p' tests/acceptance/vm/lab.sh >&2; exit 2; }
image=${IMAGE:-$target/images/x86.img}
tool=${BRAMBLE_IMAGE:-$target/debug/bramble-image}
export BRAMBLE=${BRAMBLE:-$target/debug/bramble}
export BRAMBLE_LAB_ACCEL=${BRAMBLE_LAB_ACCEL:-tcg}
# Emulated machines on two busy cores.
up_seconds_max=600
seen_seconds_max=300
work=$(mktemp -d)
lab=$work/lab
api=http://192.168.157.11:8080
# PID of the background `lab up`, if any.
starting=

fail() {
    echo "tests/acceptance/vm/lab: $*" >&2
    exit 1
}

cleanup() {
    local code=$?
    if [[ $code -ne 0 ]]; then
        tail -n 20 "$lab"/machines/*/console.log 2>/dev/null || true
    fi
    # Wait for `lab up` to roll back, so that it does not change the lab during the cleanup.
    [[ -z $starting ]] || { kill "$starting" && wait "$starting"; } 2>/dev/null || true
    [[ ! -e $lab ]] ||
        "$tool" lab destroy --config "$work/machines.yaml" --dir "$lab" || true
    rm -rf "$work"
    exit "$code"
}

# The lab needs root to create its network.
[[ $(id -u) -eq 0 ]] || exec sudo \
    --preserve-env=PATH,IMAGE,CARGO_TARGET_DIR,BRAMBLE,BRAMBLE_IMAGE,BRAMBLE_LAB_ACCEL tests/acceptance/vm/lab.sh "$@"
for file in "$image" "$tool" "$BRAMBLE"; do
    [[ -e $file ]] || fail "$file does not exist; see the comment at the top of this script"
done
trap cleanup EXIT
trap 'exit 130' INT TERM
cat > "$work/machines.yaml" <<'YAML'
m1: {ip: 192.168.157.11, type: master}
a1: {ip: 192.168.157.21, memory: 384, memory-reserved: 96, type: agent-private}
p1: {ip: 192.168.157.31, type: agent-public, aliases: [shop.acme.test]}
x1: {memory: 192}
YAML

lab() {
    local verb=$1
    shift
    "$tool" lab "$verb" --config "$work/machines.yaml" --dir "$lab" "$@"
}

# Avoid a subshell, which would receive the interrupt instead. `timeout` forwards signals.
begin_up() {
    timeout $((up_seconds_max + 60)) "$tool" lab up --config "$work/machines.yaml" --dir "$lab" \
        --wait "$up_seconds_max" "$@" &
    starting=$!
}

end_up() {
    local code=0
    wait "$starting" || code=$?
    starting=
    return "$code"
}

up() {
    begin_up "$@"
    end_up
}

# Send Ctrl-C once a machine has started.
interrupt_up() {
    local began=$SECONDS
    until grep -qs started "$work/interrupted"; do
        [[ $((SECONDS - began)) -lt 120 ]] || fail "no machine started: $(cat "$work/interrupted")"
        sleep 0.2
    done
    kill -INT "$starting"
    if end_up; then fail "an interrupted start reported success"; fi
}

# List the lab's network namespaces, links and processes on this host.
left() {
    ip netns list | grep -o 'bramble-lab-[0-9a-f]*' || true
    ip -o link show type veth | grep -o 'blab-[0-9a-f]*' || true
    pgrep -f -- "-pidfile $lab/" || true
}

deploy() {
    curl -sf -m "$seen_seconds_max" -o /dev/null -H 'Content-Type: application/json' -d "$1" "$api/v2/apps" ||
        fail "m1 rejected $1"
}

# until_seen DESCRIPTION COMMAND...: retry until the command succeeds. A busy VM may not respond.
until_seen() {
    local what=$1 began=$SECONDS
    shift
    until "$@"; do
        [[ $((SECONDS - began)) -lt $seen_seconds_max ]] || fail "timed out waiting until $what"
        sleep 1
    done
    echo "lab: $what, after $((SECONDS - began)) s"
}

# Whether an app's task runs on a machine.
runs_on() {
    local app=$1 host=$2 agents
    agents=$(curl -sf -m 10 "$api/v1/bramble/agents") || return 1
    curl -sf -m 10 "$api/v2/apps/$app/tasks" -H 'Accept: application/json' |
        python3 -c 'import json, sys
tasks = json.loads(sys.stdin.read() or "{}").get("tasks", [])
there = [agent["id"] for agent in json.loads(sys.argv[2]) if agent["name"] == sys.argv[1]]
sys.exit(not any(t["slaveId"] in there and t["state"] == "TASK_RUNNING" for t in tasks))' \
            "$host" "$agents"
}

# Whether an agent offers that many MiB.
offers() {
    curl -sf -m 10 "$api/v1/bramble/agents" | python3 -c 'import json, sys
agents = json.loads(sys.stdin.read() or "[]")
sys.exit((sys.argv[1], int(sys.argv[2])) not in [(a["name"], int(a["total"]["mem"])) for a in agents])' "$@"
}

# Whether `lab status` reports three machines as up and the fourth as not created.
three_answer() {
    local status
    status=$(lab status)
    echo "$status"
    [[ $(grep -c 'running.*up, leader m1' <<< "$status") -eq 3 && $status == *"not created"* ]]
}

before=$(left)
if [[ ${1:-} == short ]]; then
    up m1 a1 --image "$image"
    deploy '{"id": "hello", "cmd": "sleep 1000", "mem": 16, "cpus": 0.1}'
    until_seen "hello runs on a1" runs_on hello a1
    own=$(ip -4 -o addr show to 192.168.157.0/24 | awk '{ sub("/.*", "", $4); print $4; exit }')
    for machine in m1:11 a1:21; do
        found=$(tests/acceptance/vm/named.py "${machine%:*}" "$own")
        [[ $found == 192.168.157.${machine#*:} ]] || fail "${machine%:*}.local is at $found"
    done
    echo "lab: both mDNS names resolve"
    lab destroy
    [[ ! -e $lab && $(left) == "$before" ]] || fail "lab destroy left behind: $(left)"
    exit
fi
# An invalid command creates nothing.
if said=$(lab up m9 --image "$image" 2>&1); then fail "an unknown machine was started"; fi
[[ $said == *"unknown machine m9"*"m1, a1, p1, x1"* ]] || fail "wrong error for an unknown machine: $said"
[[ ! -e $lab ]] || fail "an invalid command left files"

# An interrupted start leaves nothing behind.
begin_up x1 m1 --image "$image" > "$work/interrupted" 2>&1
interrupt_up
[[ ! -e $lab && $(left) == "$before" ]] ||
    fail "an interrupted start left: $(left) $(ls -A "$lab" 2>/dev/null)"

# Start the agent first, so that it has to wait for a master.
lab up a1 --image "$image" --wait 0
up m1
deploy '{"id": "hello", "cmd": "sleep 1000", "mem": 16, "cpus": 0.1}'
until_seen "hello runs on a1" runs_on hello a1
# Rotate the token, as after removing a node. Machines that join later need the new token.
lab ssh m1 bramble token rotate > "$work/token"
# `lab up` must wait for an unresponsive master, because only the master knows the token.
master=$(cat "$lab/machines/m1/pid")
kill -STOP "$master"
begin_up p1 > "$work/interrupted" 2>&1
# This is twice the timeout of an API request.
sleep 10
[[ ! -e $lab/machines/p1 ]] || fail "p1 was created without the cluster's token"
kill -CONT "$master"
# A machine that is interrupted while joining is kept, because the quorum may already depend on it.
interrupt_up
[[ -e $lab/machines/p1 ]] || fail "an interrupted start removed a machine from its cluster"
up p1
deploy '{"id": "shop", "cmd": "sleep 1000", "mem": 16, "cpus": 0.1,
    "acceptedResourceRoles": ["slave_public"]}'
until_seen "shop runs on p1" runs_on shop p1
until_seen "a1 keeps its memory-reserved" offers a1 288
until_seen "three machines respond" three_answer
if said=$(lab destroy m1 2>&1); then fail "the only master was removed"; fi
[[ $said == *"loses quorum"*--force* ]] || fail "wrong error for removing the only master: $said"
lab destroy a1
if lab status | grep -q 'a1.*running'; then fail "a1 is still running after its removal"; fi
# As after a host reboot, the master must start first, because new machines need its token.
lab ssh m1 bramble token rotate > "$work/token"
master=$(cat "$lab/machines/m1/pid")
kill -KILL "$master"
# Its parent may leave it as a zombie, without a command line.
while [[ -n $(tr -d '\0' 2>/dev/null < "/proc/$master/cmdline") ]]; do sleep 0.1; done
up a1 m1
lab ssh a1 bramble ps
lab destroy
[[ ! -e $lab && $(left) == "$before" ]] || fail "lab destroy left behind: $(left)"
echo "lab: three machines were created, tested and destroyed"
