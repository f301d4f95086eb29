//! Links debug builds without position independence, as `cross/build.sh` links releases. Each start
//! would otherwise apply 10 MB of relocations, and the tests start the binary thousands of times.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let variable = |name| std::env::var(name).unwrap_or_default();
    let is_static = variable("CARGO_CFG_TARGET_FEATURE").contains("crt-static");
    if variable("PROFILE") == "debug" && !is_static {
        println!("cargo::rustc-link-arg-bins=-no-pie");
    }
}
