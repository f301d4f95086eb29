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
    /// The state machine refused it; nothing changed.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// This master does not lead now.
    #[error("this master is not the leader")]
    NotLeader,
    /// The command is larger than one message to followers may be.
    #[error(
        "the change is {} MB, which exceeds the limit of {} MB. Split it into requests with \
         fewer apps",
        bytes.div_ceil(1_000_000),
        limit / 1_000_000
    )]
    TooLarge { bytes: usize, limit: usize },
    /// The log could not store the command (disk full or read-only, for example). The command may
    /// or may not be committed later; the message is a text for users.
    #[error("failed to commit the change: {0}")]
    Unavailable(String),
}

pub type ProposeFuture<'a> =
    Pin<Box<dyn Future<Output = Result<Committed, ProposeError>> + Send + 'a>>;

/// Implemented by the module `consensus`; loops and API use it as `Arc<dyn Propose>`.
pub trait Propose: Send + Sync + 'static {
    /// Commits `command` with the leader's timestamp, applies it, and returns the resulting events.
    fn propose(&self, command: Command) -> ProposeFuture<'_> {
        self.propose_for(command, None)
    }

    /// Like [`Propose::propose`], but names the requesting client in the events.
    fn propose_for(&self, command: Command, requester: Option<Requester>) -> ProposeFuture<'_>;
}
