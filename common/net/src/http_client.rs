//! Builds every outgoing HTTP client, with bramble's resolver and the host's trust store.
//!
//! The trust store is read at the first TLS handshake, so plain HTTP works on a host without one.

mod proxy;

pub use proxy::HttpProxy;

use bramble_io::{AnyCertificate, resolve, tls_provider};
use parking_lot::Mutex;
use reqwest::ClientBuilder;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
};
use sha2::{Digest, Sha256};
use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use x509_parser::time::ASN1Time;

const USER_AGENT: &str = concat!("bramble/", env!("CARGO_PKG_VERSION"));
const NO_ROOTS: &str =
    "this host has no CA certificates: install the ca-certificates package, or set SSL_CERT_FILE";

/// The server certificates that a client accepts.
#[derive(Clone, Debug)]
pub enum Trust {
    /// Certificates issued by a CA in the host's trust store.
    System,
    /// Certificates issued by a CA in the host's trust store or in this list.
    SystemAnd(Vec<CertificateDer<'static>>),
    /// Like `System`, and the certificates with these SHA-256 hashes in hexadecimal, whatever their names and dates.
    SystemOrPinned(Vec<String>),
    /// Any certificate, for servers that the user has marked as insecure.
    Any,
}

/// Returns the valid certificates in a PEM text.
pub fn ca_certificates(pem: &[u8]) -> Vec<CertificateDer<'static>> {
    let all = CertificateDer::pem_slice_iter(pem).flatten();
    all.filter(|certificate| RootCertStore::empty().add(certificate.clone()).is_ok()).collect()
}

/// Returns a client builder to which callers add their timeouts and redirect policy.
pub fn http_client(trust: Trust) -> ClientBuilder {
    http_client_via(trust, None)
}

/// Like [`http_client`], with a proxy for a host whose environment names none.
pub fn http_client_via(trust: Trust, fallback: Option<HttpProxy<'_>>) -> ClientBuilder {
    let proxies = proxy::proxies(|name| std::env::var(name).ok(), fallback);
    proxies.into_iter().fold(with_tls(tls_client(trust)).no_proxy(), ClientBuilder::proxy)
}

/// Returns the TLS configuration of a client.
pub fn tls_client(trust: Trust) -> ClientConfig {
    let provider = tls_provider();
    let system = |extra| TrustStore::new(&provider, system_roots, extra);
    let verifier: Arc<dyn ServerCertVerifier> = match trust {
        Trust::System => Arc::new(system(Vec::new())),
        Trust::SystemAnd(extra) => Arc::new(system(extra)),
        Trust::SystemOrPinned(pinned) => Arc::new(TrustStore { pinned, ..system(Vec::new()) }),
        Trust::Any => Arc::new(AnyCertificate(provider.clone())),
    };
    with_verifier(provider, verifier)
}

fn with_verifier(
    provider: Arc<CryptoProvider>,
    verifier: Arc<dyn ServerCertVerifier>,
) -> ClientConfig {
    ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("ring is compiled in and supports the default versions")
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_no_client_auth()
}

fn with_tls(tls: ClientConfig) -> ClientBuilder {
    ClientBuilder::new()
        .tls_backend_preconfigured(tls)
        .dns_resolver(Resolver)
        .user_agent(USER_AGENT)
}

/// If a request failed because the server's certificate is not valid yet, returns the start of its
/// validity period in Unix seconds. This failure is normal on a host without a hardware clock until
/// NTP has synchronized.
pub fn certificate_valid_from(error: &(dyn Error + 'static)) -> Option<u64> {
    if let Some(rustls::Error::InvalidCertificate(CertificateError::NotValidYetContext {
        not_before,
        ..
    })) = error.downcast_ref()
    {
        return Some(not_before.as_secs());
    }
    // `io::Error::source` skips the error that it wraps.
    match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
        Some(inner) => certificate_valid_from(inner),
        None => certificate_valid_from(error.source()?),
    }
}

struct Resolver;

impl Resolve for Resolver {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            let addresses = resolve(name.as_str()).await?;
            Ok(Box::new(addresses.into_iter().map(|ip| SocketAddr::new(ip, 0))) as Addrs)
        })
    }
}

fn system_roots() -> Vec<CertificateDer<'static>> {
    rustls_native_certs::load_native_certs().certs
}

