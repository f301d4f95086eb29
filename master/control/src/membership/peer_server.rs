//! Serves requests from other masters.

use crate::callers::Callers;
use crate::consensus::Consensus;
use crate::journal::Journal;
use crate::membership::administration::Administration;
use crate::membership::admission::Admission;
use crate::membership::links::LogLimiter;
use crate::peers::message::{PeerReply, PeerRequest, RequestEnvelope, ResponseEnvelope};
use crate::propose::Propose;
use crate::store::Store;
use crate::vault::Vault;
use bramble_core::command::Command;
use bramble_core::level::LEVEL;
use bramble_core::model::{NodeId, NodeRole};
use bramble_net::PeerAddress;
use bramble_net::{CloseReason, Directory, FrameError, Link, read_frame, write_frame};
use bramble_protocol::codec::CodecError;
use bramble_protocol::secret::Secret;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

const COMPARISON_TIMEOUT: Duration = Duration::from_secs(5);

/// Handles requests on the links from other masters.
pub struct PeerServer {
    pub store: Arc<Store>,
    pub consensus: Arc<Consensus>,
    pub vault: Arc<Vault>,
    pub journal: Arc<Journal>,
    pub admission: Arc<Admission>,
    pub directory: Arc<Directory>,
    pub administration: Arc<Administration>,
    pub callers: Arc<Callers>,
    /// The incarnation number of this process. See [`Callers`].
    pub incarnation: u64,
    /// Rate-limits the log lines about masters that are unknown or whose messages cannot be decoded.
    pub log_limiter: LogLimiter,
}

impl PeerServer {
    /// Serves one master's link until it closes.
    pub async fn serve(self: Arc<Self>, link: Link, stop: CancellationToken) {
        let Some(peer) = link.peer.as_ref().map(|peer| peer.node_id.clone()) else { return };
        // A master that has just joined has no state yet, so the certificate counts too.
        if self.role(&peer) == Some(NodeRole::Agent)
            || link.peer.as_ref().is_some_and(|peer| !peer.is_master())
        {
            tracing::warn!(node_id = %peer, "rejected an agent that connected as a master");
            link.connection.close(1u32.into(), b"this node is no master of the cluster");
            return;
        }
        // Only the leader's state is current. A cluster that was restored from a backup does not
        // know the masters that joined after the backup.
        if self.consensus.is_leader() && self.role(&peer).is_none() && !self.is_leaving(&peer) {
            return self.reject_unknown(&link).await;
        }
        loop {
            let accepted = tokio::select! {
                () = stop.cancelled() => return,
                accepted = link.connection.accept_bi() => accepted,
            };
            // QUIC's limit of open streams also limits the number of tasks.
            let (mut send, mut receive) = match accepted {
                Ok(streams) => streams,
                Err(error) => {
                    if let Some(rejection) = CloseReason::of(&error) {
                        self.admission.peers.record_dismissal(rejection);
                    }
                    return;
                }
            };
            let (server, peer) = (self.clone(), peer.clone());
            let connection = link.connection.clone();
            tokio::spawn(async move {
                let frame = read_frame::<RequestEnvelope<PeerRequest>>(&mut receive).await;
                bramble_net::consume_end(&mut receive);
                let RequestEnvelope { incarnation, request, clock } = match frame {
                    Ok(Some(frame)) => frame,
                    Err(FrameError::Codec(error)) => {
                        return server.log_decode_error(&peer, &error);
                    }
                    // The peer disconnected.
                    Ok(None) | Err(_) => return,
                };
                if let Some(mismatch) = server.callers.mismatch_of(&peer, incarnation) {
                    let reason = format!("this node is refused, because {mismatch}");
                    return connection.close(1u32.into(), reason.as_bytes());
                }
                if !server.callers.accept_incarnation(&peer, incarnation, &connection).await {
                    CloseReason::Cloned.close(&connection);
                    return;
                }
                if let Some(report) = clock.filter(|_| server.role(&peer).is_some()) {
                    server.store.clock().receive(&peer, report);
                }
                let reply = server.reply(&peer, request).await;
                let clock = Some(server.store.clock().report());
                let response = ResponseEnvelope {
                    incarnation: server.incarnation,
                    level: LEVEL,
                    reply,
                    clock,
                };
                // The write fails if the peer has disconnected.
                if write_frame(&mut send, &response).await.is_ok() {
                    let _ = send.finish();
                }
            });
        }
    }

