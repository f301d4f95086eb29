//! Pre-vote (Ongaro's thesis, section 9.6): a master starts an election only after a quorum has
//! confirmed that it would grant its votes.
//!
//! openraft starts an election whenever its timer fires. A master that is partitioned, or has no
//! links yet after a restart, would keep raising the term and depose a healthy leader each time.
//! With several voters, openraft's timer is therefore disabled, and a master without a leader
//! requests pre-votes first. Delays are randomized to avoid repeated split votes.
//!
//! A master whose Raft task is waiting for the disk neither requests nor grants pre-votes. It could
//! not vote in time, and each election that it queued would raise the term once the disk responds.

use super::log_store::LogStore;
use super::network::{self, PeerLink, RaftReply, RaftRequest};
use super::rejoin;
use super::space::DiskSpace;
use super::types::{LogId, Metrics, Raft, RaftId};
use bramble_core::command::DiskPriority;
use bramble_core::model::NodeId;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::ServerState;
use openraft::error::Fatal;
use openraft::raft::AppendEntriesResponse;
use rand::Rng;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// The randomized delay before an election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CampaignTiming {
    /// How long openraft refuses to grant votes after the leader's last message.
    pub lease: Duration,
    /// Maximum additional delay. The minimum delay between two attempts is a quarter of this.
    pub spread: Duration,
}

/// When this master last heard from a leader and last voted, and whether it may campaign.
#[derive(Default)]
pub(super) struct ElectionState {
    leader_contact_at: Mutex<Option<Instant>>,
    voted_at: Mutex<Option<Instant>>,
    abstains: AtomicBool,
}

impl ElectionState {
    /// Records that a message from the leader was accepted.
    pub fn record_leader_contact(&self) {
        *self.leader_contact_at.lock().unwrap_or_else(PoisonError::into_inner) =
            Some(Instant::now());
    }

