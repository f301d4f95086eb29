//! HTTPS connections to the API, verified against the CA saved at login.

use super::login::fingerprint;
use bramble_io::{AnyCertificate, certificate_pem};
use bramble_protocol::ROUTE_CERTIFICATE_NAME;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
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
    connect(stream, Arc::new(verifier_for_ca(certificate)?)).await
}

fn verifier_for_ca(ca: CertificateDer<'_>) -> io::Result<AnyNameVerifier> {
    let mut roots = RootCertStore::empty();
    roots.add(ca.into_owned()).map_err(io_error)?;
    let provider = bramble_io::tls_provider();
    let chain = WebPkiServerVerifier::builder_with_provider(roots.into(), provider).build();
    Ok(AnyNameVerifier(chain.map_err(io_error)?))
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
    let verifier = verifier_for_ca(last.clone()).ok()?;
    verifier.verify_server_cert(node, chain, &name, &[], UnixTime::now()).ok()?;
    Some(certificate_pem(last))
}

/// Returns the CA (PEM) that a node presents, if it has the given fingerprint.
///
/// # Errors
/// The fingerprint differs, or the handshake fails.
pub async fn fetch_pinned_ca(stream: TcpStream, expected: &str) -> io::Result<String> {
    let ca = fetch_unverified_ca(stream).await?;
    if is_fingerprint(&ca, expected) {
        Ok(certificate_pem(&ca))
    } else {
        Err(io_error(format!("the CA's fingerprint is {}", fingerprint(&ca))))
    }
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
struct AnyNameVerifier(Arc<WebPkiServerVerifier>);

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
        match self.0.verify_server_cert(end_entity, intermediates, name, ocsp, now) {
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
        self.0.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}
