//! The alerts about scheduled backups.

use super::{Alert, AlertKind, AlertSubject};
use crate::model::{DataItem, HostDirectory, Offer, State, Time};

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
pub(super) fn awaited_paths(state: &State, offers: &[Offer]) -> impl Iterator<Item = Alert> {
    state.awaited_paths().filter(|path| state.apps_mounting(path).next().is_some()).map(|path| {
        let item = DataItem::Path(path.clone());
        AlertSubject::Cluster.alert(
            AlertKind::VolumeUnavailable,
            format!("{item} waits for its data from a backup"),
            namesake_remedy(state, offers, path).unwrap_or_else(|| restore_remedy(state, &item)),
        )
    })
}

/// Advises removing a new node that has the name of the node with the path. The latter must be
/// connected: after `reset-identity`, it counts as reachable for a while, but the new node has its disk.
fn namesake_remedy(state: &State, offers: &[Offer], path: &HostDirectory) -> Option<String> {
    let holder = state.item_record(&DataItem::Path(path.clone())).intact_on?;
    offers.iter().find(|offer| offer.agent_id == holder)?;
    let new = state.agents_awaiting(path).next()?;
    Some(format!(
        "two nodes have that name, and the older one has the data. Remove the other with `bramble node rm {new}`"
    ))
}

pub(super) fn restore_remedy(state: &State, item: &DataItem) -> String {
    let (record, flag) = (state.item_record(item), item.flag());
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
    let (restore, skip) = (
        format!("`bramble restore {flag}{source}`"),
        format!("`bramble restore {flag} --skip-data`"),
    );
    match item {
        DataItem::Volume(_) => format!("run {restore}. To start without that data, run {skip}"),
        DataItem::Path(_) => format!(
            "if its files are lost, run {restore}. To keep the path as it is now, as after `bramble reset-identity`, run {skip}"
        ),
    }
}
