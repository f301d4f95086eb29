//! The session with the leader: connects, performs the handshake, then sends statuses and offers
//! and receives assignments.
//!
//! Owns the connection but no state that must outlive it: a new session resends everything
//! unacknowledged. Reconnects while no master is reachable, without blocking the rest of the agent.

mod address;
mod disk_stamps;
mod messages;
mod rejections;
#[cfg(feature = "simulation")]
pub mod simulated;
mod status_reporter;
mod volume_reporter;

use crate::disk_bound;
use crate::disk_identity::{self, DiskIdentity};
use crate::gateway::Gateway;
use crate::hardware::Hardware;
use crate::offers::Withheld;
use crate::reconciler::ReconcilerHandle;
use crate::streams::Streams;
use bramble_core::model::{AdvertisedAddress, Agent, NodeId};
use bramble_net::PeerAddress;
use bramble_net::{
    Alpn, CloseReason, Directory, Endpoint, EndpointError, FrameError, Link, quic_stream,
    wait_for_silence,
};
use bramble_protocol::message::{AssignmentSet, NodeObservation};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use rand::RngExt;
use rejections::RejectingMasters;
use std::collections::HashSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use thiserror::Error;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// Minimum and maximum reconnect delay. The delay is jittered, because all agents reconnect at once
/// after an outage.
const REDIAL_MIN: Duration = Duration::from_millis(50);
const REDIAL_MAX: Duration = Duration::from_secs(2);
/// Interval between checks of the node's registry credentials.
const LOGINS_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Reconnect delay after the cluster has rejected this node, which only an operator can fix.
const REDIAL_REJECTED: Duration = Duration::from_secs(30);
/// Head start that each address gets before the next address is dialed.
const STAGGER: Duration = Duration::from_millis(100);
/// Additional head start of a master that has just been elected. All agents connect to it at once, so it may be slow
/// to respond, and each handshake with another master would be wasted.
const NEW_LEADER_HEAD_START: Duration = Duration::from_secs(2);
/// Interval at which new and failed addresses are dialed while an earlier dial is still waiting.
const REDIAL_WHILE_WAITING: Duration = Duration::from_secs(1);
/// Codes with which the agent closes a connection.
const CLOSE_LEAVING: u32 = 0;
const CLOSE_FAILED: u32 = 1;

