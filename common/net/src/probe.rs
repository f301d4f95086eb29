//! Checks whether this node can reach a peer that another node has lost contact with.
//!
//! A successful handshake proves the peer's identity and that its process is responsive. If the
//! handshake fails, a response from the kernel means that only bramble has stopped, and no response
//! means that the host is down. The distinction matters because tasks keep running while bramble is
//! stopped.

use super::echo;
use super::endpoint::{Alpn, Endpoint};
use bramble_core::model::NodeId;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::net::UdpSocket;

/// Timeout of a probe, and the interval at which its datagrams are resent in case of packet loss.
const PROBE_TIMEOUT: Duration = Duration::from_millis(900);
const RESEND_INTERVAL: Duration = Duration::from_millis(300);
/// An open port ignores this packet; a closed port triggers an ICMP error.
const PROBE_PACKET: [u8; 1] = [0];

/// Result of a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeProbeResult {
    /// The node completed a handshake.
    #[serde(rename = "Here")]
    Reachable,
    /// The host responds, but the node did not complete a handshake.
    #[serde(rename = "MachineOnly")]
    HostOnly,
    /// Neither the node nor its host responds.
    #[serde(rename = "Silent")]
    NoResponse,
    /// None of the node's addresses is known.
    Unknown,
}

/// Tries to reach `node` at all its addresses.
pub async fn probe(
    endpoint: &Endpoint,
    node: &NodeId,
    addresses: &[SocketAddr],
) -> NodeProbeResult {
    if addresses.is_empty() {
        return NodeProbeResult::Unknown;
    }
    let connected = async {
        match endpoint.connect_to_any(addresses, Alpn::Peer, node).await {
            Some(link) => link.connection.close(0u32.into(), b"a look"),
            None => std::future::pending().await,
        }
    };
    let responses = join_all(addresses.iter().map(|address| host_responds(*address)));
    tokio::select! {
        () = connected => NodeProbeResult::Reachable,
        // The host check always takes its full timeout, so the handshakes have had just as long.
        responses = responses => if responses.into_iter().any(|responses| responses) { NodeProbeResult::HostOnly } else { NodeProbeResult::NoResponse },
    }
}

/// Returns whether the host responds at all. Always takes [`PROBE_TIMEOUT`].
async fn host_responds(address: SocketAddr) -> bool {
    let started = tokio::time::Instant::now();
    let any_response = async {
        tokio::select! {
            port_closed = reports_port_closed(address) => port_closed,
            () = echo::tcp(address) => true,
            () = echo::ping(address.ip()) => true,
        }
    };
    let responded = tokio::time::timeout(PROBE_TIMEOUT, any_response).await.unwrap_or(false);
    tokio::time::sleep_until(started + PROBE_TIMEOUT).await;
    responded
}

/// Resolves if the host reports that this UDP port is closed. No response is inconclusive, so the
/// future then stays pending.
async fn reports_port_closed(address: SocketAddr) -> bool {
    let attempt = async {
        let local_addr: SocketAddr = match address {
            SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
            SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
        };
        let socket = UdpSocket::bind(local_addr).await.ok()?;
        socket.connect(address).await.ok()?;
        let mut buffer = [0; 1];
        loop {
            let sent = socket.send(&PROBE_PACKET).await;
            let is_refused = |error: &io::Error| error.kind() == io::ErrorKind::ConnectionRefused;
            if sent.as_ref().is_err_and(is_refused) {
                return Some(true);
            }
            let received = tokio::time::timeout(RESEND_INTERVAL, socket.recv(&mut buffer)).await;
            match received {
                Ok(Err(error)) if is_refused(&error) => return Some(true),
                Ok(_) => tokio::time::sleep(RESEND_INTERVAL).await,
                Err(_) => {}
            }
        }
    };
    match attempt.await {
        Some(is_refused) => is_refused,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pki::authority::ClusterCa;
    use crate::pki::identity::{Identity, NodeKey};
    use bramble_core::model::NodeRole;

    fn test_node(ca: &ClusterCa) -> (Endpoint, NodeId) {
        let key = NodeKey::generate().expect("a key");
        let node = key.node_id();
        let certificate = ca.issue(key.public_key(), &node, NodeRole::Agent).expect("issues");
        let identity =
            Identity::new(key, certificate, ca.certificate().to_vec()).expect("a valid identity");
        let bind_address = (Ipv4Addr::LOCALHOST, 0).into();
        (Endpoint::bind(bind_address, Some(identity)).expect("binds"), node)
    }

    #[tokio::test]
    async fn a_running_node_is_distinguished_from_a_running_host() {
        let ca = ClusterCa::generate("c").expect("generates");
        let ((local, _), (remote, node)) = (test_node(&ca), test_node(&ca));
        let address = remote.local_addr().expect("bound");
        assert_eq!(probe(&local, &node, &[]).await, NodeProbeResult::Unknown);
        assert_eq!(probe(&local, &node, &[address]).await, NodeProbeResult::Reachable);
        let silent_socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("binds");
        let silent_address = silent_socket.local_addr().expect("bound");
        assert_eq!(probe(&local, &node, &[silent_address]).await, NodeProbeResult::HostOnly);
        assert_eq!(
            probe(&local, &node, &[silent_address, address]).await,
            NodeProbeResult::Reachable
        );
        let (other, _) = test_node(&ca);
        let other_address = other.local_addr().expect("bound");
        assert_eq!(
            probe(&local, &node, &[other_address]).await,
            NodeProbeResult::HostOnly,
            "another node"
        );
        drop(silent_socket);
        assert_eq!(probe(&local, &node, &[silent_address]).await, NodeProbeResult::HostOnly);
    }
}

#[cfg(test)]
bramble_golden::encodings!(probe_result: NodeProbeResult);
