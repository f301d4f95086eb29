//! A simulated master: the real consensus layer on an in-memory disk, the real dispatcher and the
//! real leader loops. Only the setup is reimplemented, because `master::server` also binds sockets.

use crate::framework::Schedulers;
use crate::keys::KeyExchange;
use crate::net::{ClientResponse, Net, NodeIndex, Packet};
use crate::planted::{self, Planted};
use crate::port::Port;
use crate::reader::Reads;
use crate::volumes::{Operator, Storage};
use bramble_core::command::Command;
use bramble_core::level::LEVEL;
use bramble_core::model::NodeId;
use bramble_master::clock::{ClusterClock, WallClock};
use bramble_master::consensus::simulated::{FakeDisk, register};
use bramble_master::consensus::{
    Consensus, ConsensusConfig, Members, PeerError, PeerFuture, PeerLink, RaftRequest,
};
use bramble_master::control::{self, Control};
use bramble_master::dispatcher::{Dispatcher, Terms};
use bramble_master::frameworks::Calls;
use bramble_master::leader::{LeaderState, LeaderStateSource};
use bramble_master::membership::authority::Authority;
use bramble_master::membership::bootstrap::BootstrapKeys;
use bramble_master::peer_contacts::PeerContacts;
use bramble_master::propose::{Propose, ProposeError};
use bramble_master::store::Store;
use bramble_master::vault::Vault;
use bramble_net::NodeKey;
use bramble_protocol::codec;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::io::split;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Entries between snapshots. Low, so that a lagging master receives a snapshot.
const SNAPSHOT_EVERY: u64 = 60;
/// How long a voter may be silent before another master replaces it. Longer than any fault.
const VOTER_GRACE: &str = "60s";
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
/// Longest time that an agent may have no session.
const AGENT_TIMEOUT: &str = "2s";

/// The state that survives a master crash.
#[derive(Clone)]
pub struct MasterNode {
    pub id: NodeId,
    pub dir: PathBuf,
    pub disk: Arc<FakeDisk>,
    pub key: NodeKey,
    /// `None` in a run without key rotations.
    pub cluster_keys: Option<BootstrapKeys>,
    /// `None` in a run without frameworks.
    pub schedulers: Option<Schedulers>,
    pub reads: Reads,
    /// `None` in a run without volumes.
    pub storage: Option<Storage>,
    /// Handles to the running master, for the invariants to read.
    pub handles: Arc<Mutex<Option<MasterHandles>>>,
}

/// Handles to the components of a running master.
#[derive(Clone)]
pub struct MasterHandles {
    pub ca: Arc<Authority>,
    pub consensus: Arc<Consensus>,
    pub store: Arc<Store>,
    pub leader_state: LeaderStateSource,
}

impl MasterHandles {
    pub fn leader_state(&self) -> Arc<LeaderState> {
        (self.leader_state)()
    }
}

/// The time of the last heartbeat from each other master.
#[derive(Default)]
struct LastHeartbeats(Mutex<BTreeMap<NodeId, Instant>>);

impl LastHeartbeats {
    fn note(&self, node: &NodeId) {
        let mut heartbeats = self.0.lock();
        heartbeats.insert(node.clone(), Instant::now());
    }
}

impl PeerContacts for LastHeartbeats {
    fn last_contact(&self, node: &NodeId) -> Option<Instant> {
        self.0.lock().get(node).copied()
    }

    fn level(&self, node: &NodeId) -> u32 {
        if self.last_contact(node).is_some() { LEVEL } else { 0 }
    }
}

/// Sends heartbeats to the other masters, like `master::peers`.
async fn send_heartbeats(port: Arc<Port>, masters: usize) {
    loop {
        for to in (0..masters).filter(|to| *to != port.me) {
            port.net.send(port.me, to, Packet::Hello { from: port.me });
        }
        tokio::time::sleep(HEARTBEAT_INTERVAL).await;
    }
}

struct SimulatedPeerLink {
    port: Arc<Port>,
    masters: Arc<Vec<NodeId>>,
    clock: OnceLock<Arc<ClusterClock>>,
}

