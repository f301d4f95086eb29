#!/usr/bin/env bash
# Check that this host can build bramble after `cross/prerequisites.sh PURPOSE`: compile a C file and link a
# small static binary with the compiler, flags and libraries of the real build.
#
#   tests/links.sh run | cross-TARGET
set -euo pipefail
cd "$(dirname "$0")/.."
purpose=${1:?run or cross-TARGET}
cross/prerequisites.sh "$purpose"
# A second run must find everything that the first one installed.
left=$(cross/prerequisites.sh "$purpose" 2>&1)
[[ -z $left ]] || { echo "a second run installed packages again: $left" >&2; exit 1; }
target=
[[ $purpose != cross-* ]] || target=${purpose#cross-}
# shellcheck source=cross/toolchain.sh
source cross/toolchain.sh
toolchain "$target"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
compiler=CC_${triple//-/_}
printf '#include <stdlib.h>\nint main(void) { return abs(0); }\n' > "$work/a.c"
"${!compiler:-cc}" -c "$work/a.c" -o "$work/a.o"
mkdir "$work/src"
cat > "$work/Cargo.toml" <<TOML
[package]
name = "small"
edition = "2024"
TOML
cat > "$work/src/main.rs" <<'RUST'
#[link(name = "seccomp", kind = "static")]
unsafe extern "C" {
    fn seccomp_api_get() -> u32;
}
fn main() {
    // SAFETY: the function takes no arguments.
    println!("{}", unsafe { seccomp_api_get() });
}
RUST
RUSTFLAGS+=" -L $(cd "$LIBSECCOMP_LIB_PATH" && pwd)"
(cd "$work" && "${cargo[@]}" build --quiet --target "$triple" --target-dir "$work/target")
program=$work/target/$triple/debug/small
if [[ $(rustc -vV) == *"host: $triple"* ]]; then
    [[ $("$program") -ge 1 ]] || { echo "the test binary reported no seccomp API level" >&2; exit 1; }
fi
echo "$purpose: links"
