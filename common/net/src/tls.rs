//! TLS 1.3 configuration and peer verification for links between nodes.
//!
//! A peer is trusted if its certificate was issued by a known CA and it signs the handshake with
//! that certificate's key. Names and dates are not checked. This module never reads the wall clock,
//! because a Raspberry Pi does not know the time at boot and a cluster may be powered off for
//! months.

mod resolver;

pub use resolver::RetiredCertificates;
pub(super) use resolver::server_name;

use super::pki::certificate::peer_of;
use super::pki::identity::Identity;
use bramble_core::model::NodeId;
use bramble_io::{FastCipher, tls_provider};
use resolver::CertificateResolver;
use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{CryptoProvider, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{NoServerSessionStorage, ParsedCertificate};
use rustls::sign::CertifiedKey;
use rustls::time_provider::TimeProvider;
use rustls::version::TLS13;
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use thiserror::Error;

/// The fixed time at which certificates are verified: 2000-01-01, which is within every
/// certificate's validity period.
const VERIFY_AT_UNIX_S: u64 = 946_684_800;

#[derive(Debug, Error)]
pub enum TlsError {
    #[error("failed to set up TLS 1.3")]
    Configure(#[source] Error),
    #[error("the cluster's CA certificate is invalid")]
    Authority(#[source] Error),
    #[error("the TLS configuration is not compatible with QUIC")]
    Quic(#[source] quinn::crypto::rustls::NoInitialCipherSuite),
    #[error("the certificate does not chain to the cluster's CA")]
    NotIssued(#[source] Error),
}

/// The peers that a node trusts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct NodeTrustStore {
    /// CA certificates (DER).
    pub cas: Vec<Vec<u8>>,
    /// Masters pinned by key. A master that authenticates with a pinned key is trusted regardless
    /// of which CA certified it, because the CA may have been replaced while this node was offline.
    pub pinned: BTreeSet<NodeId>,
    /// Agents that a master knows by key, for the same reason, and whether each is restricted.
    pub agents: BTreeMap<NodeId, bool>,
    /// Removed nodes, which complete a handshake only to be notified of their removal or to leave Raft.
    pub removed: BTreeSet<NodeId>,
    pub retired: RetiredCertificates,
}

impl NodeTrustStore {
    pub fn verify(&self, end_entity: &CertificateDer<'_>) -> Result<(), Error> {
        let mut last_error = Error::InvalidCertificate(CertificateError::UnknownIssuer);
        for ca in &self.cas {
            match verify_chain(end_entity, &roots_of(ca)?) {
                Ok(()) => return Ok(()),
                Err(error) => last_error = error,
            }
        }
        // The node ID is the hash of the public key, and the handshake proves possession of the
        // private key.
        match peer_of(end_entity) {
            Ok(peer) if peer.is_master() && self.pinned.contains(&peer.node_id) => Ok(()),
            Ok(peer)
                if !peer.is_master()
                    && self.agents.get(&peer.node_id) == Some(&peer.is_restricted) =>
            {
                Ok(())
            }
            Ok(peer) if self.removed.contains(&peer.node_id) => Ok(()),
            _ => Err(last_error),
        }
    }
}

fn verify_chain(end_entity: &CertificateDer<'_>, roots: &RootCertStore) -> Result<(), Error> {
    let algorithms = tls_provider().signature_verification_algorithms;
    let parsed = ParsedCertificate::try_from(end_entity)?;
    verify_server_cert_signed_by_trust_anchor(&parsed, roots, &[], verify_at(), algorithms.all)
}

/// How a client decides whether to trust a server.
#[derive(Clone, Debug)]
pub(super) enum Trust {
    Nodes(Arc<NodeTrustStore>),
    /// Trusts the CA certificate with this SHA-256, which the server must include in its chain.
    /// This digest is all that a joining node knows about the cluster.
    Digest([u8; 32]),
}

/// A clock with a fixed time, so that no verifier can use the wall clock.
#[derive(Debug)]
struct FixedClock;

impl TimeProvider for FixedClock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(verify_at())
    }
}

fn verify_at() -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_secs(VERIFY_AT_UNIX_S))
}

fn roots_of(ca: &[u8]) -> Result<RootCertStore, Error> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from(ca))?;
    Ok(roots)
}

