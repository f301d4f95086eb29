//! The leader's heartbeats. They bypass openraft, whose only task waits for every sync.
//!
//! A heartbeat is an append request without entries, position or commit index. A follower responds
//! from memory. Heartbeats only delay elections and confirm reads, so they cannot affect the log.

use super::engine::Voter;
use super::network::{AppendReply, RaftReply, RaftRequest};
use super::quorum;
use super::types::{Metrics, RaftId, TypeConfig, Vote};
use bramble_core::model::NodeId;
use futures_util::StreamExt;
use futures_util::future::OptionFuture;
use futures_util::stream::FuturesUnordered;
use openraft::ServerState;
use openraft::raft::AppendEntriesRequest;
use openraft::rt::WatchReceiver;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior, sleep, timeout};

/// Heartbeats are sent at this interval, whether or not the last one has been acknowledged.
const INTERVAL: Duration = Duration::from_millis(190);
/// A leader that no quorum acknowledges for this long stops acting as the leader. Raft itself would
/// keep it in that role until it sees another leader.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(2);
/// A disk is stuck once one write has taken this long. SD cards pause for a few seconds.
const STUCK_AFTER: Duration = Duration::from_secs(10);
/// Another master's disk works if it completes a sync within this time.
const DISK_CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns a heartbeat of the leader with this vote.
pub(super) fn request(vote: Vote) -> AppendEntriesRequest<TypeConfig> {
    AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None }
}

pub(super) fn is_heartbeat(request: &AppendEntriesRequest<TypeConfig>) -> bool {
    request.entries.is_empty() && request.prev_log_id.is_none() && request.leader_commit.is_none()
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Response {
    /// The member knows no higher vote.
    Acknowledged,
    HigherVote,
    None,
}

impl Voter {
    /// Sends heartbeats whenever this master is the leader. Never returns.
    pub(super) async fn send_heartbeats(self: Arc<Self>) {
        let mut votes = self.election.watch_highest_vote();
        loop {
            let vote = *votes.borrow_and_update();
            let own = vote.filter(|vote| vote.committed && vote.leader_id.node_id == self.id);
            tokio::select! {
                _ = votes.changed() => {}
                Some(()) = OptionFuture::from(own.map(|vote| self.lead(vote))) => {}
            }
        }
    }

    /// Sends one heartbeat.
    pub(super) async fn heartbeat(&self, peer: NodeId, vote: Vote) -> Response {
        let call = self.peers.call(&peer, RaftRequest::Append(request(vote)));
        match timeout(QUORUM_TIMEOUT, call).await {
            Ok(Ok(RaftReply::Append(AppendReply::HigherVote(_)))) => Response::HigherVote,
            Ok(Ok(RaftReply::Append(_))) => Response::Acknowledged,
            _ => Response::None,
        }
    }

    async fn lead(&self, vote: Vote) {
        let elected_at = Instant::now();
        loop {
            tokio::select! {
                () = self.keep_quorum(vote, elected_at) => {}
                () = self.wait_until_replaceable() => {}
            }
            tracing::warn!("the disk of the Raft log is stuck, giving up leadership");
            self.set_suspended(Some(vote));
            self.disk.wait_until_idle().await;
        }
    }

    /// Sends heartbeats, and suspends this leader while no quorum acknowledges them.
    async fn keep_quorum(&self, vote: Vote, elected_at: Instant) {
        // The metrics lag while openraft saves the vote. A removed leader keeps its vote.
        let has_followers = |metrics: &Metrics| {
            (metrics.vote < vote || metrics.state == ServerState::Leader)
                && metrics.membership_config.nodes().any(|(id, _)| *id != self.id)
        };
        let mut metrics = self.raft.metrics();
        let mut ticks = tokio::time::interval(INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut pending = FuturesUnordered::new();
        let mut acknowledged_at: BTreeMap<RaftId, Instant> = BTreeMap::new();
        let mut responses = BTreeMap::new();
        loop {
            tokio::select! {
                biased;
                Some((id, response)) = pending.next() => {
                    if response == Response::Acknowledged {
                        acknowledged_at.insert(id, Instant::now());
                    }
                    // A member that returns needs the commit index, and openraft must learn of a
                    // higher vote.
                    if responses.insert(id, response) != Some(response) && response != Response::None {
                        let _stopped = self.raft.trigger().heartbeat().await;
                    }
                    continue;
                }
                _ = ticks.tick() => {}
            }
            if metrics.wait_until(has_followers).await.is_err() {
                return std::future::pending().await;
            }
            let membership = self.membership();
            let mut live = BTreeSet::from([self.id]);
            for (&id, peer) in membership.nodes().filter(|(id, _)| **id != self.id) {
                let response = self.heartbeat(peer.id.clone(), vote);
                pending.push(async move { (id, response.await) });
                if acknowledged_at.get(&id).unwrap_or(&elected_at).elapsed() < QUORUM_TIMEOUT {
                    live.insert(id);
                }
            }
            let has_quorum = quorum::is_quorum(&membership, &live);
            if has_quorum {
                self.election.record_activity();
            }
            self.set_suspended((!has_quorum).then_some(vote));
        }
    }

    /// Returns once this master's disk is stuck, and a quorum of other masters have working disks.
    /// Without them, no leader could be elected, and reads and leases would fail too.
    async fn wait_until_replaceable(&self) {
        let disk_works = |peer: NodeId| async move {
            let reply =
                timeout(DISK_CHECK_TIMEOUT, self.peers.call(&peer, RaftRequest::CheckDisk)).await;
            matches!(reply, Ok(Ok(RaftReply::DiskWorks)))
        };
        loop {
            self.disk.wait_until_writing_for(STUCK_AFTER - DISK_CHECK_TIMEOUT).await;
            let has_successor =
                quorum::poll(&self.membership(), self.id, BTreeSet::new(), disk_works).await;
            // If all disks have stalled, this one may recover a moment after the others.
            sleep(DISK_CHECK_TIMEOUT).await;
            if has_successor && self.disk.writing_for() >= STUCK_AFTER {
                return;
            }
        }
    }

    fn set_suspended(&self, vote: Option<Vote>) {
        self.suspended.send_if_modified(|current| std::mem::replace(current, vote) != vote);
    }
}
