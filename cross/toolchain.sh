# shellcheck shell=bash disable=SC2034
# To be sourced: sets up cargo's environment for building static binaries for a target.
#
#   toolchain TARGET      "" (this machine) | aarch64 | armv7 | x86_64
#
# Sets `triple`, `cargo` (the command) and `build_options` (options of its build), and exports the rest.
# `cross/prerequisites.sh cross-TARGET` installs the prerequisites for a target.
#
# There are three cross toolchains; CROSS_WITH=rustup|debian|zig forces one:
# - rustup: rustup's compiler with Debian's linker and C library. Preferred if rustup has the target,
#   because it compiles twice as fast as Debian's compiler.
# - debian: only Debian's compiler (rustc-web), linker and libraries.
# - zig: a rustup target and cargo-zigbuild, for hosts without Debian's packages.

# The wrapper (.ci/run) belongs to the host compiler, which may not be the one used here.
unset RUSTC_WORKSPACE_WRAPPER

directory_of_target() { (mkdir -p "${CARGO_TARGET_DIR:-target}" && cd "${CARGO_TARGET_DIR:-target}" && pwd); }

static_flags="-C target-feature=+crt-static -C relocation-model=static"

native_toolchain() {
    triple=$(rustc -vV | sed -n 's/^host: //p')
    cargo=(cargo)
    local libdir
    libdir=$(pkg-config --variable=libdir libseccomp)
    [[ -n $libdir && -e $libdir/libseccomp.a ]] || {
        echo "libseccomp.a was not found (package libseccomp-dev)" >&2
        return 1
    }
    export LIBSECCOMP_LINK_TYPE=static LIBSECCOMP_LIB_PATH=$libdir
    export RUSTFLAGS=$static_flags
}

# Debian's names for a target: its architecture, the prefix of its compiler.
debian_names() {
    case $1 in
    aarch64) architecture=arm64 gnu=aarch64-linux-gnu triple=aarch64-unknown-linux-gnu ;;
    armv7) architecture=armhf gnu=arm-linux-gnueabihf triple=armv7-unknown-linux-gnueabihf ;;
    x86_64) architecture=amd64 gnu=x86_64-linux-gnu triple=x86_64-unknown-linux-gnu ;;
    *)
        echo "unknown target $1; use aarch64, armv7 or x86_64" >&2
        return 2
        ;;
    esac
}

# Whether rustup has the target, installing it if necessary.
rustup_has() {
    command -v rustup >/dev/null || return
    rustup target list --installed | grep -qx "$1" ||
        timeout "$rustup_seconds_max" rustup target add "$1" >/dev/null 2>&1
}
rustup_seconds_max=120

# Print the cross toolchain for a target: CROSS_WITH, or else the fastest available one.
way_to() {
    local architecture gnu triple
    if [[ -n ${CROSS_WITH:-} ]]; then
        echo "$CROSS_WITH"
    else
        debian_names "$1" || return
        if rustup_has "$triple"; then echo rustup; else echo debian; fi
    fi
}

