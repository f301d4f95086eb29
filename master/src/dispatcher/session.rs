//! An agent's session. Reports from the agent are committed before they are acknowledged, and
//! updates to the agent are derived from the state.

use super::agent_link::AgentLink;
use super::assignments::SentAssignments;
use super::inbound::listen;
use super::{DispatchError, Dispatcher, lease, volumes};
use bramble_core::command::Command;
use bramble_core::model::{Agent, AgentId, NodeId, NodeRole, State, TaskId, VolumeId};
use bramble_core::services::ServiceTable;
use bramble_net as frame;
use bramble_protocol::message::{CertificateUpdate, ServiceUpdate, ToAgent, ToMaster};
use bramble_protocol::secret::Secret;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Maximum number of queued outgoing frames, such as acknowledgements and resync requests.
/// Assignment sets are not queued.
const OUTBOX_FRAMES_MAX: usize = 64;
/// Timeout for the agent's hello message.
const HELLO_TIMEOUT: Duration = Duration::from_secs(10);
/// Time allowed for finishing a partially written frame when the session must end.
const LAST_FRAME_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of queued lease requests. Excess requests are dropped, because the agent will
/// soon send another.
const LEASES_MAX: usize = 1;
/// Maximum number of volumes per removal request. The rest follow once these are removed.
const VOLUMES_PER_REQUEST_MAX: usize = 1000;

pub(super) enum Outbound {
    Frame(ToAgent),
    Resync,
}

/// A session whose hello message has been received.
pub(super) struct Opened<S, R> {
    send: S,
    receive: R,
    agent: Agent,
    gateway: GatewayKind,
}

/// The capabilities of the gateway on an agent's node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum GatewayKind {
    /// An older version without a gateway.
    None,
    /// Serves DNS.
    Dns,
    /// Serves DNS and routes connections.
    Proxy,
}

/// Guard that removes a gateway from the set that table updates wait for.
struct GatewayGuard<'a>(&'a Dispatcher, &'a AgentId);

impl Drop for GatewayGuard<'_> {
    fn drop(&mut self) {
        self.0.applied_tables.send_modify(|tables| _ = tables.remove(self.1));
    }
}

/// Reads and validates the agent's hello. Any existing session is left untouched until the agent is
/// accepted.
pub(super) async fn open<S, R: AsyncRead + Unpin>(
    dispatcher: &Dispatcher,
    agent_id: &AgentId,
    agent_link: &AgentLink,
    accepted: impl Future<Output = Result<(S, R), DispatchError>>,
) -> Result<Opened<S, R>, DispatchError> {
    let handshake = async {
        let (send, mut receive) = accepted.await?;
        let (agent, incarnation, gateway) = hello(agent_id, &mut receive).await?;
        Ok::<_, DispatchError>((Opened { send, receive, agent, gateway }, incarnation))
    };
    let (opened, incarnation) = tokio::time::timeout(HELLO_TIMEOUT, handshake)
        .await
        .map_err(|_| DispatchError::HelloTimeout)??;
    let node_id = NodeId::new(agent_id.as_str());
    if let Some(connection) = agent_link.connection()
        && !dispatcher.callers.accept_incarnation(&node_id, incarnation, connection).await
    {
        return Err(DispatchError::Cloned);
    }
    if let Some(other) = dispatcher.name_conflict(&opened.agent) {
        return Err(DispatchError::NameTaken { name: opened.agent.name, other });
    }
    Ok(opened)
}

pub(super) async fn run<S: AsyncWrite + Unpin, R: AsyncRead + Unpin>(
    dispatcher: &Dispatcher,
    agent_id: &AgentId,
    link: &AgentLink,
    opened: Opened<S, R>,
    cancel: CancellationToken,
) -> Result<(), DispatchError> {
    let Opened { mut send, receive, mut agent, gateway } = opened;
    let advertised_ip = agent.reach.ip.parse::<IpAddr>().ok();
    if let Some(tunnel) = &mut agent.tunnel {
        let seen = link.connection().map(|it| it.remote_address().ip().to_canonical());
        let is_routable = |ip: &IpAddr| match ip {
            IpAddr::V4(ip) => !ip.is_loopback() && !ip.is_link_local(),
            IpAddr::V6(ip) => !ip.is_loopback() && !ip.is_unicast_link_local(),
        };
        // A dual-stack node may connect over the other address family without being behind NAT.
        let differs = |ip: &IpAddr| {
            advertised_ip.is_none_or(|other| other != *ip && other.is_ipv4() == ip.is_ipv4())
        };
        tunnel.observed_ip = seen.filter(is_routable).filter(differs);
    }
    let level = dispatcher.store.read(|state| state.level);
    tracing::info!(%agent_id, name = %agent.name, "agent connected");
    let register = Command::RegisterAgent { agent: agent.clone() };
    let floor = dispatcher.propose.propose(register).await?.index;
    dispatcher.offers.open(agent_id, floor);
    frame::write_chunked(&mut send, &ToAgent::Welcome).await?;
    let issuer = issuer(dispatcher, link);
    let _gateway_guard = (gateway == GatewayKind::Proxy).then(|| {
        dispatcher.applied_tables.send_modify(|tables| _ = tables.insert(agent_id.clone(), 0));
        GatewayGuard(dispatcher, agent_id)
    });
    let (outbox, inbox) = mpsc::channel(OUTBOX_FRAMES_MAX);
    let (lease_tx, lease_rx) = mpsc::channel(LEASES_MAX);
    tokio::select! {
        () = lease::grant(dispatcher, agent_id, lease_rx, outbox.clone()) => Ok(()),
        result = listen(dispatcher, agent_id, receive, outbox, lease_tx) => result,
        result = send_updates(dispatcher, (agent_id, gateway), send, inbox, issuer, &cancel) => result,
        closed = link.closed() => Err(closed),
        error = register_again(dispatcher, agent, level) => Err(error),
        () = wait_for_last_frame(&cancel) => Ok(()),
    }
}

