//! A node's key, and the identity that it receives when it joins a cluster.
//!
//! The key is created once, never leaves its file (mode 0600) and is never replaced by this module.
//! An unreadable file is an error, because a new key would mean a new node.

use super::certificate::{CertificateError, peer_of};
use crate::tls::{TlsError, verify_issued};
use bramble_core::model::NodeId;
use bramble_io::SealingKey;
use bramble_protocol::codec::{CodecError, from_bytes, to_bytes};
use bramble_storage::{DurableError, write_private};
use ring::rand::SystemRandom;
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::fmt;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use thiserror::Error;

/// File names in an identity's directory.
const KEY_FILE: &str = "node.key";
const CERTIFICATE_FILE: &str = "node.crt";
const CA_FILE: &str = "ca.crt";
/// Journal file that holds a renewed certificate and its CA until both files have been replaced.
const RENEWED_FILE: &str = "renewed";
/// DER prefix of every Ed25519 SubjectPublicKeyInfo (RFC 8410); 32 key bytes follow.
const SPKI_PREFIX: [u8; 12] =
    [0x30, 0x2a, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x03, 0x21, 0x00];
/// Bytes of a raw Ed25519 public key.
const KEY_BYTES: usize = 32;
/// Separates keys derived from a node's key from all other uses of that key.
const NODE_KEY_SALT: &[u8] = b"bramble sealing by node key, 1";

