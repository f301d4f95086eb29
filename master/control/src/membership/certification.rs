//! Renews this master's certificate after a CA rotation. Members that have missed it are
//! accepted by their keys.

use crate::consensus::Leadership;
use crate::membership::authority::Authority;
use crate::peers::{PeerReply, PeerRequest, Peers};
use crate::store::Store;
use bramble_core::model::{NodeId, NodeRole};
use bramble_net::{Endpoint, MasterTrust};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Delay before retrying a failed renewal.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Renews this master's certificate after a CA rotation.
pub struct Certification {
    pub store: Arc<Store>,
    pub ca: Arc<Authority>,
    pub peers: Arc<Peers>,
    pub endpoint: Arc<Endpoint>,
    pub leadership: watch::Receiver<Leadership>,
}

/// The trust configuration that the replicated state requires.
struct DesiredTrust {
    trust: MasterTrust,
    masters: BTreeSet<NodeId>,
    is_member: bool,
}

impl Certification {
    /// Tracks the cluster CA until `stop` is cancelled.
    pub async fn run(self, stop: CancellationToken) {
        let mut changes = self.store.watch_cluster();
        loop {
            changes.mark_unchanged();
            let result = tokio::select! {
                () = stop.cancelled() => return,
                result = self.reconcile() => result,
            };
            if let Err(reason) = &result {
                tracing::info!(reason, "failed to get a certificate from the new CA, will retry");
            }
            let retry = async {
                match result {
                    Ok(()) => std::future::pending().await,
                    Err(_) => tokio::time::sleep(RETRY_DELAY).await,
                }
            };
            tokio::select! {
                () = stop.cancelled() => return,
                changed = changes.changed() => if changed.is_err() { return },
                () = retry => {}
            }
        }
    }

    async fn reconcile(&self) -> Result<(), String> {
        let Some(mut desired) = self.desired() else { return Ok(()) };
        let to_message = |error: bramble_net::EndpointError| error.to_string();
        let desired_ca = desired.trust.ca.clone();
        let retired = self.ca.retired_chains(self.peers.own()).map_err(|error| error.to_string());
        desired.trust.retired_chains = retired.clone().unwrap_or_default();
        self.endpoint.set_master_trust(desired.trust).map_err(to_message)?;
        let masters = desired.masters;
        self.endpoint.update(|trust| trust.pin(masters)).await.map_err(to_message)?;
        let current_ca = self.endpoint.identity().map(|identity| identity.ca);
        if !desired.is_member || current_ca.as_ref() == Some(&desired_ca) {
            return retired.map(drop);
        }
        let (certificate, ca) = self.certificate().await?;
        if ca != desired_ca {
            return Err("the certificate was not issued by the cluster's current CA".into());
        }
        self.endpoint.update(|trust| trust.renew(certificate, ca)).await.map_err(to_message)?;
        retired.map(drop)
    }

    fn desired(&self) -> Option<DesiredTrust> {
        self.store.read(|state| {
            let cluster = state.cluster.as_ref()?;
            let masters = state.nodes.values().filter(|node| node.role != NodeRole::Agent);
            let agents = state.nodes.values().filter(|node| node.role == NodeRole::Agent);
            Some(DesiredTrust {
                trust: MasterTrust {
                    ca: cluster.ca_certificate.clone(),
                    agents: agents
                        .map(|node| (node.id.clone(), state.is_restricted(&node.id.agent())))
                        .collect(),
                    removed: state.removed.keys().cloned().collect(),
                    retired_chains: Vec::new(),
                    has_outdated_members: !state.rotations.outdated.is_empty(),
                },
                masters: masters.map(|node| node.id.clone()).collect(),
                is_member: state.nodes.contains_key(self.peers.own()),
            })
        })
    }

    /// Issues the certificate locally if this master can sign, and otherwise requests it from the
    /// leader.
    async fn certificate(&self) -> Result<(Vec<u8>, Vec<u8>), String> {
        let local_result = self.ca.certify(self.peers.own());
        let leader = self.leadership.borrow().leader.clone();
        match (local_result, leader) {
            (Ok(certified), _) => Ok(certified),
            (Err(_), Some(leader)) if leader != *self.peers.own() => {
                match self.peers.request(&leader, &PeerRequest::Certify).await {
                    Ok(PeerReply::Certified { certificate, ca }) => Ok((certificate, ca)),
                    Ok(other) => Err(format!("unexpected response from the leader: {other:?}")),
                    Err(error) => Err(error.to_string()),
                }
            }
            (Err(error), _) => Err(error.to_string()),
        }
    }
}
