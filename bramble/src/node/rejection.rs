//! Remembers across restarts that the cluster has rejected this node. A rejected master that is then cut off
//! could otherwise be recovered or elected, and become a second leader.

use anyhow::{Context, Result};
use bramble_master::membership::bootstrap::identity_dir;
use bramble_net::{CloseReason, Endpoint};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// It is in the identity directory, so that `reset-identity` removes it.
fn marker(data_dir: &Path) -> PathBuf {
    identity_dir(data_dir).join("rejected")
}

/// Restores a rejection. From then on, it stores whether this node is rejected.
pub(super) fn remember(data_dir: &Path, endpoint: &Endpoint) {
    if marker(data_dir).exists() {
        endpoint.set_dismissal(Some(CloseReason::Removed));
    }
    let (data_dir, mut dismissal) = (data_dir.to_path_buf(), endpoint.dismissal());
    tokio::spawn(async move {
        while dismissal.changed().await.is_ok() {
            let (data_dir, reason) = (data_dir.clone(), *dismissal.borrow_and_update());
            let store = move || match reason {
                Some(CloseReason::Removed) => {
                    Ok(bramble_storage::write_private(&marker(&data_dir), b"")?)
                }
                Some(CloseReason::Cloned) | None => forget(&data_dir),
            };
            if let Ok(Err(error)) = tokio::task::spawn_blocking(store).await {
                tracing::error!(%error, "failed to store whether the cluster has rejected this node");
            }
        }
    });
}

/// For a node that a leader has accepted again, or a master that has become the only one.
pub(super) fn forget(data_dir: &Path) -> Result<()> {
    let path = marker(data_dir);
    match std::fs::remove_file(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result.with_context(|| format!("failed to remove {}", path.display())),
    }
}
