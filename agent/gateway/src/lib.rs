//! The node's gateway: DNS server and load balancer for the cluster's apps.
//!
//! The agent starts the gateway as a separate process, so it keeps running while bramble is
//! stopped, updated or killed. It uses only the service table and knows nothing about containers.

mod cluster_address;
mod control;
mod dns;
mod handover;
mod listeners;
mod overlay;
mod ping;
mod services;
mod wireguard;

pub use cluster_address::self_test as cluster_address_self_test;
pub use control::main;
#[cfg(feature = "fuzzing")]
pub use dns::handle_fuzz_query;
pub use overlay::self_test as overlay_self_test;
pub use services::self_test;
pub use wireguard::self_test as wireguard_self_test;
