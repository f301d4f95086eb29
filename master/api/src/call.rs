//! Per-request context for handlers, and the state shared by all requests.

use super::access::{Channel, Peer};
use super::edit_locks::EditLocks;
use super::limits::REQUESTS_MAX;
use super::login::revocation::Access;
use super::login::{Logins, Principal};
use super::marathon::defaults::name_networks;
use super::relay::{ForwardTarget, LeaderlessSince};
use super::transport::query::Query;
use super::web_ui::WebUi;
use super::{Api, UsageSource};
use crate::artifact_store::Artifacts;
use axum::body::Body;
use bramble_core::model::{AgentId, GroupId, Permissions, Role, State};
use bramble_master::masters::LeaderRoute;
use bramble_master::streams::OpenStream;
use bramble_protocol::settings::DEFAULT_NETWORK_NAME;
use http::{HeaderMap, Method, Uri, header};
use serde_json::Value;
use std::net::Ipv4Addr;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::Instant;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

/// State shared by all requests.
pub(crate) struct Shared {
    pub(crate) api: Api,
    pub(crate) open_api: bool,
    pub(crate) is_trial: bool,
    pub(crate) setup_code: Option<bramble_protocol::secret::Secret>,
    pub(crate) local_access: super::LocalAccess,
    /// Origins allowed to read responses (CORS).
    pub(crate) allow_origins: Vec<String>,
    pub(crate) artifacts: Option<Arc<Artifacts>>,
    /// Every setting of the node, for `/config`.
    pub(crate) settings: serde_json::Value,
    /// Measures the resource usage of this host and its tasks.
    pub(crate) usage_source: UsageSource,
    pub(crate) bind_paths: super::BindSink,
    pub(crate) recovery: super::Recovery,
    pub(crate) web_ui: WebUi,
    /// The node's name.
    pub(crate) hostname: String,
    /// Bound HTTP port.
    pub(crate) port: u16,
    pub(crate) started: Instant,
    pub(crate) shutdown: CancellationToken,
    /// Limits the number of streams that continue after their handler has returned.
    pub(crate) streams: Arc<Semaphore>,
    pub(crate) docker_streams: super::docker::Streams,
    pub(crate) edit_locks: EditLocks,
    pub(crate) definitions: super::native::Definitions,
    pub(crate) leaderless_since: LeaderlessSince,
    pub(crate) logins: Arc<Logins>,
    pub(super) requests: Semaphore,
    pub(crate) counts: Counts,
}

/// Request counters since startup, for `/metrics`.
#[derive(Default)]
pub(crate) struct Counts {
    pub(crate) requests: AtomicU64,
    pub(crate) refused: AtomicU64,
    pub(crate) failed: AtomicU64,
}

impl Shared {
    /// `host:port` of this node's API, as shown for the leader.
    pub(crate) fn address(&self) -> String {
        format!("{}:{}", self.hostname, self.port)
    }

    /// Returns the `host:port` at which other nodes reach this node's API. Reads the store.
    pub(crate) fn advertised_address(&self) -> String {
        let id = self.api.node_id.agent();
        let host = self.api.store.read(|state| state.agents.get(&id).map(|a| a.reach.host.clone()));
        match host.filter(|host| !host.is_empty()) {
            Some(host) if host.contains(':') => format!("[{host}]:{}", self.port),
            Some(host) => format!("{host}:{}", self.port),
            None => self.address(),
        }
    }

    /// Returns whether this master is the current leader.
    pub(crate) fn is_leader(&self) -> bool {
        matches!(*self.api.masters.leader_route().borrow(), LeaderRoute::Local { .. })
    }

    /// Returns the number of in-flight requests.
    pub(crate) fn active(&self) -> usize {
        REQUESTS_MAX.saturating_sub(self.requests.available_permits())
    }
}

/// The body of a request and its pending protocol upgrade.
pub(crate) struct Content {
    pub(crate) body: Body,
    /// Set if the client requested a protocol upgrade.
    pub(crate) upgrade: Option<hyper::upgrade::OnUpgrade>,
}

/// Closes the connection of a request when cancelled.
#[derive(Clone, Debug, Default)]
pub(crate) struct Hangup(pub(crate) CancellationToken);

