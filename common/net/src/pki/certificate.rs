//! Parses the node ID, role and cluster ID from bramble certificates.
//!
//! Nothing is verified here. Trust the content only after the chain has been verified (see `tls`).

use super::identity::node_id_of;
use bramble_core::model::{NodeId, NodeRole};
use thiserror::Error;
use x509_parser::prelude::{FromDer, X509Certificate};

/// The role of a restricted agent. Earlier versions do not know it, and so refuse the node.
pub(super) const RESTRICTED_ROLE: &str = "restricted";

#[derive(Debug, Error)]
pub enum CertificateError {
    #[error("failed to parse a certificate of {bytes} bytes")]
    Parse {
        bytes: usize,
        #[source]
        source: x509_parser::nom::Err<x509_parser::error::X509Error>,
    },
    #[error("the certificate has no {field}")]
    Missing { field: &'static str },
    #[error("the certificate has unknown role {0:?}; expected full, master or agent")]
    UnknownRole(String),
    #[error("the certificate is for node {named}, but its key belongs to node {keyed}")]
    NameIsNotKey { named: String, keyed: NodeId },
}

/// The identity of a link's peer, taken from its verified certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    pub node_id: NodeId,
    pub role: NodeRole,
    /// Only an agent can be.
    pub is_restricted: bool,
}

impl Peer {
    /// Returns whether this node may vote, become leader and serve agents.
    pub fn is_master(&self) -> bool {
        matches!(self.role, NodeRole::Full | NodeRole::Master)
    }

    /// Returns whether this node may run tasks.
    pub fn is_agent(&self) -> bool {
        matches!(self.role, NodeRole::Full | NodeRole::Agent)
    }
}

/// Returns the name of a role in certificates.
pub(crate) fn role_text(role: NodeRole) -> &'static str {
    match role {
        NodeRole::Full => "full",
        NodeRole::Master => "master",
        NodeRole::Agent => "agent",
    }
}

/// Parses a role name.
pub(crate) fn role_from_text(text: &str) -> Option<NodeRole> {
    [NodeRole::Full, NodeRole::Master, NodeRole::Agent].into_iter().find(|r| role_text(*r) == text)
}

/// Reads the node ID and role from a node certificate (DER).
///
/// # Errors
/// When this is not a certificate, or its name is not the hash of its key.
pub fn peer_of(certificate: &[u8]) -> Result<Peer, CertificateError> {
    let parsed = parse(certificate)?;
    let subject = parsed.subject();
    let subject_id = subject
        .iter_common_name()
        .next()
        .and_then(|name| name.as_str().ok())
        .ok_or(CertificateError::Missing { field: "node id (common name)" })?;
    let key_id = node_id_of(parsed.public_key().raw);
    if key_id.as_str() != subject_id {
        return Err(CertificateError::NameIsNotKey {
            named: subject_id.to_string(),
            keyed: key_id,
        });
    }
    let role = subject
        .iter_organizational_unit()
        .next()
        .and_then(|unit| unit.as_str().ok())
        .ok_or(CertificateError::Missing { field: "role (organizational unit)" })?;
    let is_restricted = role == RESTRICTED_ROLE;
    let role = role_from_text(role)
        .or(is_restricted.then_some(NodeRole::Agent))
        .ok_or_else(|| CertificateError::UnknownRole(role.to_string()))?;
    Ok(Peer { node_id: key_id, role, is_restricted })
}

/// Reads the cluster ID from a CA certificate (DER).
///
/// # Errors
/// When this is not a certificate or it contains no cluster ID.
pub fn cluster_id_of(ca: &[u8]) -> Result<String, CertificateError> {
    let parsed = parse(ca)?;
    parsed
        .subject()
        .iter_organization()
        .next()
        .and_then(|name| name.as_str().ok())
        .map(str::to_string)
        .ok_or(CertificateError::Missing { field: "cluster id (organization)" })
}

fn parse(der: &[u8]) -> Result<X509Certificate<'_>, CertificateError> {
    X509Certificate::from_der(der)
        .map(|(_, parsed)| parsed)
        .map_err(|source| CertificateError::Parse { bytes: der.len(), source })
}