    async fn reject_unknown(&self, link: &Link) {
        let Some(peer) = &link.peer else { return };
        if self.log_limiter.should_log(&peer.node_id, Instant::now()) {
            tracing::warn!(node_id = %peer.node_id, "rejected a master that is not a member");
        }
        CloseReason::reject_unconfirmed(&link.connection);
        if peer.role != NodeRole::Agent {
            self.directory.record(&peer.node_id, peer.role, link.connection.peer_address());
            let compared = self.consensus.compare_with_unknown(&peer.node_id);
            _ = tokio::time::timeout(COMPARISON_TIMEOUT, compared).await;
        }
    }

    /// Logs a message from a newer version. Ignoring the message is safe; this master only falls
    /// behind.
    fn log_decode_error(&self, peer: &NodeId, error: &CodecError) {
        if self.log_limiter.should_log(peer, Instant::now()) {
            tracing::error!(
                master = %peer,
                error = error as &dyn std::error::Error,
                "failed to decode message from a master that runs a newer bramble; update \
                 this master"
            );
        }
    }

    /// Returns a node's role in this master's state, which may be stale: the leader may be a master
    /// that is not in it yet. Raft messages therefore need only a valid certificate, or this master
    /// could never catch up.
    fn role(&self, node: &NodeId) -> Option<NodeRole> {
        self.store.read(|state| state.nodes.get(node).map(|record| record.role))
    }

    /// Returns whether a removed master has yet to acknowledge its removal from Raft.
    fn is_leaving(&self, node: &NodeId) -> bool {
        self.administration.membership.known().iter().any(|member| member.id == *node)
    }

    /// Returns whether a master has a copy of the data key with this id.
    fn has_copy(&self, master: &NodeId, id: &str) -> bool {
        self.store.read(|state| {
            let key = state.data_key.as_ref().filter(|key| key.id == id);
            key.is_some_and(|key| key.copies.contains_key(master))
        })
    }

    async fn reply(&self, peer: &NodeId, request: PeerRequest) -> PeerReply {
        match request {
            PeerRequest::Raft(request) => PeerReply::Raft(self.consensus.handle(request).await),
            PeerRequest::Greet { observations } => {
                observations
                    .iter()
                    .for_each(|observation| self.directory.record_gossip(observation));
                let leader = self.consensus.leadership().borrow().leader.clone();
                PeerReply::Greeted { leader, observations: self.directory.gossip(peer) }
            }
            _ if self.role(peer).is_none_or(|role| role == NodeRole::Agent) => {
                PeerReply::Refused("this master is not admitted to the cluster".into())
            }
            PeerRequest::DataKey => match self.vault.share() {
                Ok(key) => PeerReply::DataKey(key),
                Err(error) => PeerReply::Refused(error.to_string()),
            },
            // The master repeats this request until its own state contains the copy, and that state
            // may be far behind.
            PeerRequest::KeepCopy { id, .. } if self.has_copy(peer, &id) => PeerReply::Done,
            PeerRequest::KeepCopy { id, copy } => {
                let command = Command::StoreDataKey { id, node_id: peer.clone(), copy };
                match self.consensus.propose(command).await {
                    Ok(_) => PeerReply::Done,
                    Err(error) => PeerReply::Refused(error.to_string()),
                }
            }
            PeerRequest::Admit(candidate) => match self.admission.decide_as_leader(candidate).await
            {
                Ok(admitted) => PeerReply::Admitted(admitted),
                Err(rejection) => PeerReply::NotAdmitted(rejection),
            },
            PeerRequest::SealKey { id, key } => match self.vault.copy(&id, &key) {
                Ok(copy) => PeerReply::Copy(copy),
                Err(error) => PeerReply::Refused(error.to_string()),
            },
            PeerRequest::Remove { node_id } => {
                match self.administration.remove_as_leader(&node_id).await {
                    Ok(removed) => PeerReply::Removed(removed),
                    Err(error) => PeerReply::Refused(error.to_string()),
                }
            }
            PeerRequest::RotateToken => match self.admission.ca.rotate_token().await {
                Ok(token) => PeerReply::Token(Secret::new(token.to_string().into_bytes())),
                Err(error) => PeerReply::Refused(error.to_string()),
            },
            PeerRequest::Journal(received) => {
                let journal = self.journal.clone();
                journal.merge(&received);
                let delta = tokio::task::spawn_blocking(move || journal.delta_after(&received));
                PeerReply::Journal(delta.await.unwrap_or_default())
            }
            PeerRequest::Certify => match self.admission.ca.certify(peer) {
                Ok((certificate, ca)) => PeerReply::Certified { certificate, ca },
                Err(error) => PeerReply::Refused(error.to_string()),
            },
        }
    }
}
