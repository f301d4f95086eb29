//! bramble's IO-free logic: data types, the replicated state machine, scheduling, deployments and
//! task convergence.
//!
//! Nothing here does IO, reads a clock, uses randomness or starts a thread. Commands carry times
//! and identifiers chosen by the leader, so every replica computes the same bytes and a test can
//! replay a whole cluster from one seed. Stored types contain no floats, `usize` or hash maps,
//! because replicas with different word sizes must agree.

pub mod alerts;
pub mod allowlist;
pub mod autopilot;
pub mod backup;
pub mod changes;
mod cidr;
pub mod command;
pub mod condition;
pub mod converge;
pub mod date;
pub mod deploy;
pub mod disconnected;
pub mod docker;
pub mod error_chain;
pub mod event;
pub mod fingerprint;
pub mod health;
pub mod jobs;
pub mod kv;
pub mod level;
pub mod lookahead;
mod missing;
pub mod model;
pub mod pattern;
mod readiness;
pub mod redaction;
pub mod remedy;
mod replay;
mod resizing;
pub mod scaling;
pub mod scheduler;
mod secret_users;
pub mod services;
pub mod sharing;
pub mod state_machine;
pub mod stored_text;
pub mod taskenv;
pub mod text;
pub mod typo;
pub mod units;
pub mod validate;
pub mod volumes;
pub mod what_if;

pub use model::tasks::lease;
