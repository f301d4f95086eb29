//! The gateway of a node: leads clients to the apps of the cluster, by their names.
//!
//! A process of its own, which the agent starts: it goes on while bramble is stopped, updated or killed. It
//! knows the service table, and nothing of containers.

mod control;
mod dns;
mod handover;
mod listeners;
mod services;

pub use control::main;
#[cfg(fuzzing)]
pub use dns::answer_any;
pub use services::self_test;
