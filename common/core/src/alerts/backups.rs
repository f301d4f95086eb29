//! The alerts about scheduled backups.

use super::{Alert, AlertKind, AlertSubject};
use crate::model::{
    DataItem, HostDirectory, ItemState, Offer, RESTORE_OUTCOME_MS, SkippedPath, State, TaskState,
    Time, missing_path_message,
};
use crate::remedy::{Operation, Remedy};

pub(super) fn alert(state: &State, now: Time) -> Option<Alert> {
    let backups = state.backups.as_ref()?;
    if let Some(damage) = &backups.verification.damage {
        let remedy = Remedy::outside(
            "repair it as `restic check --read-data` advises, or use a new repository",
        )
        .and_run("then", Operation::RunBackup)
        .and_run("and", Operation::VerifyBackups);
        return Some(AlertSubject::Cluster.alert(
            AlertKind::BackupFailed,
            format!("the backup repository is damaged: {damage}"),
            remedy,
        ));
    }
    if let Some(failure) = &backups.last_failure {
        let what = format!("the last backup failed: {}", failure.message);
        let remedy = Remedy::run("fix the cause, and try again", Operation::RunBackup);
        return Some(AlertSubject::Cluster.alert(AlertKind::BackupFailed, what, remedy));
    }
    backups.settings.schedule.next_after(backups.due()?).filter(|second| *second <= now)?;
    let (what, remedy) = if backups.settings.paused {
        let remedy = Remedy::run("resume them", Operation::ResumeBackups)
            .and_run("or end them", Operation::UnscheduleBackups);
        ("backups are paused", remedy)
    } else {
        (
            "a backup has not finished by the time of the next one",
            Remedy::run("see its progress", Operation::BackupStatus),
        )
    };
    Some(AlertSubject::Cluster.alert(AlertKind::BackupOverdue, what, remedy))
}

/// Returns an alert if the scheduled backups leave out host paths until the user has decided on them.
pub(super) fn undecided_paths(state: &State) -> Option<Alert> {
    let options = &state.backups.as_ref()?.settings.options;
    let is_undecided = |path: &HostDirectory| {
        state.skipped_path(path) == Some(SkippedPath::Large)
            && !options.includes(path)
            && !options.excludes(path)
    };
    state.skipped_paths.values().find(|skipped| **skipped == SkippedPath::Large)?;
    let path = state.host_data_directories().find(is_undecided)?;
    let name = |directory: &HostDirectory| DataItem::Path(directory.clone()).to_string();
    // Each flag replaces its list.
    let include = Operation::ChangeBackupContents {
        host_directories: options.host_directories.iter().chain([&path]).map(name).collect(),
        exclude: Vec::new(),
    };
    let exclude = Operation::ChangeBackupContents {
        host_directories: Vec::new(),
        exclude: options.exclude.iter().chain([&path.path]).cloned().collect(),
    };
    Some(AlertSubject::Cluster.alert(
        AlertKind::BackupUndecided,
        format!("{} has more than 10 GB, so backups leave it out until you decide", name(&path)),
        Remedy::run("back it up", include).and_run("or leave it out", exclude),
    ))
}

pub(super) fn unconfirmed(state: &State) -> Option<Alert> {
    let what = "the nodes, passwords and tokens of the restored backup have no access yet";
    let remedy = Remedy::run("review and confirm them", Operation::ConfirmRestore);
    (!state.unconfirmed.is_empty())
        .then(|| AlertSubject::Cluster.alert(AlertKind::RestoreUnconfirmed, what, remedy))
}

/// Returns an alert for each failed restore after which the item's apps continue with their data.
pub(super) fn failed_restores(state: &State, now: Time) -> impl Iterator<Item = Alert> {
    state.restores.iter().filter_map(move |(item, intent)| {
        let failure = state.restore_failure(item)?;
        let is_recent = now.since_ms(intent.requested_at) < RESTORE_OUTCOME_MS;
        (is_recent && !state.item_record(item).state.awaits_restore()).then(|| {
            let again = Operation::RestoreItem { item: item.clone(), directory: None };
            AlertSubject::Cluster.alert(
                AlertKind::RestoreFailed,
                format!("{item} keeps its data, because its restore failed: {failure}"),
                Remedy::run("fix the cause, and try again", again),
            )
        })
    })
}

