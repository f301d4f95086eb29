//! Linearizable reads: the store is current once a quorum has confirmed this leader after the read
//! was requested.
//!
//! Leader leases are not used, because clock drift or a paused process could cause stale reads.
//! Instead, concurrent readers share one round of heartbeats. `docs/internals/consensus.md` explains
//! why a round that bypasses openraft is sufficient.

use super::Consensus;
use super::engine::Voter;
use super::heartbeat::Response;
use super::quorum;
use super::types::Vote;
use super::watermark::Witness;
use crate::proof::{ReadError, ReadFuture, ReadGate};
use openraft::ServerState;
use openraft::rt::WatchReceiver;
use std::future::Future;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::Mutex;

/// Runs one round of heartbeats at a time.
#[derive(Default)]
pub(super) struct HeartbeatRounds {
    /// Logical clock that orders read requests and the starts of rounds.
    sequence: AtomicU64,
    /// When the last round began, and its result.
    last: Mutex<Option<(u64, Result<(), ReadError>)>>,
}

impl HeartbeatRounds {
    /// Returns the result of a round that started after this call, starting a new round if
    /// necessary.
    async fn join<F>(&self, round: impl FnOnce() -> F) -> Result<(), ReadError>
    where
        F: Future<Output = Result<(), ReadError>>,
    {
        let arrived = self.sequence.fetch_add(1, Ordering::SeqCst);
        let mut last = self.last.lock().await;
        if let Some((started_at, result)) = &*last
            && *started_at > arrived
        {
            return result.clone();
        }
        let started_at = self.sequence.fetch_add(1, Ordering::SeqCst);
        let result = round().await;
        *last = Some((started_at, result.clone()));
        result
    }
}

impl ReadGate for Consensus {
    fn check_generation<'a>(
        &'a self,
        agent: &'a bramble_core::model::NodeId,
        generation: u64,
    ) -> ReadFuture<'a> {
        Box::pin(async move {
            let voter = self.voter().ok_or(ReadError::NotLeader)?;
            // This node's agent shares the disk, and a new identity may have kept its ledger.
            let is_evidence = *agent != self.node
                && voter.store.read(|state| state.agents.contains_key(&agent.agent()));
            let index = if is_evidence { generation } else { 0 };
            let is_known = voter.reversion.compare(Witness::Agent(agent.clone()), index).await;
            is_known.then_some(()).ok_or(ReadError::NotLeader)
        })
    }

    fn read_barrier(&self) -> ReadFuture<'_> {
        Box::pin(async move {
            let Some(voter) = self.voter() else { return Err(ReadError::NotLeader) };
            // A single voter needs no round, and must not queue behind other readers.
            if self.is_leader() && voter.is_only_voter() {
                return Ok(());
            }
            self.rounds.join(|| self.confirm_leadership(&voter)).await
        })
    }
}

impl Consensus {
    async fn confirm_leadership(&self, voter: &Voter) -> Result<(), ReadError> {
        let mut leadership = self.leadership();
        let current = leadership.borrow().clone();
        let vote = Vote::new_committed(current.term, voter.id);
        let is_own = || voter.election.highest_vote() == Some(vote);
        if !current.is_leader || !is_own() {
            return Err(ReadError::NotLeader);
        }
        // A follower may have applied an entry before this master.
        let read_index = voter.announced_commit.load(Ordering::SeqCst);
        let confirmed = async {
            let membership = voter.state_machine.membership();
            let acknowledges =
                |peer| async move { voter.heartbeat(peer, vote).await == Response::Acknowledged };
            quorum::poll(&membership, voter.id, [voter.id].into(), acknowledges).await
                && voter.store.watch_all().wait_for(|applied| *applied >= read_index).await.is_ok()
        };
        let is_confirmed = tokio::select! {
            is_confirmed = confirmed => is_confirmed,
            _ = leadership.wait_for(|latest| *latest != current) => false,
        };
        match is_confirmed {
            true => Ok(()),
            false if is_own() => Err(ReadError::NoQuorum),
            false => Err(ReadError::NotLeader),
        }
    }
}

impl Voter {
    /// Returns whether this leader is the only voter. No other master can become the leader then.
    pub(super) fn is_only_voter(&self) -> bool {
        let metrics = self.raft.metrics();
        let current = metrics.borrow_watched();
        current.state == ServerState::Leader && current.membership_config.voter_ids().eq([self.id])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::future::join_all;
    use std::sync::Arc;
    use std::sync::atomic::AtomicUsize;
    use std::time::Duration;
    use tokio::sync::Semaphore;

    #[tokio::test]
    async fn readers_that_wait_together_share_a_round_that_began_after_them() {
        let rounds = Arc::new(HeartbeatRounds::default());
        let (started, gate) = (Arc::new(AtomicUsize::new(0)), Arc::new(Semaphore::new(0)));
        let read = || {
            let (rounds, started, gate) = (rounds.clone(), started.clone(), gate.clone());
            tokio::spawn(async move {
                let round = || async {
                    started.fetch_add(1, Ordering::SeqCst);
                    gate.acquire().await.unwrap().forget();
                    Ok(())
                };
                rounds.join(round).await
            })
        };
        let first = read();
        while started.load(Ordering::SeqCst) == 0 {
            tokio::task::yield_now().await;
        }
        // These reads arrive during the first round, so its result is not valid for them.
        let later_reads: Vec<_> = (0..50).map(|_| read()).collect();
        tokio::task::yield_now().await;
        gate.add_permits(1);
        first.await.unwrap().unwrap();
        while started.load(Ordering::SeqCst) == 1 {
            tokio::task::yield_now().await;
        }
        gate.add_permits(1);
        for read in join_all(later_reads).await {
            read.unwrap().unwrap();
        }
        assert_eq!(started.load(Ordering::SeqCst), 2);
    }

    #[tokio::test]
    async fn a_cancelled_reader_cancels_its_round() {
        let rounds = HeartbeatRounds::default();
        let endless = rounds.join(std::future::pending);
        let result = tokio::time::timeout(Duration::from_millis(1), endless).await;
        assert!(result.is_err());
        assert_eq!(
            rounds.join(|| async { Err(ReadError::NoQuorum) }).await,
            Err(ReadError::NoQuorum)
        );
        assert_eq!(rounds.join(|| async { Ok(()) }).await, Ok(()), "results are not cached");
    }
}
