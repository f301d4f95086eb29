//! HTTPS connections to the API, verified against the CA saved at login.

use super::login::fingerprint;
use bramble_io::{AnyCertificate, certificate_pem};
use bramble_protocol::ROUTE_CERTIFICATE_NAME;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use std::io;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

fn io_error(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::other(error)
}

/// Starts TLS with a node whose certificate is signed by the given CA (PEM).
///
/// # Errors
/// The certificate is signed by another CA, or the handshake fails.
pub async fn handshake(stream: TcpStream, ca: &str) -> io::Result<TlsStream<TcpStream>> {
    let certificate = CertificateDer::from_pem_slice(ca.as_bytes()).map_err(io_error)?;
    connect(stream, Arc::new(AnyNameVerifier::Ca(certificate))).await
}

/// Returns whether the peer's certificate is valid for one of these names.
pub fn names_any(stream: &TlsStream<TcpStream>, names: &[String]) -> bool {
    let leaf = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
    leaf.is_some_and(|leaf| names.iter().any(|name| has_name(leaf, name)))
}

fn has_name(certificate: &CertificateDer<'_>, name: &str) -> bool {
    let parsed = ParsedCertificate::try_from(certificate).ok().zip(ServerName::try_from(name).ok());
    parsed.is_some_and(|(certificate, name)| verify_server_name(&certificate, &name).is_ok())
}

/// Returns the cluster's new CA (PEM), if the known CA cross-signed it.
pub fn successor(stream: &TlsStream<TcpStream>, known_ca: &str) -> Option<String> {
    let known_ca = CertificateDer::from_pem_slice(known_ca.as_bytes()).ok()?;
    let (node, chain) = stream.get_ref().1.peer_certificates()?.split_first()?;
    let last = chain.last().filter(|last| **last != known_ca)?;
    let name = ServerName::IpAddress(stream.get_ref().0.peer_addr().ok()?.ip().into());
    let verifier = AnyNameVerifier::Ca(last.clone().into_owned());
    verifier.verify_server_cert(node, chain, &name, &[], UnixTime::now()).ok()?;
    Some(certificate_pem(last))
}

/// Starts TLS with a node whose CA has the given fingerprint. Also returns that CA (PEM).
///
/// # Errors
/// The fingerprint differs, or the handshake fails.
pub async fn handshake_pinned(
    stream: TcpStream,
    expected: &str,
) -> io::Result<(TlsStream<TcpStream>, String)> {
    let verifier = Arc::new(AnyNameVerifier::Fingerprint(expected.into()));
    let stream = connect(stream, verifier).await.map_err(|error| {
        match error.get_ref().and_then(|inner| inner.downcast_ref()) {
            Some(Error::General(reason)) => io_error(reason.clone()),
            _ => error,
        }
    })?;
    let ca = certificate_pem(&presented_ca(&stream)?);
    Ok((stream, ca))
}

/// Returns whether a certificate (DER) has the given fingerprint, ignoring formatting.
pub fn is_fingerprint(certificate: &[u8], expected: &str) -> bool {
    let digits = |text: &str| {
        text.chars().filter(char::is_ascii_hexdigit).collect::<String>().to_ascii_lowercase()
    };
    digits(expected) == digits(&fingerprint(certificate))
}

/// Returns the CA certificate (DER) that a node presents, unverified. The user must verify it.
///
/// # Errors
/// The TLS handshake fails.
pub async fn fetch_unverified_ca(stream: TcpStream) -> io::Result<CertificateDer<'static>> {
    let stream = connect(stream, Arc::new(AnyCertificate(bramble_io::tls_provider()))).await?;
    presented_ca(&stream)
}

fn presented_ca(stream: &TlsStream<TcpStream>) -> io::Result<CertificateDer<'static>> {
    let last = stream.get_ref().1.peer_certificates().and_then(|chain| chain.last());
    last.map(|last| last.clone().into_owned())
        .ok_or_else(|| io_error("the node presented no CA certificate"))
}

async fn connect(
    stream: TcpStream,
    verifier: Arc<dyn ServerCertVerifier>,
) -> io::Result<TlsStream<TcpStream>> {
    // Otherwise the first request waits for the acknowledgement of the handshake's last message.
    stream.set_nodelay(true)?;
    let name = ServerName::IpAddress(stream.peer_addr()?.ip().to_canonical().into());
    let config = ClientConfig::builder_with_provider(bramble_io::tls_provider())
        .with_safe_default_protocol_versions()
        .map_err(io_error)?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_no_client_auth();
    TlsConnector::from(Arc::new(config)).connect(name, stream).await
}

/// Accepts any certificate of the CA that is not a route's, because nodes may be reached by names that are not in
/// their certificates.
#[derive(Debug)]
enum AnyNameVerifier {
    Ca(CertificateDer<'static>),
    /// The CA is the last certificate that the node presents.
    Fingerprint(String),
}

impl AnyNameVerifier {
    fn chain_verifier(
        &self,
        presented: &CertificateDer<'_>,
    ) -> Result<Arc<WebPkiServerVerifier>, Error> {
        let ca = match self {
            Self::Ca(ca) => ca.clone(),
            Self::Fingerprint(expected) if is_fingerprint(presented, expected) => {
                presented.clone().into_owned()
            }
            Self::Fingerprint(_) => {
                return Err(Error::General(format!(
                    "the CA's fingerprint is {}",
                    fingerprint(presented)
                )));
            }
        };
        let mut roots = RootCertStore::empty();
        roots.add(ca)?;
        let builder =
            WebPkiServerVerifier::builder_with_provider(roots.into(), bramble_io::tls_provider());
        builder.build().map_err(|error| Error::General(error.to_string()))
    }
}

fn algorithms() -> WebPkiSupportedAlgorithms {
    bramble_io::tls_provider().signature_verification_algorithms
}

impl ServerCertVerifier for AnyNameVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        use rustls::CertificateError::{InvalidPurpose, NotValidForName, NotValidForNameContext};
        if has_name(end_entity, ROUTE_CERTIFICATE_NAME) {
            return Err(Error::InvalidCertificate(InvalidPurpose));
        }
        let chain = self.chain_verifier(intermediates.last().unwrap_or(end_entity))?;
        match chain.verify_server_cert(end_entity, intermediates, name, ocsp, now) {
            // The chain is checked before the name.
            Err(Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. })) => {
                Ok(ServerCertVerified::assertion())
            }
            verified => verified,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        rustls::crypto::verify_tls12_signature(message, certificate, signature, &algorithms())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        rustls::crypto::verify_tls13_signature(message, certificate, signature, &algorithms())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        algorithms().supported_schemes()
    }
}
