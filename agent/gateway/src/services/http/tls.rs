//! TLS termination with one certificate per host.

use bramble_net::{HostKeys, WebTlsError, certified_key, web_server};
use bramble_protocol::secret::Secret;
use rustls::ServerConfig;
use rustls::server::Acceptor;
use std::collections::BTreeMap;
use std::sync::Arc;

/// ALPN protocols, most preferred first.
const PROTOCOLS: [&[u8]; 2] = [b"h2", b"http/1.1"];

/// The TLS server configuration and its certificates.
pub(super) struct Tls {
    keys: Arc<HostKeys>,
    pub config: Arc<ServerConfig>,
}

impl Tls {
    pub fn new() -> Result<Tls, WebTlsError> {
        let keys = Arc::new(HostKeys::default());
        Ok(Tls { config: web_server(keys.clone(), &PROTOCOLS)?.into(), keys })
    }

    /// Replaces the certificates, keyed by host.
    pub fn set_certificates(&self, certificates: &BTreeMap<String, Secret>) {
        let mut keys = BTreeMap::new();
        for (host, pem) in certificates {
            match certified_key(pem.expose()) {
                Ok(key) => _ = keys.insert(host.clone(), Arc::new(key)),
                Err(error) => {
                    eprintln!("bramble gateway: failed to load the certificate for {host}: {error}")
                }
            }
        }
        self.keys.replace(keys);
    }
}

/// Returns the SNI host name, or `None` if the bytes are not a complete TLS ClientHello.
pub(super) fn sni_host(mut bytes: &[u8]) -> Option<String> {
    let mut acceptor = Acceptor::default();
    while !bytes.is_empty() {
        acceptor.read_tls(&mut bytes).ok()?;
    }
    let accepted = acceptor.accept().ok()??;
    accepted.client_hello().server_name().map(str::to_ascii_lowercase)
}
