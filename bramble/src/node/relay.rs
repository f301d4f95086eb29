//! The API on a node without a master. It forwards all cluster requests to masters on other nodes.
//!
//! Its only state is the node's own tasks, which it serves only while no master is reachable.

use bramble_core::model::{AgentId, NodeId, State};
use bramble_master::masters::{Masters, Relayed};
use bramble_master::store::Store;
use bramble_master::streams::{AgentStream, OpenStream, StreamError, StreamFuture};
use bramble_master_api::log_levels::LogLevels;
use bramble_master_api::{
    self as api, Api, ApiConfig, Listeners, LocalStateSource, ServeError, TlsSource,
};
use bramble_net::{CloseReason, Links, NodeKey};
use bramble_protocol::message::StreamRequest;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// Configuration of a relay. The listeners are already bound, so that a port conflict is reported
/// before anything else starts.
pub struct RelayConfig<'a> {
    pub api: ApiConfig,
    pub listeners: Listeners,
    /// The requests about this node that masters have authorized.
    pub relayed: mpsc::Receiver<Relayed>,
    pub key: &'a NodeKey,
    pub masters: Arc<dyn Masters>,
    /// The links through which this node reaches its local agent.
    pub links: Arc<Links>,
    /// The node's local view of its own tasks.
    pub local_state: LocalStateSource,
    pub levels: Arc<dyn LogLevels>,
    /// Set if the cluster has rejected this node.
    pub dismissal: watch::Receiver<Option<CloseReason>>,
    pub tls: TlsSource,
}

/// A running relay.
pub struct Relay {
    stop: CancellationToken,
    api: JoinHandle<Result<(), ServeError>>,
}

impl Relay {
    /// Starts serving the API. Must be called inside a tokio runtime.
    pub fn start(config: RelayConfig<'_>) -> Relay {
        let api = Api {
            node_id: config.key.node_id(),
            name: config.api.hostname.clone(),
            store: Arc::new(Store::new(State::default())),
            leader_state: Arc::new(Arc::default),
            streams: Arc::new(LocalAgent { node: config.key.node_id(), links: config.links }),
            tls: config.tls,
            masters: config.masters,
            local_state: Some(config.local_state),
            levels: config.levels,
            dismissal: config.dismissal,
            control_plane: None,
        };
        let stop = CancellationToken::new();
        let serving = api::serve(api, config.api, config.listeners, config.relayed, stop.clone());
        Relay { stop, api: tokio::spawn(serving) }
    }

    /// Stops the API server.
    pub async fn stop(self) {
        self.stop.cancel();
        match self.api.await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "API server did not shut down cleanly"),
            Err(error) => tracing::error!(%error, "API server panicked"),
        }
    }
}

/// The local agent, which is the only agent reachable without a master.
struct LocalAgent {
    node: NodeId,
    links: Arc<Links>,
}

impl OpenStream for LocalAgent {
    fn open(&self, agent: &AgentId, request: StreamRequest) -> StreamFuture<'_> {
        if *agent != self.node.agent() {
            return Box::pin(std::future::ready(Err(StreamError::AgentNotConnected(
                agent.clone(),
            ))));
        }
        Box::pin(AgentStream::open_to_node(&self.links, &self.node, request))
    }

    fn connected(&self) -> Vec<AgentId> {
        vec![self.node.agent()]
    }
}
