//! The HTTP server of the master: it reads the store, proposes changes and relays streams to
//! agents.
//!
//! It never applies a command itself, reaches agents only through [`OpenStream`] and other masters
//! only through [`Masters`], and has no data that a restart would lose.

mod access;
mod admission;
mod alerts;
pub mod artifact_store;
mod audit;
mod authorization;
mod call;
mod change;
mod dispatch;
mod docker;
mod dry_run;
mod edit_locks;
mod endpoint;
mod error;
mod failures;
mod handlers;
mod jobs;
mod limits;
mod local_access;
pub mod log_levels;
mod log_merge;
mod login;
mod marathon;
mod mesos;
mod metrics;
mod native;
mod network_permissions;
#[cfg(test)]
mod openapi;
mod relay;
mod static_pages;
mod transition;
mod transport;
mod waiting;
mod warnings;
mod web_ui;

pub use limits::RELAYED_WAITING_MAX;
pub use local_access::LocalAccess;
pub use relay::is_responsive;
pub use transport::listen::{BindError, Listeners, bind};
pub use waiting::while_waiting;

use crate::artifact_store::Artifacts;
use crate::log_levels::LogLevels;
use bramble_core::model::{AgentId, NodeId, State};
use bramble_master::backup::BackupSource;
use bramble_master::callers::Callers;
use bramble_master::events::Hub;
use bramble_master::frameworks::Frameworks;
use bramble_master::journal::Journal;
use bramble_master::leader::{Leader, LeaderState, LeaderStateSource};
use bramble_master::masters::{Masters, Relayed};
use bramble_master::membership::administration::Administration;
use bramble_master::membership::roster::Roster;
use bramble_master::proof::ReadGate;
use bramble_master::propose::Propose;
use bramble_master::store::Store;
use bramble_master::streams::OpenStream;
use bramble_master::vault::Vault;
use bramble_net::CloseReason;
use bramble_protocol::native::HostCertificate;
use bramble_protocol::rest::event::EventBody;
use bramble_protocol::usage::UsageReport;
use error::ApiError;
use rustls::ServerConfig;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use thiserror::Error;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

/// Configuration of the API server.
#[derive(Clone)]
pub struct ApiConfig {
    /// TCP address to bind. Port 0 selects a free port (see [`Listeners::http`]).
    pub http: SocketAddr,
    /// More TCP addresses that serve the same API (`--chronos`, `--mesos`).
    pub additional_http: Vec<SocketAddr>,
    /// Path of the local socket, which is created with mode 0600.
    pub socket: PathBuf,
    /// Accept requests from other hosts (`--open-api`).
    pub open_api: bool,
    /// Whether the node is in trial mode, in which no other node can join.
    pub is_trial: bool,
    /// A setup code that the user has chosen, or its yescrypt hash (`--setup-code`).
    pub setup_code: Option<bramble_protocol::secret::Secret>,
    /// Also accept IPv6 clients from other networks. Behind a NAT router, such clients are on the
    /// internet, and a user who set no address did not intend to expose the API to them.
    pub open_to_external: bool,
    /// The local users that may use the API without `open_api`.
    pub local_access: LocalAccess,
    /// The node's name, as shown in the leader's address.
    pub hostname: String,
    /// Origins allowed to read responses (`--access-control-allow-origin`).
    pub allow_origins: Vec<String>,
    /// The artifact store, if enabled.
    pub artifacts: Option<Arc<Artifacts>>,
    /// Every setting of the node, as `/config` shows it.
    pub settings: serde_json::Value,
    /// Measures the resource usage of this host and its tasks, for `/metrics`.
    pub measured: UsageSource,
    pub bind_paths: BindSink,
    pub recovery: Recovery,
}

/// A recovery from a lost quorum, which the node performs while its master is stopped.
#[derive(Clone, Default)]
pub struct Recovery {
    pub requested: CancellationToken,
    /// Why the recovery at this start has failed.
    pub failure: Option<String>,
}

pub use web_ui::recovery::LEADERLESS_MIN;

/// Lets a group's apps mount paths of this node. The error is a message for the user.
pub type BindSink = Arc<
    dyn Fn(
            String,
            bramble_protocol::native::BindRequest,
        ) -> futures_util::future::BoxFuture<'static, Result<(), String>>
        + Send
        + Sync,
>;

/// Measures the resource usage of this host and its tasks.
pub type UsageSource = Arc<dyn Fn() -> MeasureFuture + Send + Sync>;
pub type MeasureFuture = Pin<Box<dyn Future<Output = UsageReport> + Send>>;

