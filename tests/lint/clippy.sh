#!/bin/sh
# A RUSTC_WORKSPACE_WRAPPER that lints while it compiles, and treats warnings as errors. Running
# `cargo clippy` separately would compile every crate a second time.
exec clippy-driver "$@" -D warnings