/// Registers the agent again whenever the feature level changes, because a higher level may store
/// more of its data.
async fn register_again(dispatcher: &Dispatcher, agent: Agent, mut level: u32) -> DispatchError {
    let mut changes = dispatcher.store.watch();
    loop {
        let current_level = dispatcher.store.read(|state| state.level);
        if current_level != level {
            level = current_level;
            let register = Command::RegisterAgent { agent: agent.clone() };
            if let Err(error) = dispatcher.propose.propose(register).await {
                return error.into();
            }
        }
        if changes.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

/// Returns once a cancelled session has had time to finish its current frame.
async fn wait_for_last_frame(cancel: &CancellationToken) {
    cancel.cancelled().await;
    tokio::time::sleep(LAST_FRAME_TIMEOUT).await;
}

/// Returns the current CA certificate if it issued this connection's certificate. Otherwise returns
/// an empty value, and the agent gets a new certificate. A simulated connection has no certificate
/// to replace.
fn issuer(dispatcher: &Dispatcher, agent_link: &AgentLink) -> Vec<u8> {
    let current_ca = dispatcher.current_ca().unwrap_or_default();
    let is_current =
        agent_link.connection().is_none_or(|connection| frame::issued_by(connection, &current_ca));
    if is_current { current_ca } else { Vec::new() }
}

async fn hello(
    agent_id: &AgentId,
    receive: &mut (impl AsyncRead + Unpin),
) -> Result<(Agent, u64, GatewayKind), DispatchError> {
    let message = frame::read_frame(receive).await?;
    let Some(ToMaster::Hello { agent, incarnation, services, serves }) = message else {
        return Err(DispatchError::NoHello);
    };
    let gateway = match (services, serves) {
        (_, true) => GatewayKind::Proxy,
        (true, _) => GatewayKind::Dns,
        _ => GatewayKind::None,
    };
    if agent.id != *agent_id {
        let node = NodeId::new(agent_id.as_str());
        return Err(DispatchError::WrongAgent { node, agent: agent.id });
    }
    Ok((agent, incarnation, gateway))
}

/// Sends this agent its state changes and the responses queued by the reading side.
async fn send_updates(
    dispatcher: &Dispatcher,
    (agent_id, gateway): (&AgentId, GatewayKind),
    mut send: impl AsyncWrite + Unpin,
    mut inbox: mpsc::Receiver<Outbound>,
    mut issuer: Vec<u8>,
    cancel: &CancellationToken,
) -> Result<(), DispatchError> {
    let mut changes = dispatcher.store.watch();
    let mut addresses = dispatcher.directory.changes();
    let node_id = NodeId::new(agent_id.as_str());
    let mut sent = SentAssignments::default();
    let mut sent_released = Vec::new();
    let mut sent_volumes = None;
    let mut sent_masters = Vec::new();
    let mut sent_members = None;
    let mut sent_services: Option<Arc<ServiceTable>> = None;
    let mut sent_certificates: Option<Arc<BTreeMap<String, Secret>>> = None;
    let mut applied_tables = dispatcher.applied_tables.subscribe();
    let mut acme_challenge = dispatcher.acme_challenge.subscribe();
    loop {
        changes.mark_unchanged();
        addresses.mark_unchanged();
        let masters = dispatcher.directory.master_gossip(&node_id);
        if masters != sent_masters {
            frame::write_chunked(&mut send, &ToAgent::Masters(masters.clone())).await?;
            sent_masters = masters;
        }
        let members = dispatcher.store.read(members);
        if sent_members.as_ref() != Some(&members) {
            frame::write_chunked(&mut send, &members).await?;
            sent_members = Some(members);
        }
        if dispatcher.current_ca().is_some_and(|ca| ca != issuer) {
            match dispatcher.certify(agent_id) {
                Ok((certificate, ca)) => {
                    issuer.clone_from(&ca);
                    frame::write_chunked(&mut send, &ToAgent::Identity { certificate, ca }).await?;
                }
                // This master does not have the CA key yet. It retries after the next state change.
                Err(error) => {
                    tracing::info!(%agent_id, error, "failed to renew agent certificate, will retry")
                }
            }
        }
        let (vault, node_id) = (&dispatcher.vault, dispatcher.node_id.as_ref());
        let time = dispatcher.store.now();
        let current_challenge = acme_challenge.borrow_and_update().clone();
        let services = dispatcher.store.read(|state| {
            dispatcher.services.table(state, &sent_masters, node_id, current_challenge, time)
        });
        // A task is stopped only after every gateway has stopped routing to it.
        let oldest_applied = applied_tables.borrow_and_update().values().min().copied();
        let ((set, volumes), recheck_at) = {
            let next_recheck = Cell::new(services.recheck_at);
            let is_routed = |task: &TaskId| {
                let until = match services.stale {
                    // The table is stale, so keep the task running until the next table is built.
                    true => services.recheck_at.filter(|_| oldest_applied.is_some()),
                    false => dispatcher.services.routed_until(task, oldest_applied),
                };
                next_recheck.set(next_recheck.get().into_iter().chain(until).min());
                until.is_some()
            };
            // Both come from the same state, so that no task arrives before its volume.
            let desired = dispatcher.store.read(|state| {
                (sent.next(state, agent_id, vault, is_routed), volumes::of(state, agent_id))
            });
            (desired, next_recheck.get())
        };
        let volumes = volumes.map(|volumes| volumes::with_addresses(dispatcher, agent_id, volumes));
        if let Some(volumes) = volumes.filter(|volumes| sent_volumes.as_ref() != Some(volumes)) {
            frame::write_chunked(&mut send, &ToAgent::Volumes(volumes.clone())).await?;
            sent_volumes = Some(volumes);
        }
        if let Some(set) = set {
            tracing::debug!(%agent_id, generation = set.generation, put = set.put.len(),
                remove = set.remove.len(), "sending assignments");
            frame::write_chunked(&mut send, &ToAgent::Assignments(set)).await?;
        }
        // Send these after the assignments, so that the agent knows that the tasks that used the
        // volumes are gone.
        let released = dispatcher.store.read(|state| released_volumes(state, agent_id));
        if released != sent_released {
            if !released.is_empty() {
                tracing::info!(%agent_id, volumes = ?released, "asking agent to remove released volumes");
                frame::write_chunked(&mut send, &ToAgent::RemoveVolumes(released.clone())).await?;
            }
            sent_released = released;
        }
        if gateway != GatewayKind::None {
            let previous = sent_services.as_deref();
            let mut updates = match &sent_services {
                Some(sent) if Arc::ptr_eq(sent, &services.table) => Vec::new(),
                _ => ServiceUpdate::between(previous, &services.table),
            };
            updates.iter_mut().for_each(|update| update.number = services.number);
            for updates in updates {
                frame::write_chunked(&mut send, &ToAgent::Services(updates)).await?;
            }
            sent_services = Some(services.table.clone());
        }
        if gateway == GatewayKind::Proxy {
            let certificates = dispatcher.certificates.of(dispatcher, &services.table).await;
            if sent_certificates.as_ref().is_none_or(|sent| !Arc::ptr_eq(sent, &certificates)) {
                for updates in
                    CertificateUpdate::between(sent_certificates.as_deref(), &certificates)
                {
                    frame::write_chunked(&mut send, &ToAgent::Certificates(updates)).await?;
                }
                sent_certificates = Some(certificates);
            }
        }
        tokio::select! {
            () = cancel.cancelled() => return Ok(()),
            () = sleep_until(recheck_at), if recheck_at.is_some() => {}
            Ok(()) = applied_tables.changed(), if recheck_at.is_some() => {}
            changed = changes.changed() => if changed.is_err() { return Ok(()) },
            changed = addresses.changed() => if changed.is_err() { return Ok(()) },
            Ok(()) = acme_challenge.changed() => {}
            outbound = inbox.recv() => match outbound {
                Some(Outbound::Frame(frame)) => frame::write_chunked(&mut send, &frame).await?,
                Some(Outbound::Resync) => sent.reset(),
                None => return Ok(()),
            },
        }
    }
}

async fn sleep_until(deadline: Option<Instant>) {
    tokio::time::sleep_until(deadline.unwrap_or_else(Instant::now)).await;
}

fn members(state: &State) -> ToAgent {
    let masters = state.nodes.values().filter(|node| node.role != NodeRole::Agent);
    ToAgent::Members {
        masters: masters.map(|node| node.id.clone()).collect(),
        removed: state.removed.keys().cloned().collect(),
    }
}

/// Returns the volumes that this agent has yet to remove.
fn released_volumes(state: &State, agent_id: &AgentId) -> Vec<VolumeId> {
    let volumes = state.released_volumes.get(agent_id);
    volumes.into_iter().flat_map(|v| v.keys()).take(VOLUMES_PER_REQUEST_MAX).cloned().collect()
}
