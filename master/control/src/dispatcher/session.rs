//! An agent's session. Reports from the agent are committed before they are acknowledged, and
//! updates to the agent are derived from the state.

use super::agent_link::AgentLink;
use super::inbound::listen;
use super::restriction::AgentRights;
use super::updates::{GatewayKind, Updates};
use super::{DispatchError, Dispatcher, lease, registration, table_sender, unconfirmed};
use bramble_core::model::{Agent, AgentId, DiskStamp, NodeId};
use bramble_net as frame;
use bramble_net::PeerAddress;
use bramble_protocol::journal::{Activity, NodeStart, Record};
use bramble_protocol::message::{TableDigest, ToAgent, ToMaster};
use std::net::IpAddr;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{Notify, mpsc};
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

/// A session whose hello message has been received.
pub(super) struct Opened<S, R> {
    send: S,
    receive: R,
    hello: Hello,
    /// Whether the agent waited for the confirmation of a restore when it connected.
    is_unconfirmed: bool,
}

struct Hello {
    agent: Agent,
    incarnation: u64,
    gateway: GatewayKind,
    table: Option<TableDigest>,
    start: Option<NodeStart>,
    disk: Option<DiskStamp>,
}

/// Reads and validates the agent's hello. Any existing session is left untouched until the agent is
/// accepted.
pub(super) async fn open<S: AsyncWrite + Unpin, R: AsyncRead + Unpin>(
    dispatcher: &Dispatcher,
    agent_id: &AgentId,
    agent_link: &AgentLink,
    accepted: impl Future<Output = Result<(S, R), DispatchError>>,
) -> Result<Opened<S, R>, DispatchError> {
    let handshake = async {
        let (send, mut receive) = accepted.await?;
        let hello = hello(dispatcher, agent_id, &mut receive).await?;
        let is_unconfirmed = dispatcher.store.read(|state| state.is_unconfirmed(agent_id));
        Ok::<_, DispatchError>(Opened { send, receive, hello, is_unconfirmed })
    };
    let mut opened = tokio::time::timeout(HELLO_TIMEOUT, handshake)
        .await
        .map_err(|_| DispatchError::HelloTimeout)??;
    let node_id = NodeId::new(agent_id.as_str());
    if let Some(connection) = agent_link.connection()
        && !dispatcher
            .callers
            .accept_incarnation(&node_id, opened.hello.incarnation, connection)
            .await
    {
        return Err(DispatchError::Cloned);
    }
    let Hello { agent, incarnation, .. } = &opened.hello;
    if let Err(mismatch) = dispatcher.callers.check_level(&node_id, *incarnation, agent.level) {
        dispatcher.refused.serve(agent_id, agent_link, opened.send).await;
        return Err(DispatchError::Version(mismatch));
    }
    dispatcher.refused.forget(agent_id);
    let seen_at = agent_link.connection().map(|connection| connection.peer_address().ip());
    if dispatcher.is_restricted(agent_id) {
        opened.hello.disk = None;
    }
    let claimed = opened.hello.agent;
    let record =
        dispatcher.store.read(|state| AgentRights::of(state, agent_id).record(claimed, seen_at));
    opened.hello.agent = record.ok_or(DispatchError::NotAdmitted(node_id))?;
    if let Some(other) = dispatcher.name_conflict(&opened.hello.agent) {
        return Err(DispatchError::NameTaken { name: opened.hello.agent.name, other });
    }
    Ok(opened)
}

pub(super) async fn run<S: AsyncWrite + Unpin, R: AsyncRead + Unpin>(
    dispatcher: &Dispatcher,
    agent_id: &AgentId,
    link: &AgentLink,
    opened: Opened<S, R>,
    (wake, cancel): (&Notify, CancellationToken),
) -> Result<(), DispatchError> {
    let Opened {
        mut send,
        receive,
        is_unconfirmed,
        hello: Hello { mut agent, gateway, table, start, disk, .. },
    } = opened;
    if is_unconfirmed {
        return tokio::select! {
            result = unconfirmed::run(dispatcher, agent_id, send, receive) => result,
            closed = link.closed() => Err(closed),
            () = cancel.cancelled() => Ok(()),
        };
    }
    let advertised_ip = agent.reach.ip.parse::<IpAddr>().ok();
    if let Some(tunnel) = &mut agent.tunnel {
        let seen =
            link.connection().map(|connection| connection.peer_address().ip().to_canonical());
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
    let floor = registration::register(dispatcher, &agent).await?;
    dispatcher.leader_state.begin_session(agent_id, floor);
    frame::write_chunked(&mut send, &ToAgent::Welcome).await?;
    if let Some((journal, start)) = dispatcher.journal.as_ref().zip(start) {
        journal.record(Record::new(Activity::NodeStarted(start)).on(&agent.name));
    }
    // The confirmation may have been lost with the previous session.
    let issuer =
        if dispatcher.is_outdated(agent_id) { Vec::new() } else { issuer(dispatcher, link) };
    let proxy = (gateway == GatewayKind::Proxy).then(|| dispatcher.gateways.add());
    let updates = Updates::new(dispatcher, (agent_id, gateway), send, issuer);
    let (outbox, inbox) = mpsc::channel(OUTBOX_FRAMES_MAX);
    let (lease_tx, lease_rx) = mpsc::channel(LEASES_MAX);
    tokio::select! {
        () = lease::grant(dispatcher, agent_id, lease_rx, outbox.clone()) => Ok(()),
        result = table_sender::run(dispatcher, agent_id, proxy.as_ref(), table, outbox.clone()) => result,
        result = listen(dispatcher, (agent_id, proxy.as_ref()), receive, outbox, lease_tx) => result,
        result = updates.run(inbox, wake, &cancel) => result,
        closed = link.closed() => Err(closed),
        error = registration::keep_current(dispatcher, agent, disk, level) => Err(error),
        () = wait_for_last_frame(&cancel) => Ok(()),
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
    dispatcher: &Dispatcher,
    agent_id: &AgentId,
    receive: &mut (impl AsyncRead + Unpin),
) -> Result<Hello, DispatchError> {
    let message = frame::read_frame(receive).await?;
    let Some(ToMaster::Hello {
        agent, incarnation, serves, table, generation, start, disk, ..
    }) = message
    else {
        return Err(DispatchError::NoHello);
    };
    let gateway = if serves { GatewayKind::Proxy } else { GatewayKind::Dns };
    if agent.id != *agent_id {
        let node = NodeId::new(agent_id.as_str());
        return Err(DispatchError::WrongAgent { node, agent: agent.id });
    }
    let node = NodeId::new(agent_id.as_str());
    // A generation from the future makes an only voter discard its log.
    let generation = if dispatcher.is_restricted(agent_id) { 0 } else { generation };
    dispatcher
        .gate
        .check_generation(&node, generation)
        .await
        .map_err(|_| crate::propose::ProposeError::NotLeader)?;
    Ok(Hello { agent, incarnation, gateway, table, start, disk })
}
