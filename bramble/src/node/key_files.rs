//! Maintains backup copies of a node's identity files, and restores the files if they are corrupt.

use bramble_master::membership::bootstrap::{CA_FILE, TOKEN_FILE, identity_dir};
use bramble_net::{ClusterCa, Identity, JoinToken};
use bramble_storage::BackupCopy;
use std::path::Path;

const IDENTITY_FILES: [&str; 3] = ["identity/node.key", "identity/node.crt", "identity/ca.crt"];
/// Handled separately, because this file has no checksum or signature that would reveal corruption.
const NAME_FILE: &str = "identity/name";

/// Restores any file that fails to load from its backup copy.
pub fn repair(data_dir: &Path) {
    let spare_copy = |file: &str| BackupCopy::of(data_dir.join(file));
    if Identity::load(&identity_dir(data_dir)).is_err() {
        IDENTITY_FILES.iter().for_each(|file| spare_copy(file).restore());
    }
    if let Ok(Some(identity)) = Identity::load(&identity_dir(data_dir))
        && ClusterCa::load(&data_dir.join(CA_FILE), &identity.key).is_err()
    {
        spare_copy(CA_FILE).restore();
    }
    let token = std::fs::read_to_string(data_dir.join(TOKEN_FILE)).unwrap_or_default();
    if token.trim().parse::<JoinToken>().is_err() {
        spare_copy(TOKEN_FILE).restore();
    }
    spare_copy(NAME_FILE).repair();
}

/// Updates the backup copies. Call this after the files have loaded successfully.
pub fn save(data_dir: &Path) {
    for file in IDENTITY_FILES.into_iter().chain([CA_FILE, TOKEN_FILE, NAME_FILE]) {
        BackupCopy::of(data_dir.join(file)).save();
    }
}
