//! Reads backups from a restic repository.

use super::catalog::{self, ResticSnapshot};
use super::loan::Loan;
use super::repairs;
use super::session::{Mount, Session, Setup};
use crate::backup::FullBackupError;
use crate::leader::{Directory, Leader};
use bramble_core::model::{Repository, Snapshot, StoredCopy};
use bramble_net::{end_data, write_data};
use bramble_protocol::backup::StoredBackup;
use bramble_protocol::volume::VolumeRequest;
use std::time::Duration;

/// How long restic may take to open a repository, and for a command that reads or rewrites its data.
pub(super) const OPEN_TIMEOUT: Duration = Duration::from_secs(60);
pub(super) const DATA_TIMEOUT: Duration = Duration::from_secs(48 * 60 * 60);
pub(super) const LIST_TIMEOUT: Duration = Duration::from_secs(10 * 60);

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
    let parsed: Option<Vec<ResticSnapshot>> = serde_json::from_slice(&output).map_err(|error| {
        FullBackupError::Json(error).context("unexpected output of restic snapshots")
    })?;
    let mut all = parsed.unwrap_or_default();
    let marked =
        tokio::time::timeout(LIST_TIMEOUT, repairs::mark_truncated(session, &mut all)).await;
    marked.map_err(|_| FullBackupError::TimedOut {
        timeout: LIST_TIMEOUT,
        stderr: <_>::default(),
    })??;
    Ok(all)
}

/// Returns the backups of all clusters, oldest first.
pub async fn list(
    leader: &Leader,
    repository: &Repository,
) -> Result<Vec<StoredBackup>, FullBackupError> {
    let session = Session::start(leader, repository).await?;
    let found = async {
        check_access(&session).await?;
        snapshots(&session, &[]).await
    };
    let found = found.await;
    session.stop().await;
    let found = found?;
    Ok(leader.store.read(|state| catalog::backups(&found, state)))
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
    item: &StoredCopy,
    directory: &Directory,
) -> Result<Option<Snapshot>, FullBackupError> {
    let snapshot = item.snapshot.as_str();
    if item.is_archive {
        return Box::pin(restore_archive(leader, repository, (snapshot, &item.path), directory))
            .await;
    }
    let (here, needed) = (leader.agent_name(&directory.agent_id), repository.node.as_ref());
    if let Some(needed) = needed.filter(|needed| **needed != here) {
        return Err(FullBackupError::RepositoryElsewhere { holder: needed.clone(), node: here });
    }
    let loan = Loan::accept(
        leader.open_directory(directory, VolumeRequest::Lend { writable: true }).await?,
    )
    .await?;
    let mount = Mount { host_path: &loan.host_path, path: &item.path, writable: true };
    let session = Session::start_with(
        leader,
        repository,
        &Setup { node: Some(&here), mounts: &[mount], ..Setup::default() },
    )
    .await?;
    let restored = run_restore(&session, snapshot).await;
    session.stop().await;
    restored?;
    loan.end().await
}

async fn run_restore(session: &Session, snapshot: &str) -> Result<(), FullBackupError> {
    let help = session.run(&["restore", "--help"], OPEN_TIMEOUT).await?;
    let mut arguments = vec!["restore", "--no-lock", "--quiet", "--target", "/"];
    // Older versions of restic lack this option.
    if String::from_utf8_lossy(&help).contains("--sparse") {
        arguments.push("--sparse");
    }
    arguments.extend(["--", snapshot]);
    session.run(&arguments, DATA_TIMEOUT).await.map(drop)
}

async fn restore_archive(
    leader: &Leader,
    repository: &Repository,
    file: (&str, &str),
    directory: &Directory,
) -> Result<Option<Snapshot>, FullBackupError> {
    let stream =
        &tokio::sync::Mutex::new(leader.open_directory(directory, VolumeRequest::Import).await?);
    let write = |bytes: Vec<u8>| async move {
        let mut stream = stream.lock().await;
        if write_data(&mut stream.send, &bytes).await.is_err() {
            stream.outcome().await?;
        }
        Ok(())
    };
    read_file(leader, repository, file, write).await?;
    let mut stream = stream.lock().await;
    let _outcome_has_the_reason = end_data(&mut stream.send).await;
    Ok(stream.outcome().await?)
}
