//! Handles the requests of other masters. Heartbeats and pre-votes never reach openraft.

use super::engine::Voter;
use super::network::{AppendReply, RaftReply, RaftRequest};
use super::snapshot_transfer::{Progress, SnapshotChunk};
use super::types::{TypeConfig, Vote};
use super::{heartbeat, rejoin};
use bramble_core::command::DiskPriority;
use openraft::raft::{AppendEntriesRequest, SnapshotResponse, VoteRequest};

const DECLINED: RaftReply = RaftReply::DECLINED;

impl Voter {
    pub(super) async fn handle(&self, request: RaftRequest) -> RaftReply {
        if let Some(reply) = rejoin::intercept(&self.disk, &request).await {
            return reply;
        }
        match request {
            RaftRequest::Append(request) => self.append(request).await,
            RaftRequest::Vote(request) => self.vote(request).await,
            RaftRequest::Snapshot(chunk) => self.receive_snapshot(chunk).await,
            RaftRequest::PreVote(candidate_last) => self.pre_vote(candidate_last),
            RaftRequest::Position => {
                RaftReply::Applied(self.store.read(|state| state.applied_index))
            }
            RaftRequest::Readmit(_) => RaftReply::Readmitted,
            RaftRequest::CheckDisk if self.disk.is_writing() => DECLINED,
            RaftRequest::CheckDisk => {
                self.disk.rewrite_watermark().await.map_or(DECLINED, |()| RaftReply::DiskWorks)
            }
        }
    }

    /// Restarts the election timeout if `vote` is the current leader's. Returns the highest vote.
    fn observe_leader(&self, vote: Vote) -> Vote {
        self.reversion.disable();
        let highest = self.election.observe(vote);
        if highest == vote {
            self.election.record_activity();
        }
        highest
    }

    /// A failed write would stop Raft permanently. Declining the request only makes this follower
    /// fall behind.
    fn is_full(&self, priority: DiskPriority) -> bool {
        self.space.check(priority).is_err()
    }

    async fn append(&self, request: AppendEntriesRequest<TypeConfig>) -> RaftReply {
        let highest = self.observe_leader(request.vote);
        if heartbeat::is_heartbeat(&request) {
            return match highest == request.vote {
                // This master may have forgotten a higher vote.
                _ if self.disk.watermark().is_recovering() => DECLINED,
                true => RaftReply::Append(AppendReply::Success),
                false => RaftReply::Append(AppendReply::HigherVote(highest)),
            };
        }
        if !request.entries.is_empty() && self.is_full(DiskPriority::Essential) {
            return DECLINED;
        }
        let last = request.last_log_id();
        let result = self.raft.append_entries(request).await;
        result.map_or(DECLINED, |result| RaftReply::Append(AppendReply::new(result, last)))
    }

    /// The candidate has won its pre-vote, which takes the place of openraft's leader lease. openraft
    /// disregards the lease for a transfer from the current leader.
    async fn vote(&self, request: VoteRequest<TypeConfig>) -> RaftReply {
        let current = self.raft.with_raft_state(|state| *state.vote_ref()).await;
        let request = VoteRequest { leadership_transfer_from: current.ok(), ..request };
        self.raft.vote(request).await.map_or(DECLINED, RaftReply::Vote)
    }

    async fn receive_snapshot(&self, chunk: SnapshotChunk) -> RaftReply {
        let (vote, highest) = (chunk.vote, self.observe_leader(chunk.vote));
        if highest != vote {
            return RaftReply::Snapshot(SnapshotResponse::new(highest));
        }
        if self.is_full(DiskPriority::Adds) {
            return DECLINED;
        }
        match self.snapshot_receiver.receive(chunk).await {
            Ok(Progress::Partial) => RaftReply::Snapshot(SnapshotResponse::new(vote)),
            Ok(Progress::Mismatch(mismatch)) => RaftReply::SnapshotMismatch(mismatch),
            Ok(Progress::Complete(snapshot)) => {
                let installed = self.raft.install_full_snapshot(vote, snapshot).await;
                installed.map_or(DECLINED, RaftReply::Snapshot)
            }
            Err(error) => {
                let error = &error as &dyn std::error::Error;
                tracing::warn!(error, "failed to receive a Raft snapshot");
                DECLINED
            }
        }
    }
}
