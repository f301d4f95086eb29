//! Backups: the identity, keys and state of a cluster in one file.
//!
//! A backup contains a snapshot of the replicated state, plus the keys that the state stores only
//! encrypted: the CA key, the join token and the data key. Another node can restore the cluster
//! from these. They are secrets, so the file is encrypted with a passphrase unless the user
//! explicitly opts out. A full backup adds images and volumes.

mod automatic;
mod error;
mod exec;
mod full;
mod item_restore;
pub mod offsite;
mod path_restore;
mod pause;
mod restore;
mod saved;
mod space;
mod survey;

pub use automatic::AutomaticBackups;
pub use error::FullBackupError;
pub use full::{Destination, FullBackup, loaded_images, record_saved};
pub use item_restore::{complete_restores, restore_target};
pub use path_restore::{PathRestore, inspect_path};
pub use restore::{Restored, restore};
pub use saved::SavedCluster;

use crate::consensus::{Consensus, ConsensusError, StateSnapshot};
use crate::membership::authority::{Authority, ClusterKeysError};
use crate::membership::bootstrap::BootstrapError;
use crate::vault::{Vault, VaultError};
use bramble_io::SealError;
use bramble_io::backup::{Backup, FileError, write};
use bramble_net::{CaError, IdentityError, TokenError};
use bramble_protocol::secret::Secret;
use std::sync::Arc;
use thiserror::Error;

#[derive(Debug, Error)]
pub enum BackupError {
    #[error(transparent)]
    File(#[from] FileError),
    #[error("failed to write the backup")]
    Write(#[source] std::io::Error),
    #[error("failed to read the backup")]
    Read(#[source] std::io::Error),
    #[error("cannot restore the backup: it contains no {0}")]
    Missing(&'static str),
    #[error("failed to access the cluster state")]
    State(#[from] ConsensusError),
    #[error("failed to read the cluster's data key")]
    DataKey(#[from] VaultError),
    #[error("failed to read the cluster's CA key or join token")]
    OwnKeys(#[from] ClusterKeysError),
    #[error("this node is not a master. Run `bramble backup create` on a master")]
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

/// Creates an unencrypted backup of the state.
pub type BackupSource = Arc<dyn Fn() -> Result<Vec<u8>, BackupError> + Send + Sync>;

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
        let (backup, snapshot) = self.parts()?;
        Ok(write(&Backup { snapshot: snapshot.encode()?, ..backup })?)
    }

    /// Returns a backup without its `snapshot`, and the state that belongs there.
    fn parts(&self) -> Result<(Backup, StateSnapshot), BackupError> {
        let snapshot = self.consensus.state_snapshot()?;
        let state = snapshot.state();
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
            snapshot: Vec::new(),
            contents: None,
        };
        Ok((backup, snapshot))
    }
}
