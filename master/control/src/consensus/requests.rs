//! Handles the requests of other masters. Heartbeats and pre-votes never reach openraft.

use super::engine::Voter;
use super::network::{RaftReply, RaftRequest, SnapshotChunk};
use super::types::{RaftId, TypeConfig, Vote};
use super::{heartbeat, rejoin};
use bramble_core::command::DiskPriority;
use openraft::error::{Fatal, InstallSnapshotError, RaftError};
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest};

const DECLINED: RaftReply = RaftReply::Stopped(Fatal::Stopped);

impl Voter {
    pub(super) async fn handle(&self, request: RaftRequest) -> RaftReply {
        if let Some(reply) = rejoin::intercept(&self.disk, &request).await {
            return reply;
        }
        match request {
            RaftRequest::Append(request) => self.append(request).await,
            RaftRequest::Vote(request) => {
                self.raft.vote(request).await.map_or_else(stopped, RaftReply::Vote)
            }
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
                true => RaftReply::Append(AppendEntriesResponse::Success),
                false => RaftReply::Append(AppendEntriesResponse::HigherVote(highest)),
            };
        }
        if !request.entries.is_empty() && self.is_full(DiskPriority::Essential) {
            return DECLINED;
        }
        self.raft.append_entries(request).await.map_or_else(stopped, RaftReply::Append)
    }

    async fn receive_snapshot(&self, chunk: SnapshotChunk) -> RaftReply {
        let SnapshotChunk { vote, meta, offset, data, done } = chunk;
        self.observe_leader(vote);
        if self.is_full(DiskPriority::Adds) {
            return DECLINED;
        }
        let request = InstallSnapshotRequest { vote, meta, offset, data: data.0, done };
        match self.raft.install_snapshot(request).await {
            Ok(response) => RaftReply::Snapshot(response),
            Err(RaftError::APIError(InstallSnapshotError::SnapshotMismatch(mismatch))) => {
                RaftReply::SnapshotMismatch(mismatch)
            }
            Err(RaftError::Fatal(fatal)) => RaftReply::Stopped(fatal),
        }
    }
}

fn stopped(error: RaftError<RaftId>) -> RaftReply {
    match error {
        RaftError::Fatal(fatal) => RaftReply::Stopped(fatal),
        RaftError::APIError(never) => match never {},
    }
}