#[derive(Debug, Error)]
pub enum IdentityError {
    #[error("failed to read {}", path.display())]
    Read {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("failed to save the node's identity")]
    Save(#[source] DurableError),
    #[error("failed to set mode 0600 on {}", path.display())]
    Protect {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("failed to generate a key: the system's random number generator is unavailable")]
    Generate,
    #[error("{} does not contain an Ed25519 key (PKCS#8): {reason}", path.display())]
    NotAKey { path: PathBuf, reason: ring::error::KeyRejected },
    #[error("the node's certificate is invalid")]
    Certificate(#[source] CertificateError),
    #[error("the certificate is for node {certified}, but the key belongs to node {own}")]
    OtherKey { certified: NodeId, own: NodeId },
    #[error("the certificate was not issued by the cluster's CA")]
    NotIssued(#[source] TlsError),
    #[error("failed to encode the renewed certificate")]
    Encode(#[source] CodecError),
}

/// Returns the node ID for a public key: the lowercase hex SHA-256 of its SPKI DER.
pub fn node_id_of(public_key_spki: &[u8]) -> NodeId {
    NodeId::new(hex::encode(Sha256::digest(public_key_spki)))
}

/// Verifies an Ed25519 signature with a public key in SPKI DER.
pub(crate) fn verify_signature(public_key_spki: &[u8], message: &[u8], signature: &[u8]) -> bool {
    match public_key_spki.strip_prefix(&SPKI_PREFIX) {
        Some(raw) if raw.len() == KEY_BYTES => {
            UnparsedPublicKey::new(&ED25519, raw).verify(message, signature).is_ok()
        }
        _ => false,
    }
}

/// A node's Ed25519 key pair.
#[derive(Clone)]
pub struct NodeKey {
    pkcs8: Arc<[u8]>,
    pair: Arc<Ed25519KeyPair>,
    spki: Vec<u8>,
    node_id: NodeId,
}

impl NodeKey {
    /// Returns the secret seed with which this node, and no other, can reset the links of its
    /// previous processes. See [`super::EndpointOptions::link_seed`].
    pub fn link_seed(&self) -> [u8; 32] {
        Sha256::new()
            .chain_update(b"links of a former life")
            .chain_update(&self.pkcs8)
            .finalize()
            .into()
    }

    /// Derives this node's encryption key for one purpose. It depends only on the private key and
    /// is not stored.
    pub fn sealing_key(&self, purpose: &'static str) -> SealingKey {
        SealingKey::derive(self.pkcs8(), NODE_KEY_SALT, purpose)
    }

    /// Derives the node's WireGuard key pair, as private and public key.
    pub fn wireguard_keys(&self) -> ([u8; 32], [u8; 32]) {
        use ring::hkdf::{HKDF_SHA256, Salt};
        let mut private = [0; 32];
        let derived = Salt::new(HKDF_SHA256, NODE_KEY_SALT).extract(self.pkcs8());
        let filled = derived
            .expand(&[b"wireguard"], HKDF_SHA256)
            .and_then(|output| output.fill(&mut private));
        filled.expect("SHA-256 yields 32 bytes");
        (private, x25519_dalek::x25519(private, x25519_dalek::X25519_BASEPOINT_BYTES))
    }

    /// Reads the key at `path`, or generates and saves one if the file does not exist.
    ///
    /// # Errors
    /// When the file is unreadable, contains no key, or cannot be written. An existing file is
    /// never replaced.
    pub fn load_or_create(path: &Path) -> Result<NodeKey, IdentityError> {
        match fs::read(path) {
            Ok(pkcs8) => {
                restrict_permissions(path)?;
                NodeKey::from_pkcs8(pkcs8)
                    .map_err(|reason| IdentityError::NotAKey { path: path.to_path_buf(), reason })
            }
            Err(e) if e.kind() == io::ErrorKind::NotFound => {
                let key = NodeKey::generate()?;
                write_private(path, &key.pkcs8).map_err(IdentityError::Save)?;
                Ok(key)
            }
            Err(source) => Err(IdentityError::Read { path: path.to_path_buf(), source }),
        }
    }

    /// Generates a key without saving it.
    ///
    /// # Errors
    /// When the system provides no randomness.
    pub fn generate() -> Result<NodeKey, IdentityError> {
        let document = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new())
            .map_err(|_| IdentityError::Generate)?;
        NodeKey::from_pkcs8(document.as_ref().to_vec()).map_err(|_| IdentityError::Generate)
    }

    fn from_pkcs8(pkcs8: Vec<u8>) -> Result<NodeKey, ring::error::KeyRejected> {
        let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(&pkcs8)?;
        let mut spki = SPKI_PREFIX.to_vec();
        spki.extend_from_slice(pair.public_key().as_ref());
        let node_id = node_id_of(&spki);
        Ok(NodeKey { pkcs8: pkcs8.into(), pair: Arc::new(pair), spki, node_id })
    }

    /// Returns the node ID for this key.
    pub fn node_id(&self) -> NodeId {
        self.node_id.clone()
    }

    /// Returns the public key (SPKI DER).
    pub fn public_key(&self) -> &[u8] {
        &self.spki
    }

    /// Signs a message (Ed25519, 64 bytes).
    pub fn sign(&self, message: &[u8]) -> Vec<u8> {
        self.pair.sign(message).as_ref().to_vec()
    }

    /// Returns the private key. Use it only for the TLS configuration, the CA file and key
    /// derivation.
    pub(crate) fn pkcs8(&self) -> &[u8] {
        &self.pkcs8
    }

    pub(crate) fn from_stored(pkcs8: Vec<u8>, path: &Path) -> Result<NodeKey, IdentityError> {
        NodeKey::from_pkcs8(pkcs8)
            .map_err(|reason| IdentityError::NotAKey { path: path.to_path_buf(), reason })
    }
}

impl fmt::Debug for NodeKey {
    /// Shows only the node ID, so that the private key never reaches a log.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeKey").field("node_id", &self.node_id).finish_non_exhaustive()
    }
}

/// Resets the key file's mode to 0600 if other users have access. This is not an error, because the
/// file may have been restored that way from a backup.
fn restrict_permissions(path: &Path) -> Result<(), IdentityError> {
    let mode = fs::metadata(path)
        .map_err(|source| IdentityError::Read { path: path.to_path_buf(), source })?
        .mode();
    if mode & 0o077 != 0 {
        tracing::warn!(path = %path.display(), mode, "key file was accessible to other users, restricting its permissions");
        fs::set_permissions(path, Permissions::from_mode(0o600))
            .map_err(|source| IdentityError::Protect { path: path.to_path_buf(), source })?;
    }
    Ok(())
}

/// The key and certificates with which a cluster member authenticates.
#[derive(Clone, Debug)]
pub struct Identity {
    pub key: NodeKey,
    /// This node's certificate, DER.
    pub certificate: Vec<u8>,
    /// The cluster's CA certificate, DER.
    pub ca: Vec<u8>,
}

impl Identity {
    /// Returns the path of the node's key in an identity directory, for
    /// [`NodeKey::load_or_create`].
    pub fn key_path(directory: &Path) -> PathBuf {
        directory.join(KEY_FILE)
    }

    /// Builds an identity after checking that its parts match.
    ///
    /// # Errors
    /// When the certificate is for another key or was not issued by this CA.
    pub fn new(key: NodeKey, certificate: Vec<u8>, ca: Vec<u8>) -> Result<Identity, IdentityError> {
        let certified = peer_of(&certificate).map_err(IdentityError::Certificate)?.node_id;
        if certified != key.node_id() {
            return Err(IdentityError::OtherKey { certified, own: key.node_id() });
        }
        verify_issued(&certificate, &ca).map_err(IdentityError::NotIssued)?;
        Ok(Identity { key, certificate, ca })
    }

    /// Writes the key and both certificates to `directory`. The node certificate is written last,
    /// so its presence means that the identity is complete.
    ///
    /// # Errors
    /// When a file cannot be written.
    pub fn save(&self, directory: &Path) -> Result<(), IdentityError> {
        let parts: [(&str, &[u8]); 3] = [
            (KEY_FILE, self.key.pkcs8()),
            (CA_FILE, &self.ca),
            (CERTIFICATE_FILE, &self.certificate),
        ];
        for (name, bytes) in parts {
            write_private(&directory.join(name), bytes).map_err(IdentityError::Save)?;
        }
        Ok(())
    }

    /// Atomically replaces the identity in `directory`: after a crash, either the old or the new
    /// one is loaded.
    ///
    /// # Errors
    /// When a file cannot be written.
    pub fn replace(&self, directory: &Path) -> Result<(), IdentityError> {
        let renewal = PendingRenewal { certificate: self.certificate.clone(), ca: self.ca.clone() };
        let bytes = to_bytes(&renewal).map_err(IdentityError::Encode)?;
        let path = directory.join(RENEWED_FILE);
        write_private(&path, &bytes).map_err(IdentityError::Save)?;
        self.save(directory)?;
        fs::remove_file(&path).map_err(|source| IdentityError::Read { path, source })
    }

    /// Reads the identity in `directory`. Returns `None` until the node has joined a cluster.
    ///
    /// # Errors
    /// When a part is unreadable or the parts do not match.
    pub fn load(directory: &Path) -> Result<Option<Identity>, IdentityError> {
        let Some(certificate) = read_part(&directory.join(CERTIFICATE_FILE))? else {
            return Ok(None);
        };
        let missing = |path: PathBuf| IdentityError::Read {
            path,
            source: io::Error::from(io::ErrorKind::NotFound),
        };
        let ca_path = directory.join(CA_FILE);
        let ca = read_part(&ca_path)?.ok_or_else(|| missing(ca_path))?;
        let key_path = Identity::key_path(directory);
        let pkcs8 = read_part(&key_path)?.ok_or_else(|| missing(key_path.clone()))?;
        restrict_permissions(&key_path)?;
        let key = NodeKey::from_stored(pkcs8, &key_path)?;
        let renewed = read_part(&directory.join(RENEWED_FILE))?;
        match renewed.and_then(|bytes| from_bytes::<PendingRenewal>(&bytes).ok()) {
            // A crash interrupted the replacement, so complete it.
            Some(PendingRenewal { certificate, ca }) => {
                let identity = Identity::new(key, certificate, ca)?;
                identity.replace(directory)?;
                Ok(Some(identity))
            }
            None => Identity::new(key, certificate, ca).map(Some),
        }
    }
}

/// A certificate and its issuing CA in one file, because two files cannot be replaced atomically.
#[derive(Serialize, Deserialize)]
struct PendingRenewal {
    certificate: Vec<u8>,
    ca: Vec<u8>,
}

fn read_part(path: &Path) -> Result<Option<Vec<u8>>, IdentityError> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(IdentityError::Read { path: path.to_path_buf(), source }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pki::authority::ClusterCa;
    use bramble_core::model::NodeRole;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).expect("exists").mode() & 0o777
    }

