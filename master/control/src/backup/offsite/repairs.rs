//! Finds the snapshots out of whose files `restic repair snapshots` has cut damaged parts. restic verifies and
//! restores them without an error.

use super::catalog::ResticSnapshot;
use super::session::Session;
use crate::backup::FullBackupError;
use serde::Deserialize;
use std::collections::BTreeSet;

/// A line of `restic ls --json`.
#[derive(Deserialize)]
struct Entry {
    #[serde(default)]
    size: u64,
}

/// Skips a backup whose snapshots are all derived, because listing each one of a copied repository takes minutes.
pub(super) async fn mark_truncated(
    session: &Session,
    snapshots: &mut [ResticSnapshot],
) -> Result<(), FullBackupError> {
    let originals = snapshots.iter().filter(|snapshot| snapshot.original.is_none());
    let backups: BTreeSet<String> =
        originals.filter_map(ResticSnapshot::backup).map(String::from).collect();
    for snapshot in snapshots {
        if snapshot.original.is_some() && snapshot.backup().is_some_and(|id| backups.contains(id)) {
            snapshot.has_lost_data = match listed_bytes(session, &snapshot.id).await {
                Ok(bytes) => snapshot.saved_bytes().is_none_or(|saved| bytes < saved),
                // One unreadable snapshot must not hide the others.
                Err(FullBackupError::Exited { .. }) => true,
                Err(error) => return Err(error),
            };
        }
    }
    Ok(())
}

async fn listed_bytes(session: &Session, snapshot: &str) -> Result<u64, FullBackupError> {
    let (_input, mut output) =
        session.spawn(&["ls", "--json", "--no-lock", "--", snapshot]).await?;
    let mut pending = Vec::new();
    let mut total = 0;
    while let Some(bytes) = output.next().await? {
        pending.extend(bytes);
        let Some(end) = pending.iter().rposition(|byte| *byte == b'\n') else { continue };
        for entry in serde_json::Deserializer::from_slice(&pending[..end]).into_iter::<Entry>() {
            total += entry?.size;
        }
        pending.drain(..end);
    }
    Ok(total)
}
