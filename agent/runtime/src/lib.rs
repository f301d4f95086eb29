//! The agent: runs the tasks that the cluster assigned to this node and reports their state.
//!
//! The session receives assignments, and the ledger persists them before they take effect. The
//! reconciler starts and stops tasks to match the assignments. Status updates stay in the ledger
//! until the master has committed them. Tasks keep running when no master is reachable.

pub use bramble_image_format::layout::API_PORT_FILE;

mod agent;
pub mod checks;
pub mod clock;
mod clock_sync;
pub mod config;
pub mod container_check;
mod disk_bound;
pub mod disk_identity;
pub mod driver;
pub mod executor;
pub mod fetch;
mod gateway;
pub mod hardware;
pub mod host_access;
mod host_monitor;
pub mod images;
pub mod inventory;
pub mod ledger;
mod log_index;
pub mod network;
mod offers;
pub mod peers;
pub mod reconciler;
pub mod runtime;
pub mod sandboxes;
pub mod secrets;
pub mod session;
pub mod streams;
pub mod usage;
pub mod volumes;

pub use agent::{Agent, AgentError, AgentHandle, check_run_dir};
pub use config::{AgentConfig, DnsAccess};
pub use reconciler::LocalTask;

#[cfg(test)]
mod samples;
