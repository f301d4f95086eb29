//! The node's gateway: DNS server and load balancer for the cluster's apps.
//!
//! The agent starts the gateway as a separate process, so it keeps running while bramble is
//! stopped, updated or killed. It uses only the service table and knows nothing about containers.

mod control;
mod dns;
mod handover;
mod listeners;
mod services;

pub use control::main;
#[cfg(fuzzing)]
pub use dns::handle_fuzz_query;
pub use services::self_test;
