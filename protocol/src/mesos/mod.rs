//! Mesos' scheduler and executor APIs, version 1.

pub mod call;
pub mod encoding;
pub mod event;
mod field;
pub mod files;
pub mod task;
mod wire;

pub use field::{Field, Invalid};
pub use wire::{WireError, leaf_fields};

/// The emulated Mesos version, which some tools check.
pub const VERSION: &str = "1.9.0";

/// Names the executor's task in a call that its endpoint passes on. Only the node's local socket accepts it.
pub const TASK_HEADER: &str = "x-bramble-task";
