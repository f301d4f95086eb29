//! The trait through which the control loops read and change the Raft membership. Implemented by
//! the `consensus` module.

use bramble_core::autopilot::{MembershipChange, RaftRole};
use bramble_core::model::NodeId;
use std::collections::BTreeSet;
use std::future::Future;
use std::pin::Pin;
use std::time::Duration;
use thiserror::Error;

/// A Raft member as reported by the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub id: NodeId,
    /// The role changes only when a membership change is complete.
    pub raft_role: RaftRole,
    /// Number of entries by which the member lags behind the leader; `None` if it has not
    /// responded.
    pub lag: Option<u64>,
}

pub fn voter_count(members: &[Member]) -> usize {
    members.iter().filter(|member| member.raft_role == RaftRole::Voter).count()
}

#[derive(Debug, Error)]
pub enum MembershipError {
    #[error("this master is not the leader")]
    NotLeader,
    #[error("timed out waiting for a quorum to commit the membership change")]
    TimedOut,
    #[error("failed to change the Raft membership: {0}")]
    Refused(String),
}

pub type ChangeFuture<'a> = Pin<Box<dyn Future<Output = Result<(), MembershipError>> + Send + 'a>>;

/// Resolves to whether another master became the leader.
pub type TransferFuture<'a> = Pin<Box<dyn Future<Output = bool> + Send + 'a>>;

/// Reads and changes the Raft membership.
pub trait Membership: Send + Sync + 'static {
    /// Returns all members ordered by id, or an empty list if this master is not the leader.
    fn members(&self) -> Vec<Member>;

    /// Returns all members known to this master, even on a follower. Only the leader knows their
    /// `lag`.
    fn known(&self) -> Vec<Member>;

    /// Returns the change of voters that a leader began and did not complete. Until it is repeated,
    /// the cluster needs a quorum of both the old and the new voters.
    fn interrupted_change(&self) -> Option<MembershipChange> {
        None
    }

    /// Returns the masters whose last response reported a lost log.
    fn lost_logs(&self) -> BTreeSet<NodeId> {
        BTreeSet::new()
    }

    /// Returns why this master's log was set aside as damaged, or `None` once the master has been
    /// readmitted.
    fn log_damage(&self) -> Option<String> {
        None
    }

    /// Returns whether a leader has reached this master within the election timeout.
    fn hears_from_leader(&self) -> bool {
        false
    }

    /// Applies a membership change and waits until it takes effect.
    fn change(&self, change: MembershipChange) -> ChangeFuture<'_>;

    /// Transfers leadership to another voter, waiting at most `timeout`. This master does not
    /// campaign again until [`Membership::resume_campaigning`] is called.
    fn transfer_leadership(&self, timeout: Duration) -> TransferFuture<'_>;

    /// Allows this master to campaign in elections again.
    fn resume_campaigning(&self);
}
