//! The alerts about scheduled backups.

use super::{Alert, AlertKind, AlertSubject};
use crate::model::{State, Time};

pub(super) fn alert(state: &State, now: Time) -> Option<Alert> {
    let backups = state.backups.as_ref()?;
    if let Some(failure) = &backups.last_failure {
        let what = format!("the last backup failed: {}", failure.message);
        let remedy = "fix the cause, and run `bramble backup run`";
        return Some(AlertSubject::Cluster.alert(AlertKind::BackupFailed, what, remedy));
    }
    backups.settings.schedule.next_after(backups.due()?).filter(|second| *second <= now)?;
    let (what, remedy) = if backups.settings.paused {
        ("backups are paused", "run `bramble backup resume`, or `bramble backup unschedule`")
    } else {
        (
            "a backup has not finished by the time of the next one",
            "`bramble backup status` shows its progress",
        )
    };
    Some(AlertSubject::Cluster.alert(AlertKind::BackupOverdue, what, remedy))
}
