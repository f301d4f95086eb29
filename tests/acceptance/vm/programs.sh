# shellcheck shell=bash
# To be sourced: the binaries that the x86 test image is made of, and an update for that image.
target=${CARGO_TARGET_DIR:-target}
bramble_x86=${BRAMBLE_X86:-$target/x86_64-unknown-linux-gnu/release/bramble}
init_x86=${BRAMBLE_INIT_X86:-$target/x86_64-unknown-linux-gnu/release/bramble-init}

# make_next_update FILE.update: the same system under the version `next`.
make_next_update() {
    "$target/debug/bramble-image" build --board x86 --release next --bramble "$bramble_x86" \
        --init "$init_x86" --cache "$target/images/cache" -o "${1%.update}.img"
    rm "${1%.update}.img"
}
