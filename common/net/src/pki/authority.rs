//! The cluster CA, which certifies that a key belongs to a node of this cluster with a given role.
//!
//! The CA never sees a node's private key. Its certificates effectively never expire, because a
//! Raspberry Pi does not know the time at boot. To revoke a node, remove it from the cluster's
//! membership.

use super::certificate::{CertificateError, RESTRICTED_ROLE, cluster_id_of, role_text};
use super::identity::{IdentityError, NodeKey};
use bramble_core::model::{Node, NodeId, NodeRole, Sealed};
use bramble_io::SealError;
use bramble_protocol::codec::{CodecError, from_bytes, to_bytes};
use bramble_protocol::secret::Secret;
use bramble_storage::{DurableError, write_private};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, SubjectPublicKeyInfo, date_time_ymd,
};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use serde::{Deserialize, Serialize};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use thiserror::Error;

/// Validity period of every certificate. It includes `tls::VERIFY_AT_UNIX_S`.
const YEAR_FIRST: i32 = 1975;
const YEAR_LAST: i32 = 4096;
/// Common name of every CA; its organization is the cluster id.
const CA_NAME: &str = "bramble cluster authority";
/// Used in errors instead of a path when the key comes from the replicated state.
const IN_MEMORY: &str = "the cluster's state";
/// Derivation label of the key that encrypts the CA key.
const SEALING_PURPOSE: &str = "key of the cluster's authority";

