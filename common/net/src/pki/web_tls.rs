//! TLS for HTTPS: server configurations.

use bramble_io::FastCipher;
use parking_lot::RwLock;
use rustls::ServerConfig;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use std::collections::BTreeMap;
use std::sync::Arc;
use thiserror::Error;

#[derive(Debug, Error)]
pub enum WebTlsError {
    #[error("invalid PEM: {0}")]
    Pem(#[from] rustls::pki_types::pem::Error),
    #[error("no certificate")]
    Empty,
    #[error("{0}")]
    Key(#[from] rustls::Error),
}

/// Parses the certificate chain and private key from a PEM text.
///
/// # Errors
/// When either is missing or invalid, or they do not match.
pub fn certified_key(pem: &[u8]) -> Result<CertifiedKey, WebTlsError> {
    let chain = CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>()?;
    if chain.is_empty() {
        return Err(WebTlsError::Empty);
    }
    let key = any_supported_type(&PrivateKeyDer::from_pem_slice(pem)?)?;
    let certified = CertifiedKey::new(chain, key);
    certified.keys_match()?;
    Ok(certified)
}

/// Returns a server configuration with these ALPN protocols, most preferred first.
///
/// # Errors
/// When the built-in crypto provider does not support the default TLS versions.
pub fn web_server(
    keys: Arc<dyn ResolvesServerCert>,
    protocols: &[&[u8]],
) -> Result<ServerConfig, WebTlsError> {
    web_server_for(FastCipher::of_host(), keys, protocols)
}

fn web_server_for(
    cipher: FastCipher,
    keys: Arc<dyn ResolvesServerCert>,
    protocols: &[&[u8]],
) -> Result<ServerConfig, WebTlsError> {
    let config = ServerConfig::builder_with_provider(cipher.provider())
        .with_safe_default_protocol_versions()?
        .with_no_client_auth();
    let mut config = config.with_cert_resolver(keys);
    config.ignore_client_order = cipher.overrides_clients();
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
    Ok(config)
}

/// Returns an HTTP/1 server configuration with the certificate and key from a PEM text.
///
/// # Errors
/// See [`certified_key`].
pub fn web_server_with(pem: &[u8]) -> Result<Arc<ServerConfig>, WebTlsError> {
    web_server_by_host([("", pem)])
}

/// Like [`web_server_with`], with a certificate for each host. The empty host is the default.
///
/// # Errors
/// See [`certified_key`].
pub fn web_server_by_host<'a>(
    certificates: impl IntoIterator<Item = (&'a str, &'a [u8])>,
) -> Result<Arc<ServerConfig>, WebTlsError> {
    let keys = certificates
        .into_iter()
        .map(|(host, pem)| Ok((host.into(), Arc::new(certified_key(pem)?))));
    let keys = HostKeys(RwLock::new(keys.collect::<Result<_, WebTlsError>>()?));
    Ok(Arc::new(web_server(Arc::new(keys), &[b"http/1.1"])?))
}

/// Certificates by host, which may be a wildcard.
#[derive(Debug, Default)]
pub struct HostKeys(RwLock<BTreeMap<String, Arc<CertifiedKey>>>);

impl HostKeys {
    pub fn replace(&self, keys: BTreeMap<String, Arc<CertifiedKey>>) {
        *self.0.write() = keys;
    }
}

impl ResolvesServerCert for HostKeys {
    /// Prefers the host's own certificate to that of its wildcard. Falls back to the first
    /// certificate if the client sends no SNI or an unknown host, since the client may accept it.
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let keys = self.0.read();
        let by_sni = hello.server_name().and_then(|host| {
            let host = host.trim_end_matches('.').to_ascii_lowercase();
            keys.get(&host).or_else(|| keys.get(&format!("*.{}", host.split_once('.')?.1)))
        });
        by_sni.or_else(|| keys.values().next()).cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use FastCipher::{Aes, ChaCha20};
    use bramble_io::AnyCertificate;
    use rustls::version::{TLS12, TLS13};
    use tokio_rustls::{TlsAcceptor, TlsConnector};

    #[tokio::test]
    async fn chacha20_is_used_if_either_end_lacks_aes() {
        let issued = rcgen::generate_simple_self_signed(["a.test".into()]).unwrap();
        let pem = issued.cert.pem() + &issued.signing_key.serialize_pem();
        let keys = web_server_with(pem.as_bytes()).unwrap().cert_resolver.clone();
        for version in [&TLS12, &TLS13] {
            for (client, server) in [(Aes, Aes), (Aes, ChaCha20), (ChaCha20, Aes)] {
                let config = rustls::ClientConfig::builder_with_provider(client.provider())
                    .with_protocol_versions(&[version])
                    .unwrap()
                    .dangerous()
                    .with_custom_certificate_verifier(Arc::new(AnyCertificate(client.provider())))
                    .with_no_client_auth();
                let acceptor =
                    TlsAcceptor::from(Arc::new(web_server_for(server, keys.clone(), &[]).unwrap()));
                let (near, far) = tokio::io::duplex(1 << 16);
                let connect = TlsConnector::from(Arc::new(config))
                    .connect("a.test".try_into().unwrap(), near);
                let (stream, _) = tokio::try_join!(connect, acceptor.accept(far)).unwrap();
                let suite = format!("{:?}", stream.get_ref().1.negotiated_cipher_suite());
                assert_eq!(suite.contains("CHACHA20"), client != server, "{suite}");
            }
        }
    }
}
