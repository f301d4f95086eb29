//! Gateway lifecycle: takes over from the previous gateway, then applies updates from the node's
//! agent.

use crate::cluster_address::ClusterAddress;
use crate::dns::Dns;
use crate::handover::{self, Inherited};
use crate::listeners::Listeners;
use crate::overlay::Overlay;
use crate::services::{Services, Sources};
use bramble_core::services::ServiceTable;
use bramble_net::{read_frame, write_frame};
use bramble_protocol::gateway::{
    FromGateway, GATEWAY_SOCKET, HandoverState, NodeNetwork, ToGateway,
};
use bramble_protocol::message::ServiceUpdateAssembler;
use bramble_protocol::secret::Secret;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::unix::OwnedWriteHalf;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
/// Delay between attempts to bind ports that other processes hold.
const BIND_RETRY_DELAY: Duration = Duration::from_secs(10);
/// How long a gateway keeps running with no agent and no tasks that could use it.
const IDLE_EXIT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long in-flight DNS queries may take when the gateway exits.
const DNS_DRAIN_TIMEOUT: Duration = Duration::from_secs(3);
/// How long connections to service ports may stay open after another gateway has taken over.
const CONNECTION_DRAIN_TIMEOUT: Duration = Duration::from_secs(3600);
/// Timeout for forwarding a message to the previous gateway.
const PREDECESSOR_WRITE_TIMEOUT: Duration = Duration::from_secs(1);
/// Subdirectory of the run directory with one entry per task.
const TASKS_DIR: &str = "tasks";

/// Runs the gateway for the node with this run directory until it is stopped. Returns the exit
/// code.
pub fn main(run_dir: &Path) -> i32 {
    // The gateway outlives the terminal and the process that started it.
    let _ = nix::unistd::setsid();
    // This process name appears in tools such as `ss` when a user checks which process holds port
    // 53.
    let _ = nix::sys::prctl::set_name(c"bramble-gateway");
    // The shell's default limit is too low for a proxy: each connection needs two descriptors.
    if let Ok((_, hard_limit)) = getrlimit(Resource::RLIMIT_NOFILE) {
        let _ = setrlimit(Resource::RLIMIT_NOFILE, hard_limit, hard_limit);
    }
    let socket = run_dir.join(GATEWAY_SOCKET);
    // If the handover fails, the gateway binds new sockets instead.
    let inherited = handover::take_over(&socket).unwrap_or_default();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let result = runtime.and_then(|runtime| runtime.block_on(serve(run_dir, &socket, inherited)));
    match result {
        Ok(()) => 0,
        Err(error) => {
            eprintln!("bramble gateway: {}: {error}", socket.display());
            1
        }
    }
}

/// An event on a control connection.
enum PeerEvent {
    Frame(ToGateway, Arc<Peer>),
    /// The next gateway requests the sockets over this stream.
    HandOver(std::os::unix::net::UnixStream),
    /// The peer disconnected.
    Disconnected(Arc<Peer>),
}

/// The write half of a control connection to an agent or to the next gateway.
struct Peer(tokio::sync::Mutex<OwnedWriteHalf>);

impl Peer {
    /// Sends a message. Errors are ignored because a disconnected peer needs no response.
    async fn send(&self, message: &FromGateway) {
        let _ = write_frame(&mut *self.0.lock().await, message).await;
    }

    /// Sends the state, or an empty one if it exceeds the frame limit. The agent waits for either.
    async fn send_state(self: Arc<Self>, state: HandoverState) {
        let message = FromGateway::HandoverState(Box::new(state));
        if write_frame(&mut *self.0.lock().await, &message).await.is_err() {
            self.send(&FromGateway::HandoverState(Box::default())).await;
        }
    }
}

/// The gateway's state and its DNS and proxy servers.
struct Gateway {
    dns: Arc<Dns>,
    services: Services,
    overlay: Overlay,
    cluster_address: ClusterAddress,
    /// The service table as last received from the agent.
    received_table: ServiceTable,
    assembler: ServiceUpdateAssembler,
    certificates: BTreeMap<String, Secret>,
    /// Connection to the previous gateway while it drains its connections.
    predecessor: Option<UnixStream>,
}

impl Gateway {
    fn new(run_dir: &Path, state: Option<HandoverState>, predecessor: Option<UnixStream>) -> Self {
        let (dns, services) = (Arc::new(Dns::default()), Services::new(run_dir));
        let (received_table, assembler) = <_>::default();
        let certificates = BTreeMap::new();
        let overlay = Overlay::new(run_dir);
        let mut gateway = Self {
            dns,
            services,
            overlay,
            cluster_address: ClusterAddress::new(),
            received_table,
            assembler,
            certificates,
            predecessor,
        };
        if let Some(HandoverState { table, number, network: node, certificates }) = state {
            gateway.set_certificates(certificates);
            gateway.set_node(node);
            gateway.set_table(table, number);
        }
        gateway
    }

