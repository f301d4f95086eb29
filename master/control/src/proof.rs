//! The trait through which other modules confirm that this master is the leader.

use bramble_core::model::NodeId;
use std::future::Future;
use std::pin::Pin;
use thiserror::Error;

#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum ReadError {
    /// Too few masters confirmed this master's leadership.
    #[error("this master cannot reach a quorum to confirm that it is still the leader")]
    NoQuorum,
    #[error("this master is not the leader")]
    NotLeader,
}

pub type ReadFuture<'a> = Pin<Box<dyn Future<Output = Result<(), ReadError>> + Send + 'a>>;

/// Decides when the local state is current enough for reads.
pub trait ReadGate: Send + Sync + 'static {
    /// Confirms that this master was the leader at some point after the call, and returns once the
    /// local state contains every change that was visible anywhere before the call.
    fn read_barrier(&self) -> ReadFuture<'_>;

    /// Fails if an agent has assignments from a log entry that this master has forgotten.
    fn check_generation<'a>(&'a self, _agent: &'a NodeId, _generation: u64) -> ReadFuture<'a> {
        Box::pin(async { Ok(()) })
    }
}
