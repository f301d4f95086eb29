#!/usr/bin/env bash
# Check that the fuzz targets build and accept their seeds. Without coverage counters, this reuses the
# dependencies of the test build and takes a fraction of the time of `make fuzz`.
set -euo pipefail
cd "$(dirname "$0")/../.."
cross/prerequisites.sh fuzz
mapfile -t targets < <(basename -s .rs tests/fuzz/fuzz_targets/*.rs)
tests/build.sh --features bramble-fuzz/libfuzzer --test tidy "${targets[@]/#/--bin=}"
for target in "${targets[@]}"; do
    "${CARGO_TARGET_DIR:-target}/debug/$target" tests/fuzz/seeds/*
done
# The commands of `apply` have no readable form, so its inputs are fixed pseudo-random bytes.
inputs=$(mktemp -d)
trap 'rm -r "$inputs"' EXIT
python3 -c 'import random, sys
for seed in range(int(sys.argv[2])):
    open(f"{sys.argv[1]}/{seed}", "wb").write(random.Random(seed).randbytes(4000))' "$inputs" "${APPLY_INPUTS:-20}"
"${CARGO_TARGET_DIR:-target}/debug/apply" "$inputs"/*