/// The context of one request: its head, client and shared state.
#[derive(Clone)]
pub(crate) struct RequestContext {
    pub(crate) shared: Arc<Shared>,
    /// Replaces the shared `Api` for this request, for example with a filtered state.
    pub(super) api_override: Option<Api>,
    /// Whether the request's state lacks objects, because it is filtered or stale.
    pub(crate) is_partial: bool,
    pub(crate) channel: Channel,
    /// The agent that has passed the client's TLS connection through to this master.
    pub(crate) contacted_agent: Option<AgentId>,
    /// The original client, even if another node forwarded the request.
    pub(crate) peer: Peer,
    pub(crate) principal: Principal,
    /// The node that must serve the request, if another node forwarded it.
    pub(crate) forward_target: Option<ForwardTarget>,
    pub(crate) method: Method,
    pub(crate) headers: HeaderMap,
    /// Path and query, exactly as the client sent them.
    pub(crate) uri: Uri,
    /// Request path, exactly as the client sent it.
    pub(crate) path: String,
    pub(crate) query: Query,
    /// Cancelling this token closes the client's connection immediately.
    pub(crate) hangup: CancellationToken,
    pub(crate) access: Access,
    pub(crate) audit: crate::audit::AuditNotes,
    /// The `Warning` headers of a successful response.
    pub(super) warnings: Arc<OnceLock<Vec<http::HeaderValue>>>,
}

impl RequestContext {
    /// Returns the context of a request that this node makes itself.
    pub(crate) fn internal(shared: &Arc<Shared>, method: Method, uri: Uri) -> Self {
        Self {
            warnings: Arc::default(),
            audit: <_>::default(),
            shared: shared.clone(),
            api_override: None,
            is_partial: false,
            channel: Channel::Tls,
            contacted_agent: None,
            peer: Peer::Unix,
            principal: Principal::Trusted,
            forward_target: None,
            method,
            headers: HeaderMap::new(),
            query: Query::of(&uri),
            path: uri.path().into(),
            uri,
            hangup: <_>::default(),
            access: <_>::default(),
        }
    }
    /// Applies the defaults from this node's settings to a body that defines apps, pods or groups.
    pub(crate) fn definition(&self, mut body: Value) -> Value {
        if let Some(name) = &self.shared.api.store.setting(DEFAULT_NETWORK_NAME) {
            name_networks(&mut body, name);
        }
        body
    }

    pub(crate) fn api(&self) -> &Api {
        self.api_override.as_ref().unwrap_or(&self.shared.api)
    }

    /// Returns a copy of this request that is served from `state`.
    pub(crate) fn with_state(&self, state: State) -> RequestContext {
        RequestContext { is_partial: true, ..self.with_whole_state(state) }
    }

    /// Returns a copy of this request that reaches agents through `streams`.
    pub(crate) fn with_streams(&self, streams: Arc<dyn OpenStream>) -> RequestContext {
        RequestContext { api_override: Some(Api { streams, ..self.api().clone() }), ..self.clone() }
    }

    /// Returns a copy of this request whose state has only what its user may see.
    pub(crate) fn for_reader(&self, name: &str, permissions: &Permissions) -> RequestContext {
        let store = &self.api().store;
        match permissions.get(&GroupId::root()) {
            Some(Role::View) => {
                self.with_whole_state(store.read(State::clone).with_masked_variables(permissions))
            }
            Some(_) => self.clone(),
            None => {
                let filtered = store.read(|state| state.filtered_for_user(name, permissions));
                self.with_state(filtered.with_masked_variables(permissions))
            }
        }
    }

    fn with_whole_state(&self, state: State) -> RequestContext {
        let store = Arc::new(self.shared.api.store.with_state(state));
        RequestContext {
            api_override: Some(Api { store, ..self.shared.api.clone() }),
            ..self.clone()
        }
    }

    /// Returns the `host:port` that the client used to reach this node.
    pub(crate) fn host(&self) -> String {
        let host = self.headers.get(header::HOST).and_then(|host| host.to_str().ok());
        host.map_or_else(|| self.shared.address(), str::to_string)
    }

    /// Returns the client's IP address as it appears in events.
    pub(crate) fn client_ip(&self) -> String {
        self.peer.address().unwrap_or(Ipv4Addr::LOCALHOST.into()).to_string()
    }
}
