//! Derives the backups and their items from the paths and tags of restic's snapshots, which needs no passphrase.

use bramble_core::model::{DataItem, State};
use bramble_protocol::backup::{BackupContents, BackupItem, ItemKind, StoredBackup};
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use serde::Deserialize;
use std::collections::BTreeMap;

/// The tags of the snapshot with the state.
const COMPLETE: &str = "bramble-complete";
const PARTIAL: &str = "bramble-partial";
const MISSING: &str = "bramble-missing=";
/// The tag with a backup's ID, which all of its snapshots have.
pub(super) const ID: &str = "bramble-backup=";
/// The ID of a snapshot that only uploads data before a pause.
pub(super) const PREPARATION: &str = "preparation";
/// The tags of an item.
const ITEM: &str = "bramble-item=";
const PROJECT: &str = "bramble-project=";
/// restic splits tags at commas, and trims them.
const ESCAPED: &AsciiSet = &CONTROLS.add(b',').add(b'%').add(b' ');

/// An element of the output of `restic snapshots --json`.
#[derive(Deserialize)]
pub(super) struct ResticSnapshot {
    pub id: String,
    hostname: String,
    #[serde(default)]
    tags: Vec<String>,
    #[serde(default)]
    paths: Vec<String>,
    /// From restic 0.17 on.
    summary: Option<Size>,
    /// The snapshot from which `restic repair`, `rewrite`, `tag` or `copy` has made this one.
    pub original: Option<String>,
    #[serde(skip)]
    pub has_lost_data: bool,
}

#[derive(Deserialize)]
struct Size {
    total_bytes_processed: u64,
}

impl ResticSnapshot {
    /// Returns the ID of the backup to which the snapshot belongs, unless something else made it.
    pub fn backup(&self) -> Option<&str> {
        self.tags.iter().find_map(|tag| tag.strip_prefix(ID))
    }

    pub fn saved_bytes(&self) -> Option<u64> {
        self.summary.as_ref().map(|size| size.total_bytes_processed)
    }

    fn values(&self, prefix: &str) -> impl Iterator<Item = String> {
        let values = self.tags.iter().filter_map(move |tag| tag.strip_prefix(prefix));
        values.map(|value| percent_decode_str(value).decode_utf8_lossy().into())
    }

    /// Version 0.3 has no tag for an item, and the name of a directory's archive is ambiguous without `known`.
    fn item(&self, known: &[BackupItem]) -> Option<BackupItem> {
        let path = self.paths.first()?;
        let of_archive = || {
            let volume = path.strip_prefix("/volumes_").and_then(|name| name.strip_suffix(".tar"));
            let volume = volume.map(|name| BackupItem::new(ItemKind::Volume, name, ""));
            volume.or_else(|| known.iter().find(|item| archive_path(item) == *path).cloned())
        };
        let item =
            item_at(&self.values(ITEM).next().unwrap_or(path.clone())).or_else(of_archive)?;
        Some(BackupItem {
            is_archive: *path != path_of(&item),
            path: path.clone(),
            snapshot: Some(self.id.clone()),
            bytes: self.saved_bytes().unwrap_or(0),
            project: self.values(PROJECT).next(),
            ..item
        })
    }
}

/// Returns an item's path in its snapshot. It must not change, or restic would read all files again.
pub(super) fn path_of(item: &BackupItem) -> String {
    match item.kind {
        ItemKind::Image => format!("/backup/images/{}", item.name),
        ItemKind::Volume => format!("/backup/volumes/{}", item.name),
        ItemKind::HostDirectory => format!("/backup/hosts/{}{}", item.node, item.name),
    }
}

/// The inverse of [`path_of`].
fn item_at(path: &str) -> Option<BackupItem> {
    match path.strip_prefix("/backup/")?.split_once('/')? {
        ("images", name) => Some(BackupItem::new(ItemKind::Image, name, "")),
        ("volumes", name) => Some(BackupItem::new(ItemKind::Volume, name, "")),
        ("hosts", rest) => {
            let (node, path) = rest.split_at(rest.find('/')?);
            Some(BackupItem::new(ItemKind::HostDirectory, path, node))
        }
        _ => None,
    }
}

