#!/usr/bin/env bash
# Run user journeys against the output of `make dist` or `make dist-fast`, under QEMU. Requires root.
#
#   tests/acceptance/run.sh [JOURNEY...]
#
# The default is all of `usual` below.
# Two more are not part of the default: `boot`, CI's short journey for a debug image, and `record-data`,
# which writes the fixture of stored_data.py.
# Each journey has its own network, mount and PID namespaces, so nothing outlives it.
set -euo pipefail
cd "$(dirname "$0")/../.."
export PATH="$PATH:/usr/sbin:/sbin" PYTHONDONTWRITEBYTECODE=1 PYTHONPATH=$PWD/tests/acceptance/vm
TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-target}")
export TARGET_DIR
results=$TARGET_DIR/acceptance
PYTHONPATH+=:$PWD/tests/e2e/conformance/page:$results/page
# Detects a hang: the longest journeys take about 30 minutes without KVM. Preparation does not count.
journey_seconds_max=3600
journeys=("$@")
usual=(compose image clock hardware system checklist browser network volumes backup package package-docker
    cloud-init lost-node host-data in-docker lab slow windows arm arm-hosts arm-2038)
[[ $# -gt 0 ]] || journeys=("${usual[@]}")

fail() {
    echo "make acceptance: $*" >&2
    exit 1
}

# Builds and downloads need the host's network, so they happen before the journey starts.
prepare() {
    cross/prerequisites.sh acceptance
    case $1 in
    image | record-data) PREVIOUS=$(tests/acceptance/previous.sh) ;;
    package | package-docker)
        PREVIOUS=$(tests/acceptance/previous.sh)
        tests/acceptance/debian.sh "$results/debian" 12
        ;;
    in-docker) tests/acceptance/debian.sh "$results/debian" 12 ;;
    cloud-init) tests/acceptance/debian.sh "$results/debian-13-amd64" 13 ;;
    compose)
        cross/prerequisites.sh test-full
        "${as_root[@]}" tests/acceptance/oracle/install.sh servers
        tests/acceptance/debian.sh "$results/debian" 12
        ;;
    hardware) cross/prerequisites.sh vm ;;
    browser)
        cross/prerequisites.sh test-full
        tests/e2e/conformance/install.sh page "$results"
        ;;
    volumes) cross/prerequisites.sh file-servers ;;
    backup | lost-node | host-data)
        cross/prerequisites.sh test-full
        # Debian 12's rclone has no S3 server.
        tests/e2e/conformance/install.sh rclone "$results"
        tests/e2e/conformance/install.sh restic "$results"
        [[ $1 != lost-node ]] || tests/e2e/conformance/install.sh page "$results"
        ;;
    lab) cross/prerequisites.sh lab ;;
    windows) cross/prerequisites.sh wine ;;
    arm)
        cross/prerequisites.sh emulate-aarch64
        cross/foreign.sh arm64 "$results/arm64" busybox-static
        PREVIOUS=$(tests/acceptance/previous.sh arm)
        ;;
    arm-2038)
        cross/prerequisites.sh emulate-aarch64
        cross/foreign.sh armhf "$results/armhf" busybox-static
        tests/acceptance/debian.sh "$results/debian-armhf" minimal armhf
        ;;
    arm-hosts)
        cross/prerequisites.sh emulate-aarch64
        for architecture in arm64 armhf; do
            cross/foreign.sh "$architecture" "$results/$architecture" busybox-static
        done
        tests/acceptance/debian.sh "$results/debian-13-arm64" 13 arm64
        tests/acceptance/debian.sh "$results/debian-armhf" minimal armhf
        ;;
    esac
    case $1 in
    image | clock | volumes | backup | lost-node | host-data | slow | browser) python3 tests/acceptance/release.py x86 ;;
    arm) python3 tests/acceptance/release.py pi ;;
    esac
    export PREVIOUS
}

for journey in "${journeys[@]}"; do
    [[ " ${usual[*]} boot record-data " == *" $journey "* ]] ||
        fail "there is no journey '$journey'; choose from: ${usual[*]}"
    [[ $journey == boot || -e $TARGET_DIR/dist/SHA256SUMS ]] || fail "there is no release; run 'make dist-fast' first"
done
[[ $(uname -m) == x86_64 ]] || fail "the journeys run on x86_64 hosts only"
as_root=()
[[ $(id -u) -eq 0 ]] ||
    as_root=(sudo '--preserve-env=PATH,PYTHONPATH,PYTHONDONTWRITEBYTECODE,TARGET_DIR,PREVIOUS')
mkdir -p "$results"
failed=()
for journey in "${journeys[@]}"; do
    prepare "$journey"
    began=$SECONDS outcome=passed
    # The shell is PID 1, because libvirt waits until the orphans that it kills have been reaped.
    "${as_root[@]}" timeout --foreground --signal KILL "$journey_seconds_max" \
        unshare --net --mount --pid --fork --kill-child --mount-proc \
        bash -c '"$@"; exit' - python3 -u tests/acceptance/main.py "$journey" 2>&1 | tee "$results/$journey.log" ||
        { outcome=FAILED && failed+=("$journey"); }
    echo "result: $journey $outcome after $((SECONDS - began)) s" | tee -a "$results/$journey.log"
done
echo
for journey in "${journeys[@]}"; do
    grep -E '^(result|measured):' "$results/$journey.log"
done | tee "$results/report.txt"
[[ ${#failed[@]} -eq 0 ]] || fail "failed: ${failed[*]}; logs and consoles are in $results"
