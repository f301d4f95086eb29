//! Moves volumes off draining nodes, and retries the moves that fail.

use super::{best_destination, check_move};
use crate::command::VolumeChange;
use crate::model::{
    AgentId, Drain, OperationFailure, OperationKind, State, Time, VolumeFormat, VolumeId,
    VolumeRecord,
};

/// The bounds of the delay before a failed move is retried, in milliseconds.
const RETRY_DELAY_MIN_MS: u64 = 10_000;
const RETRY_DELAY_MAX_MS: u64 = 60 * 60_000;

/// The progress of a volume that a drain must move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Evacuation<'a> {
    Moving,
    /// A node can take the volume, and the move is about to begin.
    Ready,
    /// An operation has failed during this drain. The move is retried once a node can take the volume.
    Failed {
        failure: &'a OperationFailure,
        retry_at: Time,
    },
    NoDestination,
}

impl<'a> Evacuation<'a> {
    /// Returns `None` if the volume's node is not draining, or if the drain leaves the volume there.
    pub fn of(state: &'a State, id: &'a VolumeId) -> Option<Self> {
        let volume = state.volumes.get(id)?;
        let drain = state.draining.get(volume.node.as_ref()?)?;
        if volume.moving_to().is_some() {
            return Some(Self::Moving);
        }
        let members =
            Vec::from_iter(state.moves_with(id).into_iter().filter_map(|id| state.volumes.get(id)));
        if !drain.moves_volumes && !members.iter().all(|member| is_replicated(member)) {
            return None;
        }
        let failures = members.iter().filter_map(|member| member.failure.as_ref());
        Some(match failures.max_by_key(|failure| failure.at) {
            Some(failure) if failure.at >= drain.since => {
                Self::Failed { failure, retry_at: retry_at(drain, failure) }
            }
            _ if best_destination(state, id).is_some() => Self::Ready,
            _ => Self::NoDestination,
        })
    }

    /// Whether the volume is moving, or is about to.
    pub fn is_leaving(self) -> bool {
        matches!(self, Self::Moving | Self::Ready)
    }

    /// Explains why the volume is not leaving.
    pub fn obstacle(self, state: &State, id: &VolumeId) -> Option<String> {
        match self {
            Self::Moving | Self::Ready => None,
            Self::Failed { failure, .. } => {
                Some(format!("{}. It will be retried", failure.message))
            }
            Self::NoDestination => {
                let others = state.agents.keys().filter(|agent| !state.is_draining(agent));
                let mut rejections = Vec::from_iter(
                    others.filter_map(|to| Some(check_move(state, id, to).err()?.to_string())),
                );
                rejections.dedup();
                if rejections.is_empty() {
                    return Some("there is no other schedulable node".into());
                }
                Some(rejections.join("; "))
            }
        }
    }
}

fn is_replicated(volume: &VolumeRecord) -> bool {
    volume.format == VolumeFormat::Btrfs && volume.desired_replicas() > 0
}

/// The delay is the age of the drain at the failure, so it doubles with each attempt.
fn retry_at(drain: &Drain, failure: &OperationFailure) -> Time {
    let delay_ms = failure.at.since_ms(drain.since).clamp(RETRY_DELAY_MIN_MS, RETRY_DELAY_MAX_MS);
    Time(failure.at.0.saturating_add(delay_ms))
}

/// Returns the move that is due for a volume on a draining node.
pub(super) fn next_move(state: &State, id: &VolumeId, now: Time) -> Option<VolumeChange> {
    match Evacuation::of(state, id)? {
        Evacuation::Ready => best_move(state, id),
        Evacuation::Failed { retry_at, .. } if retry_at <= now => best_move(state, id),
        _ => None,
    }
}

/// Returns a failed move off a draining node, to be retried without its delay.
pub fn move_to_retry(state: &State, agent_id: &AgentId, id: &VolumeId) -> Option<VolumeChange> {
    let is_owner = state.volumes.get(id)?.node.as_ref() == Some(agent_id);
    match Evacuation::of(state, id)? {
        Evacuation::Failed { .. } if is_owner => best_move(state, id),
        _ => None,
    }
}

fn best_move(state: &State, id: &VolumeId) -> Option<VolumeChange> {
    let to = best_destination(state, id)?.clone();
    Some(VolumeChange::Begin { id: id.clone(), kind: OperationKind::Move { to } })
}

/// Returns the volumes that a drain has yet to move off an agent.
pub fn evacuations<'a>(
    state: &'a State,
    agent_id: &'a AgentId,
) -> impl Iterator<Item = (&'a VolumeId, &'a VolumeRecord, Evacuation<'a>)> {
    let owned = state.volumes.iter().filter(|(_, volume)| volume.node.as_ref() == Some(agent_id));
    owned.filter_map(|(id, volume)| Some((id, volume, Evacuation::of(state, id)?)))
}
