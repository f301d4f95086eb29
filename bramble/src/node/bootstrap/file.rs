//! Reads the bootstrap file and deletes it after use.

use crate::config::NodeConfig;
use anyhow::{Result, bail};
use bramble_core::model::NodeRole;
use bramble_net::{BootstrapFile, BootstrapFileError};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::Path;

/// Marker in the data directory: the bootstrap file was used but could not be deleted.
const USED_MARKER: &str = "founding-used";

/// Reads the bootstrap file for a node that is not a member yet. Returns `None` if no file is
/// configured, or if it is missing and a join token is set.
///
/// # Errors
/// The file is invalid or conflicts with other settings.
pub fn read(config: &NodeConfig, role: NodeRole) -> Result<Option<BootstrapFile>> {
    let Some(path) = &config.bootstrap_file else { return Ok(None) };
    let display_path = path.display();
    let file = match BootstrapFile::read(path) {
        Ok(file) => file,
        Err(error) if is_missing(&error) && config.token.is_some() => {
            tracing::info!(file = %display_path, "bootstrap file not found, joining with the token");
            return Ok(None);
        }
        Err(error) if is_missing(&error) => bail!(
            "bootstrap file {display_path} not found; it is deleted after use. If the cluster \
             exists, use --token with the output of `bramble token`. If the disk of its only \
             node was lost, use a copy of the file or create a new one with `bramble cluster \
             new`"
        ),
        Err(BootstrapFileError::Read { source, .. }) if is_forbidden(&source) => bail!(
            "cannot read bootstrap file {display_path}: permission denied. Run bramble as root or \
             chown the file"
        ),
        Err(error) => return Err(error.into()),
    };
    if role == NodeRole::Agent {
        bail!(
            "an agent cannot bootstrap a cluster. Pass {display_path} to `bramble up` or `bramble \
             master`, and start this node with --token"
        );
    }
    if config.token.as_ref().is_some_and(|token| !token.is_erased() && *token != file.token) {
        bail!(
            "the token does not match bootstrap file {display_path} (cluster \"{}\"). Use only one \
             of them; the token is enough to join an existing cluster",
            file.name
        );
    }
    Ok(Some(file))
}

fn is_missing(error: &BootstrapFileError) -> bool {
    matches!(error, BootstrapFileError::Read { source, .. } if source.kind() == ErrorKind::NotFound)
}

fn is_forbidden(source: &io::Error) -> bool {
    source.kind() == ErrorKind::PermissionDenied
}

/// Durably deletes the bootstrap file once the node is a member. If that fails, marks the file as
/// used. The file is harmless on this node, because a member never bootstraps.
pub fn consume(config: &NodeConfig, cluster_id: &str) {
    let Some(path) = &config.bootstrap_file else { return };
    let display_path = path.display();
    let file = match BootstrapFile::read(path) {
        Ok(file) => file,
        Err(error) if is_missing(&error) => return,
        Err(error) => {
            let error: &dyn std::error::Error = &error;
            tracing::warn!(error, "failed to read bootstrap file, not deleting it");
            return;
        }
    };
    if file.cluster_id != cluster_id {
        tracing::warn!(file = %display_path, cluster = %file.cluster_id, own = cluster_id,
            "bootstrap file belongs to another cluster, not deleting it");
        return;
    }
    let marker = config.data_dir.join(USED_MARKER);
    match remove(path) {
        Ok(()) => {
            let _ = std::fs::remove_file(&marker);
            tracing::info!(file = %display_path, "deleted used bootstrap file");
        }
        Err(error) if marker.exists() => {
            tracing::debug!(file = %display_path, %error, "used bootstrap file still exists");
        }
        Err(error) => {
            // If the marker cannot be written, the only effect is a repeated warning at the next
            // start.
            let _ = std::fs::write(
                &marker,
                format!("{display_path} has founded cluster {cluster_id}\n"),
            );
            tracing::warn!(file = %display_path, %error, "failed to delete used bootstrap file; this node now ignores it. Delete it \
                 manually: another node could use it to create a second cluster");
        }
    }
}

fn remove(path: &Path) -> io::Result<()> {
    std::fs::remove_file(path)?;
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    // A failed sync is harmless: if a power failure restores the file, it is deleted again.
    if let Err(error) = File::open(parent.unwrap_or(Path::new("."))).and_then(|d| d.sync_all()) {
        tracing::debug!(%error, "failed to sync deletion of bootstrap file");
    }
    Ok(())
}
