//! The JSON of Mesos' scheduler and executor APIs, version 1.

pub mod call;
pub mod event;
mod field;
pub mod files;
pub mod task;

pub use field::{Field, Invalid};

/// The emulated Mesos version, which some tools check.
pub const VERSION: &str = "1.9.0";
