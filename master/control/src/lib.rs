//! The master's control plane: the replicated log, membership, the control loops, and the dispatcher that
//! communicates with agents.
//!
//! The API and the loops read [`store::Store`] and call [`propose::Propose`]. Only `dispatcher` communicates with
//! agents, and only `consensus` calls `core::state_machine::apply`.

pub mod acme;
mod backoff;
pub mod backup;
pub mod callers;
pub mod clock;
pub mod consensus;
pub mod control;
mod debounce;
pub mod dispatcher;
pub mod events;
pub mod frameworks;
pub mod image_copies;
pub mod image_updates;
pub mod journal;
pub mod key_watchers;
pub mod kv;
pub mod leader;
pub mod leader_loops;
pub mod masters;
pub mod membership;
pub mod node_tls;
pub mod notifications;
pub mod peer_contacts;
pub mod peers;
pub mod proof;
pub mod propose;
pub mod raft_members;
mod random_ids;
pub mod registries;
pub mod settings;
pub mod store;
pub mod streams;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod vault;