    fn last_leader_contact(&self) -> Option<Instant> {
        *self.leader_contact_at.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a vote for another candidate, which gets time to win the election.
    pub fn record_vote(&self) {
        *self.voted_at.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
    }

    fn last_voted(&self) -> Option<Instant> {
        *self.voted_at.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stops (`true`) or resumes (`false`) campaigning.
    pub fn abstain(&self, enabled: bool) {
        self.abstains.store(enabled, Ordering::Relaxed);
    }
}

/// Starts elections for an engine's Raft instance.
pub(super) struct Candidacy {
    pub raft_id: RaftId,
    pub raft: Raft,
    pub log: LogStore,
    pub peers: Arc<dyn PeerLink>,
    pub election_state: Arc<ElectionState>,
    pub timing: CampaignTiming,
}

impl Candidacy {
    /// Starts an election whenever the election timeout expires, until Raft stops.
    pub async fn run(self) {
        let metrics = self.raft.metrics();
        let mut from = Instant::now() + self.timing.lease;
        let mut wait = self.timing.random_delay(Duration::ZERO);
        loop {
            let lease_expires_at = self
                .election_state
                .last_leader_contact()
                .map(|last_contact| last_contact + self.timing.lease);
            let since = [Some(from), lease_expires_at, self.election_state.last_voted()];
            let due = since.into_iter().flatten().max().unwrap_or(from) + wait;
            if due > Instant::now() {
                tokio::time::sleep_until(due).await;
                continue;
            }
            let last_contact = self.election_state.last_leader_contact();
            wait_for_queued_work(&self.raft).await;
            let current = metrics.borrow().clone();
            if current.running_state.is_err() {
                return;
            }
            if self.may_campaign(&current)
                && self.run_pre_vote(&current).await
                && self.election_state.last_leader_contact() == last_contact
            {
                // This only fails if raft has stopped.
                let _ = self.raft.trigger().elect().await;
                // The delay for the votes begins when this master's own vote is on disk.
                wait_for_queued_work(&self.raft).await;
            }
            from = Instant::now();
            wait = self.timing.random_delay(self.timing.spread / 4);
        }
    }

    fn may_campaign(&self, metrics: &Metrics) -> bool {
        let is_voter = metrics.membership_config.voter_ids().any(|voter| voter == self.raft_id);
        is_voter
            && metrics.state != ServerState::Leader
            && !self.log.disk().watermark().is_recovering()
            && !self.election_state.abstains.load(Ordering::Relaxed)
    }

    /// Requests a pre-vote from every other voter, and returns whether a quorum granted it.
    async fn run_pre_vote(&self, metrics: &Metrics) -> bool {
        let quorums = metrics.membership_config.membership().get_joint_config();
        let mut granted = BTreeSet::from([self.raft_id]);
        if is_quorum(&granted, quorums) {
            return true;
        }
        let last = match self.log.last_log_id() {
            Ok(last) => last,
            Err(error) => {
                let error: &dyn std::error::Error = &error;
                tracing::warn!(error, "cannot start election: failed to read the raft log");
                return false;
            }
        };
        let voters: BTreeSet<RaftId> = quorums.iter().flatten().copied().collect();
        let others = metrics.membership_config.nodes().filter(|(id, _)| **id != self.raft_id);
        let requests = others.filter(|(id, _)| voters.contains(*id));
        let mut requests: FuturesUnordered<_> =
            requests.map(|(id, peer)| self.request_pre_vote(*id, peer.id.clone(), last)).collect();
        while let Some((id, grants)) = requests.next().await {
            if grants {
                granted.insert(id);
            }
            if is_quorum(&granted, quorums) {
                return true;
            }
        }
        false
    }

    async fn request_pre_vote(
        &self,
        id: RaftId,
        peer: NodeId,
        last: Option<LogId>,
    ) -> (RaftId, bool) {
        let request = self.peers.call(&peer, RaftRequest::PreVote(last));
        let response = tokio::time::timeout(self.timing.lease / 2, request).await;
        (id, matches!(response, Ok(Ok(RaftReply::PreVote(true)))))
    }
}

/// Handles Raft requests from other masters, including pre-votes.
#[derive(Clone)]
pub(super) struct RequestHandler {
    pub raft: Raft,
    pub log: LogStore,
    pub election_state: Arc<ElectionState>,
    /// Same as [`CampaignTiming::lease`], or `None` for a single voter.
    pub lease: Option<Duration>,
    pub space: DiskSpace,
}

impl RequestHandler {
    /// Handles a request.
    pub async fn handle(&self, request: RaftRequest) -> RaftReply {
        if let Some(reply) = rejoin::intercept(self.log.disk(), &request).await {
            return reply;
        }
        let (sender, write) = match &request {
            RaftRequest::Append(append) => {
                (Some(append.vote), append.entries.first().map(|_| DiskPriority::Essential))
            }
            RaftRequest::Snapshot(chunk) => (Some(chunk.vote), Some(DiskPriority::Adds)),
            _ => (None, None),
        };
        // A failed write would stop Raft permanently. Declining the request only makes this
        // follower fall behind.
        if write.is_some_and(|priority| self.space.check(priority).is_err()) {
            return RaftReply::Stopped(Fatal::Stopped);
        }
        if matches!(request, RaftRequest::PreVote(_)) {
            wait_for_queued_work(&self.raft).await;
        }
        let reply =
            network::handle_request(&self.raft, request, |log| self.grants_pre_vote(log)).await;
        match &reply {
            RaftReply::Append(AppendEntriesResponse::HigherVote(_)) => {}
            RaftReply::Append(_) => self.election_state.record_leader_contact(),
            RaftReply::Snapshot(response) if Some(response.vote) == sender => {
                self.election_state.record_leader_contact()
            }
            RaftReply::Vote(vote) if vote.vote_granted => self.election_state.record_vote(),
            _ => {}
        }
        reply
    }

    /// Returns whether to grant a pre-vote: this master has no live leader, and the candidate's log
    /// is at least as up to date as its own.
    fn grants_pre_vote(&self, candidate_last: Option<LogId>) -> bool {
        let Some(lease) = self.lease else { return false };
        let (state, acknowledged) = {
            let metrics = self.raft.metrics();
            let current = metrics.borrow();
            (current.state, current.millis_since_quorum_ack.map(Duration::from_millis))
        };
        let has_leader = match state {
            ServerState::Leader => acknowledged.is_some_and(|ago| ago <= lease),
            _ => self
                .election_state
                .last_leader_contact()
                .is_some_and(|last_contact| last_contact.elapsed() <= lease),
        };
        !has_leader && self.log.last_log_id().is_ok_and(|local_last| candidate_last >= local_last)
    }
}

/// Returns when openraft's task has handled all earlier requests, including their syncs, or has
/// stopped.
async fn wait_for_queued_work(raft: &Raft) {
    let _ = raft.with_raft_state(|_| ()).await;
}

/// Returns whether `granted` is a majority in every configuration.
fn is_quorum(granted: &BTreeSet<RaftId>, configurations: &[BTreeSet<RaftId>]) -> bool {
    let is_majority =
        |voters: &BTreeSet<RaftId>| voters.intersection(granted).count() * 2 > voters.len();
    configurations.iter().all(is_majority)
}

impl CampaignTiming {
    fn random_delay(&self, min: Duration) -> Duration {
        rand::rng().random_range(min..=self.spread)
    }
}
