#!/usr/bin/env bash
# Lint all scripts, of the shell, Python and the page. Rust's lints are clippy's (make lint).
set -euo pipefail
cd "$(dirname "$0")/../.."
cross/prerequisites.sh lint
place=${CARGO_TARGET_DIR:-target}/lint
wanted=$(cat tests/lint/requirements.txt tests/lint/package*.json | sha256sum)
if [[ ! -e $place/pins || $(< "$place/pins") != "$wanted" ]]; then
    rm -rf "$place"
    python3 -m pip install --quiet --disable-pip-version-check --no-deps --only-binary :all: \
        --require-hashes --target "$place" --requirement tests/lint/requirements.txt
    cp tests/lint/package*.json "$place"
    npm ci --prefix "$place" --silent --ignore-scripts --no-audit --no-fund --no-update-notifier
    echo "$wanted" > "$place/pins"
fi
# By their first line: some have no ending.
mapfile -t shell < <(find . \( -name target -o -name .git \) -prune -o -type f -print0 | xargs -0 awk \
    'FNR == 1 && (/^#!.*sh$/ || /^# shellcheck shell/) { print FILENAME } FNR > 1 { nextfile }')
[[ ${#shell[@]} -gt 20 ]] || { echo "tests/lint: found only ${#shell[@]} shell scripts" >&2; exit 1; }
shellcheck -x "${shell[@]}"
"$place/bin/ruff" check --quiet --config tests/lint/ruff.toml tests examples cross
"$place/node_modules/.bin/tsc" --noEmit --allowJs --checkJs --strict --noUnusedLocals --noImplicitReturns \
    --target es2022 --module es2022 --lib es2022,dom master/ui/assets/*.js
python3 tests/lint/rust_version.py
echo "lint: ${#shell[@]} shell scripts, all of Python and the page's script are in order"