/// Verifies certificates against roots that are loaded on first use. The roots are reloaded after a
/// failure, so that the user can add a missing CA without a restart.
#[derive(Debug)]
struct TrustStore {
    provider: Arc<CryptoProvider>,
    load: fn() -> Vec<CertificateDer<'static>>,
    extra: Vec<CertificateDer<'static>>,
    pinned: Vec<String>,
    cached: Mutex<Option<Arc<WebPkiServerVerifier>>>,
}

impl TrustStore {
    fn new(
        provider: &Arc<CryptoProvider>,
        load: fn() -> Vec<CertificateDer<'static>>,
        extra: Vec<CertificateDer<'static>>,
    ) -> Self {
        Self {
            provider: provider.clone(),
            load,
            extra,
            pinned: Vec::new(),
            cached: Mutex::default(),
        }
    }

    fn load(&self) -> Result<Arc<WebPkiServerVerifier>, rustls::Error> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates((self.load)().into_iter().chain(self.extra.clone()));
        WebPkiServerVerifier::builder_with_provider(roots.into(), self.provider.clone())
            .build()
            .map_err(|_| rustls::Error::General(NO_ROOTS.into()))
    }

    /// `openssl req -x509` marks a certificate as a CA, which webpki refuses as a server's. OpenSSL and Go
    /// accept it if it is itself trusted. Returns `None` for any other certificate.
    fn verify_self_signed(
        &self,
        certificate: &CertificateDer<'_>,
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Option<Result<ServerCertVerified, rustls::Error>> {
        let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
        let now = ASN1Time::from_timestamp(now.as_secs().try_into().ok()?).ok()?;
        if parsed.subject() != parsed.issuer() || !parsed.validity().is_valid_at(now) {
            return None;
        }
        if !(self.load)().iter().chain(&self.extra).any(|root| root[..] == certificate[..]) {
            return Some(Err(CertificateError::UnknownIssuer.into()));
        }
        let named = verify_server_name(&ParsedCertificate::try_from(certificate).ok()?, name);
        Some(named.map(|()| ServerCertVerified::assertion()))
    }
}

