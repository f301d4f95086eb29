//! Communication with other masters: Raft messages, addresses, the data key, and admissions that
//! only the leader can commit.
//!
//! A master is identified by its key. The state determines whether a master is still a member, and
//! the directory provides its address.

mod greet;
mod journal;
mod keyring;
pub mod message;

pub use keyring::KeyHolders;
pub use message::{PeerReply, PeerRequest};
use message::{RequestEnvelope, ResponseEnvelope};

use crate::callers::Callers;
use crate::clock::ClusterClock;
use crate::consensus::{PeerError, PeerFuture, PeerLink, RaftReply, RaftRequest};
use crate::peer_contacts::PeerContacts;
use crate::store::Store;
use bramble_core::model::{NodeId, NodeRole};
use bramble_net::{Alpn, CloseReason, LinkError, Links};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::Instant;

/// Client for requests to other masters.
pub struct Peers {
    node_id: NodeId,
    links: Arc<Links>,
    callers: Arc<Callers>,
    /// When each master last responded, and its feature level.
    last_responses: Mutex<BTreeMap<NodeId, (Instant, u32)>>,
    /// Set once the log is open.
    clock: OnceLock<Arc<ClusterClock>>,
}

impl Peers {
    pub fn new(local_id: NodeId, links: Arc<Links>, callers: Arc<Callers>) -> Self {
        Self {
            node_id: local_id,
            links,
            callers,
            last_responses: Mutex::default(),
            clock: OnceLock::new(),
        }
    }

    /// Exchanges this clock's readings with other masters.
    pub fn share_clock(&self, clock: &Arc<ClusterClock>) {
        self.clock.get_or_init(|| clock.clone());
    }

    /// Returns the masters that responded within `window`.
    pub fn responded_within(&self, window: Duration) -> Vec<NodeId> {
        let responses = self.last_responses.lock();
        responses
            .iter()
            .filter(|(_, (at, _))| at.elapsed() < window)
            .map(|(id, _)| id.clone())
            .collect()
    }

    /// Returns this master's id.
    pub fn own(&self) -> &NodeId {
        &self.node_id
    }

    /// Records that another master has rejected this node.
    pub fn record_dismissal(&self, rejection: CloseReason) {
        self.links.endpoint().set_dismissal(Some(rejection));
    }

    /// Sends one request to another master.
    ///
    /// # Errors
    /// The master is unreachable or does not respond.
    pub async fn request(
        &self,
        node: &NodeId,
        request: &PeerRequest,
    ) -> Result<PeerReply, LinkError> {
        let clock = self.clock.get().map(|clock| clock.report());
        let envelope =
            RequestEnvelope { incarnation: self.links.endpoint().incarnation(), request, clock };
        let response = self.links.call::<_, ResponseEnvelope>(node, Alpn::Raft, &envelope).await;
        let ResponseEnvelope { incarnation, level, reply, clock } =
            response.inspect_err(|error| {
                if let LinkError::CloseReason { dismissal: rejection, .. } = error {
                    self.links.endpoint().set_dismissal(Some(*rejection));
                }
            })?;
        self.callers.check_level(node, incarnation, level).map_err(|mismatch| {
            LinkError::Unreachable { node: node.clone(), reason: mismatch.to_string() }
        })?;
        let link = self.links.get_or_connect(node, Alpn::Raft).await?;
        if !self.callers.accept_incarnation(node, incarnation, &link).await {
            let rejection = CloseReason::Cloned;
            rejection.close(&link);
            let reason = "a second host with the same node key responded".to_string();
            return Err(LinkError::Unreachable { node: node.clone(), reason });
        }
        if let Some((own, report)) = self.clock.get().zip(clock) {
            own.receive(node, report);
        }
        let mut responses = self.last_responses.lock();
        responses.insert(node.clone(), (Instant::now(), level));
        Ok(reply)
    }
}

impl PeerLink for Peers {
    fn call<'a>(&'a self, peer: &'a NodeId, request: RaftRequest) -> PeerFuture<'a> {
        Box::pin(async move {
            let request_kind = match &request {
                RaftRequest::Append(_) => "append",
                RaftRequest::Vote(_) => "vote",
                RaftRequest::Snapshot(_) => "snapshot",
                RaftRequest::PreVote(_) => "pre-vote",
                RaftRequest::Readmit(_) => "readmission",
                RaftRequest::CheckDisk => "disk check",
                RaftRequest::Position => "position",
            };
            match self.request(peer, &PeerRequest::Raft(request)).await {
                Ok(PeerReply::Raft(reply)) => Ok::<RaftReply, _>(reply),
                Ok(PeerReply::Refused(reason)) => {
                    Err(PeerError::Call { peer: peer.clone(), source: reason.into() })
                }
                Ok(_) => Err(PeerError::WrongReply { peer: peer.clone(), asked: request_kind }),
                Err(error) => Err(PeerError::Call { peer: peer.clone(), source: error.into() }),
            }
        })
    }
}

/// Returns the masters other than `local_id`, according to this master's state.
fn others(store: &Store, local_id: &NodeId) -> Vec<NodeId> {
    store.read(|state| {
        let masters = state.nodes.values().filter(|node| node.role != NodeRole::Agent);
        masters.filter(|node| node.id != *local_id).map(|node| node.id.clone()).collect()
    })
}

impl PeerContacts for Peers {
    fn last_contact(&self, node: &NodeId) -> Option<Instant> {
        let responses = self.last_responses.lock();
        responses.get(node).map(|(at, _)| *at)
    }

    fn level(&self, node: &NodeId) -> u32 {
        let responses = self.last_responses.lock();
        responses.get(node).map_or(0, |(_, level)| *level)
    }
}
