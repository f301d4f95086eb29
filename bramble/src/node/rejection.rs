//! Remembers across restarts that the cluster has rejected this node. A rejected master that is then cut off
//! looks like the survivor of a lost quorum, and its recovery would create a second leader.

use anyhow::{Context, Result};
use bramble_master::membership::bootstrap::identity_dir;
use bramble_net::CloseReason;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use tokio::sync::watch;

/// It is in the identity directory, so that `reset-identity` removes it.
fn marker(data_dir: &Path) -> PathBuf {
    identity_dir(data_dir).join("rejected")
}

pub(super) fn is_recorded(data_dir: &Path) -> bool {
    marker(data_dir).exists()
}

/// Waits for a rejection, and stores it.
pub(super) async fn record(data_dir: PathBuf, mut dismissal: watch::Receiver<Option<CloseReason>>) {
    if dismissal.wait_for(|reason| *reason == Some(CloseReason::Removed)).await.is_err() {
        return;
    }
    let write = move || bramble_storage::write_private(&marker(&data_dir), b"");
    if let Ok(Err(error)) = tokio::task::spawn_blocking(write).await {
        tracing::error!(%error, "failed to record that the cluster has rejected this node");
    }
}

/// For a master that has become the only one.
pub(super) fn forget(data_dir: &Path) -> Result<()> {
    let path = marker(data_dir);
    match std::fs::remove_file(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result.with_context(|| format!("failed to remove {}", path.display())),
    }
}
