//! The dispatcher: the only module that communicates with agents.
//!
//! Each agent has one session. The master sends assignments as complete sets or diffs, and the
//! agent sends status updates, which are acknowledged only after they are committed. The API's log,
//! exec and image streams use the same connection.

mod agent_link;
mod announcement;
mod assignments;
mod certificates;
mod changes;
mod gateways;
mod holders;
mod image_relay;
mod inbound;
mod lease;
mod liveness;
mod reachability;
mod refused;
mod registration;
mod restriction;
mod services;
mod session;
#[cfg(feature = "simulation")]
mod simulated;
mod table_sender;
mod terms;
mod unconfirmed;
mod updates;
mod volumes;

use crate::callers::Callers;
use crate::consensus::Leadership;
use crate::journal::Journal;
use crate::leader::LeaderState;
use crate::membership::authority::Authority;
use crate::proof::ReadGate;
use crate::propose::{Propose, ProposeError};
use crate::store::Store;
use crate::streams::{AgentStream, OpenStream, StreamError, StreamFuture};
use crate::vault::Vault;
use agent_link::AgentLink;
use bramble_core::command::Command;
use bramble_core::level::VersionMismatch;
use bramble_core::model::{Agent, AgentId, NodeId, NodeRole};
use bramble_core::services::AcmeChallenge;
use bramble_net::{self as frame, CloseReason, Directory, FrameError, Link, Links};
use bramble_protocol::message::{StreamRequest, ToAgent};
pub use certificates::{Certificates, Origin, ServedCertificate};
use changes::ClusterFacts;
use gateways::Gateways;
use parking_lot::{Mutex, MutexGuard};
use restriction::AgentRights;
use services::ServiceFeed;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
pub use terms::Terms;
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{Notify, Semaphore, watch};
use tokio_util::sync::CancellationToken;
use updates::Outbound;