    #[test]
    fn an_interrupted_renewal_is_completed() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let (old, new) = (
            ClusterCa::generate("c").expect("generates"),
            ClusterCa::generate("c").expect("generates"),
        );
        let key = NodeKey::generate().expect("a key");
        identity(&key, &old).save(dir.path()).expect("saves");
        let renewed = identity(&key, &new);
        renewed.replace(dir.path()).expect("replaces");
        let load = || Identity::load(dir.path()).expect("reads").expect("exists");
        assert_eq!(load().ca, new.certificate());
        // Simulate a crash after the CA file was written but before the certificate file was.
        let renewal =
            PendingRenewal { certificate: renewed.certificate.clone(), ca: renewed.ca.clone() };
        let pending_path = dir.path().join(RENEWED_FILE);
        fs::write(&pending_path, to_bytes(&renewal).expect("encodes")).expect("writes");
        fs::write(dir.path().join(CERTIFICATE_FILE), identity(&key, &old).certificate)
            .expect("writes");
        assert_eq!(load().certificate, renewed.certificate);
        assert!(!pending_path.exists());
    }

    fn identity(key: &NodeKey, ca: &ClusterCa) -> Identity {
        let certificate =
            ca.issue(key.public_key(), &key.node_id(), NodeRole::Full).expect("issues");
        Identity::new(key.clone(), certificate, ca.certificate().to_vec())
            .expect("a valid identity")
    }

    #[test]
    fn a_key_is_generated_once_and_stays_private() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("deep/node.key");
        let generated = NodeKey::load_or_create(&path).expect("creates");
        assert_eq!(mode(&path), 0o600);
        fs::set_permissions(&path, Permissions::from_mode(0o644)).expect("sets");
        let loaded = NodeKey::load_or_create(&path).expect("loads");
        assert_eq!(loaded.node_id(), generated.node_id());
        assert_eq!(mode(&path), 0o600);
        assert_eq!(generated.node_id().as_str().len(), 64);
        assert_eq!(generated.public_key().len(), SPKI_PREFIX.len() + KEY_BYTES);
        assert_eq!(generated.node_id(), node_id_of(generated.public_key()));
        let entries: Vec<_> =
            fs::read_dir(path.parent().expect("a parent")).expect("reads").collect();
        assert_eq!(entries.len(), 1, "{entries:?}");
    }

    #[test]
    fn a_corrupt_key_is_never_replaced() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("node.key");
        for damaged in [&b""[..], b"not a key"] {
            fs::write(&path, damaged).expect("writes");
            let loaded = NodeKey::load_or_create(&path);
            assert!(matches!(loaded, Err(IdentityError::NotAKey { .. })), "{loaded:?}");
            assert_eq!(fs::read(&path).expect("reads"), damaged);
        }
    }

    #[test]
    fn signatures_verify_only_with_their_key_and_message() {
        let (key, other_key) =
            (NodeKey::generate().expect("a key"), NodeKey::generate().expect("a key"));
        let signature = key.sign(b"text");
        assert!(verify_signature(key.public_key(), b"text", &signature));
        assert!(!verify_signature(key.public_key(), b"test", &signature));
        assert!(!verify_signature(other_key.public_key(), b"text", &signature));
        assert!(!verify_signature(&key.public_key()[1..], b"text", &signature));
        assert!(!verify_signature(b"", b"text", &signature));
    }

    #[test]
    fn an_identity_is_complete_or_absent() {
        let directory = tempfile::tempdir().expect("a directory");
        let key = NodeKey::load_or_create(&Identity::key_path(directory.path())).expect("creates");
        assert!(Identity::load(directory.path()).expect("loads").is_none());
        let ca = ClusterCa::generate("c1").expect("generates");
        identity(&key, &ca).save(directory.path()).expect("saves");
        let loaded = Identity::load(directory.path()).expect("loads").expect("exists");
        assert_eq!(loaded.key.node_id(), key.node_id());
        assert_eq!(loaded.ca, ca.certificate());
        for name in [KEY_FILE, CERTIFICATE_FILE, CA_FILE] {
            assert_eq!(mode(&directory.path().join(name)), 0o600, "{name}");
        }
        fs::remove_file(directory.path().join(CA_FILE)).expect("removes");
        let loaded = Identity::load(directory.path());
        assert!(matches!(loaded, Err(IdentityError::Read { .. })), "{loaded:?}");
    }

    #[test]
    fn mismatched_parts_are_rejected() {
        let (key, other_key) =
            (NodeKey::generate().expect("a key"), NodeKey::generate().expect("a key"));
        let (ca, foreign_ca) =
            (ClusterCa::generate("c1").expect("ca"), ClusterCa::generate("c1").expect("ca"));
        let valid = identity(&key, &ca);
        let result = Identity::new(other_key, valid.certificate.clone(), valid.ca.clone());
        assert!(matches!(result, Err(IdentityError::OtherKey { .. })), "{result:?}");
        let foreign_ca = foreign_ca.certificate().to_vec();
        let result = Identity::new(key.clone(), valid.certificate.clone(), foreign_ca);
        assert!(matches!(result, Err(IdentityError::NotIssued(_))), "{result:?}");
        let result = Identity::new(key, b"junk".to_vec(), valid.ca);
        assert!(matches!(result, Err(IdentityError::Certificate(_))), "{result:?}");
    }

    #[test]
    fn a_node_has_one_key_for_each_purpose() {
        let (node, other) = (NodeKey::generate().expect("key"), NodeKey::generate().expect("key"));
        let sealed = node.sealing_key("a").seal(&[], b"x").expect("seals");
        assert_eq!(node.sealing_key("a").open(&[], &sealed).expect("opens").expose(), b"x");
        assert!(node.sealing_key("b").open(&[], &sealed).is_err());
        assert!(other.sealing_key("a").open(&[], &sealed).is_err());
    }
}
