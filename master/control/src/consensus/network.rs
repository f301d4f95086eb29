//! Raft's messages between masters, independent of the transport.
//!
//! Peers are identified by their keys; the link finds and authenticates them. The link keeps its
//! connections open, because openraft creates a new client for every vote and every leader check.

use super::snapshot_transfer::{self, SnapshotChunk, SnapshotMismatch};
use super::types::{LogId, Peer, RaftId, Snapshot, TypeConfig, Vote};
use bramble_core::model::NodeId;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use serde::{Deserialize, Serialize};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use thiserror::Error;
use tokio_util::sync::CancellationToken;

/// A request from one master to another.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum RaftRequest {
    Append(AppendEntriesRequest<TypeConfig>),
    Vote(VoteRequest<TypeConfig>),
    Snapshot(SnapshotChunk),
    /// Asks whether a candidate with this last log id would get a vote. Has no side effects.
    PreVote(Option<LogId>),
    /// Readmits a master that lost its log. Carries the id of the entry that removed it; see
    /// [`super::rejoin`].
    Readmit(LogId),
    /// Asks the master to write to its disk.
    CheckDisk,
    /// Asks for the last applied entry.
    Position,
}

/// The response to a [`RaftRequest`], with the matching variant.
#[derive(Debug, Serialize, Deserialize)]
pub enum RaftReply {
    Append(AppendReply),
    Vote(VoteResponse<TypeConfig>),
    Snapshot(SnapshotResponse<TypeConfig>),
    /// The chunk does not follow the previous chunk, so the transfer must restart.
    SnapshotMismatch(SnapshotMismatch),
    PreVote(bool),
    /// The other master cannot handle the request now, or Raft has stopped there.
    Stopped(Stopped),
    /// The other master has lost its log and does not participate until it is readmitted.
    LogLost,
    Readmitted,
    DiskWorks,
    Applied(u64),
}

impl RaftReply {
    pub const DECLINED: Self = Self::Stopped(Stopped::Stopped);
}

/// The body of [`RaftReply::Stopped`]. A reply with another body fails its request just the same.
#[derive(Debug, Serialize, Deserialize)]
pub enum Stopped {
    Stopped,
}

/// The response to an append request.
#[derive(Debug, Serialize, Deserialize)]
pub enum AppendReply {
    Success,
    /// The entries up to this one were accepted.
    PartialSuccess(Option<LogId>),
    /// The log does not contain the entry that precedes those of the request.
    Conflict,
    HigherVote(Vote),
}

impl AppendReply {
    /// Returns the reply to a request that ends with the entry `last`.
    pub(super) fn new(result: AppendResult<TypeConfig>, last: Option<LogId>) -> Self {
        match result {
            Ok(accepted) if accepted == last => Self::Success,
            Ok(accepted) => Self::PartialSuccess(accepted),
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

/// Why a request to a peer failed.
#[derive(Debug, Error)]
pub enum PeerError {
    #[error("no connection to {0}")]
    NoLink(NodeId),
    #[error("{0} cannot participate in Raft right now")]
    Declined(NodeId),
    #[error("request to {peer} failed")]
    Call {
        peer: NodeId,
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    #[error("{peer} sent an unexpected response to the {asked} request")]
    WrongReply { peer: NodeId, asked: &'static str },
}

pub type PeerFuture<'a> = Pin<Box<dyn Future<Output = Result<RaftReply, PeerError>> + Send + 'a>>;

/// Sends one request to a peer and returns the response.
pub trait PeerLink: Send + Sync + 'static {
    /// Sends a request to `peer`. It must fail once the peer is unreachable, because callers set no
    /// deadline. The future may be dropped at any time.
    fn call<'a>(&'a self, peer: &'a NodeId, request: RaftRequest) -> PeerFuture<'a>;
}

/// The link of a master that has no peers.
#[derive(Clone, Copy, Debug)]
pub struct NoPeers;

impl PeerLink for NoPeers {
    fn call<'a>(&'a self, peer: &'a NodeId, _request: RaftRequest) -> PeerFuture<'a> {
        Box::pin(std::future::ready(Err(PeerError::NoLink(peer.clone()))))
    }
}

/// Creates a [`PeerNetwork`] for each peer that openraft contacts.
#[derive(Clone)]
pub(super) struct Network {
    link: Arc<dyn PeerLink>,
    stopping: CancellationToken,
    announced_commit: Arc<AtomicU64>,
}

impl Network {
    pub fn new(link: Arc<dyn PeerLink>) -> Self {
        Self { link, stopping: CancellationToken::new(), announced_commit: Arc::default() }
    }

    /// Returns the token that makes all requests fail.
    pub fn stopping(&self) -> CancellationToken {
        self.stopping.clone()
    }

    /// Returns the highest commit index that was sent.
    pub fn announced_commit(&self) -> Arc<AtomicU64> {
        self.announced_commit.clone()
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = PeerNetwork;

    async fn new_client(&mut self, _target: RaftId, node: &Peer) -> PeerNetwork {
        PeerNetwork { network: self.clone(), peer: node.id.clone() }
    }
}

/// openraft's client for one peer.
pub(super) struct PeerNetwork {
    network: Network,
    peer: NodeId,
}

/// The only failure of a request. It makes openraft pause before the next attempt.
pub(super) type CallError = Unreachable<TypeConfig>;

impl PeerNetwork {
    pub async fn call(&self, request: RaftRequest) -> Result<RaftReply, CallError> {
        let Network { link, stopping, .. } = &self.network;
        let reply = stopping.run_until_cancelled(link.call(&self.peer, request)).await;
        match reply.unwrap_or_else(|| Err(PeerError::NoLink(self.peer.clone()))) {
            Ok(RaftReply::Stopped(_) | RaftReply::LogLost) => {
                Err(Unreachable::new(&PeerError::Declined(self.peer.clone())))
            }
            reply => reply.map_err(|error| Unreachable::new(&error)),
        }
    }

    pub fn wrong_reply(&self, request: &'static str) -> CallError {
        Unreachable::new(&PeerError::WrongReply { peer: self.peer.clone(), asked: request })
    }
}

impl RaftNetworkV2<TypeConfig> for PeerNetwork {
    type SnapshotData = std::fs::File;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let commit = rpc.leader_commit.map_or(0, |id| id.index);
        self.network.announced_commit.fetch_max(commit, Ordering::SeqCst);
        let (previous, last) = (rpc.prev_log_id, rpc.last_log_id());
        match (self.call(RaftRequest::Append(rpc)).await?, previous) {
            (RaftReply::Append(AppendReply::Success), _) => Ok(Ok(last)),
            (RaftReply::Append(AppendReply::PartialSuccess(accepted)), _) => Ok(Ok(accepted)),
            (RaftReply::Append(AppendReply::Conflict), Some(log_id)) => {
                Ok(Err(AppendError::Conflict { log_id, hint: None }))
            }
            (RaftReply::Append(AppendReply::HigherVote(vote)), _) => {
                Ok(Err(AppendError::HigherVote(vote)))
            }
            _ => Err(self.wrong_reply("append").into()),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        tokio::select! {
            biased;
            closed = cancel => Err(closed.into()),
            sent = snapshot_transfer::send(self, vote, snapshot) => Ok(sent?),
        }
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        match self.call(RaftRequest::Vote(rpc)).await? {
            RaftReply::Vote(response) => Ok(response),
            _ => Err(self.wrong_reply("vote").into()),
        }
    }
}

#[cfg(test)]
bramble_golden::encodings!(raft_request: RaftRequest, raft_reply: RaftReply);