#[derive(Debug, Error)]
pub enum SessionError {
    #[error("no master is known")]
    NoKnownMaster,
    #[error("failed to connect to any master")]
    Dial(#[source] EndpointError),
    #[error("failed to open the session stream")]
    Open(#[source] quinn::ConnectionError),
    #[error("failed to exchange a session frame")]
    Frame(#[from] FrameError),
    #[error("timed out waiting for the leader's handshake response")]
    HandshakeTimeout,
    #[error("this master is not the leader")]
    NotLeading { leader: Option<NodeId>, masters: Vec<NodeObservation> },
    #[error("master {0} was elected")]
    Elected(NodeId),
    #[error("the leader sent an unexpected message")]
    UnexpectedMessage,
    #[error("the leader closed the session")]
    Ended,
    #[error("the agent's attributes, address or heartbeat interval changed, reconnecting")]
    Changed,
    #[error("no response from the leader")]
    Silent,
    #[error("the connection was lost")]
    Lost(#[source] quinn::ConnectionError),
    #[error("{}", .0.reason())]
    CloseReason(CloseReason),
    #[error("master {0} reports that this node was removed from the cluster")]
    RejectedByMaster(NodeId),
    #[error("failed to apply an assignment set")]
    Reconcile(#[from] crate::reconciler::ReconcileError),
}

/// The state that a session reports and the components that it uses.
pub(crate) struct SessionContext {
    /// The agent's record without the attributes of its hardware.
    pub agent: Agent,
    pub hardware: watch::Receiver<Arc<Hardware>>,
    pub reconciling: ReconcilerHandle,
    pub streams: Arc<Streams>,
    /// Holds the masters' addresses, and records what masters report about other nodes.
    pub directory: Arc<Directory>,
    pub withheld: Withheld,
    /// The advertised address, if the operator set one.
    pub advertised: Option<String>,
    /// The address at which other nodes reach this node, as last reported to a leader.
    pub reach: watch::Sender<AdvertisedAddress>,
    pub gateway: Gateway,
    /// Set until a leader has been notified of it.
    pub start: parking_lot::Mutex<Option<bramble_protocol::journal::NodeStart>>,
    /// Set in the first session, when the node's cluster is known.
    pub disk: tokio::sync::OnceCell<Option<DiskIdentity>>,
}

async fn start_disk(endpoint: &Endpoint, streams: &Streams) -> Option<DiskIdentity> {
    let cluster = bramble_net::cluster_id_of(&endpoint.identity()?.ca).ok()?;
    let started = async {
        let data_dir = &streams.meter.data_dir;
        // The permissions go first, so that a power cut cannot leave them to the new cluster.
        if disk_bound::call(|| disk_identity::is_of_other_cluster(data_dir, &cluster)) {
            streams.access.clear().await?;
        }
        disk_bound::call(|| DiskIdentity::start(data_dir, &cluster))
    };
    let started = started.await;
    started
        .inspect_err(|error| tracing::warn!(%error, "failed to store the identity of the disk"))
        .ok()
}

/// The master to dial first, and how long to wait before dialing the others.
struct Preferred {
    master: NodeId,
    head_start: Duration,
}

impl Preferred {
    fn elected(master: NodeId) -> Self {
        Self { master, head_start: NEW_LEADER_HEAD_START }
    }
}

/// Maintains a session with the leader until `shutdown` is cancelled.
pub(crate) async fn maintain(
    endpoint: Arc<Endpoint>,
    session_context: SessionContext,
    shutdown: CancellationToken,
) {
    let mut delay = REDIAL_MIN;
    let mut preferred: Option<Preferred> = None;
    let mut rejecting = RejectingMasters::default();
    let mut addresses = session_context.directory.changes();
    loop {
        addresses.mark_unchanged();
        let mut welcomed = false;
        let dial_first = preferred.take();
        let result = tokio::select! {
            () = shutdown.cancelled() => return,
            result = session(&endpoint, &session_context, dial_first.as_ref(), &rejecting, &mut welcomed) => result,
        };
        if welcomed {
            session_context.reconciling.set_connected(false).await;
            (delay, rejecting) = (REDIAL_MIN, RejectingMasters::default());
        }
        // Removal is final once the leader has reported it to any component of this node.
        let removed = *endpoint.dismissal().borrow() == Some(CloseReason::Removed);
        let result = match result {
            Err(_) if removed => Err(SessionError::CloseReason(CloseReason::Removed)),
            result => result,
        };
        match result {
            // If this master named a leader, dial that leader first, after the minimum delay.
            Err(SessionError::NotLeading { leader, masters }) => {
                masters
                    .iter()
                    .for_each(|observation| session_context.directory.record_gossip(observation));
                tracing::debug!(?leader, "master is not the leader");
                if leader.is_some() {
                    delay = REDIAL_MIN;
                }
                preferred = leader.map(|master| Preferred { master, head_start: Duration::ZERO });
            }
            Err(SessionError::Elected(leader)) => preferred = Some(Preferred::elected(leader)),
            Err(SessionError::CloseReason(dismissal)) => {
                handle_dismissal(&endpoint, &session_context, dismissal).await;
                tokio::select! {
                    () = shutdown.cancelled() => return,
                    () = tokio::time::sleep(jittered(REDIAL_REJECTED)) => continue,
                }
            }
            Err(SessionError::RejectedByMaster(master)) => rejecting.record(master),
            Err(error) => {
                let error: &dyn std::error::Error = &error;
                tracing::info!(error, "no session with the leader, retrying");
            }
            Ok(()) => {}
        }
        tokio::select! {
            () = shutdown.cancelled() => return,
            _ = addresses.changed() => {}
            leader = session_context.directory.next_leader(None) => {
                preferred = Some(Preferred::elected(leader));
            }
            () = tokio::time::sleep(jittered(delay)) => delay = (delay * 2).min(REDIAL_MAX),
        }
    }
}

/// Stops all tasks, because the cluster has replaced them elsewhere or they belong to another node.
async fn handle_dismissal(
    endpoint: &Endpoint,
    session_context: &SessionContext,
    dismissal: CloseReason,
) {
    endpoint.set_dismissal(Some(dismissal));
    let generation = session_context.reconciling.allocated.borrow().generation;
    let empty_set = AssignmentSet { generation, base: None, ..AssignmentSet::default() };
    if let Err(error) = session_context.reconciling.apply_assignments(empty_set).await {
        tracing::error!(%error, "failed to stop this node's tasks");
    }
}

fn jittered(delay: Duration) -> Duration {
    delay.mul_f64(rand::rng().random_range(0.5..1.0))
}

/// Dials every master address with staggered starts and returns the first connection. Addresses of
/// `preferred` are dialed first and those of `rejecting` last.
async fn dial(
    endpoint: &Endpoint,
    directory: &Directory,
    preferred: Option<&Preferred>,
    rejecting: &RejectingMasters,
) -> Result<Link, SessionError> {
    let mut masters = directory.masters();
    let head_start = preferred.map_or(Duration::ZERO, |preferred| preferred.head_start);
    let preferred = preferred.map(|preferred| &preferred.master);
    // The sort is stable, so among equals the most recently seen address stays first.
    masters.sort_by_key(|(id, _)| {
        (rejecting.contains(id.as_ref()), preferred.is_some() && id.as_ref() != preferred)
    });
    let connect = |expected: Option<NodeId>, address: SocketAddr, delay: Duration| async move {
        tokio::time::sleep(delay).await;
        (address, endpoint.connect(address, Alpn::Agent, expected.as_ref()).await)
    };
    let mut waiting: HashSet<SocketAddr> = masters.iter().map(|(_, address)| *address).collect();
    let dials = masters.into_iter().enumerate().map(|(index, (id, address))| {
        // Accept any master, even if it has taken over another master's address.
        let expected = id.filter(|id| preferred == Some(id));
        let stagger = STAGGER * u32::try_from(index).unwrap_or(u32::MAX);
        let delay = if expected.is_some() { stagger } else { stagger + head_start };
        connect(expected, address, delay)
    });
    let (mut dials, mut redials) = (FuturesUnordered::from_iter(dials), FuturesUnordered::new());
    let mut last_error = SessionError::NoKnownMaster;
    while !dials.is_empty() {
        let (address, dialled) = tokio::select! {
            Some(result) = dials.next() => result,
            Some(result) = redials.next() => result,
            // The timeout of a dead master would use up most of a lease.
            () = tokio::time::sleep(REDIAL_WHILE_WAITING) => {
                for (_, address) in directory.masters() {
                    if waiting.insert(address) {
                        redials.push(connect(None, address, Duration::ZERO));
                    }
                }
                continue;
            }
        };
        waiting.remove(&address);
        match dialled {
            Ok(link) => return Ok(link),
            Err(error) => last_error = SessionError::Dial(error),
        }
    }
    Err(last_error)
}

/// Runs one session, from connecting until it closes.
async fn session(
    endpoint: &Arc<Endpoint>,
    session_context: &SessionContext,
    preferred: Option<&Preferred>,
    rejecting: &RejectingMasters,
    welcomed: &mut bool,
) -> Result<(), SessionError> {
    let dismissal = endpoint.dismissal();
    let link = dial(endpoint, &session_context.directory, preferred, rejecting).await?;
    let connection = CloseOnDrop(link.connection.clone());
    let address: SocketAddr = link.connection.peer_address();
    if let Some(peer) = &link.peer {
        session_context.directory.record(&peer.node_id, peer.role, address);
    }
    let classify_error = |error| {
        let Some(reason) = connection.0.close_reason() else { return error };
        match (CloseReason::of(&reason), &link.peer) {
            (Some(dismissal), _) => SessionError::CloseReason(dismissal),
            (None, Some(peer)) if CloseReason::is_unconfirmed_rejection(&reason) => {
                SessionError::RejectedByMaster(peer.node_id.clone())
            }
            _ => error,
        }
    };
    let mut agent =
        messages::with_hardware(&session_context.agent, &session_context.hardware.borrow());
    let local_id = agent.id.clone();
    let peer_addresses = || -> Vec<Vec<SocketAddr>> {
        let peers = session_context
            .directory
            .observations()
            .into_iter()
            .filter(|s| s.node_id.agent() != local_id);
        peers.map(|observation| observation.addresses).collect()
    };
    let advertised = session_context.advertised.as_deref();
    agent.reach =
        address::advertised_address(advertised, &peer_addresses(), &session_context.reach.borrow());
    session_context.reach.send_replace(agent.reach.clone());
    agent.tunnel = Some(session_context.gateway.tunnel_endpoint().await);
    agent.storage = Some(session_context.streams.volumes.support());
    agent.registry_logins = session_context.streams.images.registry_logins();
    let disk =
        session_context.disk.get_or_init(|| start_disk(endpoint, &session_context.streams)).await;
    let opened = connection.0.open_bi().await.map_err(SessionError::Open);
    let (mut send, mut receive) = opened.map_err(classify_error)?;
    let generation = session_context.reconciling.allocated.borrow().generation;
    let start = session_context.start.lock().clone();
    let handshake_result = messages::handshake(
        &agent,
        (endpoint.incarnation(), Some(&session_context.gateway)),
        generation,
        (start, disk.as_ref().map(DiskIdentity::stamp)),
        &mut send,
        &mut receive,
    )
    .await;
    handshake_result.map_err(classify_error)?;
    *welcomed = true;
    if let Some(disk) = disk.clone() {
        tokio::task::spawn_blocking(move || disk.mark_reported());
    }
    *session_context.start.lock() = None;
    // Another link of this node may have learned of a removal that is newer than this welcome.
    let is_new = dismissal.has_changed().unwrap_or(false);
    if !is_new || *dismissal.borrow() != Some(CloseReason::Removed) {
        endpoint.set_dismissal(None);
    }
    session_context.reconciling.set_connected(true).await;
    tracing::info!(%address, "connected to leader");
    let SessionContext {
        agent: base_record,
        reconciling,
        directory,
        streams,
        hardware,
        withheld,
        ..
    } = session_context;
    let (images, endpoint) = (streams.images.exchange(), Some(endpoint));
    let detect = |previous: &AdvertisedAddress| {
        address::advertised_address(advertised, &peer_addresses(), previous)
    };
    let detect_address = Some(&detect as messages::DetectAddress<'_>);
    session_context.gateway.begin_session();
    let gateway = Some(&session_context.gateway);
    let context = messages::MessageContext {
        reconciling,
        directory,
        images,
        puller: Some(&streams.images),
        endpoint,
        hardware,
        base_agent: base_record,
        withheld,
        gateway,
        reach: detect_address,
        volumes: Some(&streams.volumes),
        disk: disk.as_ref(),
    };
    let logins_changed = async {
        while streams.images.registry_logins() == agent.registry_logins {
            tokio::time::sleep(LOGINS_POLL_INTERVAL).await;
        }
    };
    let mut stream_tasks = JoinSet::new();
    let result = tokio::select! {
        result = messages::exchange_messages(&agent, context, send, receive) => result,
        lost = serve_streams(&connection.0, streams, &mut stream_tasks) => Err(SessionError::Lost(lost)),
        () = logins_changed => Err(SessionError::Changed),
        () = wait_for_silence(&connection.0) => Err(SessionError::Silent),
        leader = directory.next_leader(link.peer.as_ref().map(|peer| &peer.node_id)) => {
            Err(SessionError::Elected(leader))
        }
    };
    let result = result.map_err(classify_error);
    match &result {
        // A new session will follow, but keep this connection open for the user streams still using
        // it.
        Err(SessionError::Ended | SessionError::Changed | SessionError::Elected(_))
            if !stream_tasks.is_empty() =>
        {
            tokio::spawn(finish(connection, stream_tasks));
        }
        Err(error) => connection.0.close(CLOSE_FAILED.into(), error.to_string().as_bytes()),
        Ok(()) => {}
    }
    result
}

/// Keeps a connection open until all its streams have closed.
async fn finish(connection: CloseOnDrop, mut stream_tasks: JoinSet<()>) {
    tracing::info!(streams = stream_tasks.len(), "keeping streams to the previous leader open");
    while stream_tasks.join_next().await.is_some() {}
    drop(connection);
}

/// Closes a connection if its session is cancelled.
struct CloseOnDrop(quinn::Connection);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.close(CLOSE_LEAVING.into(), b"leaving");
    }
}

/// Serves the streams that the master opens on the connection, or within this process.
async fn serve_streams(
    connection: &quinn::Connection,
    streams: &Arc<Streams>,
    stream_tasks: &mut JoinSet<()>,
) -> quinn::ConnectionError {
    let mut local = streams.endpoint.get().map(|endpoint| endpoint.listen_locally());
    loop {
        let (send, receive) = tokio::select! {
            // QUIC limits the number of open streams.
            accepted = connection.accept_bi() => match accepted {
                Ok(stream) => quic_stream(stream),
                Err(error) => return error,
            },
            Some(stream) = async { local.as_mut()?.recv().await } => stream,
            Some(_) = stream_tasks.join_next() => continue,
        };
        let streams = Arc::clone(streams);
        stream_tasks.spawn(async move { streams.serve(send, receive).await });
    }
}
