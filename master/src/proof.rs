//! Traits through which other modules confirm that this master is the leader.

use std::future::Future;
use std::pin::Pin;
use thiserror::Error;

/// Resolves to whether this master is the leader.
pub type ProofFuture<'a> = Pin<Box<dyn Future<Output = bool> + Send + 'a>>;

/// Confirms leadership with a quorum, because the local view may be stale.
pub trait LeadershipProof: Send + Sync {
    /// Confirms that this master was the leader at some point after the call, and that its store
    /// contains everything committed up to that point. Resolves to `false` if that cannot be
    /// confirmed.
    fn prove(&self) -> ProofFuture<'_>;
}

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
    /// Returns once the local state contains every change that was acknowledged before the call.
    fn read_barrier(&self) -> ReadFuture<'_>;
}
