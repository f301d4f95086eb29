//! Wires up the master's modules: starts them in order, runs the leader's loops, and shuts
//! everything down.

use bramble_core::command::{Command, Rejection};
use bramble_core::level::LEVEL;
use bramble_core::model::{NodeId, NodeRole, State};
use bramble_master::acme::Acme;
use bramble_master::backup::{AutomaticBackups, BackupSource, Backups};
use bramble_master::callers::Callers;
use bramble_master::consensus::{Consensus, ConsensusConfig, ConsensusError, Members};
use bramble_master::control::{Control, count_ttls};
use bramble_master::dispatcher::{Dispatcher, Terms};
use bramble_master::events::{self, Hub};
use bramble_master::journal::Journal;
use bramble_master::kv::{Replica, Router};
use bramble_master::leader_loops::LeaderLoops;
use bramble_master::masters::{self, LeaderRoute, Masters, PeerMasters, Relayed};
use bramble_master::membership::administration::Administration;
use bramble_master::membership::admission::{Admission, Connected};
use bramble_master::membership::authority::Authority;
use bramble_master::membership::bootstrap::{BootstrapError, Keys};
use bramble_master::membership::certification::Certification;
use bramble_master::membership::links::MemberLinks;
use bramble_master::membership::peer_server::PeerServer;
use bramble_master::membership::provisional::Provisional;
use bramble_master::membership::revocation::Revocation;
use bramble_master::membership::roster::Roster;
use bramble_master::node_tls::ApiTls;
use bramble_master::notifications::Notifier;
use bramble_master::peers::Peers;
use bramble_master::propose::{Propose, ProposeError};
use bramble_master::raft_members::Membership;
use bramble_master::settings::OwnSettings;
use bramble_master::store::Store;
use bramble_master::streams::OpenStream;
use bramble_master::vault::Vault;
use bramble_master_api::log_levels::LogLevels;
use bramble_master_api::{
    self as api, Api, ApiConfig, ControlPlane, Listeners, LocalStateSource, ServeError,
};
use bramble_net::PeerAddress;
use bramble_net::{Alpn, Endpoint, Link, Links, serve_join};
use bramble_protocol::journal::{Activity, NodeStart, Record};
use parking_lot::Mutex;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use thiserror::Error;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// Delay between responding to a step-down request and stepping down, so that the response reaches
/// the client.
const STEP_DOWN_DELAY: Duration = Duration::from_millis(500);
/// A master that responded within this time counts as connected.
const CONNECTED_WINDOW: Duration = Duration::from_secs(5);
/// How long a single voter waits to elect itself at startup before the start fails.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a stopping leader waits for a new leader.
const LEADERSHIP_TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a stop waits for the leader to take the last journal entries.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Error)]
pub enum MasterError {
    #[error("failed to start the replicated log")]
    Consensus(#[from] ConsensusError),
    #[error("failed to read the node's keys")]
    Keys(#[source] Box<BootstrapError>),
    #[error("failed to bootstrap the cluster")]
    Bootstrap(#[source] ProposeError),
    #[error("cluster mismatch: {data_dir} contains the keys of cluster {keys} but the Raft log \
         of cluster {log}", data_dir = .data_dir.display())]
    OtherCluster { data_dir: PathBuf, keys: String, log: String },
}

/// Configuration of a master. The listeners and the endpoint are already bound, so that a port
/// conflict is reported before anything is written.
pub struct MasterConfig {
    pub data_dir: PathBuf,
    pub name: String,
    pub api: ApiConfig,
    pub listeners: Listeners,
    pub endpoint: Arc<Endpoint>,
    pub links: Arc<Links>,
    pub keys: Keys,
    pub levels: Arc<dyn LogLevels>,
    /// The tasks as the agent on the same node reports them.
    pub local_state: Option<LocalStateSource>,
    pub settings: OwnSettings,
    pub start: NodeStart,
}

/// A running master.
pub struct Master {
    store: Arc<Store>,
    consensus: Arc<Consensus>,
    terms: Arc<Terms>,
    peer_server: Arc<PeerServer>,
    provisional: Arc<Provisional>,
    callers: Arc<Callers>,
    member_links: MemberLinks,
    /// The channel that passes other nodes' requests to the API.
    relay: mpsc::Sender<Relayed>,
    keys: Arc<Replica>,
    leader_route: watch::Receiver<LeaderRoute>,
    stop: CancellationToken,
    /// Taken when the master stops.
    running: Mutex<Option<Running>>,
}

struct Running {
    api: JoinHandle<Result<(), ServeError>>,
    tasks: Vec<JoinHandle<()>>,
}

impl Master {
    /// Opens the log and starts the API. A bootstrap node first commits its cluster to the log.
    /// Other masters serve immediately, because electing a leader may take a long time.
    ///
    /// # Errors
    /// The log cannot be opened or written, or the log and the keys belong to different clusters.
    pub async fn start(mut config: MasterConfig) -> Result<Master, MasterError> {
        let key = config.keys.identity.key.clone();
        let local_id = key.node_id();
        let callers = Arc::new(Callers::default());
        let peers = Arc::new(Peers::new(local_id.clone(), config.links.clone(), callers.clone()));
        let mut log = ConsensusConfig::of_node(&config.data_dir, local_id.clone());
        log.bootstraps = config.keys.bootstrap.is_some();
        // An unconfirmed image may still fall back to the old one, with the same data directory.
        log.may_migrate = !bramble_agent::streams::is_image_unconfirmed(&config.data_dir).await;
        let (consensus, store) = Consensus::open(log, peers.clone()).await?;
        store.configure(config.settings.clone());
        peers.share_clock(store.clock());
        let propose: Arc<dyn Propose> = consensus.clone();
        if config.keys.bootstrap.is_some() {
            consensus.bootstrap().await?;
        }
        if consensus.starts_alone() {
            consensus.wait_for_leader(LEADER_TIMEOUT).await?;
        }
        bootstrap_cluster(&config, &store, &consensus).await?;

        let journal = Arc::new(Journal::open(&config.data_dir, &local_id, store.clock().clone()));
        journal.record_start(Record::new(Activity::NodeStarted(config.start)).on(&config.name));
        let stop = CancellationToken::new();
        let leadership = consensus.leadership();
        let directory = config.links.directory().clone();
        let vault = Arc::new(Vault::new(&key, store.clone(), propose.clone()));
        let authority = Arc::new(Authority {
            store: store.clone(),
            propose: propose.clone(),
            vault: vault.clone(),
            bootstrap_keys: config.keys.bootstrap.take(),
            peers: Some(peers.clone()),
        });
        let terms = Terms::new(leadership.clone(), {
            let (authority, consensus, callers) =
                (authority.clone(), consensus.clone(), callers.clone());
            let (links, journal, local_id) =
                (config.links.clone(), journal.clone(), local_id.clone());
            move || {
                Dispatcher::new(
                    authority.store.clone(),
                    authority.propose.clone(),
                    Arc::default(),
                    authority.vault.clone(),
                    consensus.clone(),
                    consensus.leadership(),
                    links.directory().clone(),
                )
                .with_authority(authority.clone(), callers.clone())
                .with_journal(journal.clone())
                .with_links(links.clone(), local_id.clone())
            }
        });
        let membership: Arc<dyn Membership> = Arc::new(Members(consensus.clone()));
        let administration = Arc::new(Administration {
            node_id: local_id.clone(),
            store: store.clone(),
            propose: propose.clone(),
            ca: authority.clone(),
            membership: membership.clone(),
            peers: peers.clone(),
            leadership: leadership.clone(),
        });
        let provisional = Arc::new(Provisional::of(&config.data_dir));
        let roster = Arc::new(Roster {
            node_id: local_id.clone(),
            membership: membership.clone(),
            contacts: peers.clone(),
            directory: directory.clone(),
            leadership: leadership.clone(),
        });
        let sessions = terms.clone();
        let revocation = Revocation {
            node_id: local_id.clone(),
            store: store.clone(),
            consensus: consensus.clone(),
            membership: membership.clone(),
            callers: callers.clone(),
            end_session: Box::new(move |agent, why| {
                sessions.dispatcher().close_session(agent, why)
            }),
            links: config.links.clone(),
        };
        let admission = Arc::new(Admission {
            node_id: local_id.clone(),
            store: store.clone(),
            propose: propose.clone(),
            ca: authority.clone(),
            peers: peers.clone(),
            leadership: leadership.clone(),
            provisional: provisional.clone(),
            connected: connected(terms.clone(), peers.clone()),
        });
        let peer_server = Arc::new(PeerServer {
            journal: journal.clone(),
            store: store.clone(),
            consensus: consensus.clone(),
            vault: vault.clone(),
            admission,
            directory,
            administration: administration.clone(),
            callers: callers.clone(),
            incarnation: config.endpoint.incarnation(),
            log_limiter: <_>::default(),
        });
        let frameworks = Arc::new(bramble_master::frameworks::Frameworks::default());
        let backups = Arc::new(Backups {
            consensus: consensus.clone(),
            vault: vault.clone(),
            ca: authority.clone(),
        });
        let source = backups.clone();
        let backup: BackupSource = Arc::new(move || source.make());
        let control = {
            let (backup, frameworks, authority) =
                (backup.clone(), frameworks.clone(), authority.clone());
            let (node_id, peers) = (local_id.clone(), peers.clone());
            move |dispatcher: &Arc<Dispatcher>| Control {
                backup: backup.clone(),
                frameworks: frameworks.clone(),
                store: authority.store.clone(),
                propose: authority.propose.clone(),
                leader_state: dispatcher.leader_state().clone(),
                streams: dispatcher.clone(),
                vault: authority.vault.clone(),
                node_id: node_id.clone(),
                membership: membership.clone(),
                contacts: peers.clone(),
            }
        };
        let certificates = {
            let (terms, store, vault, propose) =
                (terms.clone(), store.clone(), vault.clone(), propose.clone());
            move || {
                Acme::new(terms.dispatcher(), store.clone(), vault.clone(), propose.clone())
                    .certificates()
            }
        };
        let hub = Arc::new(Hub::new(store.clock().clone()));
        let notifier = Notifier {
            store: store.clone(),
            vault: vault.clone(),
            leader_state: terms.leader_state(),
        };
        let leader_loops = LeaderLoops {
            terms: terms.clone(),
            control: Box::new(control),
            notifier: notifier.clone(),
            ca: authority.clone(),
            hub: hub.clone(),
            journal: journal.clone(),
            name: config.name.clone(),
            address: format!("{}:{}", config.api.hostname, config.listeners.http().port()),
        };
        let dismissal = config.endpoint.dismissal();
        let certification = Certification {
            store: store.clone(),
            ca: authority.clone(),
            peers: peers.clone(),
            endpoint: config.endpoint.clone(),
            leadership: leadership.clone(),
        };
        let automatic_backups = AutomaticBackups::of(&config.data_dir, &key);
        let mut tasks = vec![
            tokio::spawn(journal.clone().run(stop.clone())),
            tokio::spawn(automatic_backups.run(backups.clone(), store.clone(), stop.clone())),
            tokio::spawn(events::relay(hub.clone(), store.events(), stop.clone())),
            tokio::spawn(leader_loops.run(stop.clone())),
            tokio::spawn(revocation.run(stop.clone())),
            tokio::spawn(certification.run(stop.clone())),
            tokio::spawn(consensus.clone().watch_election_timing(store.clone(), stop.clone())),
            tokio::spawn(provisional.clone().watch(store.clone(), stop.clone())),
            tokio::spawn(run_peer_tasks(peers, config.endpoint, peer_server.clone(), stop.clone())),
        ];
        let stepping_down = (consensus.clone(), store.clone());
        let keys = Replica::new(store.clone(), consensus.clone(), leadership.clone());
        let peer_masters =
            PeerMasters::new(local_id.clone(), config.links, store.clone(), leadership, |pipe| {
                Box::pin(api::is_responsive(pipe))
            });
        let leader_route = peer_masters.leader_route();
        let (relay, relayed) = mpsc::channel(api::RELAYED_WAITING_MAX);
        let tokens = authority.clone();
        let https = ApiTls {
            store: store.clone(),
            vault: vault.clone(),
            name: config.name.clone(),
            cached: Mutex::default(),
        };
        let control_plane = ControlPlane {
            propose,
            gate: consensus.clone(),
            frameworks,
            events: hub,
            journal: journal.clone(),
            vault,
            certificates: Arc::new(certificates),
            token: Arc::new(move || tokens.token().ok().map(|token| token.to_string())),
            backup,
            step_down: Arc::new(move || drop(tokio::spawn(step_down(stepping_down.clone())))),
            administration,
            roster,
            callers: callers.clone(),
        };
        let api = Api {
            node_id: local_id,
            name: config.api.hostname.clone(),
            store: store.clone(),
            leader_state: terms.leader_state(),
            streams: terms.clone(),
            tls: Arc::new(move |agent| https.config(agent)),
            masters: Arc::new(peer_masters),
            local_state: config.local_state,
            levels: config.levels,
            dismissal,
            control_plane: Some(Arc::new(control_plane)),
        };
        let reporter = api.clone();
        let deliveries =
            async move { notifier.report_alerts(&journal, || reporter.alerts_to_report()).await };
        let deliveries = stop.clone().run_until_cancelled_owned(deliveries);
        tasks.push(tokio::spawn(async { deliveries.await.unwrap_or_default() }));
        let timekeeper = api.clone();
        let dates = stop
            .clone()
            .run_until_cancelled_owned(async move { timekeeper.distribute_date().await });
        tasks.push(tokio::spawn(async { dates.await.unwrap_or_default() }));
        let api = api::serve(api, config.api, config.listeners, relayed, stop.clone());
        let api = tokio::spawn(api);
        let running = Mutex::new(Some(Running { api, tasks }));
        let member_links = MemberLinks::new(peer_server.store.clone(), consensus.clone());
        Ok(Master {
            store,
            consensus,
            terms,
            peer_server,
            provisional,
            callers,
            member_links,
            relay,
            keys: Arc::new(keys),
            leader_route,
            stop,
            running,
        })
    }

    /// Returns whether a link is authorized. An authorized link is closed when its node is removed;
    /// any other link is closed immediately.
    pub fn authorize(&self, link: &Link) -> bool {
        let Some(peer) = &link.peer else { return true };
        if !self.member_links.authorize(link, &peer.node_id) {
            return false;
        }
        self.callers.register(&peer.node_id, &link.connection);
        let address = link.connection.peer_address();
        self.peer_server.directory.record(&peer.node_id, peer.role, address);
        true
    }

    /// Returns whether a link belongs to another master. The certificate alone is not enough,
    /// because anyone with an earlier CA key could have issued it, so the state must agree.
    pub fn is_master(&self, link: &Link) -> bool {
        let Some(peer) = &link.peer else { return false };
        let role = |state: &State| state.nodes.get(&peer.node_id).map(|node| node.role);
        let role = self.peer_server.store.read(role);
        peer.is_master() && matches!(role, Some(NodeRole::Full | NodeRole::Master))
    }

    pub fn is_unconfirmed(&self, link: &Link) -> bool {
        let is_unconfirmed = |id| self.peer_server.store.read(|state| state.is_unconfirmed(&id));
        link.peer.as_ref().is_some_and(|peer| is_unconfirmed(peer.node_id.agent()))
    }

    /// Dispatches an incoming link to the handler for its protocol.
    pub async fn handle_link(&self, link: Link) {
        if !self.authorize(&link) {
            return;
        }
        // The certificate decides, because a new master accepts its first links before it has any state.
        if let Some(peer) = link.peer.as_ref().filter(|peer| peer.is_master()) {
            let directory = self.peer_server.directory.clone();
            let (id, role, connection) = (peer.node_id.clone(), peer.role, link.connection.clone());
            let follow = async move { directory.follow(&id, role, &connection).await };
            tokio::spawn(self.stop.clone().run_until_cancelled_owned(follow));
        }
        match link.alpn {
            Alpn::Agent => {
                let dispatcher = self.terms.dispatcher();
                tokio::spawn(async move { dispatcher.serve(link).await });
            }
            Alpn::Raft => {
                tokio::spawn(self.peer_server.clone().serve(link, self.stop.clone()));
            }
            Alpn::Join => {
                let admission = self.peer_server.admission.clone();
                tokio::spawn(async move {
                    if let Err(error) = serve_join(link, admission.as_ref()).await {
                        tracing::info!(%error, "node failed to join");
                    }
                });
            }
            Alpn::Api => {
                let store = self.peer_server.store.clone();
                tokio::spawn(masters::serve_forwarded(link, store, self.relay.clone()));
            }
            Alpn::Kv => {
                let serving = self.keys.clone().serve(link);
                tokio::spawn(self.stop.clone().run_until_cancelled_owned(serving));
            }
            Alpn::Peer => {
                tokio::spawn(self.terms.dispatcher().relay_images(link));
            }
        }
    }

    /// Returns a router for the key-value requests of this node's tasks.
    pub fn key_router(&self, links: Arc<Links>) -> Router {
        Router::new(Some(self.keys.clone()), self.leader_route.clone(), links)
    }

    /// Returns the cluster's settings for a node, once this master has them.
    pub fn node_settings(&self, name: &str) -> Option<bramble_core::model::NodeSettings> {
        self.store.read(|state| state.cluster.is_some().then(|| state.settings.of_node(name)))
    }

    /// Returns the state that tracks whether this cluster can still be abandoned for another one.
    pub fn provisional(&self) -> &Provisional {
        &self.provisional
    }

    /// Returns whether a node is a cluster member, according to this master's state.
    pub fn knows(&self, node_id: &NodeId) -> bool {
        self.peer_server.store.read(|state| state.nodes.contains_key(node_id))
    }

    /// Returns the reason if the master cannot continue and the process should restart.
    pub async fn failed(&self) -> String {
        self.consensus.failed().await
    }

    pub fn record_stop(&self, name: &str) {
        self.peer_server.journal.record(Record::new(Activity::NodeStopped).on(name));
    }

    async fn hand_over_journal(&self) {
        let (journal, peers) = (&self.peer_server.journal, &self.peer_server.admission.peers);
        let leader = self.consensus.leadership().borrow().leader.clone();
        if let Some(leader) = leader.filter(|leader| leader != peers.own()) {
            let handover = peers.hand_over_journal(journal, &leader);
            let _sent_after_the_next_start = tokio::time::timeout(HANDOVER_TIMEOUT, handover).await;
        }
    }

    /// Transfers leadership, stops the API, ends every session and releases the log.
    pub async fn stop(&self) {
        let running = self.running.lock().take();
        let Some(Running { api, tasks }) = running else { return };
        count_ttls(&self.store, &*self.consensus).await;
        self.consensus.transfer_leadership(LEADERSHIP_TRANSFER_TIMEOUT).await;
        self.hand_over_journal().await;
        self.stop.cancel();
        match api.await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "API server did not shut down cleanly"),
            Err(error) => tracing::error!(%error, "API server panicked"),
        }
        for task in tasks {
            if let Err(error) = task.await {
                tracing::error!(%error, "master task panicked");
            }
        }
        self.consensus.shutdown().await;
    }
}

/// Returns a function that lists the agents and masters connected to this master.
fn connected(terms: Arc<Terms>, peers: Arc<Peers>) -> Connected {
    Arc::new(move || {
        let agents = terms.connected().into_iter().map(|id| NodeId::new(id.as_str()));
        agents.chain(peers.responded_within(CONNECTED_WINDOW)).collect()
    })
}

async fn step_down((consensus, store): (Arc<Consensus>, Arc<Store>)) {
    tokio::time::sleep(STEP_DOWN_DELAY).await;
    count_ttls(&store, &*consensus).await;
    match consensus.step_down().await {
        Ok(()) => tracing::info!("stepped down as leader on request"),
        Err(error) => {
            let error = &error as &dyn std::error::Error;
            tracing::warn!(error, "failed to step down as leader");
        }
    }
}

/// Writes the bootstrap entry to a new log, or checks that an existing log belongs to this cluster.
async fn bootstrap_cluster(
    config: &MasterConfig,
    store: &Store,
    consensus: &Consensus,
) -> Result<(), MasterError> {
    if let Some(log) = store.read(|state| state.cluster.as_ref().map(|c| c.id.clone())) {
        if log == config.keys.cluster_id {
            return Ok(());
        }
        let (data_dir, keys) = (config.data_dir.clone(), config.keys.cluster_id.clone());
        return Err(MasterError::OtherCluster { data_dir, keys, log });
    }
    // Only the leader can write the bootstrap entry. A bootstrap node that is not the leader
    // receives it from the other masters.
    let Some(bootstrap) = config.keys.bootstrap.as_ref().filter(|_| consensus.is_leader()) else {
        return Ok(());
    };
    let role = config.keys.role().map_err(|e| MasterError::Keys(Box::new(e)))?;
    let bootstrap_node = bootstrap.bootstrap_node(&config.keys.identity, &config.name, role);
    let mut cluster = bootstrap.cluster(&config.keys.cluster_id);
    // Only the token of a bootstrap file has been handed out. Other nodes join with issued tokens.
    if !Provisional::of(&config.data_dir).is_active() {
        cluster.join_secret_sha256.clear();
    }
    let command = Command::Bootstrap { cluster, bootstrap_node };
    match consensus.propose(command).await {
        Ok(_) => {}
        Err(ProposeError::Rejected(Rejection::AlreadyBootstrapped)) => return Ok(()),
        Err(error) => return Err(MasterError::Bootstrap(error)),
    }
    // A new cluster has no masters that run an older version.
    let raised = consensus.propose(Command::RaiseLevel { level: LEVEL }).await;
    raised.map(|_| ()).map_err(MasterError::Bootstrap)
}

/// Greets the other masters, keeps this master's copy of the data key current, and records the
/// leader in the directory.
async fn run_peer_tasks(
    peers: Arc<Peers>,
    endpoint: Arc<Endpoint>,
    server: Arc<PeerServer>,
    stop: CancellationToken,
) {
    let leadership = server.consensus.leadership();
    let consensus = server.consensus.as_ref();
    // Notify the local agent of a new leader. It would take seconds to detect that the previous
    // leader has lost power.
    let mut elections = leadership.clone();
    let announce = stop.run_until_cancelled(async {
        let mut previous = None;
        while elections.changed().await.is_ok() {
            let elected = elections.borrow().leader.clone();
            if let Some(leader) = elected.filter(|leader| previous.as_ref() != Some(leader)) {
                server.directory.set_leader(previous.insert(leader));
            }
        }
    });
    tokio::join!(
        announce,
        stop.run_until_cancelled(peers.sync_journal(&server.journal, leadership.clone())),
        peers.greet(endpoint, leadership.clone(), stop.clone()),
        peers.sync_data_key(&server.store, &server.vault, consensus, leadership, stop.clone()),
    );
}
