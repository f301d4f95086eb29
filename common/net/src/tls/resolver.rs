//! Selects the certificate that a master presents, so that a member that has missed a rotation can verify it.

use rand::seq::IteratorRandom;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Up to 0.3.0, every client sends this server name (SNI).
const DOMAIN: &str = "node.bramble.internal";
const DIGEST_BYTES: usize = 16;

/// Returns the server name of a client that trusts this CA. It appears in no certificate.
pub fn server_name(ca: Option<&[u8]>) -> String {
    ca.map_or(DOMAIN.into(), |ca| {
        format!("{}.{DOMAIN}", hex::encode(&Sha256::digest(ca)[..DIGEST_BYTES]))
    })
}

/// This node's certificates from CAs that have been replaced.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RetiredCertificates {
    /// Each certificate and its CA, in DER.
    pub chains: Vec<[Vec<u8>; 2]>,
    /// A client with this protocol that does not name its CA gets a random certificate, until a retry succeeds.
    pub guess_for: Option<&'static str>,
}

#[derive(Debug)]
pub(super) struct CertificateResolver {
    current: Arc<CertifiedKey>,
    retired: BTreeMap<String, Arc<CertifiedKey>>,
    guess_for: Option<&'static str>,
}

impl CertificateResolver {
    pub fn new(current: CertifiedKey, retired: &RetiredCertificates) -> Self {
        let entry = |chain: &[Vec<u8>; 2]| {
            let key = CertifiedKey::new(chain.clone().map(Into::into).into(), current.key.clone());
            (server_name(Some(&chain[1])), Arc::new(key))
        };
        Self {
            retired: retired.chains.iter().map(entry).collect(),
            guess_for: retired.guess_for,
            current: Arc::new(current),
        }
    }
}

impl ResolvesServerCert for CertificateResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let name = hello.server_name().unwrap_or_default();
        let offers = |protocol: &str| {
            hello.alpn().into_iter().flatten().any(|offered| offered == protocol.as_bytes())
        };
        if name == DOMAIN && self.guess_for.is_some_and(offers) {
            return self.retired.values().chain([&self.current]).choose(&mut rand::rng()).cloned();
        }
        Some(self.retired.get(name).unwrap_or(&self.current).clone())
    }
}
