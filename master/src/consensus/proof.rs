//! Confirms this master's leadership before it grants leases.

use super::Consensus;
use crate::proof::{LeadershipProof, ProofFuture};
use std::time::Duration;

/// Timeout for a quorum to confirm leadership. Agents renew their leases early enough to allow for
/// it.
const PROOF_TIMEOUT: Duration = Duration::from_secs(2);

impl LeadershipProof for Consensus {
    /// Sends a round of heartbeats, waits for a quorum to respond, and then waits until all
    /// committed entries are applied (Raft, section 6.4).
    fn prove(&self) -> ProofFuture<'_> {
        Box::pin(async {
            let Ok(raft) = self.raft() else { return false };
            let confirmation = tokio::time::timeout(PROOF_TIMEOUT, raft.ensure_linearizable());
            matches!(confirmation.await, Ok(Ok(_))) && self.is_leader()
        })
    }
}
