//! Test support: a complete API server on real sockets, backed by an in-memory log.

pub(crate) mod agent;
pub(crate) mod client;
pub(crate) mod fake_masters;
mod members;

use bramble_master::journal::Journal;
pub(crate) use bramble_master::testing::{MemoryLog, state};

use super::ControlPlane;
use super::limits::RELAYED_WAITING_MAX;
use super::{Api, ApiConfig, Listeners, LocalStateSource, bind, serve};
use crate::artifact_store::Artifacts;
use crate::log_levels::{LogLevel, LogLevels, LogLevelsError, ROOT_LOGGER};
use bramble_core::model::{Cluster, NodeId, State, Time};
use bramble_master::events::{self, Hub};
use bramble_master::masters::{LeaderRoute, Relayed};
use bramble_master::store::Store;
use bramble_master::vault::Vault;
use bramble_net::{CloseReason, ClusterCa, HttpsCa, NodeKey, web_server_with};
use client::{Client, TestResponse};
use fake_masters::FakeMasters;
use members::MembershipFixture;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::mpsc::{self, Sender};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// A fake that records log level changes without applying them.
pub(crate) struct RecordedLevels(pub(crate) Mutex<Vec<(String, LogLevel, Option<Duration>)>>);

impl LogLevels for RecordedLevels {
    fn all(&self) -> BTreeMap<String, LogLevel> {
        [(ROOT_LOGGER.to_string(), LogLevel::Info), ("quinn".to_string(), LogLevel::Off)].into()
    }

    fn max_level(&self) -> LogLevel {
        LogLevel::Info
    }

    fn set(
        &self,
        logger: &str,
        level: LogLevel,
        duration: Option<Duration>,
    ) -> Result<(), LogLevelsError> {
        if logger == "full" {
            return Err(LogLevelsError::Full);
        }
        self.0.lock().push((logger.to_string(), level, duration));
        Ok(())
    }
}

/// Settings for a test node.
#[derive(Default)]
pub(crate) struct Setup {
    pub(crate) agents: agent::Agents,
    pub(crate) allow_origins: Vec<String>,
    pub(crate) artifact_store: bool,
    pub(crate) follows: bool,
    /// The node has a certificate for HTTPS.
    pub(crate) https: bool,
    pub(crate) open_api: bool,
    pub(crate) setup_code: Option<&'static str>,
    /// Overrides the default node name.
    pub(crate) name: Option<&'static str>,
    /// The tasks as the node's agent reports them.
    pub(crate) local_state: Option<LocalStateSource>,
    /// This node is not a master.
    pub(crate) relays: bool,
}

/// A running API server, which stops with the test's runtime.
pub(crate) struct Node {
    pub(crate) api: Api,
    pub(crate) name: &'static str,
    pub(crate) http: SocketAddr,
    pub(crate) socket: PathBuf,
    pub(crate) store: Arc<Store>,
    pub(crate) memory: Arc<MemoryLog>,
    pub(crate) hub: Arc<Hub>,
    pub(crate) levels: Arc<RecordedLevels>,
    pub(crate) step_downs: Arc<AtomicU64>,
    pub(crate) agents: Arc<agent::Agents>,
    pub(crate) masters: Arc<FakeMasters>,
    /// Set if the cluster has rejected this node.
    pub(crate) verdict: watch::Sender<Option<CloseReason>>,
    /// The channel for connections from other nodes.
    pub(crate) relay: Sender<Relayed>,
    pub(crate) stop: CancellationToken,
    pub(crate) served: tokio::task::JoinHandle<()>,
    _directory: tempfile::TempDir,
}

impl Node {
    pub(crate) async fn start() -> Node {
        Node::set_up(Setup::default()).await
    }

    pub(crate) async fn start_with(agents: agent::Agents) -> Node {
        Node::set_up(Setup { agents, ..Setup::default() }).await
    }