/// Describes the wait of an item for its data, without naming the item.
pub(super) fn wait_of(state: &State, item: &DataItem) -> (String, Remedy) {
    if state.pending_restore(item).is_some() {
        let skip = Operation::SkipData { item: item.clone() };
        let remedy = Remedy::outside("wait for it").and_run("or start without that data", skip);
        return ("is being restored from a backup".into(), remedy);
    }
    let what = match state.restore_failure(item) {
        Some(failure) => format!("waits for its data, because its restore failed: {failure}"),
        None if state.item_record(item).state == ItemState::Stale => {
            "waits for its data from a backup, because its node has started from an older image of its disk".into()
        }
        None => "waits for its data from a backup".into(),
    };
    (what, restore_remedy(state, item))
}

/// Returns an alert for each path for which apps wait, or which a project that is down has lost.
pub(super) fn awaited_paths(state: &State, offers: &[Offer]) -> impl Iterator<Item = Alert> {
    state.awaited_paths().filter_map(|path| {
        let item = DataItem::Path(path.clone());
        if state.item_record(&item).apps.is_empty() {
            state.apps_mounting(path).next()?;
        }
        let (what, remedy) = wait_of(state, &item);
        Some(AlertSubject::Cluster.alert(
            AlertKind::VolumeUnavailable,
            format!("{item} {what}"),
            namesake_remedy(state, offers, path).unwrap_or(remedy),
        ))
    })
}

/// Returns an alert for each app whose task waits on its node for a host path.
pub(super) fn missing_paths(state: &State) -> impl Iterator<Item = Alert> {
    state.instances.unsettled().filter_map(|instance| {
        let task = instance.task.as_ref().filter(|task| task.state == TaskState::Staging)?;
        let app = &state.apps.get(&instance.app_id)?.app;
        let required = state.required_host_paths(app, &task.agent_id);
        let mut paths = app.host_paths().chain(required.iter().map(String::as_str));
        let path = paths.find(|path| task.message == missing_path_message(path))?;
        let directory =
            HostDirectory { node: task.host.clone(), path: path.trim_end_matches('/').into() };
        let is_item = state.used_host_directories().contains(&directory);
        let item = DataItem::Path(directory);
        let remedy = if is_item {
            Remedy::outside("mount its disk").and(restore_remedy(state, &item))
        } else {
            Remedy::outside("mount its disk, or create it on that node")
        };
        let what = format!("it waits for {item}, which is missing");
        Some(AlertSubject::App(app.id.clone()).alert(AlertKind::PathMissing, what, remedy))
    })
}

/// Advises removing a new node that has the name of the node with the path. The latter must be
/// connected: after `reset-identity`, it counts as reachable for a while, but the new node has its disk.
fn namesake_remedy(state: &State, offers: &[Offer], path: &HostDirectory) -> Option<Remedy> {
    let holder = state.item_record(&DataItem::Path(path.clone())).holder?;
    offers.iter().find(|offer| offer.agent_id == holder)?;
    let new = state.agents_awaiting(path).find(|agent_id| **agent_id != holder)?;
    let purpose = "two nodes have that name, and the older one has the data. Remove the other";
    Some(Remedy::run(purpose, Operation::remove_node(new)))
}

fn restore_remedy(state: &State, item: &DataItem) -> Remedy {
    let record = state.item_record(item);
    let is_pinned_to = |node: &&str| {
        let volume = state.volume_named(&item.to_string()).map(|(id, _)| id);
        state.volume_group(volume).1.iter().any(|user| user.app.pinned_node() == Some(node))
    };
    let needed =
        item.path().map(|path| path.node.as_str()).or(record.former_node().filter(is_pinned_to));
    let skip = Operation::SkipData { item: item.clone() };
    if let Some(node) = needed.filter(|node| state.agent_named(node).is_none()) {
        return Remedy::run("join a node, and let it take over", Operation::replace_node(node))
            .and_run("or give that data up", skip);
    }
    let from = |directory| Operation::RestoreItem { item: item.clone(), directory };
    let restore = match record.directory {
        Some((at, directory)) if Some(at) > record.scheduled => from(Some(directory.to_string())),
        None if state.backups.is_none() => {
            Operation::RestoreItemFromDirectory { item: item.clone() }
        }
        _ => from(None),
    };
    let alternative = match item {
        _ if record.state.is_provisioned() && record.state.awaits_restore() => {
            "to continue with the data that the node has"
        }
        DataItem::Volume(_) => "to start without that data",
        DataItem::Path(_) => "to use the path as it is now, as when its own disk has been moved",
    };
    Remedy::run("restore it", restore).and_run(alternative, skip)
}
