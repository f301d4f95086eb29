//! A simulated agent's connection to the leader, with the timeouts of a real agent.

use crate::agent::{SimulatedAgent, name};
use anyhow::{Context, Result, bail};
use bramble_core::model::{AgentId, NodeRole};
use bramble_net::{
    Alpn, Endpoint, Identity, JoinToken, JoiningNode, NodeKey, read_frame, wait_for_silence,
    write_frame,
};
use bramble_protocol::codec;
use bramble_protocol::message::ToAgent;
use bramble_protocol::peer::PeerRequest;
use futures_util::future::select_ok;
use parking_lot::Mutex;
use quinn::{Connection, RecvStream};
use rand::RngExt;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit, watch};
use tokio::time::sleep;

const JOIN_ATTEMPTS_MAX: u32 = 10;
const REDIAL_MIN: Duration = Duration::from_millis(50);
const REDIAL_MAX: Duration = Duration::from_secs(2);
/// Head start that each master gets before the next is dialed.
const STAGGER: Duration = Duration::from_millis(100);
const NEW_LEADER_HEAD_START: Duration = Duration::from_secs(2);
/// The number of service table updates that stay decoded.
const DECODED_MAX: usize = 32;

/// Limits the agents that are connecting. Real agents have their own CPUs, but these share one, on
/// which thousands of concurrent handshakes would all time out.
static CONNECTING: Semaphore = Semaphore::const_new(64);

pub async fn join(
    master: SocketAddr,
    token: &JoinToken,
    number: u32,
) -> Result<(Endpoint, AgentId)> {
    let (key, name) = (NodeKey::generate()?, name(number));
    let mut attempts = 1;
    let joined = loop {
        let node =
            JoiningNode { key: &key, name: &name, default_name: false, role: NodeRole::Agent };
        match bramble_net::join(master, token, node).await {
            Err(_) if attempts < JOIN_ATTEMPTS_MAX => attempts += 1,
            result => break result.with_context(|| format!("{name} failed to join"))?,
        }
        sleep(REDIAL_MAX).await;
    };
    let id = key.node_id().agent();
    let identity = Identity::new(key, joined.certificate, joined.ca)?;
    Ok((Endpoint::bind((Ipv4Addr::UNSPECIFIED, 0).into(), Some(identity))?, id))
}

pub async fn maintain(
    endpoint: &Endpoint,
    masters: &[SocketAddr],
    agent: SimulatedAgent,
) -> Result<Infallible> {
    let leader = watch::Sender::new(None);
    tokio::select! {
        result = reconnect(endpoint, masters, agent, leader.subscribe()) => result,
        result = accept_announcements(endpoint, &leader) => result,
    }
}

/// Publishes the address of each new leader that announces itself.
async fn accept_announcements(
    endpoint: &Endpoint,
    leader: &watch::Sender<Option<SocketAddr>>,
) -> Result<Infallible> {
    loop {
        let link = endpoint.accept().await.context("the endpoint is closed")?;
        let Ok((send, mut receive)) = link.connection.accept_bi().await else { continue };
        if let Ok(Some(PeerRequest::NewLeader)) = read_frame(&mut receive).await {
            leader.send_replace(Some(link.connection.remote_address()));
        }
        drop(send);
        link.connection.closed().await;
    }
}

async fn reconnect(
    endpoint: &Endpoint,
    masters: &[SocketAddr],
    mut agent: SimulatedAgent,
    mut leader: watch::Receiver<Option<SocketAddr>>,
) -> Result<Infallible> {
    let (mut masters, mut delay) = (masters.to_vec(), REDIAL_MIN);
    loop {
        let mut turn = Some(CONNECTING.acquire().await?);
        let mut head_start = Duration::ZERO;
        if leader.has_changed()? {
            head_start = NEW_LEADER_HEAD_START;
            let announced = *leader.borrow_and_update();
            masters.sort_by_key(|master| Some(*master) != announced);
        }
        let dials = masters.iter().zip(0..).map(|(&address, position)| {
            Box::pin(async move {
                sleep(STAGGER * position + head_start * position.min(1)).await;
                endpoint.connect(address, Alpn::Agent, None).await.map(|link| (link, address))
            })
        });
        if let Ok((link, address)) = select_ok(dials).await.map(|(first, _)| first) {
            let mut elections = leader.clone();
            let replaced = async {
                while elections.changed().await.is_ok() && *elections.borrow() == Some(address) {}
            };
            let is_leader = tokio::select! {
                result = exchange(&link.connection, endpoint, &mut agent, &mut turn) => result.is_ok(),
                () = wait_for_silence(&link.connection) => false,
                () = replaced => false,
            };
            link.connection.close(1u32.into(), b"");
            agent.disconnect();
            masters.sort_by_key(|master| (*master == address) != is_leader);
            delay = REDIAL_MIN;
        }
        drop(turn);
        let jitter = rand::rng().random_range(0.5..1.0);
        sleep(delay.mul_f64(jitter)).await;
        delay = (delay * 2).min(REDIAL_MAX);
    }
}

/// Returns `Ok` if the leader has changed the heartbeat interval.
async fn exchange(
    connection: &Connection,
    endpoint: &Endpoint,
    agent: &mut SimulatedAgent,
    turn: &mut Option<SemaphorePermit<'static>>,
) -> Result<()> {
    let (mut send, mut receive) = connection.open_bi().await?;
    write_frame(&mut send, &agent.hello(endpoint.incarnation())).await?;
    loop {
        let message = read(&mut receive).await?;
        match *message {
            ToAgent::NotLeading { .. } => bail!("this master is not the leader"),
            ToAgent::Members { heartbeat, .. } if endpoint.set_heartbeat(heartbeat) => {
                return Ok(());
            }
            _ => {}
        }
        *turn = None;
        for response in agent.handle(&message) {
            write_frame(&mut send, &response).await?;
        }
    }
}

/// Reads a message. All gateways receive the same table updates, so each is decoded only once.
async fn read(stream: &mut RecvStream) -> Result<Arc<ToAgent>> {
    static DECODED: Mutex<VecDeque<(Vec<u8>, Arc<ToAgent>)>> = Mutex::new(VecDeque::new());
    let mut header = [0; codec::FRAME_HEADER_BYTES];
    stream.read_exact(&mut header).await?;
    let mut body = vec![0; codec::body_length(&header)?];
    stream.read_exact(&mut body).await?;
    let mut decoded = DECODED.lock();
    if let Some((_, message)) = decoded.iter().find(|(known, _)| *known == body) {
        return Ok(message.clone());
    }
    let message = Arc::new(codec::from_bytes(&body)?);
    if let ToAgent::Services(_) = *message {
        decoded.truncate(DECODED_MAX - 1);
        decoded.push_front((body, message.clone()));
    }
    Ok(message)
}