    fn set_table(&self, table: ServiceTable, number: u64) {
        self.dns.set_table(table.clone());
        self.cluster_address.set_table(&table);
        self.overlay.inputs.send_modify(|inputs| inputs.table = table.clone());
        self.services.sources.send_modify(|sources| {
            (sources.table, sources.version) = (table, number);
        });
    }

    fn set_node(&self, node: NodeNetwork) {
        self.cluster_address.set_node(&node);
        self.dns.set_published_ports(&node.published);
        self.overlay.inputs.send_modify(|inputs| inputs.identity.clone_from(&node.overlay));
        self.services.sources.send_modify(|sources| {
            // A newly started agent does not know the node's address yet, so retain the previous
            // address.
            let address = node.reach.or(sources.node.reach);
            sources.node = NodeNetwork { reach: address, ..node };
        });
    }

    fn set_certificates(&mut self, certificates: BTreeMap<String, Secret>) {
        self.services.set_certificates(certificates.clone());
        self.certificates = certificates;
    }

    fn snapshot(&self) -> HandoverState {
        let Sources { table, version: number, node, .. } = self.services.sources.borrow().clone();
        HandoverState { table, number, network: node, certificates: self.certificates.clone() }
    }

    /// Applies a message from the agent and forwards it to the previous gateway.
    async fn handle_message(&mut self, message: ToGateway) {
        if let Some(predecessor) = &mut self.predecessor {
            let forwarding = timeout(PREDECESSOR_WRITE_TIMEOUT, write_frame(predecessor, &message));
            if !matches!(forwarding.await, Ok(Ok(()))) {
                self.predecessor = None;
            }
        }
        match message {
            ToGateway::Services(update) => {
                let number = update.number;
                let Some(table) = self.assembler.push(&self.received_table, update) else { return };
                self.received_table = table.clone();
                // A newly started agent sends its stale table as version 0 until it has a session
                // with the leader. That table must not replace a versioned table.
                if number != 0 || self.services.sources.borrow().version == 0 {
                    self.set_table(table, number);
                }
            }
            ToGateway::Certificates(all) if !all.is_empty() => self.set_certificates(all),
            ToGateway::Network(node) => self.set_node(node),
            _ => {}
        }
    }
}

