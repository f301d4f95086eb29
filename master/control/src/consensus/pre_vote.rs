//! Starts elections, with pre-vote (Ongaro's thesis, section 9.6): a master campaigns only after a
//! quorum has confirmed that it would grant its votes.
//!
//! openraft's own timer would start an election whenever it fires. A master that is partitioned, or
//! has no links yet after a restart, would keep raising the term and depose a healthy leader.
//!
//! A master neither requests nor grants pre-votes while it writes to its disk, nor for one election
//! timeout after it has saved a vote. An election therefore ends before the next one begins, however
//! slow the disks are.

use super::engine::Voter;
use super::network::{RaftReply, RaftRequest};
use super::quorum;
use super::types::{LogId, Metrics};
use bramble_core::model::NodeId;
use openraft::ServerState;
use openraft::rt::WatchReceiver;
use rand::RngExt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// Delay before a voter is asked again.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// How long a granted pre-vote counts.
const ROUND_TIMEOUT: Duration = Duration::from_secs(2);

impl Voter {
    /// Starts an election whenever the election timeout expires, until Raft stops.
    pub(super) async fn campaign(self: Arc<Self>) {
        let mut metrics = self.raft.metrics();
        let is_eligible = |metrics: &Metrics| {
            let mut voters = metrics.membership_config.voter_ids();
            metrics.state != ServerState::Leader && voters.any(|voter| voter == self.id)
        };
        let mut not_before = Instant::now() + self.election.profile().election_timeout();
        while metrics.wait_until(is_eligible).await.is_ok() {
            let expires_at = self.election.expires_at().unwrap_or(not_before);
            let delay = rand::rng().random_range(Duration::ZERO..self.election.profile().spread());
            sleep_until(expires_at.max(not_before) + delay).await;
            if self.may_campaign() && self.win_pre_vote().await && self.may_campaign() {
                // These only fail if Raft has stopped. The second returns once the vote is on disk.
                let _ = self.raft.trigger().elect(false).await;
                let _ = self.raft.with_raft_state(|_| ()).await;
            }
            not_before = Instant::now() + RETRY_DELAY;
        }
    }

    fn may_campaign(&self) -> bool {
        self.election.has_expired()
            && !self.election.abstains()
            && !self.disk.is_writing()
            && !self.disk.watermark().is_recovering()
    }

    async fn win_pre_vote(&self) -> bool {
        let grants = |peer: NodeId| async move {
            while self.may_campaign() {
                let request = RaftRequest::PreVote(self.disk.watermark().last);
                if let Ok(RaftReply::PreVote(true)) = self.peers.call(&peer, request).await {
                    return true;
                }
                sleep(RETRY_DELAY).await;
            }
            false
        };
        let membership = self.membership();
        let round = quorum::poll(&membership, self.id, [self.id].into(), grants);
        timeout(ROUND_TIMEOUT, round).await.unwrap_or(false)
    }

    /// Grants a pre-vote if this master has no live leader, could vote at once, and has no later
    /// entry than the candidate.
    pub(super) fn pre_vote(&self, candidate_last: Option<LogId>) -> RaftReply {
        if self.raft.metrics().borrow_watched().running_state.is_err() {
            return RaftReply::DECLINED;
        }
        let is_superseded = self.election.is_superseded.load(Ordering::Relaxed);
        let is_free = self.election.has_expired() && !self.disk.is_writing() && !is_superseded;
        RaftReply::PreVote(is_free && candidate_last >= self.disk.watermark().last)
    }
}
