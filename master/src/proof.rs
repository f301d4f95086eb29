//! Traits through which other modules confirm that this master is the leader.

use std::future::Future;
use std::pin::Pin;
use thiserror::Error;

/// Resolves to whether this master leads.
pub type ProofFuture<'a> = Pin<Box<dyn Future<Output = bool> + Send + 'a>>;

/// Confirms leadership with a quorum, because the local view may be stale.
pub trait LeadershipProof: Send + Sync {
    /// Prove that this master was the leader at some moment after the call, and that its store
    /// holds everything that was committed until then. `false` if that is not possible.
    fn prove(&self) -> ProofFuture<'_>;
}

#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum ReadError {
    /// Too few masters confirmed that they still follow this one.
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
