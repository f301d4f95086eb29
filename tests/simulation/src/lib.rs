//! A whole cluster in one thread, with a simulated clock and network: openraft, the core, masters
//! with their control loops and dispatcher, and agents with their reconciler. One seed determines
//! everything.
//!
//! ```text
//!     main (one process per seed) -> run -> world -> master, agent (one runtime each)
//!                                             |-> net, disk, faults, client, reader, framework, volumes
//!                                             `-> invariants (read the nodes' state)
//! ```
//!
//! Every node is a tokio runtime with a paused clock. A crash drops the runtime with all its tasks.
//! The world runs each node in turn for the same few milliseconds, then delivers what they sent.
//!
//! Real: openraft, log store, snapshots (files), proposer, supervisor, control loops, dispatcher,
//! core, reconciler, ledger records, the agent's volumes, the session protocol and all codecs.
//! Simulated or omitted: sled (a map that loses unsynced writes), QUIC and its connections, the HTTP
//! API, containers, btrfs, tar, and the setup in `master::server`.

mod agent;
mod client;
pub mod determinism;
mod disk;
mod executor;
mod faults;
mod framework;
mod host;
mod host_data;
mod invariants;
mod keys;
mod master;
mod net;
mod planted;
mod port;
mod reader;
mod run;
mod trace;
mod volumes;
mod world;

pub use planted::Planted;
pub use run::{Outcome, run};
