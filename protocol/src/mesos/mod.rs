//! Mesos' scheduler and executor APIs, version 1.

pub mod call;
pub mod encoding;
pub mod event;
mod field;
pub mod files;
pub mod task;
mod wire;

pub use field::{Field, Invalid};
pub use wire::WireError;

/// The emulated Mesos version, which some tools check.
pub const VERSION: &str = "1.9.0";
