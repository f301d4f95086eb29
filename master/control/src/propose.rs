//! The only way to change the cluster: propose a command and get its result.

use bramble_core::command::{Command, Rejection, Requester};
use bramble_core::event::Event;
use std::future::Future;
use std::pin::Pin;
use thiserror::Error;

/// A committed and applied command.
#[derive(Clone, Debug)]
pub struct Committed {
    /// Log index at which it was applied.
    pub index: u64,
    pub events: Vec<Event>,
}

#[derive(Debug, Error)]
pub enum ProposeError {
    /// The state machine rejected the command, and nothing changed.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// This master is not the leader.
    #[error("this master is not the leader")]
    NotLeader,
    /// The command exceeds the size limit for messages to followers.
    #[error(
        "the change is {} MB, which exceeds the limit of {} MB. Split it into requests with \
         fewer apps",
        bytes.div_ceil(1_000_000),
        limit / 1_000_000
    )]
    TooLarge { bytes: usize, limit: usize },
    /// The log could not store the command, for example because the disk is full or read-only. The
    /// command may or may not be committed later. The message is user-facing.
    #[error("failed to commit the change: {0}")]
    Unavailable(String),
}

pub type ProposeFuture<'a> =
    Pin<Box<dyn Future<Output = Result<Committed, ProposeError>> + Send + 'a>>;

/// Implemented by the `consensus` module. The control loops and the API use it as `Arc<dyn
/// Propose>`.
pub trait Propose: Send + Sync + 'static {
    /// Commits `command` with the leader's timestamp, applies it, and returns the resulting events.
    fn propose(&self, command: Command) -> ProposeFuture<'_> {
        self.propose_for(command, None)
    }

    /// Like [`Propose::propose`], but names the requesting client in the events.
    fn propose_for(&self, command: Command, requester: Option<Requester>) -> ProposeFuture<'_>;
}
