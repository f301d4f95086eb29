//! The agent's side of the overlay: the node's WireGuard identity, and the admission of tasks.

use super::Gateway;
use bramble_core::model::{AgentId, NodeId, OverlayAddress, TunnelEndpoint};
use bramble_core::remedy::Remedy;
use bramble_core::services::ServiceTable;
use bramble_net::overlay::host_networks;
use bramble_net::{Directory, Netlink, NodeKey};
use bramble_protocol::gateway::{OverlayIdentity, OverlayStatus};
use bramble_protocol::secret::Secret;
use std::net::IpAddr;
use std::time::Duration;
use thiserror::Error;
use tokio::sync::watch;
use tokio::time::timeout;

/// Maximum wait for the gateway to admit a task. It covers a restart of the gateway, and the first
/// task on a host, for which the kernel loads about 15 modules from a possibly busy SD card.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(90);
/// Maximum number of host networks in the agent's record.
const HOST_NETWORKS_MAX: usize = 64;

#[derive(Debug, Error)]
pub enum AdmissionError {
    #[error("this node cannot attach tasks to networks: {problem}. To fix this, {remedy}")]
    Failed { problem: String, remedy: Remedy },
    #[error(
        "the node's gateway has not set up the task's networks after {} s",
        ADMISSION_TIMEOUT.as_secs()
    )]
    Timeout,
}

/// Returns the identity that the gateway uses, and the endpoint that the agent registers.
pub(super) fn identity(
    node: &NodeKey,
    port: u16,
    bridge: &str,
) -> (OverlayIdentity, TunnelEndpoint) {
    let (private_key, public_key) = node.wireguard_keys();
    let identity = OverlayIdentity {
        agent_id: node.node_id().agent(),
        private_key: Secret::new(private_key.to_vec()),
        port,
        bridge: bridge.into(),
        discovered: <_>::default(),
    };
    (identity, TunnelEndpoint { public_key, port, ..TunnelEndpoint::default() })
}

impl Gateway {
    /// Returns the tunnel endpoint for the agent's record, with the host's current networks.
    pub async fn tunnel_endpoint(&self) -> TunnelEndpoint {
        let list = async { host_networks(&Netlink::open()?).await };
        let mut host_networks = list.await.unwrap_or_default();
        // The widest networks are the most likely to overlap a cluster range.
        host_networks.sort_by_key(|network| network.prefix());
        host_networks.truncate(HOST_NETWORKS_MAX);
        TunnelEndpoint { host_networks, ..self.endpoint.clone() }
    }

    /// Waits until the isolation rules cover a task's address, and returns the MTU for its
    /// interface. A task that cannot be isolated must not start.
    ///
    /// # Errors
    /// The gateway reports a failure, or does not respond.
    pub async fn admission(&self, at: OverlayAddress) -> Result<u32, AdmissionError> {
        let mut status = self.overlay.subscribe();
        let is_admitted = |status: &OverlayStatus| {
            status.subnet == Some(at.subnet) && status.admitted.contains(&at.address)
        };
        let settled = status.wait_for(|status| is_admitted(status) || status.failure.is_some());
        let settled = timeout(ADMISSION_TIMEOUT, settled).await;
        let status = settled.ok().and_then(Result::ok).ok_or(AdmissionError::Timeout)?;
        match status.failure.as_ref().filter(|_| !is_admitted(&status)) {
            Some(alert) => {
                Err(AdmissionError::Failed { problem: alert.describe(), remedy: alert.remedy() })
            }
            None => Ok(status.mtu),
        }
    }

    pub fn overlay_status(&self) -> watch::Receiver<OverlayStatus> {
        self.overlay.subscribe()
    }

    /// Returns the identity with the addresses at which this node has seen the overlay's nodes.
    pub(super) fn overlay_identity(
        &self,
        table: &ServiceTable,
        directory: &Directory,
    ) -> OverlayIdentity {
        let addresses = |id: &AgentId| -> Vec<IpAddr> {
            let seen = directory.observed_addresses(&NodeId::new(id.as_str()));
            seen.iter().map(|address| address.ip().to_canonical()).collect()
        };
        let discovered =
            table.cluster.nodes.iter().map(|node| (node.id.clone(), addresses(&node.id)));
        let discovered = discovered.filter(|(_, all)| !all.is_empty()).collect();
        OverlayIdentity { discovered, ..self.identity.clone() }
    }
}
