//! The APIs of Mesos: for frameworks, and for the tools that read a master's or an agent's state.

mod agent;
mod files;
mod frameworks;
mod operator;
mod sandboxes;
mod scheduler;
mod state;
mod stream;

pub(super) use agent::{agent_state, statistics};
pub(super) use files::files;
pub(super) use operator::{metrics, redirect, roles, teardown, version};
pub(super) use scheduler::{executor, scheduler};
pub(super) use state::{dns, get, state};
