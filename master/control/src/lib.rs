//! The master: HTTP API, replicated log, control loops, and the dispatcher that communicates with
//! agents.
//!
//! `api` and `control` read [`store::Store`] and call [`propose::Propose`], and neither depends on
//! the other. Only `dispatcher` communicates with agents, and only `consensus` calls
//! `core::state_machine::apply`.

pub mod acme;
pub mod alert_board;
pub mod api;
pub mod artifacts;
pub mod backup;
mod backup_activity;
pub mod callers;
pub mod clock;
pub mod consensus;
pub mod control;
mod debounce;
pub mod dispatcher;
pub mod events;
pub mod findings;
pub mod frameworks;
pub mod holders;
mod image_updates;
pub mod key_watchers;
pub mod kv;
mod leader_loops;
pub mod log_levels;
pub mod masters;
pub mod membership;
pub mod node_tls;
pub mod normalize;
pub mod offers;
pub mod peer_contacts;
pub mod peers;
pub mod proof;
pub mod propose;
mod pull_claims;
pub mod raft_members;
pub mod relay;
pub mod server;
pub mod store;
pub mod streams;
pub mod vault;
pub mod volume_reports;
pub mod webhook;