#[derive(Debug, Error)]
pub enum CaError {
    #[error("failed to generate or load the CA key")]
    Key(#[source] IdentityError),
    #[error("failed to sign a certificate")]
    Sign(#[source] rcgen::Error),
    #[error("the public key ({bytes} bytes) is not an Ed25519 key (SPKI DER)")]
    PublicKey {
        bytes: usize,
        #[source]
        source: rcgen::Error,
    },
    #[error("failed to read {}", path.display())]
    Read {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("the CA file is corrupt")]
    Decode(#[source] CodecError),
    #[error("failed to encrypt the CA key")]
    Seal(#[source] SealError),
    #[error(
        "the CA key in {} was encrypted for another node. Restore the matching identity \
         directory",
        path.display()
    )]
    Open {
        path: PathBuf,
        #[source]
        source: SealError,
    },
    #[error("failed to encode the CA")]
    Encode(#[source] CodecError),
    #[error("failed to save the CA")]
    Save(#[source] DurableError),
    #[error("the CA certificate is invalid")]
    Certificate(#[source] CertificateError),
}

/// The cluster CA, including its private key.
#[derive(Clone)]
pub struct ClusterCa {
    key: NodeKey,
    certificate: Vec<u8>,
}

/// The CA file. The field names are part of the format.
#[derive(Serialize, Deserialize)]
struct StoredCa {
    /// The unencrypted key, as early versions wrote it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pkcs8: Vec<u8>,
    certificate: Vec<u8>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    sealed: Option<Sealed>,
}

impl ClusterCa {
    /// Creates a new CA for the cluster `cluster_id`.
    ///
    /// # Errors
    /// When the system provides no randomness or signing fails.
    pub fn generate(cluster_id: &str) -> Result<ClusterCa, CaError> {
        let key = NodeKey::generate().map_err(CaError::Key)?;
        let mut params = base_params();
        params.distinguished_name.push(DnType::CommonName, CA_NAME);
        params.distinguished_name.push(DnType::OrganizationName, cluster_id);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let pair = signing_pair(&key)?;
        let certificate = params.self_signed(&pair).map_err(CaError::Sign)?.der().to_vec();
        Ok(ClusterCa { key, certificate })
    }

    /// Returns the CA certificate (DER).
    pub fn certificate(&self) -> &[u8] {
        &self.certificate
    }

    /// Returns the ID of the cluster that this CA belongs to.
    ///
    /// # Errors
    /// When the certificate contains no cluster ID.
    pub fn cluster_id(&self) -> Result<String, CaError> {
        cluster_id_of(&self.certificate).map_err(CaError::Certificate)
    }

    /// Builds the CA from its key (PKCS #8) and certificate (DER).
    ///
    /// # Errors
    /// When either is invalid.
    pub fn from_parts(pkcs8: &Secret, certificate: Vec<u8>) -> Result<ClusterCa, CaError> {
        let key = NodeKey::from_stored(pkcs8.expose().to_vec(), Path::new(IN_MEMORY))
            .map_err(CaError::Key)?;
        cluster_id_of(&certificate).map_err(CaError::Certificate)?;
        Ok(ClusterCa { key, certificate })
    }

    /// Returns the CA's private key (PKCS #8). Callers must encrypt it before storing it.
    pub fn private_key(&self) -> Secret {
        Secret::new(self.key.pkcs8().to_vec())
    }

    /// Issues a node certificate (DER) for a public key (SPKI DER).
    ///
    /// # Errors
    /// When the public key is invalid, or signing fails.
    pub fn issue(
        &self,
        public_key_spki: &[u8],
        node_id: &NodeId,
        role: NodeRole,
    ) -> Result<Vec<u8>, CaError> {
        self.sign(public_key_spki, node_id, role_text(role))
    }

    /// Like [`ClusterCa::issue`], for a member that may be a restricted agent.
    pub fn issue_to(&self, node: &Node, is_restricted: bool) -> Result<Vec<u8>, CaError> {
        self.sign(
            &node.public_key,
            &node.id,
            if is_restricted { RESTRICTED_ROLE } else { role_text(node.role) },
        )
    }

    fn sign(
        &self,
        public_key_spki: &[u8],
        node_id: &NodeId,
        role: &str,
    ) -> Result<Vec<u8>, CaError> {
        let subject_key = SubjectPublicKeyInfo::from_der(public_key_spki)
            .map_err(|source| CaError::PublicKey { bytes: public_key_spki.len(), source })?;
        let mut params = base_params();
        params.distinguished_name.push(DnType::CommonName, node_id.as_str());
        params.distinguished_name.push(DnType::OrganizationalUnitName, role);
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let pair = signing_pair(&self.key)?;
        let ca_der = CertificateDer::from(self.certificate.as_slice());
        let issuer = Issuer::from_ca_cert_der(&ca_der, pair).map_err(CaError::Sign)?;
        let issued = params.signed_by(&subject_key, &issuer).map_err(CaError::Sign)?;
        Ok(issued.der().to_vec())
    }

    /// Writes the key and certificate to one file with mode 0600. The key is encrypted for this
    /// node.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn save(&self, path: &Path, node: &NodeKey) -> Result<(), CaError> {
        let sealing = node.sealing_key(SEALING_PURPOSE);
        let sealed = sealing.seal(&[], self.key.pkcs8()).map_err(CaError::Seal)?;
        let stored = StoredCa {
            pkcs8: Vec::new(),
            certificate: self.certificate.clone(),
            sealed: Some(sealed),
        };
        let bytes = to_bytes(&stored).map_err(CaError::Encode)?;
        write_private(path, &bytes).map_err(CaError::Save)
    }

    /// Reads a file written by [`ClusterCa::save`]. An unencrypted key is encrypted and saved
    /// again.
    ///
    /// # Errors
    /// When the file is missing or corrupt, or was encrypted for another node.
    pub fn load(path: &Path, node: &NodeKey) -> Result<ClusterCa, CaError> {
        let bytes =
            fs::read(path).map_err(|source| CaError::Read { path: path.to_path_buf(), source })?;
        let stored: StoredCa = from_bytes(&bytes).map_err(CaError::Decode)?;
        let pkcs8 = match &stored.sealed {
            Some(sealed) => {
                let opened = node.sealing_key(SEALING_PURPOSE).open(&[], sealed);
                let failed = |source| CaError::Open { path: path.to_path_buf(), source };
                opened.map_err(failed)?.expose().to_vec()
            }
            None => stored.pkcs8,
        };
        let key = NodeKey::from_stored(pkcs8, path).map_err(CaError::Key)?;
        cluster_id_of(&stored.certificate).map_err(CaError::Certificate)?;
        let ca = ClusterCa { key, certificate: stored.certificate };
        if stored.sealed.is_none() {
            ca.save(path, node)?;
        }
        Ok(ca)
    }
}

fn base_params() -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.not_before = date_time_ymd(YEAR_FIRST, 1, 1);
    params.not_after = date_time_ymd(YEAR_LAST, 1, 1);
    params
}

fn signing_pair(key: &NodeKey) -> Result<KeyPair, CaError> {
    let der = PrivatePkcs8KeyDer::from(key.pkcs8());
    KeyPair::from_pkcs8_der_and_sign_algo(&der, &rcgen::PKCS_ED25519).map_err(CaError::Sign)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pki::certificate::peer_of;

    #[test]
    fn certificates_contain_node_id_and_role() {
        let ca = ClusterCa::generate("3f1c").expect("generates");
        assert_eq!(ca.cluster_id().expect("a cluster ID"), "3f1c");
        let key = NodeKey::generate().expect("a key");
        for role in [NodeRole::Full, NodeRole::Master, NodeRole::Agent] {
            let der = ca.issue(key.public_key(), &key.node_id(), role).expect("issues");
            let peer = peer_of(&der).expect("reads");
            assert_eq!((peer.node_id, peer.role), (key.node_id(), role));
        }
        let other_id = NodeKey::generate().expect("a key").node_id();
        let der = ca.issue(key.public_key(), &other_id, NodeRole::Full).expect("issues");
        let peer = peer_of(&der);
        assert!(matches!(peer, Err(CertificateError::NameIsNotKey { .. })), "{peer:?}");
        let result = ca.issue(b"junk", &other_id, NodeRole::Full);
        assert!(matches!(result, Err(CaError::PublicKey { bytes: 4, .. })), "{result:?}");
    }

    #[test]
    fn a_ca_round_trips_through_its_file() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("ca");
        let ca = ClusterCa::generate("c1").expect("generates");
        let node = NodeKey::generate().expect("a key");
        ca.save(&path, &node).expect("saves");
        let holds_key = || {
            let bytes = fs::read(&path).expect("reads");
            // Early versions stored the key as a list of numbers.
            let plaintext = to_bytes(&ca.key.pkcs8().to_vec()).expect("encodes");
            bytes.windows(plaintext.len()).any(|part| part == plaintext)
        };
        assert!(!holds_key());
        let other_key = NodeKey::generate().expect("a key");
        let result = ClusterCa::load(&path, &other_key);
        assert!(matches!(result, Err(CaError::Open { .. })));
        let early = StoredCa {
            pkcs8: ca.key.pkcs8().to_vec(),
            certificate: ca.certificate.clone(),
            sealed: None,
        };
        fs::write(&path, to_bytes(&early).expect("encodes")).expect("writes");
        assert!(holds_key());
        ClusterCa::load(&path, &node).expect("loads an unencrypted key");
        assert!(!holds_key(), "loading encrypts the key");
        let loaded = ClusterCa::load(&path, &node).expect("loads");
        assert_eq!(loaded.certificate(), ca.certificate());
        let key = NodeKey::generate().expect("a key");
        let id = key.node_id();
        let der = loaded.issue(key.public_key(), &id, NodeRole::Agent).expect("issues");
        crate::tls::verify_issued(&der, ca.certificate()).expect("issued by the same CA");
        fs::write(&path, b"junk").expect("writes");
        assert!(matches!(ClusterCa::load(&path, &node), Err(CaError::Decode(_))));
    }
}

#[cfg(test)]
bramble_golden::encodings!(stored_ca: StoredCa);
