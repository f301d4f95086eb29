//! The trait with which the master's loops read and change Raft's membership. Implemented by the
//! module `consensus`.

use bramble_core::autopilot::{MembershipChange, RaftRole};
use bramble_core::model::NodeId;
use std::collections::BTreeSet;
use std::future::Future;
use std::pin::Pin;
use std::time::Duration;
use thiserror::Error;

/// A member as the leader's raft reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub id: NodeId,
    pub raft_role: RaftRole,
    /// Number of entries by which the member lags behind the leader; `None` if it has not
    /// responded.
    pub lag: Option<u64>,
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
    /// Every member, by id; empty if this master does not lead.
    fn members(&self) -> Vec<Member>;

    /// Every member that this master knows, even if it does not lead; only the leader knows their
    /// `lag`.
    fn known(&self) -> Vec<Member>;

    /// The masters that last responded that they have lost their logs.
    fn lost_logs(&self) -> BTreeSet<NodeId> {
        BTreeSet::new()
    }

    /// Why this master's own log was set aside, until it has been readmitted.
    fn log_damage(&self) -> Option<String> {
        None
    }

    /// Make one change and wait until it is in effect.
    fn change(&self, change: MembershipChange) -> ChangeFuture<'_>;

    /// Transfers leadership to another voter, waiting at most `most`. This master does not campaign
    /// again until [`Membership::resume_campaigning`] is called.
    fn transfer_leadership(&self, most: Duration) -> TransferFuture<'_>;

    /// Allow this master to be a candidate again.
    fn resume_campaigning(&self);
}
