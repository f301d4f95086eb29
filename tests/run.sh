#!/usr/bin/env bash
# Install what the tests need, build them, and run them as root.
#
#   tests/run.sh TIER [RUNNER-OPTION...] [FILTER...]
#
# TIER is `quick` (make test), `full` (make test-full), `extra` (only the tests that `full` adds), `ci` (a few of
# those) or `soak`. With `any`, the filters select from all tests, but only the prerequisites of `quick` are installed.
# `tests/run.sh any --help` lists the runner's options.
set -euo pipefail
cd "$(dirname "$0")/.."
tier=${1:?usage: tests/run.sh quick|full|extra|ci|soak|any [OPTION...] [FILTER...]}
shift
export PATH="$HOME/.cargo/bin:$PATH:/usr/sbin:/sbin"
# Property tests use the same cases in every run, unless the seed is `random`.
export PROPTEST_RNG_SEED=${PROPTEST_RNG_SEED:-1}
[[ $PROPTEST_RNG_SEED != random ]] || unset PROPTEST_RNG_SEED
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
logs=$target/test-logs/$tier
rm -rf "$logs"
mkdir -p "$logs"

# stage NAME COMMAND...: run a command, and record its times for the summary.
stage() {
    local name=$1 TIMEFORMAT='%1R %1U %1S'
    shift
    echo "== $name"
    { time "$@" 2>&3; } 3>&2 2> "$logs/time"
    awk -v name="$name" '{ printf "%7.1f s %7.1f s  %s\n", $1, $2 + $3, name }' "$logs/time" >> "$logs/stages"
}

# prepare PURPOSE CLIENT...
prepare() {
    local client releases
    cross/previous.sh &
    releases=$!
    cross/prerequisites.sh "$1"
    # Install the clients before anything runs as root, so that the current user owns them. A client that
    # cannot be installed makes its tests skip.
    for client in "${@:2}"; do
        tests/e2e/conformance/install.sh "$client" "$target/conformance" || true
    done
    wait "$releases"
}

prepare_full_tier() {
    prepare test-full python dcos shpkpr chronos etcd openapi page npm compose mesos docker-py docker-cli traefik seaweedfs restic ntfy
    tests/bench/install-docker.sh target/conformance/docker || true
}

build() {
    tests/build.sh --message-format json-render-diagnostics "$@" >> "$logs/cargo.json"
}

stage packages cross/prerequisites.sh test
stage "build of the binaries" build --bins --test e2e
stage "build of the unit tests" build --tests
[[ $tier != soak ]] || stage "packages of the soak test" cross/prerequisites.sh test-full
[[ $tier != ci ]] || stage "clients and the previous release" prepare test-ci python chronos openapi page
[[ $tier != full && $tier != extra ]] || stage "third-party software and the previous release" prepare_full_tier

# On a full disk, tests would only time out.
free_mib=$(df --output=avail -m "${TMPDIR:-/tmp}" | tail -1)
((free_mib >= 3072)) || { echo "The tests need 3 GiB in ${TMPDIR:-/tmp}, but $((free_mib)) MiB are free." >&2 && exit 1; }

# A version manager's shim takes longer than the interpreter that it starts, and tests start thousands.
if python=$(python3 -c 'import sys; print(sys.executable)' 2>/dev/null); then
    [[ $python == "$(command -v python3)" ]] || PATH=$(dirname "$python"):$PATH
fi

# shellcheck source=cross/root.sh
source cross/root.sh
if find_root; then
    # sudo would replace PATH and remove the other variables.
    mapfile -t variables < <(env | grep -E '^(BRAMBLE_|PROPTEST_|RUST_|CI=|PATH=|TMPDIR=)')
    as_root+=(env "${variables[@]}")
else
    echo "This user cannot use sudo, so the tests that need root will be skipped." >&2
fi
runner=$(sed -n 's|.*"executable":"\([^"]*/e2e-[^"]*\)".*|\1|p' "$logs/cargo.json")
exec "${as_root[@]}" "$runner" --tier "${tier/any/full}" --cargo-messages "$logs/cargo.json" \
    --logs "$logs" --stages "$logs/stages" ${SLOTS:+--slots "$SLOTS"} "$@"
