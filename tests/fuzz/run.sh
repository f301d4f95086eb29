#!/bin/bash
# Fuzz all targets, or the named ones, for SECONDS each: run.sh SECONDS [TARGET...]
# Equivalent to cargo-fuzz on a stable compiler: LLVM's coverage pass, without a sanitizer.
set -euo pipefail
cd "$(dirname "$0")"
seconds=${1:?seconds per target}
shift
targets=("${@:-app_json}")
[ $# -gt 0 ] || targets=(app_json apply dns labels)

host=$(rustc -vV | sed -n 's/^host: //p')
root=${CARGO_TARGET_DIR:-$(cd ../.. && pwd)/target}
export CARGO_TARGET_DIR=$root/fuzz
# With --target, these flags do not apply to build scripts or procedural macros.
RUSTFLAGS="-Ccodegen-units=1 -Cpasses=sancov-module"
for option in level=4 inline-8bit-counters pc-table trace-compares; do
    RUSTFLAGS+=" -Cllvm-args=-sanitizer-coverage-$option"
done
export RUSTFLAGS
cargo build --locked --profile fuzz --target "$host" -j "${JOBS:-2}" -p bramble-fuzz --features libfuzzer \
    "${targets[@]/#/--bin=}"

for target in "${targets[@]}"; do
    corpus=$CARGO_TARGET_DIR/corpus/$target
    mkdir -p "$corpus"
    extra=()
    [ "$target" != app_json ] \
        || extra=(seeds ../../common/protocol/src/normalize/fixtures/samples -dict=app_json.dict)
    echo "fuzzing $target for $seconds s"
    if ! "$CARGO_TARGET_DIR/$host/fuzz/$target" "$corpus" "${extra[@]}" \
        -max_total_time="$seconds" -max_len=16384 -timeout=20 -rss_limit_mb=2048 \
        -artifact_prefix="$CARGO_TARGET_DIR/$target-" -print_final_stats=1 \
        > "$CARGO_TARGET_DIR/$target.log" 2>&1; then
        tail -n 40 "$CARGO_TARGET_DIR/$target.log"
        echo "$target failed; the input is next to $CARGO_TARGET_DIR/$target.log"
        exit 1
    fi
    grep -E "^stat::(number_of_executed_units|new_units_added)" "$CARGO_TARGET_DIR/$target.log"
done
