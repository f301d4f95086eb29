//! Feature levels: what every master of a cluster can do.
//!
//! All masters must compute the same state from the same log, also while they are updated one by
//! one. So the effect of a command changes with the state's level, never with the program's
//! version, and the leader raises the level once every master has a program that knows it. Commands
//! and values that came with a level are used from that level on.

use crate::command::Rejection;
use crate::event::Event;
use crate::model::{AgentId, State};

/// The highest level that this program supports.
pub const LEVEL: u32 = 5;

/// Data of removed apps is kept for a while.
pub(crate) const KEPT_DATA: u32 = 1;
/// The past of an app is recorded, and decides which version it goes back to.
pub(crate) const HISTORY: u32 = 1;
/// New instances without checks count as working once they have run for a while.
pub(crate) const PROVING: u32 = 1;
/// Agents report how other machines reach them.
pub(crate) const REACH: u32 = 1;
/// A name means one image in the whole cluster.
pub const IMAGE_NAMES: u32 = 1;
/// Containers of two agents never have one address.
pub(crate) const SUBNETS: u32 = 1;
/// The API has users.
pub const USERS: u32 = 2;
/// It is noted at each app who changed it.
pub(crate) const NOTES: u32 = 2;
/// Apps scale themselves, and their versions that only do so go first.
pub const SCALING: u32 = 3;
/// There are jobs, and apps whose labels for scaling change without new tasks.
pub const JOBS: u32 = 4;
/// Retained versions are limited in bytes, group changes refer to stored definitions, long plans
/// skip empty steps, and `\w` in constraints is ASCII.
pub const LARGE_INPUT: u32 = 5;
/// Logins end with a change of the password, and a new login replaces the oldest.
pub const LOGINS: u32 = 5;
/// The cluster has settings, and records which nodes have dropped out.
pub const SETTINGS: u32 = 5;
/// Queued runs follow changes of their job, only a run uses up a repeat, skipped starts are listed,
/// and a parent's new run cancels its earlier success.
pub const JOB_QUEUE: u32 = 5;
/// The label with an app's Compose project changes without new tasks.
pub(crate) const PROJECT_LABEL: u32 = 5;

/// Every master supports this level from now on. A level is never lowered: a master without it
/// could not read the log.
pub(crate) fn raise(state: &mut State, level: u32) -> Result<Vec<Event>, Rejection> {
    let before = state.level;
    state.level = before.max(level);
    if before < SUBNETS && state.level >= SUBNETS {
        let agents: Vec<AgentId> = state.agents.keys().cloned().collect();
        agents.iter().for_each(|agent_id| state.give_subnet(agent_id));
    }
    Ok(Vec::new())
}
