//! Backups: the identity, keys and state of a cluster in one file.
//!
//! A backup contains a snapshot of the replicated state, plus the keys that the state stores only
//! encrypted: the CA key, the join token and the data key. Another node can restore the cluster
//! from these. They are secrets, so the file is encrypted with a passphrase unless the user
//! explicitly opts out. A backup contains no images, volumes or task logs.

mod automatic;
mod file;
mod restore;

pub use automatic::AutomaticBackups;
pub use file::{BACKUP_BYTES_MAX, Header, is_sealed, open, seal};
pub use restore::{Restored, restore};

use crate::consensus::{Consensus, ConsensusError, StateSnapshot};
use crate::membership::authority::{Authority, ClusterKeysError};
use crate::membership::bootstrap::BootstrapError;
use crate::vault::{Vault, VaultError};
use bramble_core::model::Time;
use bramble_host::SealError;
use bramble_net::{CaError, IdentityError, TokenError};
use bramble_protocol::codec::CodecError;
use bramble_protocol::secret::Secret;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use thiserror::Error;

#[derive(Debug, Error)]
pub enum BackupError {
    #[error("the file is not a bramble backup, or it is truncated")]
    NotABackup,
    #[error("backup format {0} is not supported: this version reads formats up to {known}. \
         Upgrade bramble",
        known = file::FORMAT)]
    Format(u32),
    #[error("the backup is damaged: checksum mismatch")]
    Damaged,
    #[error("the backup is encrypted. Provide its passphrase with --passphrase-file FILE")]
    Sealed,
    #[error("cannot decrypt the backup: wrong passphrase")]
    Passphrase(#[source] SealError),
    #[error("failed to encrypt the backup")]
    Seal(#[source] SealError),
    #[error("failed to encode the backup")]
    Encode(#[source] CodecError),
    #[error("failed to write the backup")]
    Write(#[source] bramble_host::DurableError),
    #[error("failed to read the backup")]
    Read(#[source] std::io::Error),
    #[error("failed to decode the backup")]
    Decode(#[source] CodecError),
    #[error("cannot restore the backup: it contains no {0}")]
    Missing(&'static str),
    #[error("failed to access the cluster state")]
    State(#[from] ConsensusError),
    #[error("failed to read the cluster's data key")]
    DataKey(#[from] VaultError),
    #[error("failed to read the cluster's CA key or join token")]
    OwnKeys(#[from] ClusterKeysError),
    #[error("this node is not a master. Run `bramble backup` on a master")]
    NoMaster,
    #[error("the cluster is not bootstrapped yet")]
    NotBootstrapped,
    #[error("the cluster's data key changed during the backup. Try again")]
    DataKeyChanged,
    #[error("failed to encrypt the data key for the new node")]
    Copy(#[source] SealError),
    #[error("invalid cluster CA in the backup")]
    Authority(#[from] CaError),
    #[error("invalid join token in the backup")]
    Token(#[from] TokenError),
    #[error("failed to create a key for this node")]
    Key(#[from] IdentityError),
    #[error("failed to write the node's keys")]
    Keys(#[from] BootstrapError),
}

/// The contents of a backup. The field names are part of the file format, and new fields must be
/// optional.
#[derive(Debug, Serialize, Deserialize)]
pub struct Backup {
    pub cluster_id: String,
    /// Cluster time at which the backup was created.
    #[serde(rename = "made_at")]
    pub created_at: Time,
    /// Index of the last log entry included in the backup.
    pub index: u64,
    /// The version of bramble that created the backup.
    pub bramble: String,
    /// A snapshot file in the format of [`crate::consensus`].
    #[serde(with = "octets")]
    pub snapshot: Vec<u8>,
    /// The CA's key (PKCS#8) and certificate (DER).
    #[serde(default)]
    #[serde(rename = "authority_key")]
    pub ca_key: Option<Secret>,
    #[serde(default, with = "octets")]
    #[serde(rename = "authority_certificate")]
    pub ca_certificate: Vec<u8>,
    #[serde(default)]
    pub join_token: Option<Secret>,
    /// The key that encrypts the secrets in the state; `None` if the cluster never had one.
    #[serde(default)]
    pub data_key: Option<Secret>,
}

/// Serializes bytes as one byte string.
mod octets {
    use serde::{Deserializer, Serializer};

    pub fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(bytes)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
        bramble_core::model::bytes(deserializer)
    }
}

/// Creates backups of this master's cluster.
pub struct Backups {
    pub consensus: Arc<Consensus>,
    pub vault: Arc<Vault>,
    pub ca: Arc<Authority>,
}

impl Backups {
    /// Returns an unencrypted backup of the current state.
    ///
    /// # Errors
    /// This master cannot decrypt the data key, or is shutting down.
    pub fn make(&self) -> Result<Vec<u8>, BackupError> {
        let snapshot = self.consensus.export_snapshot()?;
        let decoded = StateSnapshot::decode(&snapshot)?;
        let state = decoded.state();
        let cluster = state.cluster.as_ref().ok_or(BackupError::NotBootstrapped)?;
        let (ca, token) = (self.ca.ca()?, self.ca.token()?);
        let data_key = self.vault.share()?;
        let key_id = data_key.as_ref().map(|(id, _)| id);
        if key_id != state.data_key.as_ref().map(|stored| &stored.id) {
            return Err(BackupError::DataKeyChanged);
        }
        let backup = Backup {
            cluster_id: cluster.id.clone(),
            created_at: state.now,
            index: state.applied_index,
            bramble: env!("CARGO_PKG_VERSION").to_string(),
            ca_key: Some(ca.private_key()),
            ca_certificate: ca.certificate().to_vec(),
            join_token: Some(Secret::new(token.to_string().into_bytes())),
            data_key: data_key.map(|(_, key)| key),
            snapshot,
        };
        file::write(&backup)
    }
}

#[cfg(test)]
bramble_golden::encodings!(backup: Backup);