impl PeerLink for SimulatedPeerLink {
    fn call<'a>(&'a self, peer: &'a NodeId, request: RaftRequest) -> PeerFuture<'a> {
        Box::pin(async move {
            let to = self.masters.iter().position(|id| id == peer);
            let to = to.ok_or_else(|| PeerError::NoLink(peer.clone()))?;
            let report = self.clock.get().map(|clock| clock.report());
            let body = codec::to_bytes(&(request, report)).expect("a request can be encoded");
            let reply = self.port.request(to, body).await;
            let reply = reply.ok_or_else(|| PeerError::NoLink(peer.clone()))?;
            let (reply, report) = codec::from_bytes(&reply).expect("a reply can be decoded");
            self.clock.get().inspect(|clock| clock.receive(peer, report));
            Ok(reply)
        })
    }
}

impl MasterNode {
    pub fn running(&self) -> Option<MasterHandles> {
        self.handles.lock().clone()
    }

    /// Runs until the runtime is dropped. The first master bootstraps the cluster on its first
    /// start.
    pub async fn run(
        self,
        net: Net,
        node_index: NodeIndex,
        nodes: Arc<Mutex<Vec<NodeId>>>,
        peers: Vec<MasterNode>,
        bootstraps: bool,
        planted: Option<Planted>,
    ) {
        let port = Port::new(net, node_index);
        let masters = Arc::new(nodes.lock()[..peers.len()].to_vec());
        let (sender, mut inbox) = mpsc::unbounded_channel();
        register(&self.dir, self.disk.clone());
        let mut config = ConsensusConfig::new(&self.dir, self.id.clone());
        config.snapshot_every = SNAPSHOT_EVERY;
        config.disk_reserve_bytes = 0;
        config.bootstraps = bootstraps;
        // The watermark would detect the planted loss of a vote before any invariant does.
        config.watermark = planted.is_none().then(|| self.dir.join("watermark"));
        // Whether the host's clock is synchronized must not affect a run.
        let host_clock = WallClock::default();
        config.wall = WallClock::new(move || host_clock.now());
        let link = Arc::new(SimulatedPeerLink {
            port: port.clone(),
            masters: masters.clone(),
            clock: OnceLock::new(),
        });
        let apply = planted::apply(planted);
        let (consensus, store) = Consensus::open_applying(config, link.clone(), apply)
            .await
            .expect("its own log is readable");
        let clock = link.clock.get_or_init(|| store.clock().clone());
        if bootstraps {
            consensus.bootstrap().await.expect("bootstrapping an empty log succeeds");
        }
        let own = [
            ("voter-grace", VOTER_GRACE),
            ("agent-timeout", AGENT_TIMEOUT),
            ("update-grace", "0s"),
        ];
        store.configure(own.map(|(name, value)| (name, value.into())).into());
        let propose: Arc<dyn Propose> = consensus.clone();
        let statuses = planted::statuses(planted, &propose);
        let vault = Arc::new(
            Vault::new(&self.key, store.clone(), propose.clone()).with_node_id(self.id.clone()),
        );
        let exchange = Arc::new(KeyExchange { port: port.clone(), masters: peers });
        let ca = Arc::new(Authority {
            store: store.clone(),
            propose: propose.clone(),
            vault: vault.clone(),
            bootstrap_keys: self.cluster_keys,
            peers: Some(exchange.clone()),
        });
        let terms = Terms::new(consensus.leadership(), {
            let (ca, consensus) = (ca.clone(), consensus.clone());
            move || {
                Dispatcher::new(
                    ca.store.clone(),
                    statuses.clone(),
                    Arc::new(LeaderState { offers: planted::offers(planted), ..<_>::default() }),
                    ca.vault.clone(),
                    consensus.clone(),
                    consensus.leadership(),
                    Arc::default(),
                )
            }
        });
        let leader_state = terms.leader_state();
        let heartbeats = Arc::new(LastHeartbeats::default());
        let calls = Calls {
            frameworks: Arc::default(),
            store: store.clone(),
            propose: propose.clone(),
            leader_state: leader_state.clone(),
        };
        self.schedulers.iter().for_each(|schedulers| schedulers.spawn(&calls));
        let (membership, contacts) = (Arc::new(Members(consensus.clone())), heartbeats.clone());
        let control = move |dispatcher: &Arc<Dispatcher>| Control {
            backup: Arc::new(|| Err(bramble_master::backup::BackupError::NoMaster)),
            store: calls.store.clone(),
            propose: propose.clone(),
            leader_state: dispatcher.leader_state().clone(),
            frameworks: calls.frameworks.clone(),
            streams: dispatcher.clone(),
            vault: vault.clone(),
            node_id: self.id.clone(),
            membership: membership.clone(),
            contacts: contacts.clone(),
        };
        tokio::spawn(send_heartbeats(port.clone(), masters.len()));
        tokio::spawn(run_leader_loops(terms.clone(), control, ca.clone()));
        tokio::spawn(self.reads.run(consensus.clone(), store.clone(), planted));
        let handles = MasterHandles { consensus: consensus.clone(), store, leader_state, ca };
        if handles.ca.bootstrap_keys.is_some() {
            tokio::spawn(exchange.run(handles.clone()));
        }
        if let Some(storage) = self.storage {
            Operator { master: handles.clone(), port: port.clone(), storage, planted }.spawn();
        }
        *self.handles.lock() = Some(handles);
        port.net.connect(node_index, sender);
        while let Some(packet) = inbox.recv().await {
            match port.take(packet) {
                Some(Packet::Request { from, id, body }) if body.is_empty() => {
                    port.net.send(port.me, from, Packet::Reply { id, body })
                }
                Some(Packet::Request { from, id, body }) => {
                    tokio::spawn(handle_raft_request(
                        consensus.clone(),
                        (clock.clone(), masters[from].clone()),
                        port.clone(),
                        from,
                        id,
                        body,
                    ));
                }
                Some(Packet::Hello { from }) => heartbeats.note(&masters[from]),
                Some(Packet::ClientRequest { from, id, command }) => {
                    tokio::spawn(propose_for(consensus.clone(), port.clone(), from, id, *command));
                }
                Some(Packet::Open { line, from }) => {
                    let (stream, packets) = port.attach(line);
                    let (dispatcher, peer) = (terms.dispatcher(), nodes.lock()[from].clone());
                    tokio::spawn(async move {
                        let (receive, send) = split(stream);
                        dispatcher.serve_streams(&peer, send, receive, packets).await;
                    });
                }
                _ => {}
            }
        }
    }
}

