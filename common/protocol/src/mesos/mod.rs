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
/// Set in the environment of an executor that gets an endpoint of its own. That needs a feature level at which masters
/// apply the updates in a terminal status, and at which no node is downgraded to an API that refuses the endpoint.
pub const OWN_ENDPOINT_VARIABLE: &str = "BRAMBLE_EXECUTOR_ENDPOINT";
