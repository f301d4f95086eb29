//! The join protocol, by which a host with a token becomes a node.
//!
//! Before the joining node sends anything secret, it verifies the server against the CA hash in its
//! token. It then sends the secret, its public key, and a signature bound to this TLS session, so
//! that the request cannot be replayed. The CA never sees a private key.

use super::endpoint::{Alpn, Endpoint, EndpointError, Link, peer_certificates};
use super::pki::certificate::{CertificateError, cluster_id_of, peer_of};
use super::pki::identity::{NodeKey, node_id_of, verify_signature};
use super::pki::token::{JoinToken, secret_digest};
use super::tls::{TlsError, verify_issued};
use crate::PeerAddress;
use bramble_core::level::LEVEL;
use bramble_core::model::{Node, NodeRole, Time};
use bramble_io::{FrameError, read_frame_within, write_frame};
use quinn::{ConnectionError, TransportErrorCode, VarInt};
use rustls::AlertDescription;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::future::Future;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::pin::Pin;
use std::time::Duration;
use thiserror::Error;

/// Maximum frame size in bytes. It is small because unauthenticated hosts can send frames.
const JOIN_FRAME_BYTES_MAX: usize = 16 * 1024;
/// Maximum length of a node name in bytes (one DNS label).
const NAME_BYTES_MAX: usize = 63;
/// Timeout for the whole exchange, which includes a Raft commit.
const JOIN_TIMEOUT: Duration = Duration::from_secs(15);
/// How long to wait for the joining node to read the response.
const LINGER_TIMEOUT: Duration = Duration::from_secs(2);
/// Binds the proof to this protocol and this TLS session (RFC 5705).
const EXPORTER_LABEL: &[u8] = b"EXPORTER-bramble-join/1";
const EXPORTED_BYTES: usize = 32;

