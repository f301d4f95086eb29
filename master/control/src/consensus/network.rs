//! Raft's messages between masters, independent of the transport.
//!
//! Peers are identified by their keys; the link finds and authenticates them. The link keeps its
//! connections open, because openraft creates a new client for every vote and every leader check.

use super::snapshot::Octets;
use super::types::{LogId, Peer, RaftId, SnapshotMeta, TypeConfig, Vote};
use bramble_core::model::NodeId;
use openraft::error::{
    Fatal, InstallSnapshotError, NetworkError, RPCError, RaftError, RemoteError, SnapshotMismatch,
    Unreachable,
};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use serde::{Deserialize, Serialize};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use thiserror::Error;
use tokio_util::sync::CancellationToken;

/// Delay before an unreachable peer is retried.
const UNREACHABLE_BACKOFF: Duration = Duration::from_millis(200);

/// A request from one master to another.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum RaftRequest {
    Append(AppendEntriesRequest<TypeConfig>),
    Vote(VoteRequest<RaftId>),
    Snapshot(SnapshotChunk),
    /// Asks whether a candidate with this last log id would get a vote. Has no side effects.
    PreVote(Option<LogId>),
    /// Readmits a master that lost its log. Carries the id of the entry that removed it; see
    /// [`super::rejoin`].
    Readmit(LogId),
    /// Asks the master to write to its disk. Requires `level::DISK_CHECKS`.
    CheckDisk,
    /// Asks for the last applied entry. Requires `level::NODE_LOSS`.
    Position,
}

/// Part of a snapshot that is being sent.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SnapshotChunk {
    pub vote: Vote,
    pub meta: SnapshotMeta,
    /// Byte offset of `data` in the snapshot.
    pub offset: u64,
    pub data: Octets,
    /// Whether this is the last chunk.
    pub done: bool,
}

/// The response to a [`RaftRequest`], with the matching variant.
#[derive(Debug, Serialize, Deserialize)]
pub enum RaftReply {
    Append(AppendEntriesResponse<RaftId>),
    Vote(VoteResponse<RaftId>),
    Snapshot(InstallSnapshotResponse<RaftId>),
    /// The chunk does not follow the previous chunk, so the transfer must restart.
    SnapshotMismatch(SnapshotMismatch),
    PreVote(bool),
    /// Raft has stopped on the other master.
    Stopped(Fatal<RaftId>),
    /// The other master has lost its log and does not participate until it is readmitted.
    LogLost,
    Readmitted,
    DiskWorks,
    Applied(u64),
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

    async fn new_client(&mut self, target: RaftId, node: &Peer) -> PeerNetwork {
        PeerNetwork { network: self.clone(), target, peer: node.id.clone() }
    }
}

/// openraft's client for one peer.
pub(super) struct PeerNetwork {
    network: Network,
    target: RaftId,
    peer: NodeId,
}

type CallError<E> = RPCError<RaftId, Peer, RaftError<RaftId, E>>;

impl PeerNetwork {
    #[expect(clippy::result_large_err, reason = "openraft defines the error")]
    async fn call<E: std::error::Error>(
        &self,
        request: RaftRequest,
    ) -> Result<RaftReply, CallError<E>> {
        let Network { link, stopping, .. } = &self.network;
        let reply = stopping.run_until_cancelled(link.call(&self.peer, request)).await;
        match reply.unwrap_or_else(|| Err(PeerError::NoLink(self.peer.clone()))) {
            // Unreachable makes openraft pause before the next attempt.
            Ok(RaftReply::Stopped(_) | RaftReply::LogLost) => {
                let error = PeerError::Declined(self.peer.clone());
                Err(RPCError::Unreachable(Unreachable::new(&error)))
            }
            Ok(reply) => Ok(reply),
            Err(error) => Err(RPCError::Unreachable(Unreachable::new(&error))),
        }
    }

    fn wrong_reply<E: std::error::Error>(&self, request: &'static str) -> CallError<E> {
        let error = PeerError::WrongReply { peer: self.peer.clone(), asked: request };
        RPCError::Network(NetworkError::new(&error))
    }
}

impl RaftNetwork<TypeConfig> for PeerNetwork {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendEntriesResponse<RaftId>, CallError<openraft::error::Infallible>> {
        let commit = rpc.leader_commit.map_or(0, |id| id.index);
        self.network.announced_commit.fetch_max(commit, Ordering::SeqCst);
        match self.call(RaftRequest::Append(rpc)).await? {
            RaftReply::Append(response) => Ok(response),
            _ => Err(self.wrong_reply("append")),
        }
    }

    async fn install_snapshot(
        &mut self,
        rpc: InstallSnapshotRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<InstallSnapshotResponse<RaftId>, CallError<InstallSnapshotError>> {
        let InstallSnapshotRequest { vote, meta, offset, data, done } = rpc;
        let chunk = SnapshotChunk { vote, meta, offset, data: Octets(data), done };
        match self.call(RaftRequest::Snapshot(chunk)).await? {
            RaftReply::Snapshot(response) => Ok(response),
            RaftReply::SnapshotMismatch(mismatch) => {
                let error = RaftError::APIError(InstallSnapshotError::SnapshotMismatch(mismatch));
                Err(RPCError::RemoteError(RemoteError::new(self.target, error)))
            }
            _ => Err(self.wrong_reply("snapshot")),
        }
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<RaftId>,
        _option: RPCOption,
    ) -> Result<VoteResponse<RaftId>, CallError<openraft::error::Infallible>> {
        match self.call(RaftRequest::Vote(rpc)).await? {
            RaftReply::Vote(response) => Ok(response),
            _ => Err(self.wrong_reply("vote")),
        }
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(UNREACHABLE_BACKOFF))
    }
}

#[cfg(test)]
bramble_golden::encodings!(raft_request: RaftRequest, raft_reply: RaftReply);
