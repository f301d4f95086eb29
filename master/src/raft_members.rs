//! The trait with which the master's loops read and change Raft's membership. Implemented by the
//! module `consensus`.

use bramble_core::autopilot::{Change, Standing};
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
    pub standing: Standing,
    /// How many entries its log is behind the leader's; `None` if it has not answered.
    pub lag: Option<u64>,
}

#[derive(Debug, Error)]
pub enum MembershipError {
    #[error("this master does not lead")]
    NotLeading,
    #[error("the masters did not agree in time")]
    TimedOut,
    #[error("the membership was not changed: {0}")]
    Refused(String),
}

pub type ChangeFuture<'a> = Pin<Box<dyn Future<Output = Result<(), MembershipError>> + Send + 'a>>;

/// Whether another master leads now.
pub type HandOver<'a> = Pin<Box<dyn Future<Output = bool> + Send + 'a>>;

/// See the module.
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
    fn change(&self, change: Change) -> ChangeFuture<'_>;

    /// Let another voter lead, and wait for that at most `most`. This master is not a candidate
    /// again until [`Membership::stand_again`].
    fn hand_over(&self, most: Duration) -> HandOver<'_>;

    /// Allow this master to be a candidate again.
    fn stand_again(&self);
}
