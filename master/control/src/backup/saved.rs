//! Reads the state file of a full backup.

use crate::backup::FullBackupError;
use crate::consensus::StateSnapshot;
use crate::vault::open_secrets;
use bramble_core::model::State;
use bramble_io::backup;
use bramble_protocol::backup::BackupContents;
use bramble_protocol::secret::Secret;
use std::collections::BTreeMap;

/// A decoded full backup.
pub struct SavedCluster {
    pub cluster_id: String,
    pub ca_certificate: Vec<u8>,
    pub state: State,
    pub secrets: BTreeMap<String, Secret>,
    pub contents: BackupContents,
}

impl SavedCluster {
    /// Decodes an unencrypted file.
    pub fn decode(file: &[u8]) -> Result<Self, FullBackupError> {
        let backup = backup::open(file, None)?;
        let contents = backup.contents.ok_or(FullBackupError::OnlyState)?;
        let state = StateSnapshot::decode(&backup.snapshot)
            .map_err(|error| FullBackupError::Rejected(error.to_string()))?
            .state()
            .clone();
        let secrets = open_secrets(&state, backup.data_key.as_ref())?;
        Ok(Self {
            cluster_id: backup.cluster_id,
            ca_certificate: backup.ca_certificate,
            state,
            secrets,
            contents,
        })
    }
}
