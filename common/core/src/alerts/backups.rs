//! The alerts about scheduled backups.

use super::{Alert, AlertKind, AlertSubject};
use crate::model::{DataItem, State, Time};

pub(super) fn alert(state: &State, now: Time) -> Option<Alert> {
    let backups = state.backups.as_ref()?;
    if let Some(damage) = &backups.verification.damage {
        let remedy = "repair it as `restic check --read-data` advises, or use a new repository. Then run `bramble backup run` \
                      and `bramble backup verify`";
        return Some(AlertSubject::Cluster.alert(
            AlertKind::BackupFailed,
            format!("the backup repository is damaged: {damage}"),
            remedy,
        ));
    }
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

/// Returns an alert for each path for which apps wait.
pub(super) fn awaited_paths(state: &State) -> impl Iterator<Item = Alert> {
    state.awaited_paths().filter(|path| state.apps_mounting(path).next().is_some()).map(|path| {
        let item = DataItem::Path(path.clone());
        AlertSubject::Cluster.alert(
            AlertKind::VolumeUnavailable,
            format!("{item} waits for its data from a backup"),
            restore_remedy(state, &item),
        )
    })
}

pub(super) fn restore_remedy(state: &State, item: &DataItem) -> String {
    let (record, flag) = (state.item_record(item), item.flag());
    if record.intact_on.as_ref().is_some_and(|holder| state.is_reachable(holder))
        && let Some(new) = item.path().and_then(|path| state.agents_awaiting(path).next())
    {
        return format!(
            "two nodes have that name, and the older one has the data. Remove the other with `bramble node rm {new}`"
        );
    }
    let is_pinned_to = |node: &&str| {
        let volume = state.volume_named(&item.to_string()).map(|(id, _)| id);
        state.volume_group(volume).1.iter().any(|user| user.app.pinned_node() == Some(node))
    };
    let needed =
        item.path().map(|path| path.node.as_str()).or(record.former_node().filter(is_pinned_to));
    if let Some(node) = needed.filter(|node| state.agent_named(node).is_none()) {
        return format!("join a node, and run `bramble node replace {node} NEW`");
    }
    let source = match record.directory {
        Some((at, directory)) if Some(at) > record.scheduled => format!(" '{directory}'"),
        None if state.backups.is_none() => " DIRECTORY".into(),
        _ => String::new(),
    };
    format!(
        "run `bramble restore {flag}{source}`. To start without that data, run `bramble restore {flag} --skip-data`"
    )
}