/// Checks that the node certificate `certificate` (DER) was issued by `ca` (DER).
///
/// # Errors
/// When it was not issued by that CA, or cannot be parsed.
pub(super) fn verify_issued(certificate: &[u8], ca: &[u8]) -> Result<(), TlsError> {
    let roots = roots_of(ca).map_err(TlsError::Authority)?;
    verify_chain(&CertificateDer::from(certificate), &roots).map_err(TlsError::NotIssued)
}

#[derive(Debug)]
struct ServerVerifier {
    trust: Trust,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match &self.trust {
            Trust::Nodes(trust_store) => trust_store.verify(end_entity)?,
            Trust::Digest(digest) => {
                let ca = intermediates
                    .iter()
                    .find(|sent| Sha256::digest(sent).as_slice() == digest)
                    .ok_or(Error::InvalidCertificate(CertificateError::UnknownIssuer))?;
                verify_chain(end_entity, &roots_of(ca)?)?;
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(Error::General("TLS 1.2 is not supported between nodes".into()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, cert, dss, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }
}

#[derive(Debug)]
struct ClientVerifier {
    trust_store: Arc<NodeTrustStore>,
    provider: Arc<CryptoProvider>,
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.trust_store.verify(end_entity)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(Error::General("TLS 1.2 is not supported between nodes".into()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, cert, dss, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }
}

/// Returns the chain that a node sends. It includes the CA certificate, so that a joining node can
/// find the CA whose hash is in its token.
fn chain(identity: &Identity) -> Vec<CertificateDer<'static>> {
    [&identity.certificate, &identity.ca].map(|der| CertificateDer::from(der.clone())).to_vec()
}

fn private_key(identity: &Identity) -> PrivatePkcs8KeyDer<'static> {
    PrivatePkcs8KeyDer::from(identity.key.pkcs8().to_vec())
}

/// Returns the client configuration, which offers `alpn` and presents the identity if there is one.
///
/// # Errors
/// When the identity is invalid.
pub(super) fn client_config(
    trust: Trust,
    identity: Option<&Identity>,
    alpn: &[u8],
) -> Result<Arc<quinn::crypto::rustls::QuicClientConfig>, TlsError> {
    let provider = tls_provider();
    let verifier = Arc::new(ServerVerifier { trust, provider: provider.clone() });
    let builder = rustls::ClientConfig::builder_with_details(provider, Arc::new(FixedClock))
        .with_protocol_versions(&[&TLS13])
        .map_err(TlsError::Configure)?
        .dangerous()
        .with_custom_certificate_verifier(verifier);
    let mut config = match identity {
        Some(identity) => builder
            .with_client_auth_cert(chain(identity), private_key(identity).into())
            .map_err(TlsError::Configure)?,
        None => builder.with_no_client_auth(),
    };
    // Resumption showed no benefit in measurements, and a resumed session would skip the verifier.
    config.resumption = Resumption::disabled();
    config.alpn_protocols = vec![alpn.to_vec()];
    quinn::crypto::rustls::QuicClientConfig::try_from(config).map(Arc::new).map_err(TlsError::Quic)
}

/// Returns the server configuration. Client certificates are optional, but the endpoint restricts
/// clients without a certificate to the join protocol.
///
/// # Errors
/// When the identity is invalid.
pub(super) fn server_config(
    identity: &Identity,
    trust_store: Arc<NodeTrustStore>,
    alpns: &[&[u8]],
) -> Result<Arc<quinn::crypto::rustls::QuicServerConfig>, TlsError> {
    let provider = tls_provider();
    let current = CertifiedKey::from_der(chain(identity), private_key(identity).into(), &provider);
    let resolver =
        CertificateResolver::new(current.map_err(TlsError::Configure)?, &trust_store.retired);
    let verifier = Arc::new(ClientVerifier { trust_store, provider: provider.clone() });
    let mut config = rustls::ServerConfig::builder_with_details(provider, Arc::new(FixedClock))
        .with_protocol_versions(&[&TLS13])
        .map_err(TlsError::Configure)?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(Arc::new(resolver));
    config.ignore_client_order = FastCipher::of_host().overrides_clients();
    config.send_tls13_tickets = 0;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.alpn_protocols = alpns.iter().map(|alpn| alpn.to_vec()).collect();
    quinn::crypto::rustls::QuicServerConfig::try_from(config).map(Arc::new).map_err(TlsError::Quic)
}