/// QUIC close codes that the master sends.
const CLOSE_REJECTED: u32 = 1;
const CLOSE_REPLACED: u32 = 2;
const CLOSE_NOT_LEADER: u32 = 3;
/// Timeout for all gateways to start serving an ACME challenge.
const CHALLENGE_PUBLISH_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for redirecting an agent to the leader.
const REDIRECT_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Error)]
pub enum DispatchError {
    #[error("the peer presented no certificate for this cluster")]
    Unidentified,
    #[error("node {0} is not admitted to this cluster, or was removed from it")]
    NotAdmitted(NodeId),
    #[error("node {0} was admitted as a master only")]
    NotAnAgent(NodeId),
    #[error("node {node} identified itself as agent {agent}")]
    WrongAgent { node: NodeId, agent: AgentId },
    #[error("the agent's first frame was not a hello")]
    NoHello,
    #[error("timed out waiting for the agent's hello")]
    HelloTimeout,
    #[error("this node is refused, because {0}")]
    Version(VersionMismatch),
    #[error("{}", CloseReason::Cloned.reason())]
    Cloned,
    #[error(
        "a node named {name} is already connected ({other}), and hostname constraints could \
         not distinguish the two. Give this node another --name"
    )]
    NameTaken { name: String, other: AgentId },
    #[error("connection to the agent was closed or lost")]
    Stream(#[from] quinn::ConnectionError),
    #[error("failed to read or write a session frame")]
    Frame(#[from] FrameError),
    #[error("failed to commit a command for the session")]
    Propose(#[from] ProposeError),
}

/// Manages the sessions of all agents for one [term](Terms).
pub struct Dispatcher {
    store: Arc<Store>,
    propose: Arc<dyn Propose>,
    leader_state: Arc<LeaderState>,
    vault: Arc<Vault>,
    gate: Arc<dyn ReadGate>,
    services: ServiceFeed,
    certificates: Certificates,
    gateways: Gateways,
    /// `None` until the leader's loops have started.
    facts: watch::Sender<Option<Arc<ClusterFacts>>>,
    table_turns: Semaphore,
    registrations: Semaphore,
    /// The ACME challenge response that gateways serve.
    acme_challenge: watch::Sender<Option<AcmeChallenge>>,
    leadership: watch::Receiver<Leadership>,
    directory: Arc<Directory>,
    callers: Arc<Callers>,
    /// Issues new certificates for agents.
    ca: Option<Arc<Authority>>,
    /// Links for probing silent agents, and for requests to masters that run no agent.
    links: Option<Arc<Links>>,
    /// This master's node id. The local agent does not need to be monitored.
    node_id: Option<NodeId>,
    /// `None` in tests.
    journal: Option<Arc<Journal>>,
    sessions: Mutex<BTreeMap<AgentId, Session>>,
    refused: refused::RefusedAgents,
    /// Agents that closed their last session intentionally.
    left: Mutex<BTreeSet<AgentId>>,
    next_session: AtomicU64,
    /// Cancelled when the term ends.
    ended: CancellationToken,
    /// Incremented whenever a session starts or ends, to notify the loops.
    changed: watch::Sender<u64>,
}

struct Session {
    number: u64,
    link: AgentLink,
    /// Cancelled when this master loses leadership. The session ends, but other streams on the
    /// connection continue.
    dismissed: CancellationToken,
    /// Notified when the agent's tasks or volumes have changed.
    wake: Arc<Notify>,
}

impl Session {
    /// Returns the number of packets received so far.
    fn packets(&self) -> u64 {
        self.link.packets()
    }
}

impl Dispatcher {
    pub fn new(
        store: Arc<Store>,
        propose: Arc<dyn Propose>,
        leader_state: Arc<LeaderState>,
        vault: Arc<Vault>,
        gate: Arc<dyn ReadGate>,
        leadership: watch::Receiver<Leadership>,
        directory: Arc<Directory>,
    ) -> Self {
        let (sessions, next_session) = (Mutex::default(), AtomicU64::new(1));
        Self {
            store,
            propose,
            leader_state,
            vault,
            gate,
            services: ServiceFeed::default(),
            certificates: Certificates::default(),
            gateways: Gateways::default(),
            facts: watch::Sender::default(),
            table_turns: Semaphore::new(table_sender::TURNS_MAX),
            registrations: Semaphore::new(registration::CONCURRENT_MAX),
            acme_challenge: watch::Sender::default(),
            leadership,
            directory,
            callers: Arc::default(),
            ca: None,
            links: None,
            node_id: None,
            journal: None,
            sessions,
            refused: <_>::default(),
            left: Mutex::default(),
            next_session,
            ended: CancellationToken::new(),
            changed: watch::Sender::new(0),
        }
    }

    /// Sets the CA that renews agent certificates, and the shared registry of incoming links.
    pub fn with_authority(mut self, authority: Arc<Authority>, callers: Arc<Callers>) -> Self {
        (self.ca, self.callers) = (Some(authority), callers);
        self
    }

    /// Probes silent agents over these links, as the master on node `local_id`.
    pub fn with_links(mut self, links: Arc<Links>, local_id: NodeId) -> Self {
        (self.links, self.node_id) = (Some(links), Some(local_id));
        self
    }

    pub fn with_journal(self, journal: Arc<Journal>) -> Self {
        Self { journal: Some(journal), ..self }
    }

    /// Runs the leader's loops until `stop` is cancelled.
    pub async fn lead(self: Arc<Self>, stop: CancellationToken) {
        let (router, publisher) = (self.clone(), self.clone());
        let (router_stop, publisher_stop) = (stop.clone(), stop.clone());
        let mut loops = tokio::task::JoinSet::new();
        loops.spawn(async move {
            let routing = async {
                _ = tokio::join!(
                    router.route_changes(),
                    router.announce_leadership(),
                    router.open_paths()
                )
            };
            router_stop.run_until_cancelled(routing).await
        });
        loops.spawn(async move {
            let trimming = table_sender::trim_after_rounds(&publisher);
            let publishing = async { _ = tokio::join!(publisher.publish_services(), trimming) };
            publisher_stop.run_until_cancelled(publishing).await
        });
        self.clone().monitor(stop).await;
        loops.join_all().await;
    }

    /// Makes all gateways serve this ACME challenge response. Returns once they do, or after a
    /// timeout, because some may never respond.
    pub async fn publish_challenge(&self, challenge: AcmeChallenge) {
        let mut applied_tables = self.gateways.watch();
        self.acme_challenge.send_replace(Some(challenge.clone()));
        let all_applied = async {
            loop {
                let slowest = gateways::slowest(&applied_tables.borrow_and_update());
                let number = self.services.number_with(&challenge);
                if number.is_some_and(|number| slowest.is_some_and(|slowest| slowest >= number)) {
                    return;
                }
                if applied_tables.changed().await.is_err() {
                    return;
                }
            }
        };
        // Continue after a timeout: the ACME server may still reach an up-to-date node.
        let _ = tokio::time::timeout(CHALLENGE_PUBLISH_TIMEOUT, all_applied).await;
    }

    /// Stops serving the ACME challenge response.
    pub fn clear_challenge(&self) {
        self.acme_challenge.send_replace(None);
    }

    /// Returns the certificates for the hosts of all routes.
    pub fn certificates(&self) -> &Certificates {
        &self.certificates
    }

    fn is_own(&self, agent_id: &AgentId) -> bool {
        self.node_id.as_ref().is_some_and(|local_id| local_id.as_str() == agent_id.as_str())
    }

    fn left(&self) -> MutexGuard<'_, BTreeSet<AgentId>> {
        self.left.lock()
    }

    fn sessions(&self) -> MutexGuard<'_, BTreeMap<AgentId, Session>> {
        self.sessions.lock()
    }

    /// Ends every session after this master has lost leadership, so that agents reconnect to the
    /// new leader. Log, exec and image streams on their connections run to completion.
    pub fn close_all_sessions(&self) {
        self.ended.cancel();
    }

    fn current_ca(&self) -> Option<Vec<u8>> {
        self.store.read(|state| state.cluster.as_ref().map(|c| c.ca_certificate.clone()))
    }

    fn certify(&self, agent_id: &AgentId) -> Result<(Vec<u8>, Vec<u8>), String> {
        let node_id = NodeId::new(agent_id.as_str());
        let authority = self.ca.as_ref().ok_or("the CA is not available on this master")?;
        authority.certify(&node_id).map_err(|error| error.to_string())
    }

    fn is_restricted(&self, id: &AgentId) -> bool {
        self.store.read(|state| AgentRights::of(state, id).is_restricted)
    }

    fn is_outdated(&self, agent_id: &AgentId) -> bool {
        self.store.read(|state| state.rotations.outdated.contains(&NodeId::new(agent_id.as_str())))
    }

    async fn confirm_ca(&self, agent_id: &AgentId, ca: Vec<u8>) -> Result<(), ProposeError> {
        if self.is_outdated(agent_id) && self.current_ca().as_ref() == Some(&ca) {
            self.propose
                .propose(Command::ConfirmCa { node_id: NodeId::new(agent_id.as_str()), ca })
                .await?;
        }
        Ok(())
    }

    /// Closes an agent's session with the given reason.
    pub fn close_session(&self, agent_id: &AgentId, rejection: CloseReason) {
        if let Some(link) = self.sessions().get(agent_id).and_then(|s| s.link.connection()) {
            rejection.close(link);
        }
    }

    /// Redirects an agent to the current leader.
    async fn redirect_to_leader(
        &self,
        connection: &quinn::Connection,
        peer: Option<&NodeId>,
    ) -> Result<(), DispatchError> {
        let (mut send, _receive) = connection.accept_bi().await?;
        frame::write_frame(&mut send, &self.not_leader_message(peer)).await?;
        // Wait for the agent to read the message and disconnect. Closing first could lose the
        // message.
        let _ = send.finish();
        connection.closed().await;
        Ok(())
    }

    fn not_leader_message(&self, peer: Option<&NodeId>) -> ToAgent {
        let leader = self.leadership.borrow().leader.clone();
        let masters = peer.map(|peer| self.directory.master_gossip(peer));
        ToAgent::NotLeading { leader, masters: masters.unwrap_or_default() }
    }

    /// Serves an agent's link until it closes. A new session replaces the same agent's previous
    /// session.
    pub async fn serve(&self, link: Link) {
        let agent_link = AgentLink::Link(link.connection.clone());
        let peer = link.peer.as_ref().map(|peer| &peer.node_id);
        if !self.leadership.borrow().is_leader {
            let sent = tokio::time::timeout(
                REDIRECT_TIMEOUT,
                self.redirect_to_leader(&link.connection, peer),
            );
            if !matches!(sent.await, Ok(Ok(()))) {
                agent_link.close(CLOSE_NOT_LEADER, "this master is not the leader");
            }
            return;
        }
        let accepted = async { Ok(link.connection.accept_bi().await?) };
        self.run_session(peer, agent_link, accepted).await;
    }

    /// Runs a session for `peer` on the streams from `accepted` until it ends.
    async fn run_session<S: AsyncWrite + Unpin, R: AsyncRead + Unpin>(
        &self,
        peer: Option<&NodeId>,
        link: AgentLink,
        accepted: impl Future<Output = Result<(S, R), DispatchError>>,
    ) {
        let agent_id = match self.admitted(peer) {
            Ok(agent_id) => agent_id,
            Err(error) => {
                tracing::warn!(%error, "agent rejected");
                link.close(CLOSE_REJECTED, &error.to_string());
                return;
            }
        };
        let opened = match session::open(self, &agent_id, &link, accepted).await {
            Ok(opened) => opened,
            Err(error) => {
                // A version mismatch is an alert, and was logged when it began.
                if !matches!(error, DispatchError::Version(_)) {
                    tracing::warn!(%agent_id, %error, "agent rejected");
                }
                close_with_error(&link, &error);
                return;
            }
        };
        let wake = Arc::new(Notify::new());
        let (number, dismissed) = self.add_session(&agent_id, &link, wake.clone());
        let result = session::run(self, &agent_id, &link, opened, (&wake, dismissed)).await;
        if link.closed_by_peer() {
            self.left().insert(agent_id.clone());
        }
        match result {
            Ok(()) => tracing::info!(%agent_id, "agent disconnected"),
            // Treat this like a loss of leadership: the agent resends everything to the next
            // leader.
            Err(DispatchError::Propose(error)) if !matches!(error, ProposeError::Rejected(_)) => {
                tracing::info!(%agent_id, %error, "agent disconnected");
            }
            Err(error) => {
                tracing::info!(%agent_id, %error, "agent disconnected");
                close_with_error(&link, &error);
            }
        }
        self.remove_session(&agent_id, number);
    }

    /// Returns another connected agent with the same name, if any.
    fn name_conflict(&self, agent: &Agent) -> Option<AgentId> {
        let namesakes: Vec<AgentId> = self.store.read(|state| {
            // An agent that is already registered under this name keeps it, and the other agent
            // must be renamed.
            if state.agents.get(&agent.id).is_some_and(|existing| existing.name == agent.name) {
                return Vec::new();
            }
            let others = state.agents.values().filter(|other| other.name == agent.name);
            others.map(|other| other.id.clone()).collect()
        });
        // Release the state before taking the session lock. Holding both could deadlock.
        namesakes.into_iter().find(|id| *id != agent.id && self.sessions().contains_key(id))
    }

    /// Returns the peer's agent id if the peer is a cluster member with an agent role.
    fn admitted(&self, peer: Option<&NodeId>) -> Result<AgentId, DispatchError> {
        let node_id = peer.ok_or(DispatchError::Unidentified)?;
        let role = self.store.read(|state| state.nodes.get(node_id).map(|node| node.role));
        match role {
            None => Err(DispatchError::NotAdmitted(node_id.clone())),
            Some(NodeRole::Master) => Err(DispatchError::NotAnAgent(node_id.clone())),
            Some(NodeRole::Full | NodeRole::Agent) => Ok(node_id.agent()),
        }
    }

    fn add_session(
        &self,
        agent_id: &AgentId,
        link: &AgentLink,
        wake: Arc<Notify>,
    ) -> (u64, CancellationToken) {
        let number = self.next_session.fetch_add(1, Ordering::Relaxed);
        let dismissed = self.ended.child_token();
        let session = Session { number, link: link.clone(), dismissed: dismissed.clone(), wake };
        self.left().remove(agent_id);
        let older = self.sessions().insert(agent_id.clone(), session);
        self.changed.send_modify(|n| *n += 1);
        if let Some(older) = older.filter(|older| !older.dismissed.is_cancelled()) {
            older.link.close(CLOSE_REPLACED, "replaced by a newer session of this agent");
        }
        (number, dismissed)
    }

    fn remove_session(&self, agent_id: &AgentId, number: u64) {
        {
            let mut sessions = self.sessions();
            if sessions.get(agent_id).is_none_or(|session| session.number != number) {
                return;
            }
            sessions.remove(agent_id);
        }
        self.leader_state.end_session(agent_id);
        // `liveness` decides whether the agent is unreachable, because it may reconnect shortly.
        self.changed.send_modify(|n| *n += 1);
    }

    /// Drops the session of an agent that has stopped sending packets.
    fn drop_session(&self, agent_id: &AgentId) {
        let session = self.sessions().get(agent_id).map(|s| (s.number, s.link.clone()));
        if let Some((number, link)) = session {
            link.close(CLOSE_REPLACED, "agent missed its heartbeats");
            self.remove_session(agent_id, number);
        }
    }

    async fn open_stream(
        &self,
        agent_id: AgentId,
        request: StreamRequest,
    ) -> Result<AgentStream, StreamError> {
        if !self.store.read(|state| AgentRights::of(state, &agent_id).may_receive(&request)) {
            let name = self.store.read(|state| state.agent_name(&agent_id));
            return Err(StreamError::Failed(format!(
                "{name} {}, and cannot be asked for this",
                if self.store.read(|state| state.is_unconfirmed(&agent_id)) {
                    "waits for the confirmation of a restore"
                } else {
                    "is a restricted agent"
                }
            )));
        }
        let session = self.sessions().get(&agent_id).and_then(|s| s.link.connection().cloned());
        if let Some(session) = session {
            let is_local = self.node_id.as_ref().is_some_and(|id| id.agent() == agent_id);
            let links = self.links.as_ref().filter(|_| is_local);
            if let Some(stream) = links.and_then(|links| links.endpoint().open_local()) {
                return AgentStream::request(stream, &request, &agent_id).await;
            }
            if request.has_unbounded_response() {
                bramble_net::widen_agent_link(&session);
            }
            let opened = session.open_bi().await.map(bramble_net::quic_stream);
            let streams = opened.map_err(|error| StreamError::no_response(&agent_id, &error))?;
            return AgentStream::request(streams, &request, &agent_id).await;
        }
        if matches!(request, StreamRequest::Os(_) | StreamRequest::StageOs)
            && let Some(connection) = self.refused.connection(&agent_id).await
        {
            let opened = connection.open_bi().await.map(bramble_net::quic_stream);
            let streams = opened.map_err(|error| StreamError::no_response(&agent_id, &error))?;
            return AgentStream::request(streams, &request, &agent_id).await;
        }
        match self.without_session(&agent_id) {
            Some((links, node_id)) => AgentStream::open_to_node(links, &node_id, request).await,
            None => Err(StreamError::AgentNotConnected(agent_id)),
        }
    }

    /// Returns the link to a node that is reached without a session: a master without an agent, or
    /// this node.
    fn without_session(&self, id: &AgentId) -> Option<(&Arc<Links>, NodeId)> {
        let node_id = NodeId::new(id.as_str());
        let role = self.store.read(|state| state.nodes.get(&node_id).map(|node| node.role));
        let serves_streams =
            role == Some(NodeRole::Master) || self.node_id.as_ref() == Some(&node_id);
        let links = self.links.as_ref().filter(|_| serves_streams)?;
        Some((links, node_id))
    }
}

fn close_with_error(link: &AgentLink, error: &DispatchError) {
    match (error, link.connection()) {
        (DispatchError::Cloned, Some(connection)) => CloseReason::Cloned.close(connection),
        (error, _) => link.close(CLOSE_REJECTED, &error.to_string()),
    }
}

impl OpenStream for Dispatcher {
    fn open(&self, agent: &AgentId, request: StreamRequest) -> StreamFuture<'_> {
        Box::pin(self.open_stream(agent.clone(), request))
    }

    fn trusted(&self) -> Vec<AgentId> {
        self.connected().into_iter().filter(|id| !self.is_restricted(id)).collect()
    }

    fn connected(&self) -> Vec<AgentId> {
        self.sessions().keys().cloned().collect()
    }
}