impl ServerCertVerifier for TrustStore {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if self.pinned.contains(&hex::encode(Sha256::digest(certificate))) {
            return Ok(ServerCertVerified::assertion());
        }
        let mut cached = self.cached.lock();
        let verifier = cached.take().map_or_else(|| self.load(), Ok)?;
        let verified =
            match verifier.verify_server_cert(certificate, intermediates, name, ocsp, now) {
                Err(error @ rustls::Error::InvalidCertificate(CertificateError::Other(_))) => {
                    self.verify_self_signed(certificate, name, now).unwrap_or(Err(error))?
                }
                result => result?,
            };
        *cached = Some(verifier);
        Ok(verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls12_signature(message, certificate, signed, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signed, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::web_server_with;
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};
    use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
    use tokio::net::TcpListener;
    use tokio_rustls::TlsAcceptor;

    async fn respond(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<()> {
        let _request = stream.read(&mut [0; 1024]).await?;
        stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await?;
        stream.flush().await
    }

    /// Serves HTTPS with a self-signed certificate that is valid from the start of `year`.
    async fn https_server(year: i32) -> (String, CertificateDer<'static>) {
        let mut params = CertificateParams::new(["localhost".to_string()]).unwrap();
        params.not_before = date_time_ymd(year, 1, 1);
        https_server_with(params).await
    }

    async fn https_server_with(params: CertificateParams) -> (String, CertificateDer<'static>) {
        let key = KeyPair::generate().unwrap();
        let certificate = params.self_signed(&key).unwrap();
        let pem = certificate.pem() + &key.serialize_pem();
        let acceptor = TlsAcceptor::from(web_server_with(pem.as_bytes()).unwrap());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("https://localhost:{}/", listener.local_addr().unwrap().port());
        tokio::spawn(
            async move { respond(acceptor.accept(listener.accept().await?.0).await?).await },
        );
        (url, certificate.der().clone())
    }

    /// Sends a request from a host without a trust store.
    async fn get(url: &str, extra: Vec<CertificateDer<'static>>) -> reqwest::Result<u16> {
        let provider = tls_provider();
        let verifier = Arc::new(TrustStore::new(&provider, Vec::new, extra));
        let client = with_tls(with_verifier(provider, verifier)).no_proxy().build()?;
        Ok(client.get(url).send().await?.status().as_u16())
    }

    #[tokio::test]
    async fn a_missing_trust_store_breaks_only_https_and_is_named() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        tokio::spawn(async move { respond(listener.accept().await?.0).await });
        assert_eq!(get(&url, Vec::new()).await.unwrap(), 204);

        let (url, _) = https_server(2020).await;
        let error = get(&url, Vec::new()).await.unwrap_err();
        assert!(format!("{error:?}").contains("ca-certificates"), "{error:?}");
        assert_eq!(certificate_valid_from(&error), None);

        let (url, certificate) = https_server(2020).await;
        assert_eq!(get(&url, vec![certificate]).await.unwrap(), 204);
    }

    #[tokio::test]
    async fn a_ca_certificate_can_be_the_servers_if_it_is_trusted_and_fits() {
        let cases = [
            ("localhost", 2100, true, "Ok(204)"),
            ("localhost", 2100, false, "UnknownIssuer"),
            ("other.test", 2100, true, "NotValidForName"),
            ("localhost", 2020, true, "Expired"),
        ];
        let (_, unrelated) = https_server(2020).await;
        for (name, last_year, is_trusted, expected) in cases {
            let mut params = CertificateParams::new([name.to_string()]).unwrap();
            params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
            params.not_after = date_time_ymd(last_year, 1, 1);
            let (url, certificate) = https_server_with(params).await;
            let result =
                get(&url, vec![if is_trusted { certificate } else { unrelated.clone() }]).await;
            assert!(format!("{result:?}").contains(expected), "{expected}: {result:?}");
        }
    }

    #[tokio::test]
    async fn loopback_bypasses_the_proxy_and_the_environment_outranks_the_fallback() {
        let listen = async |status: u16| {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let url = format!("http://{}/", listener.local_addr().unwrap());
            tokio::spawn(async move {
                while let Ok((mut stream, _)) = listener.accept().await {
                    let _request = stream.read(&mut [0; 1024]).await;
                    let response = format!("HTTP/1.1 {status} OK\r\nConnection: close\r\n\r\n");
                    stream.write_all(response.as_bytes()).await.unwrap();
                }
            });
            url
        };
        let (local, own, shared) = (listen(200).await, listen(201).await, listen(202).await);
        for (variable, url, expected) in [
            ("http_proxy", &*local, 200),
            ("http_proxy", "http://registry.invalid/", 201),
            ("unrelated", "http://registry.invalid/", 202),
            ("unrelated", &local.replace("127.0.0.1", "localhost"), 200),
        ] {
            let fallback = Some(HttpProxy { url: &shared, exceptions: &[] });
            let proxies = proxy::proxies(|name| (name == variable).then(|| own.clone()), fallback);
            let builder = http_client(Trust::System).no_proxy();
            let client = proxies.into_iter().fold(builder, ClientBuilder::proxy).build().unwrap();
            assert_eq!(
                client.get(url).send().await.unwrap().status(),
                expected,
                "{variable} {url}"
            );
        }
        let port = reqwest::Url::parse(&local).unwrap().port().unwrap();
        for (exception, expected) in [
            ("*.lan".into(), 200),
            ("*".into(), 200),
            (format!("nas.lan:{port}"), 200),
            (format!("[::2]:{port}, .lan:{port}"), 200),
            (format!("other.lan:{port}"), 202),
            ("nas.lan:1".into(), 202),
        ] {
            let exceptions: [String; 1] = [exception];
            let fallback = Some(HttpProxy { url: &shared, exceptions: &exceptions });
            let builder = http_client(Trust::System)
                .no_proxy()
                .resolve("nas.lan", ([127, 0, 0, 1], 0).into());
            let client =
                proxy::proxies(|_| None, fallback).into_iter().fold(builder, ClientBuilder::proxy);
            let request = client.build().unwrap().get(local.replace("127.0.0.1", "nas.lan"));
            assert_eq!(request.send().await.unwrap().status(), expected, "{exceptions:?}");
        }
    }

    #[tokio::test]
    async fn a_clock_that_is_behind_is_recognized() {
        let (url, certificate) = https_server(2100).await;
        let error = get(&url, vec![certificate]).await.unwrap_err();
        assert_eq!(certificate_valid_from(&error), Some(4_102_444_800), "{error:?}");
    }
}
