//! Reads a repository back, and records whether it is damaged.

use super::catalog::{PREPARATION, ResticSnapshot};
use super::read::{DATA_TIMEOUT, check_access, snapshots};
use super::session::Session;
use crate::backup::FullBackupError;
use crate::leader::Leader;
use bramble_core::command::{BackupChange, Command};
use bramble_core::model::{Repository, Verification};
use serde::Deserialize;

/// How much data each backup reads back.
const SAMPLE_BYTES: u64 = 256_000_000;
/// restic cannot divide a repository into more parts.
const PARTS_MAX: u64 = 256;
const READ_ALL: &str = "--read-data";

#[derive(Deserialize)]
struct Statistics {
    total_size: u64,
}

/// Returns the option of `restic check` for the check with this number.
fn sample(repository_bytes: u64, number: u64) -> String {
    match repository_bytes.div_ceil(SAMPLE_BYTES) {
        0 | 1 => READ_ALL.into(),
        parts @ ..=PARTS_MAX => format!("--read-data-subset={}/{parts}", number % parts + 1),
        _ => format!("--read-data-subset={}K", SAMPLE_BYTES / 1024),
    }
}

fn recorded(leader: &Leader) -> Verification {
    leader
        .store
        .read(|state| Some(state.backups.as_ref()?.verification.clone()))
        .unwrap_or_default()
}

/// Also fails for damage that an earlier check has found in another part.
pub(super) async fn verify_sample(
    leader: &Leader,
    session: &Session,
) -> Result<(), FullBackupError> {
    let statistics =
        session.run(&["stats", "--json", "--no-lock", "--mode", "raw-data"], DATA_TIMEOUT).await;
    // The check explains why the statistics have failed.
    let statistics =
        statistics.ok().and_then(|output| serde_json::from_slice::<Statistics>(&output).ok());
    let bytes = statistics.map_or(u64::MAX, |statistics| statistics.total_size);
    let Verification { count, damage } = recorded(leader);
    let extent = sample(bytes, count);
    let found = check(session, &extent).await?;
    record(leader, found.or(damage.filter(|_| extent != READ_ALL))).await
}

pub async fn verify_all(leader: &Leader, repository: &Repository) -> Result<(), FullBackupError> {
    // The check takes no lock, so that a backup's removal of old data would look like damage.
    let activity = leader.leader_state.backup.begin().ok_or(FullBackupError::Busy)?;
    activity.update(|running| running.progress = "verifying the repository".into());
    let session = Session::start(leader, repository).await?;
    let checked = async {
        check_access(&session).await?;
        let damage = match check(&session, READ_ALL).await? {
            None => truncation(&snapshots(&session, &[]).await?),
            found => found,
        };
        record(leader, damage).await
    };
    let checked = checked.await;
    session.stop().await;
    checked
}

/// Returns the damage that restic finds.
async fn check(session: &Session, extent: &str) -> Result<Option<String>, FullBackupError> {
    match session.run(&["check", "--quiet", "--no-lock", extent], DATA_TIMEOUT).await {
        Ok(_) => Ok(None),
        Err(error) if error.is_reported_as("repository contains errors") => {
            Ok(Some("`restic check` has found errors".into()))
        }
        Err(error) => Err(error),
    }
}

/// A repair leaves a consistent repository, but the cluster still counts on the items of the newest backup.
fn truncation(snapshots: &[ResticSnapshot]) -> Option<String> {
    let newest =
        snapshots.iter().filter_map(ResticSnapshot::backup).filter(|id| *id != PREPARATION);
    let newest = newest.max();
    snapshots
        .iter()
        .any(|snapshot| snapshot.has_lost_data && snapshot.backup() == newest)
        .then(|| "a repair has removed data from the newest backup, so take a new one".into())
}

async fn record(leader: &Leader, damage: Option<String>) -> Result<(), FullBackupError> {
    let result = Verification { count: recorded(leader).count + 1, damage: damage.clone() };
    leader.commit(Command::ChangeBackups(BackupChange::Verified(result))).await?;
    damage.map_or(Ok(()), |damage| Err(FullBackupError::Damaged(damage)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_rotate_through_the_repository() {
        assert_eq!(sample(SAMPLE_BYTES, 7), READ_ALL);
        let parts = [0, 1, 2, 3].map(|number| sample(2 * SAMPLE_BYTES + 1, number));
        assert_eq!(parts, [1, 2, 3, 1].map(|part| format!("--read-data-subset={part}/3")));
        assert_eq!(sample(u64::MAX, 0), "--read-data-subset=250000K");
    }
}
