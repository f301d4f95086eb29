//! Reads backups from a restic repository.

use super::session::Session;
use super::{COMPLETE, ID_TAG};
use crate::backup::FullBackupError;
use crate::leader::{Directory, Leader};
use bramble_core::model::{Repository, Snapshot};
use bramble_protocol::backup::{BackupItem, StoredBackup};
use serde::Deserialize;
use std::time::Duration;

/// How long restic may take to open a repository, and for a command that reads or rewrites its data.
pub(super) const OPEN_TIMEOUT: Duration = Duration::from_secs(60);
pub(super) const DATA_TIMEOUT: Duration = Duration::from_secs(48 * 60 * 60);
const LIST_TIMEOUT: Duration = Duration::from_secs(10 * 60);

/// An element of the output of `restic snapshots --json`.
#[derive(Deserialize)]
pub(super) struct ResticSnapshot {
    pub id: String,
    hostname: String,
    #[serde(default)]
    tags: Vec<String>,
}

impl ResticSnapshot {
    /// Returns the ID of the backup to which the snapshot belongs, unless something else made it.
    pub fn backup(&self) -> Option<&str> {
        self.tags.iter().find_map(|tag| tag.strip_prefix(ID_TAG))
    }

    pub fn is_complete(&self) -> bool {
        self.tags.iter().any(|tag| tag == COMPLETE)
    }
}

pub(super) async fn check_access(session: &Session) -> Result<(), FullBackupError> {
    let opened = session.run(&["cat", "config", "--no-lock"], OPEN_TIMEOUT).await;
    opened.map(drop).map_err(|error| error.context("cannot open the repository"))
}

pub(super) async fn snapshots(
    session: &Session,
    filter: &[&str],
) -> Result<Vec<ResticSnapshot>, FullBackupError> {
    let output = session
        .run(&[&["snapshots", "--json", "--no-lock"], filter].concat(), LIST_TIMEOUT)
        .await?;
    let parsed: Result<Option<_>, _> = serde_json::from_slice(&output);
    parsed.map(Option::unwrap_or_default).map_err(|error| {
        FullBackupError::Json(error).context("unexpected output of restic snapshots")
    })
}

/// Returns the complete backups of all clusters, oldest first.
pub async fn list(
    leader: &Leader,
    repository: &Repository,
) -> Result<Vec<StoredBackup>, FullBackupError> {
    let session = Session::start(leader, repository).await?;
    let found = async {
        check_access(&session).await?;
        snapshots(&session, &["--tag", COMPLETE]).await
    };
    let found = found.await;
    session.stop().await;
    let stored = found?.into_iter().filter_map(|snapshot| {
        Some(StoredBackup {
            id: snapshot.backup()?.into(),
            host: snapshot.hostname,
            snapshot: snapshot.id,
        })
    });
    let mut stored: Vec<StoredBackup> = stored.collect();
    stored.sort();
    Ok(stored)
}

/// Passes the content of a file in a snapshot to `write`.
pub async fn read_file<F: Future<Output = Result<(), FullBackupError>>>(
    leader: &Leader,
    repository: &Repository,
    (snapshot, path): (&str, &str),
    write: impl Fn(Vec<u8>) -> F,
) -> Result<(), FullBackupError> {
    let session = Session::start(leader, repository).await?;
    let reading = async {
        let (_input, mut output) =
            session.spawn(&["dump", "--no-lock", "--", snapshot, path]).await?;
        while let Some(bytes) =
            output.next().await.map_err(|error| error.context("restic dump failed"))?
        {
            write(bytes).await?;
        }
        Ok(())
    };
    let result = reading.await;
    session.stop().await;
    result
}

/// Restores an item into a host directory, or into a new snapshot of a volume, which it returns.
pub async fn restore_directory(
    leader: &Leader,
    repository: &Repository,
    item: &BackupItem,
    directory: &Directory,
) -> Result<Option<Snapshot>, FullBackupError> {
    let snapshot = item.snapshot.as_deref().ok_or(FullBackupError::NoSnapshot)?;
    let (here, needed) = (leader.agent_name(&directory.agent_id), repository.node.as_ref());
    if let Some(needed) = needed.filter(|needed| **needed != here) {
        return Err(FullBackupError::RepositoryElsewhere { holder: needed.clone(), node: here });
    }
    let arguments = ["restore", "--no-lock", "--quiet", "--target", "/", "--", snapshot];
    let restore = async |session: &Session| session.run(&arguments, DATA_TIMEOUT).await;
    Ok(Session::with_directory(leader, repository, (directory, &item.path, true), restore).await?.1)
}
