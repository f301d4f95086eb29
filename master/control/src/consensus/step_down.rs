//! Makes the leader step down on request.
//!
//! openraft can only transfer leadership to a chosen master, which may not hold the data key, and a
//! leader ignores a request to start an election. This module sends the one message that forces a
//! step-down.

use super::heartbeat;
use super::types::{Raft, RaftId, TypeConfig, Vote};
use openraft::ServerState;
use openraft::errors::{Fatal, RaftError};
use openraft::rt::WatchReceiver;
use std::time::Duration;
use thiserror::Error;

/// Timeout for Raft to process the step-down message.
const STEP_DOWN_MAX: Duration = Duration::from_secs(5);

#[derive(Debug, Error)]
pub enum StepDownError {
    #[error("this master is not the leader")]
    NotLeader,
    #[error("Raft rejected the step-down request")]
    Refused(#[source] Box<RaftError<TypeConfig>>),
    #[error("Raft has stopped")]
    Stopped(#[source] Box<Fatal<TypeConfig>>),
    #[error("this master is still the leader after {STEP_DOWN_MAX:?}")]
    StillLeader,
}

/// Turns the leader into a follower in a higher term. A single voter is re-elected in the term
/// after that, if it `may_campaign`.
///
/// A leader steps down when it sees a higher term. This passes openraft a heartbeat from a leader
/// that does not exist. That leader gets the lowest id that no member uses, so that real candidates of
/// the term take precedence.
pub(super) async fn step_down(
    raft: &Raft,
    id: RaftId,
    may_campaign: bool,
) -> Result<(), StepDownError> {
    let current = raft.metrics().borrow_watched().clone();
    if current.state != ServerState::Leader {
        return Err(StepDownError::NotLeader);
    }
    let unused_id = (0..).find(|candidate_id| {
        current.membership_config.nodes().all(|(node, _)| node != candidate_id)
    });
    let unused_id = unused_id.expect("the members cannot use every Raft id");
    let request = heartbeat::request(Vote::new_committed(current.current_term + 1, unused_id));
    // A conflict cannot occur, and a higher vote has the same effect.
    let _response =
        raft.append_entries(request).await.map_err(|e| StepDownError::Refused(Box::new(e)))?;
    let mut metrics = raft.metrics();
    let down = metrics.wait_until(|now| now.state != ServerState::Leader);
    match tokio::time::timeout(STEP_DOWN_MAX, down).await {
        Ok(Ok(_)) => {}
        _ => return Err(StepDownError::StillLeader),
    }
    let mut voters = current.membership_config.voter_ids();
    if may_campaign && voters.all(|voter| voter == id) {
        // There is no other voter, so there is no need to wait for the election timeout.
        raft.trigger().elect(false).await.map_err(|e| StepDownError::Stopped(Box::new(e)))?;
    }
    Ok(())
}
