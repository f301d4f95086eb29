//! All tests that run the `bramble` binary. They are a test of the binary's own package, so cargo
//! rebuilds the binary before it runs them.

// clippy's exemption for tests covers only `#[test]` functions.
#![allow(clippy::unwrap_used)]

mod agent;
mod conformance;
mod netns;
mod scenarios;

fn main() -> std::process::ExitCode {
    bramble_tests::runner::main(env!("CARGO_BIN_EXE_bramble").as_ref())
}
