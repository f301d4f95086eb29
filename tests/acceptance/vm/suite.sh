#!/usr/bin/env bash
# Run the tests that need virtual machines, JOBS at a time, with a log for each in target/vm/logs.
#
#   tests/acceptance/vm/suite.sh prepare    build the x86 image for `boot`
#   tests/acceptance/vm/suite.sh ci         boot it once (make test-ci)
#   tests/acceptance/vm/suite.sh boot       all boot tests (make test-boot)
#   tests/acceptance/vm/suite.sh full       checks that the acceptance journeys do not cover (make test-vm)
#   tests/acceptance/vm/suite.sh job NAME   one job; the image that it needs must have been built
set -euo pipefail
cd "$(dirname "$0")/../../.."
unset MAKEFLAGS MFLAGS MAKELEVEL
export JOBS=${JOBS:-2}
vm=${CARGO_TARGET_DIR:-target}/vm
logs=$vm/logs
# The images contain lightly optimised binaries, because a release build takes too long for CI.
export BRAMBLE_X86=$vm/cross-check/bramble BRAMBLE_INIT_X86=$vm/cross-check/bramble-init
mkdir -p "$logs"

job() {
    case $1 in
    static) tests/acceptance/vm/static.sh "$vm/cross-check" ;;
    image) tests/acceptance/vm/images.sh build ;;
    x86) tests/acceptance/vm/images.sh ;;
    boot) tests/acceptance/run.sh boot ;;
    pair) tests/acceptance/vm/lab.sh short ;;
    guest) tests/acceptance/vm/run.sh ;;
    powercuts) tests/acceptance/vm/powercuts.sh "${CUTS:-20}" ;;
    plain | boards | settings | lab) "tests/acceptance/vm/$1.sh" ;;
    *) echo "unknown job '$1'" >&2 && return 2 ;;
    esac
}

logged_job() {
    local name=$1 start=$SECONDS
    if job "$name" 2>&1 | tee "$logs/$name.log"; then
        echo "$name passed after $((SECONDS - start)) s"
    else
        touch "$logs/$name.failed"
        echo "$name failed after $((SECONDS - start)) s" >&2
        return 1
    fi
}

# Runs jobs concurrently. Their output interleaves, so the end of each failed log is repeated.
run_jobs() {
    local failed log
    rm -f "$logs"/*.failed
    printf '%s\n' "$@" | xargs --max-args=1 --max-procs="$JOBS" tests/acceptance/vm/suite.sh job && return
    for failed in "$logs"/*.failed; do
        log=${failed%.failed}.log
        printf '\n%s failed; the end of %s:\n' "$(basename "$log" .log)" "$log"
        uniq "$log" | tail -n 25
    done >&2
    return 1
}

build() {
    cross/prerequisites.sh vm
    tests/build.sh
    run_jobs static
}

prepare() {
    cross/prerequisites.sh acceptance
    build
    run_jobs image
}

case ${1:-} in
prepare) prepare ;;
ci)
    prepare
    run_jobs boot
    ;;
boot)
    prepare
    run_jobs plain boot pair boards
    ;;
full)
    build
    run_jobs x86 guest
    run_jobs settings powercuts lab
    ;;
job) logged_job "${2:?name a job}" ;;
*) sed -n '2,8s/^# \{0,1\}//p' "$0" >&2 && exit 2 ;;
esac