async fn serve(run_dir: &Path, socket: &Path, inherited: Inherited) -> io::Result<()> {
    let listener = listen(socket)?;
    let socket_metadata = fs::metadata(socket)?;
    let Inherited { sockets, state, stream } = inherited;
    let predecessor = stream.and_then(|stream| {
        stream.set_nonblocking(true).ok()?;
        UnixStream::from_std(stream).ok()
    });
    let mut gateway = Gateway::new(run_dir, state, predecessor);
    let mut listeners = Listeners::new(gateway.dns.clone(), sockets);
    let (events_tx, mut events) = mpsc::channel(16);
    let mut agent: Option<Arc<Peer>> = None;
    let mut peers = 0_u32;
    let mut last_disconnect = Instant::now();
    let mut ticks = interval(BIND_RETRY_DELAY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let successor = loop {
        tokio::select! {
            accepted = listener.accept() => {
                // A transient error, such as too many open files, must not stop the gateway.
                let Ok((stream, _)) = accepted else {
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                    continue;
                };
                peers += 1;
                tokio::spawn(read_peer(stream, events_tx.clone()));
            }
            Some(event) = events.recv() => match event {
                PeerEvent::Disconnected(peer) => {
                    if agent.take_if(|agent| Arc::ptr_eq(agent, &peer)).is_some() {
                        gateway.cluster_address.set_agent_connected(false);
                    }
                    peers -= 1;
                    last_disconnect = Instant::now();
                }
                PeerEvent::Frame(ToGateway::DnsListeners(desired), peer) => {
                    listeners.set_addresses(desired);
                    peer.send(&listeners.status()).await;
                    // Report the current state, because it may have changed before the agent
                    // connected.
                    let occupied = gateway.services.occupied.borrow().iter().copied().collect();
                    peer.send(&FromGateway::Occupied(occupied)).await;
                    let number = *gateway.services.applied_version.borrow();
                    peer.send(&FromGateway::TableApplied(number)).await;
                    let alert = gateway.services.alert.borrow().clone();
                    peer.send(&FromGateway::Alert(alert)).await;
                    let overlay = gateway.overlay.status.borrow().clone();
                    peer.send(&FromGateway::Overlay(overlay)).await;
                    let alert = gateway.cluster_address.status.borrow().alert.clone();
                    peer.send(&FromGateway::ClusterAddressAlert(alert)).await;
                    gateway.cluster_address.set_agent_connected(true);
                    agent = Some(peer);
                }
                PeerEvent::HandOver(stream) => {
                    gateway.overlay.release().await;
                    gateway.cluster_address.release().await;
                    // The successor opens any socket that it does not receive.
                    let _ = handover::hand_over(&stream, &listeners.close(), gateway.snapshot());
                    break Some(stream);
                }
                PeerEvent::Frame(ToGateway::Stop, _) => {
                    listeners.close();
                    break None;
                }
                PeerEvent::Frame(frame @ (ToGateway::Traffic | ToGateway::Counts), peer) => {
                    let with_log = frame == ToGateway::Traffic;
                    let traffic = Box::new(gateway.services.traffic(with_log));
                    peer.send(&FromGateway::Traffic(traffic)).await;
                }
                PeerEvent::Frame(ToGateway::State, peer) => {
                    // A large table exceeds the socket's buffer, and the agent may be frozen.
                    tokio::spawn(peer.send_state(gateway.snapshot()));
                }
                PeerEvent::Frame(frame, _) => gateway.handle_message(frame).await,
            },
            Ok(()) = gateway.services.occupied.changed() => {
                let occupied = gateway.services.occupied.borrow_and_update().clone();
                gateway.dns.set_occupied_ports(occupied.clone());
                if let Some(agent) = &agent {
                    agent.send(&FromGateway::Occupied(occupied.into_iter().collect())).await;
                }
            }
            Ok(()) = gateway.services.applied_version.changed() => {
                let number = *gateway.services.applied_version.borrow_and_update();
                if let Some(agent) = &agent {
                    agent.send(&FromGateway::TableApplied(number)).await;
                }
            }
            Ok(()) = gateway.services.alert.changed() => {
                let alert = gateway.services.alert.borrow_and_update().clone();
                gateway.dns.set_services_alert(alert.as_ref());
                if let Some(agent) = &agent {
                    agent.send(&FromGateway::Alert(alert)).await;
                }
            }
            Ok(()) = gateway.overlay.status.changed() => {
                let status = gateway.overlay.status.borrow_and_update().clone();
                gateway.dns.set_unreachable(status.tunnels.unreachable());
                gateway.services.sources.send_modify(|sources| sources.overlay = status.clone());
                if let Some(agent) = &agent {
                    agent.send(&FromGateway::Overlay(status)).await;
                }
            }
            Ok(()) = gateway.cluster_address.status.changed() => {
                let alert = gateway.cluster_address.status.borrow_and_update().alert.clone();
                if let Some(agent) = &agent {
                    agent.send(&FromGateway::ClusterAddressAlert(alert)).await;
                }
            }
            // Tick only when there is something to check, so an idle gateway does not wake the CPU.
            _ = ticks.tick(), if listeners.has_unbound() || peers == 0 => {
                if listeners.bind_missing() && let Some(agent) = &agent {
                    agent.send(&listeners.status()).await;
                }
                let is_needed = gateway.overlay.status.borrow().is_relay
                    || gateway.cluster_address.status.borrow().is_holder
                    || has_tasks(run_dir);
                if peers == 0 && last_disconnect.elapsed() > IDLE_EXIT_TIMEOUT && !is_needed {
                    break None;
                }
            }
        }
    };
    // Leave the socket file in place if a successor has already bound its own socket at this path.
    if fs::metadata(socket).is_ok_and(|now| is_same_file(&now, &socket_metadata)) {
        let _ = fs::remove_file(socket);
    }
    drop(listener);
    let dns = gateway.dns.clone();
    match successor {
        Some(stream) => tokio::join!(drain(gateway, stream), dns.drain(DNS_DRAIN_TIMEOUT)).1,
        None => {
            let Gateway { services, overlay, cluster_address, .. } = gateway;
            cluster_address.close().await;
            tokio::join!(services.close(), overlay.close(), dns.drain(DNS_DRAIN_TIMEOUT));
        }
    }
    Ok(())
}

/// Serves the remaining connections, applying the updates that the successor forwards.
async fn drain(mut gateway: Gateway, successor: std::os::unix::net::UnixStream) {
    let stream = successor.set_nonblocking(true).and_then(|()| UnixStream::from_std(successor));
    gateway.services.start_draining();
    let drained = gateway.services.drained(CONNECTION_DRAIN_TIMEOUT);
    let Ok(mut stream) = stream else { return drained.await };
    tokio::pin!(drained);
    loop {
        tokio::select! {
            () = &mut drained => return,
            message = read_frame::<ToGateway>(&mut stream) => match message {
                Ok(Some(message)) => gateway.handle_message(message).await,
                // The successor has exited too.
                _ => return drained.await,
            }
        }
    }
}

fn is_same_file(first: &fs::Metadata, other: &fs::Metadata) -> bool {
    use std::os::unix::fs::MetadataExt;
    (first.dev(), first.ino()) == (other.dev(), other.ino())
}

fn listen(socket: &Path) -> io::Result<UnixListener> {
    match fs::remove_file(socket) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let listener = UnixListener::bind(socket)?;
    fs::set_permissions(socket, Permissions::from_mode(0o600))?;
    Ok(listener)
}

fn has_tasks(run_dir: &Path) -> bool {
    let tasks: PathBuf = run_dir.join(TASKS_DIR);
    fs::read_dir(tasks).is_ok_and(|mut tasks| tasks.next().is_some())
}

/// Forwards a peer's messages to the main loop until the peer disconnects.
async fn read_peer(stream: UnixStream, events_tx: mpsc::Sender<PeerEvent>) {
    let duplicate_fd = stream.as_fd().try_clone_to_owned();
    let (mut receive, send) = stream.into_split();
    let peer = Arc::new(Peer(send.into()));
    while let Ok(Some(frame)) = read_frame::<ToGateway>(&mut receive).await {
        let event = match (&frame, &duplicate_fd) {
            (ToGateway::HandOver, Ok(duplicate_fd)) => {
                match duplicate_fd.try_clone().and_then(into_blocking) {
                    Ok(duplicate_fd) => PeerEvent::HandOver(duplicate_fd),
                    Err(_) => break,
                }
            }
            _ => PeerEvent::Frame(frame, peer.clone()),
        };
        let last = matches!(event, PeerEvent::HandOver(_));
        if last {
            // Dropping the write half would otherwise shut down the stream.
            if let Some(peer) = Arc::into_inner(peer) {
                peer.0.into_inner().forget();
            }
            // Both handles of the stream are now in blocking mode, so another read here would stall
            // the whole process.
            let _ = events_tx.send(event).await;
            return;
        }
        if events_tx.send(event).await.is_err() {
            return;
        }
    }
    let _ = events_tx.send(PeerEvent::Disconnected(peer)).await;
}

/// Converts the stream to blocking mode, for writing without a runtime.
fn into_blocking(stream: OwnedFd) -> io::Result<std::os::unix::net::UnixStream> {
    let stream = std::os::unix::net::UnixStream::from(stream);
    stream.set_nonblocking(false)?;
    Ok(stream)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_core::services::NodeAddress;
    use bramble_protocol::message::ServiceUpdate;

    #[tokio::test]
    async fn the_successor_inherits_the_state_and_a_stream_for_updates() {
        let directory = tempfile::tempdir().expect("a directory");
        let (run_dir, socket) = (directory.path().to_path_buf(), directory.path().join("g.sock"));
        let path = socket.clone();
        let serving =
            tokio::spawn(async move { serve(&run_dir, &path, Inherited::default()).await });
        let table = |names: &[&str]| {
            let node = |name: &&str| NodeAddress {
                name: (*name).into(),
                ip: [10, 0, 0, 1].into(),
                agent: true,
                master: false,
                is_leader: false,
            };
            let nodes = Arc::new(names.iter().map(node).collect());
            ServiceTable { nodes, ..ServiceTable::default() }
        };
        let mut agent = loop {
            match UnixStream::connect(&socket).await {
                Ok(agent) => break agent,
                Err(_) => tokio::task::yield_now().await,
            }
        };
        for update in ServiceUpdate::between(None, &table(&["a"])) {
            let update = ServiceUpdate { number: 7, ..update };
            write_frame(&mut agent, &ToGateway::Services(update))
                .await
                .expect("the gateway is listening");
        }
        write_frame(&mut agent, &ToGateway::DnsListeners(Vec::new()))
            .await
            .expect("the gateway is listening");
        // Messages are handled in order, so this response means that the table was applied.
        read_frame::<FromGateway>(&mut agent).await.expect("a response");
        let path = socket.clone();
        let takeover = tokio::task::spawn_blocking(move || handover::take_over(&path)).await;
        let Inherited { state, stream, .. } =
            takeover.expect("the task completes").expect("the handover succeeds");
        let state = state.expect("the gateway's state");
        assert_eq!((state.table, state.number), (table(&["a"]), 7));
        assert!(stream.is_some(), "the previous gateway expects further updates");
        serving.abort();
    }
}