# Use Debian's linker and C library, with Debian's compiler unless the second argument is `rustup`.
debian_toolchain() {
    cargo=(cargo)
    local version sysroot
    sysroot=$(directory_of_target)/sysroot/$architecture
    export RUSTFLAGS=$static_flags
    if [[ ${2:-} == rustup ]]; then
        rustup_has "$triple" || {
            echo "rustup has no $triple; CROSS_WITH=debian builds with Debian's compiler" >&2
            return 1
        }
        sysroot+=-libseccomp
        cross/foreign.sh "$architecture" "$sysroot" libseccomp-dev || return
    else
        version=$(dpkg-query -W -f '${Version}' rustc-web 2>/dev/null) || true
        [[ -n $version ]] || {
            echo "Debian's compiler is not installed: run cross/prerequisites.sh cross-$1" >&2
            return 1
        }
        # The standard library must match the compiler's version.
        cross/foreign.sh "$architecture" "$sysroot" \
            "libstd-rust-web-dev=$version" libseccomp-dev || return
        export RUSTC=/usr/bin/rustc
        # Debian's compiler is a few releases behind. It fails only on a feature that it really lacks.
        build_options+=(--ignore-rust-version)
        # These flags do not apply to build scripts and macros, which are compiled for the host.
        RUSTFLAGS="--sysroot=$sysroot/usr $RUSTFLAGS"
    fi
    local upper=${triple^^}
    upper=${upper//-/_}
    export "CARGO_TARGET_${upper}_LINKER=$gnu-gcc" "CC_${triple//-/_}=$gnu-gcc" \
        "AR_${triple//-/_}=$gnu-ar"
    export LIBSECCOMP_LINK_TYPE=static LIBSECCOMP_LIB_PATH=$sysroot/usr/lib/$gnu
    if [[ $1 == armv7 ]]; then
        # binutils 2.40 treats glibc's memchr resolver as ARM code although it is Thumb, so the binary dies
        # with an illegal instruction at startup. Use lld, through a symlink because gcc finds linkers by
        # name.
        command -v ld.lld >/dev/null || {
            echo "ld.lld is not installed: run cross/prerequisites.sh cross-$1" >&2
            return 1
        }
        mkdir -p "$sysroot/linker"
        ln -sf "$(command -v ld.lld)" "$sysroot/linker/ld.lld"
        RUSTFLAGS+=" -C link-arg=-B$sysroot/linker -C link-arg=-fuse-ld=lld"
    fi
}

# zig has no static glibc, but musl for every target.
zig_toolchain() {
    case $1 in
    armv7) triple=armv7-unknown-linux-musleabihf ;;
    *) triple=$1-unknown-linux-musl ;;
    esac
    local tool
    for tool in rustup cargo-zigbuild; do
        command -v "$tool" >/dev/null || {
            echo "$tool is not installed (rustup; pip install ziglang cargo-zigbuild)" >&2
            return 1
        }
    done
    rustup target list --installed | grep -qx "$triple" || rustup target add "$triple" || return
    cargo=(cargo-zigbuild)
    local directory
    directory=$(directory_of_target)/sysroot
    if [[ -z ${LIBSECCOMP_LIB_PATH:-} ]]; then
        cross/foreign.sh "$architecture" "$directory/$architecture-libseccomp" libseccomp-dev ||
            { echo "or name a directory with $1's libseccomp.a in LIBSECCOMP_LIB_PATH" >&2; return 1; }
        export LIBSECCOMP_LIB_PATH=$directory/$architecture-libseccomp/usr/lib/$gnu
    fi
    # Debian's libseccomp.a was compiled for glibc: this is the one symbol musl does not have.
    local shim=$directory/fprintf_chk-$1
    cat > "$shim.c" <<'C'
#include <stdarg.h>
#include <stdio.h>
int __fprintf_chk(FILE *file, int flag, const char *format, ...) {
    va_list arguments;
    va_start(arguments, format);
    int written = vfprintf(file, format, arguments);
    va_end(arguments);
    (void)flag;
    return written;
}
C
    case $1 in
    armv7) python3 -m ziglang cc -target arm-linux-musleabihf -mcpu=generic+v7a -Os -c "$shim.c" -o "$shim.o" ;;
    *) python3 -m ziglang cc -target "$1-linux-musl" -Os -c "$shim.c" -o "$shim.o" ;;
    esac || return
    export LIBSECCOMP_LINK_TYPE=static
    export RUSTFLAGS="$static_flags -C link-arg=$shim.o"
}

# Set the options for a build with patched crates. It uses a separate build directory, because cargo
# recompiles a crate and its dependents, for every target, whenever the crate's source location changes.
patched_sources() {
    local directory
    directory=$(directory_of_target)/patched
    cross/patched.sh "$directory" || return
    build_options=(
        --config 'source.crates-io.replace-with="patched"'
        --config "source.patched.directory='$directory'"
        --config "build.build-dir='$directory-build'"
    )
}

toolchain() {
    local architecture gnu
    build_options=()
    if [[ -z ${1:-} ]]; then
        native_toolchain
        return
    fi
    debian_names "$1" || return
    if [[ $(rustc -vV | sed -n 's/^host: //p') == "$triple" ]]; then
        native_toolchain
        return
    fi
    if [[ $1 == armv7 ]]; then
        patched_sources || return
    fi
    local way
    way=$(way_to "$1") || return
    case $way in
    rustup) debian_toolchain "$1" rustup ;;
    debian) debian_toolchain "$1" ;;
    zig) zig_toolchain "$1" ;;
    *)
        echo "CROSS_WITH must be rustup, debian or zig" >&2
        return 2
        ;;
    esac
}

# Export the settings that all released binaries share. The argument is the cargo profile.
release_environment() {
    local registry commit
    # Strip this host's registry directory from the source paths embedded in the binary. On a new host,
    # only a download creates it, and other flags in the next build would recompile everything.
    compgen -G "${CARGO_HOME:-$HOME/.cargo}/registry/src/*/" >/dev/null ||
        cargo fetch --locked --target "$triple" >&2
    for registry in "${CARGO_HOME:-$HOME/.cargo}"/registry/src/*/; do
        [[ $registry == *[[:space:]]* ]] || RUSTFLAGS+=" --remap-path-prefix=$registry="
    done
    export RUSTFLAGS
    # The version string for `--version`. The commit is "unknown" in a source archive.
    commit=$(git -c safe.directory='*' describe --always --dirty --exclude='*' 2>/dev/null || echo unknown)
    [[ $1 != dist-fast ]] || commit+=", fast build"
    BRAMBLE_BUILD_VERSION="$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml) (commit $commit)"
    export BRAMBLE_BUILD_VERSION
}
