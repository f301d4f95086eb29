//! The commands that manage a cluster through its API. This crate builds for Linux, macOS and
//! Windows, and both `bramble` binaries use it.

// All printing must go through `output`, which escapes control characters.
#![deny(clippy::print_stdout, clippy::print_stderr)]

pub mod api;
pub mod commands;
pub mod grammar;
pub mod help;
pub mod output;
mod platform;
mod private_file;
pub mod program;
pub mod signals;
pub mod table;