#[derive(Debug, Error)]
pub enum JoinError {
    #[error("failed to connect to the cluster")]
    Connect(#[source] EndpointError),
    #[error("the connection closed while joining")]
    Connection(#[source] ConnectionError),
    #[error("failed to exchange join messages")]
    Frame(#[source] FrameError),
    #[error("the join timed out after {} s", JOIN_TIMEOUT.as_secs())]
    TimedOut,
    #[error("the peer closed the join stream without sending a message")]
    NoResponse,
    #[error("the cluster rejected this node: {reason}")]
    Refused { reason: String },
    #[error("the cluster cannot admit a node right now: {reason}")]
    Unavailable { reason: String },
    #[error("the cluster's CA is missing from the certificate chain that it presented")]
    MissingCa,
    #[error("the cluster's certificates are invalid")]
    Certificate(#[source] CertificateError),
    #[error("the cluster issued a certificate for another key")]
    OtherKey,
    #[error("the certificate was not issued by the cluster's CA")]
    NotIssued(#[source] TlsError),
    #[error("failed to export keying material from the TLS session")]
    Export,
    #[error("the link uses protocol {0:?}, not Join")]
    NotAJoin(Alpn),
}

impl JoinError {
    /// Returns whether the responding node has a different CA than the token: it belongs to another
    /// cluster, or its cluster has replaced the CA since the token was created.
    pub fn is_ca_mismatch(&self) -> bool {
        let Self::Connect(EndpointError::Handshake { source, .. }) = self else { return false };
        let unknown_ca = TransportErrorCode::crypto(AlertDescription::UnknownCA.into());
        matches!(source, ConnectionError::TransportError(error) if error.code == unknown_ca)
    }
}

/// The node that wants to join.
#[derive(Clone, Copy, Debug)]
pub struct JoiningNode<'a> {
    pub key: &'a NodeKey,
    pub name: &'a str,
    /// Whether the name is a default rather than chosen by a user. The cluster may change a default
    /// name if another node already uses it.
    pub default_name: bool,
    pub role: NodeRole,
}

/// The result of a successful join. Together with the node's key, it forms an [`super::Identity`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinResult {
    /// This node's certificate, DER.
    pub certificate: Vec<u8>,
    /// The cluster's CA certificate, DER.
    pub ca: Vec<u8>,
    pub cluster_id: String,
    /// The name under which the node was admitted.
    pub name: String,
    /// A message about this join for the user.
    pub note: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct JoinRequest {
    name: String,
    role: NodeRole,
    public_key: Vec<u8>,
    /// Signature over keying material exported from the TLS session.
    proof: Vec<u8>,
    secret: Vec<u8>,
    #[serde(default)]
    default_name: bool,
    #[serde(default)]
    level: u32,
}

#[derive(Debug, Serialize, Deserialize)]
enum JoinReply {
    Admitted {
        certificate: Vec<u8>,
        #[serde(default)]
        name: Option<String>,
        #[serde(default)]
        note: Option<String>,
    },
    Refused {
        reason: String,
    },
    NotNow {
        reason: String,
    },
}

/// A node that has proven possession of its key and requests admission.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Candidate {
    /// The node's record. `admitted_at` is 0 until the leader sets it from its own clock.
    pub node: Node,
    /// Lowercase hex SHA-256 of the secret that the node sent.
    pub secret_sha256: String,
    /// Whether the name is a default rather than chosen by a user.
    #[serde(default)]
    pub default_name: bool,
    /// The feature level that the node supports. See `core::level`.
    #[serde(default)]
    pub level: u32,
}

/// The response to an admitted node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Admitted {
    /// The node's certificate (DER).
    pub certificate: Vec<u8>,
    /// The name assigned to the node.
    pub name: String,
    /// A message for the user.
    #[serde(default)]
    pub note: Option<String>,
}

/// Why a node is not admitted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// A permanent rejection, which the node should not retry.
    Never(String),
    /// The cluster cannot decide right now, so the node should retry.
    NotNow(String),
}

/// The future of [`Admit::admit`].
pub type AdmitFuture<'a> = Pin<Box<dyn Future<Output = Result<Admitted, Refusal>> + Send + 'a>>;

/// Decides which nodes may join.
pub trait Admit: Send + Sync {
    /// Admits a node that knows the join secret, and issues its certificate.
    fn admit(&self, candidate: Candidate) -> AdmitFuture<'_>;
}

/// Joins the cluster of `token` through the master at `addr`.
///
/// # Errors
/// When no master responds at this address, when it belongs to another cluster (the secret is then
/// not sent), or when it rejects the node.
pub async fn join(
    addr: SocketAddr,
    token: &JoinToken,
    joining_node: JoiningNode<'_>,
) -> Result<JoinResult, JoinError> {
    let endpoint = anonymous_endpoint(addr).map_err(JoinError::Connect)?;
    let outcome = join_from(&endpoint, addr, token, joining_node).await;
    endpoint.close().await;
    outcome
}

/// Like [`join`], from the port to which a master behind NAT has opened a path.
pub async fn join_from(
    endpoint: &Endpoint,
    addr: SocketAddr,
    token: &JoinToken,
    joining_node: JoiningNode<'_>,
) -> Result<JoinResult, JoinError> {
    let request = send_join_request(endpoint, addr, token, joining_node);
    tokio::time::timeout(JOIN_TIMEOUT, request).await.map_err(|_| JoinError::TimedOut)?
}

/// Returns whether a master of the cluster with this CA certificate responds at `addr`.
pub async fn is_master_at(addr: SocketAddr, ca: &[u8]) -> bool {
    const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
    let Ok(endpoint) = anonymous_endpoint(addr) else { return false };
    let connecting = endpoint.connect_to_join(addr, Sha256::digest(ca).into());
    let has_responded =
        matches!(tokio::time::timeout(HANDSHAKE_TIMEOUT, connecting).await, Ok(Ok(_)));
    endpoint.close().await;
    has_responded
}

fn anonymous_endpoint(peer: SocketAddr) -> Result<Endpoint, EndpointError> {
    let local: SocketAddr = match peer {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    };
    Endpoint::bind(local, None)
}

async fn send_join_request(
    endpoint: &Endpoint,
    addr: SocketAddr,
    token: &JoinToken,
    joining_node: JoiningNode<'_>,
) -> Result<JoinResult, JoinError> {
    let JoiningNode { key, name, default_name, role } = joining_node;
    // Returns only after the chain was verified with the CA whose hash is in the token.
    let link = endpoint.connect_to_join(addr, token.ca_sha256).await.map_err(JoinError::Connect)?;
    let ca = peer_certificates(&link.connection)
        .into_iter()
        .find(|certificate| Sha256::digest(certificate).as_slice() == token.ca_sha256)
        .ok_or(JoinError::MissingCa)?;
    let proof = key.sign(&session_binding(&link.connection, key.public_key())?);
    let request = JoinRequest {
        name: name.to_string(),
        role,
        public_key: key.public_key().to_vec(),
        proof,
        secret: token.secret.to_vec(),
        default_name,
        level: LEVEL,
    };
    let (mut send, mut recv) = link.connection.open_bi().await.map_err(JoinError::Connection)?;
    write_frame(&mut send, &request).await.map_err(JoinError::Frame)?;
    // Ignore a failure here, because reading the reply returns a more useful error.
    let _ = send.finish();
    let reply = read_frame_within(&mut recv, JOIN_FRAME_BYTES_MAX).await;
    let reply = reply.map_err(JoinError::Frame)?.ok_or(JoinError::NoResponse)?;
    let (certificate, assigned_name, note) = match reply {
        JoinReply::Admitted { certificate, name, note } => (certificate, name, note),
        JoinReply::Refused { reason } => return Err(JoinError::Refused { reason }),
        JoinReply::NotNow { reason } => return Err(JoinError::Unavailable { reason }),
    };
    let certified = peer_of(&certificate).map_err(JoinError::Certificate)?;
    if certified.node_id != key.node_id() {
        return Err(JoinError::OtherKey);
    }
    verify_issued(&certificate, &ca).map_err(JoinError::NotIssued)?;
    let cluster_id = cluster_id_of(&ca).map_err(JoinError::Certificate)?;
    let name = assigned_name.unwrap_or_else(|| name.to_string());
    Ok(JoinResult { certificate, ca: ca.to_vec(), cluster_id, name, note })
}

/// Handles a join request, then closes the link.
///
/// # Errors
/// When the joining node disconnects or sends something invalid. A rejection is not an error.
pub async fn serve_join(link: Link, admit: &dyn Admit) -> Result<(), JoinError> {
    if link.alpn != Alpn::Join {
        return Err(JoinError::NotAJoin(link.alpn));
    }
    let result = tokio::time::timeout(JOIN_TIMEOUT, handle_join_request(&link, admit)).await;
    if let Ok(Ok(())) = result {
        // The joining node closes the link once it has the response. Closing it here first could
        // discard the response.
        let _ = tokio::time::timeout(LINGER_TIMEOUT, link.connection.closed()).await;
    }
    link.connection.close(VarInt::from_u32(0), b"done");
    result.map_err(|_| JoinError::TimedOut)?
}

async fn handle_join_request(link: &Link, admit: &dyn Admit) -> Result<(), JoinError> {
    let connection = &link.connection;
    let (mut send, mut recv) = connection.accept_bi().await.map_err(JoinError::Connection)?;
    let request: JoinRequest = read_frame_within(&mut recv, JOIN_FRAME_BYTES_MAX)
        .await
        .map_err(JoinError::Frame)?
        .ok_or(JoinError::NoResponse)?;
    let reply = match decide(connection, request, admit).await? {
        Ok(Admitted { certificate, name, note }) => {
            JoinReply::Admitted { certificate, name: Some(name), note }
        }
        Err(Refusal::Never(reason)) => {
            tracing::warn!(addr = %connection.peer_address(), reason, "rejected join request");
            JoinReply::Refused { reason }
        }
        Err(Refusal::NotNow(reason)) => {
            tracing::info!(addr = %connection.peer_address(), reason, "deferred join request");
            JoinReply::NotNow { reason }
        }
    };
    write_frame(&mut send, &reply).await.map_err(JoinError::Frame)?;
    // This fails only if the joining node has closed the stream and no longer expects a response.
    let _ = send.finish();
    Ok(())
}

async fn decide(
    connection: &quinn::Connection,
    request: JoinRequest,
    admit: &dyn Admit,
) -> Result<Result<Admitted, Refusal>, JoinError> {
    let signed = session_binding(connection, &request.public_key)?;
    if !verify_signature(&request.public_key, &signed, &request.proof) {
        return Ok(Err(Refusal::Never("the signature of the node's key is invalid".to_string())));
    }
    if let Some(reason) = name_error(&request.name) {
        return Ok(Err(Refusal::Never(reason)));
    }
    let node = Node {
        id: node_id_of(&request.public_key),
        name: request.name,
        role: request.role,
        public_key: request.public_key,
        admitted_at: Time(0),
    };
    let secret_sha256 = secret_digest(&request.secret);
    let (default_name, level) = (request.default_name, request.level);
    Ok(admit.admit(Candidate { node, secret_sha256, default_name, level }).await)
}

fn name_error(name: &str) -> Option<String> {
    if name.is_empty() || name.len() > NAME_BYTES_MAX {
        return Some(format!(
            "a node name must be 1 to {NAME_BYTES_MAX} bytes long, not {}",
            name.len()
        ));
    }
    let invalid =
        name.chars().find(|c| !c.is_ascii_alphanumeric() && !matches!(c, '-' | '_' | '.'));
    invalid.map(|c| {
        format!("a node name may contain only letters, digits, '-', '_' and '.', not {c:?}")
    })
}

/// Exports keying material for a public key. Only the two ends of this TLS session can compute it.
fn session_binding(
    connection: &quinn::Connection,
    public_key: &[u8],
) -> Result<[u8; EXPORTED_BYTES], JoinError> {
    let mut bytes = [0; EXPORTED_BYTES];
    connection
        .export_keying_material(&mut bytes, EXPORTER_LABEL, public_key)
        .map_err(|_| JoinError::Export)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests;

#[cfg(test)]
bramble_golden::encodings!(join_request: JoinRequest, join_reply: JoinReply);