/// Handles a Raft request from another master.
async fn handle_raft_request(
    consensus: Arc<Consensus>,
    (clock, sender): (Arc<ClusterClock>, NodeId),
    port: Arc<Port>,
    from: NodeIndex,
    id: u64,
    body: Vec<u8>,
) {
    let (request, report) = codec::from_bytes(&body).expect("a request can be decoded");
    if let Some(report) = report {
        clock.receive(&sender, report);
    }
    let reply = consensus.handle(request).await;
    let body = codec::to_bytes(&(reply, clock.report())).expect("a reply can be encoded");
    port.net.send(port.me, from, Packet::Reply { id, body });
}

/// Proposes a client's command.
async fn propose_for(
    consensus: Arc<Consensus>,
    port: Arc<Port>,
    from: NodeIndex,
    id: u64,
    command: Command,
) {
    let response = match consensus.propose(command).await {
        Ok(committed) => ClientResponse::Committed(committed.index),
        Err(ProposeError::Rejected(rejection)) => ClientResponse::Rejected(rejection.to_string()),
        Err(large @ ProposeError::TooLarge { .. }) => ClientResponse::Rejected(large.to_string()),
        Err(ProposeError::NotLeader) => ClientResponse::NotLeader,
        Err(ProposeError::Unavailable(why)) => ClientResponse::Unknown(why),
    };
    port.net.send(port.me, from, Packet::ClientResponse { id, response });
}

/// Runs the leader loops while this master is the leader, like `master::server`.
async fn run_leader_loops(
    terms: Arc<Terms>,
    control: impl Fn(&Arc<Dispatcher>) -> Control,
    ca: Arc<Authority>,
) {
    while let Some(dispatcher) = terms.elected().await {
        let term = CancellationToken::new();
        if ca.bootstrap_keys.is_some() {
            let (ca, term) = (ca.clone(), term.clone());
            tokio::spawn(async move { ca.maintain_keys(term).await });
        }
        let loops = tokio::spawn(control::run(control(&dispatcher), term.clone()));
        let (watch, cancelled) = (dispatcher.clone(), term.clone());
        let watch = tokio::spawn(async move { watch.lead(cancelled).await });
        terms.ended(&dispatcher).await;
        term.cancel();
        loops.await.expect("the loops end");
        watch.await.expect("the watch ends");
    }
}
