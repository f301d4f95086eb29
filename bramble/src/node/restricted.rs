//! The startup steps that are specific to a restricted agent.

use crate::config::NodeConfig;
use anyhow::Result;
use bramble_core::model::NodeRole;
use bramble_master::membership::bootstrap::identity_dir;
use bramble_net::{ClusterCa, Directory, Endpoint, Identity, NodeKey, peer_of};
use std::net::Ipv4Addr;
use std::sync::Arc;

pub fn is_restricted(config: &NodeConfig) -> bool {
    match Identity::load(&identity_dir(&config.data_dir)) {
        Ok(Some(identity)) => peer_of(&identity.certificate).is_ok_and(|peer| peer.is_restricted),
        _ => config.token.as_ref().is_some_and(|token| token.role.is_restricted()),
    }
}

/// Keeps users from sending their credentials to this node.
pub fn close_api(config: &mut NodeConfig) {
    config.http.set_ip(Ipv4Addr::LOCALHOST.into());
    config.additional_http.clear();
}

/// Tries each host that attempts a handshake as a master, because a leader behind NAT can be reached only
/// on the path that it has opened. The address is a hint like any other.
pub fn follow_callers(endpoint: &Endpoint, key: &NodeKey, directory: Arc<Directory>) -> Result<()> {
    // Until the node has joined, a certificate that nobody trusts lets it respond to handshakes.
    let ca = ClusterCa::generate("none")?;
    let certificate = ca.issue(key.public_key(), &key.node_id(), NodeRole::Agent)?;
    endpoint.set_identity(Identity::new(key.clone(), certificate, ca.certificate().to_vec())?)?;
    let mut callers = endpoint.callers();
    tokio::spawn(async move {
        while callers.changed().await.is_ok() {
            callers.borrow_and_update().inspect(|address| directory.seed(*address));
        }
    });
    Ok(())
}