/// restic before 0.17 cannot save standard input in a subdirectory.
pub(super) fn archive_path(item: &BackupItem) -> String {
    format!("/{}.tar", path_of(item).trim_start_matches("/backup/").replace('/', "_"))
}

fn tag(prefix: &str, value: &str) -> String {
    format!("{prefix}{}", utf8_percent_encode(value, ESCAPED))
}

pub(super) fn item_tags(item: &BackupItem) -> Vec<String> {
    item.project
        .iter()
        .map(|project| tag(PROJECT, project))
        .chain([tag(ITEM, &path_of(item))])
        .collect()
}

pub(super) fn state_tags(contents: &BackupContents) -> Vec<String> {
    let extent = if contents.failures.is_empty() { COMPLETE } else { PARTIAL };
    contents.missing().map(|item| tag(MISSING, &path_of(item))).chain([extent.into()]).collect()
}

/// Returns the backups that have a state, oldest first.
pub(super) fn backups(snapshots: &[ResticSnapshot], state: &State) -> Vec<StoredBackup> {
    let names: Vec<_> = state
        .all_data_items()
        .into_iter()
        .flat_map(|item| state.former_items(&item).into_iter().chain([item]))
        .collect();
    let known: Vec<_> = names
        .iter()
        .filter_map(DataItem::path)
        .map(|host| BackupItem::new(ItemKind::HostDirectory, &host.path, &host.node))
        .collect();
    let damaged = state.is_repository_damaged();
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for snapshot in snapshots {
        groups.entry((snapshot.backup(), &snapshot.hostname)).or_default().push(snapshot);
    }
    groups
        .into_iter()
        .filter_map(|((id, host), members)| {
            let tagged = |name: &str| {
                members.iter().find(|snapshot| snapshot.tags.iter().any(|tag| tag == name))
            };
            let state = tagged(COMPLETE).or(tagged(PARTIAL))?;
            let truncated = members.iter().filter(|snapshot| snapshot.has_lost_data);
            let truncated =
                truncated.filter_map(|snapshot| snapshot.item(&known)).map(|item| path_of(&item));
            let missing: Vec<String> = state.values(MISSING).chain(truncated).collect();
            let items = members.iter().filter_map(|snapshot| snapshot.item(&known));
            Some(StoredBackup {
                id: id?.into(),
                host: host.clone(),
                snapshot: state.id.clone(),
                damaged,
                partial: tagged(COMPLETE).is_none() || !missing.is_empty(),
                items: items.filter(|item| !missing.contains(&path_of(item))).collect(),
                missing: missing.iter().filter_map(|path| item_at(path)).collect(),
            })
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_good_items_of_backups_with_a_state_are_listed() {
        let snapshot = |backup: &str, path: &str, mut tags: Vec<String>| {
            tags.push(format!("{ID}{backup}"));
            serde_json::from_value(
                json!({"id": "x", "hostname": "h", "paths": [path], "tags": tags}),
            )
            .unwrap()
        };
        let odd = BackupItem::new(ItemKind::HostDirectory, "/srv/a, b_c%20", "pi");
        let snapshots = [
            snapshot("1", "/backup/volumes/db", vec![]),
            snapshot("1", "/volumes_far_away.tar", vec![]),
            snapshot("1", "/cluster.backup", vec![COMPLETE.into()]),
            snapshot("2", "/backup/volumes/db", vec![]),
            snapshot("2", &archive_path(&odd), item_tags(&odd)),
            snapshot(
                "2",
                "/cluster.backup",
                vec![PARTIAL.into(), tag(MISSING, "/backup/volumes/db")],
            ),
            snapshot("3", "/backup/volumes/db", vec![]),
        ];
        let found = backups(&snapshots, &State::default());
        let items = |at: usize| {
            Vec::from_iter(found[at].items.iter().map(|item| (&*item.name, item.is_archive)))
        };
        assert_eq!(Vec::from_iter(found.iter().map(|backup| backup.partial)), [false, true]);
        assert_eq!(items(0), [("db", false), ("far_away", true)]);
        assert_eq!(items(1), [(&*odd.name, true)]);
    }
}