#[derive(Debug, Error)]
pub enum ServeError {
    #[error("failed to remove the local socket {}", path.display())]
    RemoveSocket {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

/// Returns the cluster's own join token, if this node has it.
pub type TokenSource = Arc<dyn Fn() -> Option<String> + Send + Sync>;
/// Returns the node's local view: a state with only its own tasks.
pub type LocalStateSource = Arc<dyn Fn() -> LocalStateFuture + Send + Sync>;
pub type LocalStateFuture = Pin<Box<dyn Future<Output = State> + Send>>;

/// Returns the TLS certificates of apps.
pub type CertificateSource = Arc<dyn Fn() -> Vec<HostCertificate> + Send + Sync>;

/// Returns the TLS configuration for a new connection, or `None` if there is no certificate. The argument is the
/// agent that passes the connection through.
pub type TlsSource = Arc<dyn Fn(Option<&AgentId>) -> Option<Arc<ServerConfig>> + Send + Sync>;

/// Makes this master step down as leader shortly.
pub type StepDown = Arc<dyn Fn() + Send + Sync>;

/// The API's state and services on every node.
#[derive(Clone)]
pub struct Api {
    pub node_id: NodeId,
    pub name: String,
    /// The state from which requests are served. It is empty on a node without a master.
    pub store: Arc<Store>,
    pub leader_state: LeaderStateSource,
    pub streams: Arc<dyn OpenStream>,
    pub tls: TlsSource,
    pub masters: Arc<dyn Masters>,
    /// The tasks as this node's agent reports them, shown while no master is reachable.
    pub local_state: Option<LocalStateSource>,
    pub levels: Arc<dyn LogLevels>,
    /// Set if the cluster has rejected this node.
    pub dismissal: watch::Receiver<Option<CloseReason>>,
    /// `None` on an agent-only node, which forwards the requests that need it.
    pub control_plane: Option<Arc<ControlPlane>>,
}

/// The API's additional state and services on a master.
pub struct ControlPlane {
    pub propose: Arc<dyn Propose>,
    pub gate: Arc<dyn ReadGate>,
    pub frameworks: Arc<Frameworks>,
    pub events: Arc<Hub>,
    pub journal: Arc<Journal>,
    pub vault: Arc<Vault>,
    pub certificates: CertificateSource,
    pub token: TokenSource,
    pub backup: BackupSource,
    pub step_down: StepDown,
    pub administration: Arc<Administration>,
    pub roster: Arc<Roster>,
    pub callers: Arc<Callers>,
}

impl Api {
    /// # Errors
    /// This node is not a master.
    pub(crate) fn master(&self) -> Result<&ControlPlane, ApiError> {
        self.control_plane.as_deref().ok_or(ApiError::NoLeader)
    }

    pub(crate) fn is_master(&self) -> bool {
        self.control_plane.is_some()
    }

    pub(crate) fn roster(&self) -> Option<&Roster> {
        Some(&self.control_plane.as_ref()?.roster)
    }

    pub fn leader_state(&self) -> Arc<LeaderState> {
        (self.leader_state)()
    }

    pub(crate) fn leader(&self) -> Result<Leader, ApiError> {
        let ControlPlane { propose, vault, .. } = self.master()?;
        let Api { store, streams, .. } = self.clone();
        let leader_state = self.leader_state();
        Ok(Leader { store, streams, leader_state, propose: propose.clone(), vault: vault.clone() })
    }

    /// Only a master has subscribers.
    pub(crate) fn publish(&self, event: EventBody) {
        if let Some(master) = &self.control_plane {
            master.events.publish(event);
        }
    }

    /// Explains why no leader is available.
    pub(crate) async fn no_leader_reason(&self) -> String {
        let Some(damage) = self.log_damage() else {
            return self.masters.unavailable_reason().await;
        };
        format!(
            "this master's Raft log is damaged: {damage}. It rejoins by itself once the other \
             masters have a quorum. If there are no others, run `bramble restore` on this node to \
             restore its last automatic backup"
        )
    }

    fn log_damage(&self) -> Option<String> {
        self.roster()?.membership.log_damage()
    }

    /// Returns whether `store` can substitute for the leader's state. A master that has lost its
    /// log has an empty store, which would wrongly report that there are no apps.
    pub(crate) fn has_cluster_state(&self) -> bool {
        self.is_master() && self.log_damage().is_none()
    }

    /// Returns why the cluster has rejected this node, if it has. A master can also learn of its
    /// removal from its own log.
    pub(crate) fn dismissal(&self) -> Option<CloseReason> {
        let local_id = self.roster().map(|roster| &roster.node_id);
        let removed =
            self.store.read(|s| local_id.is_some_and(|local_id| s.removed.contains_key(local_id)));
        (*self.dismissal.borrow()).or(removed.then_some(CloseReason::Removed))
    }
}

/// Serves requests from `listeners` and from other nodes until `shutdown`. In-flight requests get a
/// few more seconds.
///
/// # Errors
/// The local socket could not be removed on shutdown.
pub async fn serve(
    api: Api,
    config: ApiConfig,
    listeners: Listeners,
    relayed: mpsc::Receiver<Relayed>,
    shutdown: CancellationToken,
) -> Result<(), ServeError> {
    let router = dispatch::router(api.clone(), &config, listeners.http(), shutdown.clone());
    transport::listen::run(listeners, relayed, (router, api), shutdown).await
}

#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