    pub(crate) async fn set_up(setup: Setup) -> Node {
        let directory = tempfile::tempdir().unwrap();
        let config = ApiConfig {
            additional_http: Vec::new(),
            http: "127.0.0.1:0".parse().unwrap(),
            socket: directory.path().join("bramble.sock"),
            open_api: setup.open_api,
            is_trial: false,
            setup_code: setup
                .setup_code
                .map(|code| bramble_protocol::secret::Secret::new(code.into())),
            open_to_external: false,
            local_access: super::LocalAccess { owner: None, tasks: "/none".into(), own_pid: None },
            hostname: setup.name.unwrap_or("node1").into(),
            allow_origins: setup.allow_origins,
            artifacts: setup
                .artifact_store
                .then(|| Arc::new(Artifacts::open(&directory.path().join("artifacts")).unwrap())),
            recovery: <_>::default(),
            bind_paths: Arc::new(|_, _| Box::pin(std::future::ready(Ok(())))),
            measured: Arc::new(|| Box::pin(std::future::ready(<_>::default()))),
            settings: serde_json::json!({ "http": { "value": "x", "origin": "flag" } }),
        };
        let listeners: Listeners = bind(&config).await.unwrap();
        let http = listeners.http();
        let store =
            Arc::new(Store::new(State { level: bramble_core::level::LEVEL, ..State::default() }));
        let memory = Arc::new(MemoryLog::new(store.clone()));
        let hub = Arc::new(Hub::new(store.clock().clone()));
        let agents = Arc::new(setup.agents);
        let levels = Arc::new(RecordedLevels(Mutex::default()));
        let step_downs = Arc::new(AtomicU64::new(0));
        let count = step_downs.clone();
        let route =
            if setup.follows { LeaderRoute::NoLeader } else { LeaderRoute::Local { term: 1 } };
        let masters = Arc::new(FakeMasters::new(route));
        let (relay, relayed) = mpsc::channel(RELAYED_WAITING_MAX);
        let key = NodeKey::generate().unwrap();
        let vault = Arc::new(Vault::new(&key, store.clone(), memory.clone()));
        let members = MembershipFixture::new(&key, &store, memory.clone(), &vault, !setup.follows);
        let dismissal = watch::Sender::new(None);
        let tls = setup.https.then(|| {
            let issued = HttpsCa::open(&HttpsCa::generate("test").unwrap())
                .and_then(|ca| ca.issue_for_api(&["node1".to_string()], 0));
            web_server_with(issued.unwrap().expose()).unwrap()
        });
        let journal =
            Arc::new(Journal::open(directory.path(), &key.node_id(), store.clock().clone()));
        let control_plane = ControlPlane {
            propose: memory.clone(),
            gate: masters.clone(),
            frameworks: Arc::default(),
            events: hub.clone(),
            journal,
            vault,
            certificates: Arc::new(Vec::new),
            token: Arc::new(|| Some("BRAMBLE-1-aa-bb".into())),
            backup: Arc::new(|| Ok(b"everything".to_vec())),
            step_down: Arc::new(move || {
                count.fetch_add(1, Ordering::Relaxed);
            }),
            administration: members.administration,
            roster: members.roster,
            callers: Arc::default(),
        };
        let api = Api {
            node_id: NodeId::new("0a".repeat(32)),
            name: config.hostname.clone(),
            store: store.clone(),
            leader_state: {
                let only_term = Arc::<bramble_master::leader::LeaderState>::default();
                Arc::new(move || only_term.clone())
            },
            streams: agents.clone(),
            tls: Arc::new(move |_| tls.clone()),
            masters: masters.clone(),
            local_state: setup.local_state,
            levels: levels.clone(),
            dismissal: dismissal.subscribe(),
            control_plane: (!setup.relays).then(|| Arc::new(control_plane)),
        };
        let stop = CancellationToken::new();
        tokio::spawn(events::relay(hub.clone(), store.events(), stop.clone()));
        let socket = config.socket.clone();
        let server = tokio::spawn({
            let (api, stop) = (api.clone(), stop.clone());
            async move { serve(api, config, listeners, relayed, stop).await.unwrap() }
        });
        let _directory = directory;
        Node {
            api,
            name: setup.name.unwrap_or("node1"),
            http,
            socket,
            store,
            memory,
            hub,
            levels,
            step_downs,
            agents,
            masters,
            verdict: dismissal,
            relay,
            stop,
            served: server,
            _directory,
        }
    }

    /// Modifies the state directly, as the master's control loops would.
    pub(crate) fn edit(&self, change: impl FnOnce(&mut State)) {
        self.store.write(|state| (change(state), Vec::new()));
    }

    /// Gives the state a cluster, for which join tokens can be issued.
    pub(crate) fn bootstrap(&self) {
        self.edit(|state| {
            state.cluster = Some(Cluster {
                id: "test".into(),
                ca_certificate: ClusterCa::generate("test").unwrap().certificate().to_vec(),
                join_secret_sha256: String::new(),
                created_at: Time(0),
                ca_key: None,
                join_token: None,
                previous: Vec::new(),
                rotation_due: false,
            });
        });
    }

    /// Connects a client over TCP.
    pub(crate) async fn tcp(&self) -> Client {
        Client::tcp(self.http).await
    }

    /// Connects a client over the local socket.
    pub(crate) async fn unix(&self) -> Client {
        Client::unix(&self.socket).await
    }

    /// Sends one request over the local socket. A non-empty body is sent as JSON.
    pub(crate) async fn request(&self, method: &str, path: &str, body: &str) -> TestResponse {
        let headers: &[(&str, &str)] =
            if body.is_empty() { &[] } else { &[("Content-Type", "application/json")] };
        self.unix().await.request(method, path, headers, body.to_string()).await
    }

    pub(crate) async fn get(&self, path: &str) -> TestResponse {
        self.request("GET", path, "").await
    }
}
