#!/usr/bin/env bash
# Vendor every crate of Cargo.lock into a directory and apply cross/patches, which fix crates that do not
# build or work on 32-bit ARM. Cargo.lock is not changed.
#
#   cross/patched.sh DIRECTORY
set -euo pipefail
directory=$(mkdir -p "$1" && cd "$1" && pwd)
cd "$(dirname "$0")/.."
stamp=$directory/.made-of
made_of=$(cat Cargo.lock cross/patches/* | sha256sum)
[[ -e $stamp && $(< "$stamp") == "$made_of" ]] && exit

rm -f "$stamp"
# cargo vendor keeps directories that exist, and a patch cannot be applied twice.
for patch in cross/patches/*.patch; do rm -rf "${directory:?}/$(basename "$patch" .patch)"; done
cargo vendor --quiet --locked --versioned-dirs "$directory" >/dev/null
for patch in cross/patches/*.patch; do
    crate=$directory/$(basename "$patch" .patch)
    [[ -d $crate ]] || {
        echo "cross/patched: $patch is for a version that is not in Cargo.lock; remove the patch if" \
            "the locked version builds without it, or update it" >&2
        exit 1
    }
    patch --quiet --strip 1 --directory "$crate" < "$patch"
    # The patch invalidates the file checksums. The package checksum must still match Cargo.lock.
    sed -i -E 's/"files":\{[^}]*\}/"files":{}/' "$crate/.cargo-checksum.json"
done
echo "$made_of" > "$stamp"
