//! Deletes the retained data of removed apps when it expires.

use super::INSTANCES_PER_COMMAND_MAX;
use crate::command::Command;
use crate::model::{InstanceId, State, Time};

/// Returns the commands that delete expired data.
pub fn expired(state: &State, now: Time) -> Vec<Command> {
    let expired = state.retained_data().into_iter().filter(|(_, data)| data.expires_at() <= now);
    let ids: Vec<InstanceId> = expired.map(|(id, _)| id).collect();
    ids.chunks(INSTANCES_PER_COMMAND_MAX).map(|ids| Command::Wipe { ids: ids.to_vec() }).collect()
}

/// Returns the next time at which retained data expires.
pub fn next_expiry(state: &State) -> Option<Time> {
    state.retained_data().values().map(|data| data.expires_at()).min()
}
