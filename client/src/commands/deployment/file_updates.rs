//! Sends the local files that have changed since the last deployment to their volume, and keeps those that
//! the app has written.

use super::files_image::Content;
use crate::api::Client;
use crate::commands::data::images::streamed;
use crate::output::note;
use crate::private_file::temporary_file;
use anyhow::{Result, bail};
use bramble_core::model::{
    FILE_VOLUME_ENTRY, FILE_VOLUME_SUFFIX, FILES_IMAGE_ENTRY, VOLUME_LABEL_LOCAL_PATH,
};
use bramble_core::units::format_size;
use bramble_io::file_list::DIRECTORY;
use bramble_protocol::native::{EXPECTED_FILES_NAME, FileList, SENT_FILES_NAME, VolumeView};
use bramble_protocol::operations as op;
use serde_json::json;
use std::collections::BTreeMap;
use std::io::{BufWriter, Seek};
use std::path::Path;

/// Maximum number of paths in a message.
const PATHS_SHOWN_MAX: usize = 20;

/// The paths to change, each with the content that the volume has there.
type Changes = BTreeMap<String, Option<String>>;

/// A checked update of one volume.
pub struct FileUpdate {
    volume: String,
    source: String,
    content: Content,
    changed: usize,
    deleted: usize,
}

/// Returns the files with which a new volume starts. An empty directory stays empty, as databases require.
pub fn initial_content(path: &Path) -> Result<Content> {
    let mut content = Content::of_volume(path)?;
    let list = content.list()?;
    if !list.is_empty() {
        add_list(&mut content, &list);
    }
    Ok(content)
}

fn add_list(content: &mut Content, list: &FileList) {
    content.add_document(Path::new(FILES_IMAGE_ENTRY).join(SENT_FILES_NAME), &json!(list));
}

/// Returns the changes, and the paths that have changed on both sides.
fn compare<'a>(
    paths: &[&'a String],
    (sent, local): (&FileList, &FileList),
    current: &BTreeMap<String, String>,
) -> (Changes, Vec<&'a String>) {
    let (mut changes, mut conflicts) = (Changes::new(), Vec::new());
    for path in paths {
        let [base, new] = [sent, local].map(|list| list.get(*path).map(|file| &file.content));
        let found = current.get(*path);
        let is_apps = found.is_some() && found != base && found != new;
        // A new mode is no reason to replace what the app has written or deleted.
        if base == new && found != base {
            continue;
        }
        conflicts.extend(is_apps.then_some(*path));
        changes.insert((*path).clone(), found.cloned());
    }
    (changes, conflicts)
}

/// Returns whether a local path stands in for the one that was sent, such as an empty directory or mount point.
fn is_placeholder(sent: &FileList, local: &FileList, has_moved: bool) -> bool {
    let files = local.iter().filter(|(_, file)| file.content != DIRECTORY);
    files.map(|(path, _)| path).all(|path| has_moved && !sent.contains_key(path))
}

impl FileUpdate {
    /// Compares the local path `source`, which is at `path`, with its volume. With `has_moved`, the last
    /// deployment came from another directory.
    ///
    /// # Errors
    /// A file has changed on both sides or all sent files would be deleted, and `overwrite` is not set.
    pub async fn check(
        client: &Client,
        volume: &VolumeView,
        (source, path): (&str, &Path),
        overwrite: bool,
        has_moved: bool,
    ) -> Result<Option<Self>> {
        let (name, mut content) = (volume.display_name(), Content::of_volume(path)?);
        let local = content.list()?;
        let sent = match client.send(op::InspectVolumeFiles::new(name), &Vec::new()).await {
            Ok(response) => response.parse()?.sent,
            Err(error) => {
                note!(
                    "warning: changes to {source} are not sent, because the volume {name} is unavailable: {error}"
                );
                return Ok(None);
            }
        };
        let has_list =
            sent.is_some() || volume.labels.contains_key(VOLUME_LABEL_LOCAL_PATH) || overwrite;
        let sent = sent.unwrap_or_default();
        let removed = sent.keys().filter(|path| !local.contains_key(*path));
        let paths: Vec<&String> = local
            .keys()
            .filter(|path| sent.get(*path) != local.get(*path))
            .chain(removed)
            .collect();
        if has_list && paths.is_empty() {
            return Ok(None);
        }
        let current = client
            .send(
                op::InspectVolumeFiles::new(name),
                &paths.iter().map(ToString::to_string).collect(),
            )
            .await?
            .parse()?
            .current;
        let (mut changes, conflicts) = compare(&paths, (&sent, &local), &current);
        let shown = |paths: &[&String]| {
            let is_file =
                |path: &str| name.ends_with(FILE_VOLUME_SUFFIX) && path == FILE_VOLUME_ENTRY;
            let full = paths
                .iter()
                .map(|path| if is_file(path) { source.into() } else { format!("{source}/{path}") });
            let more = paths
                .len()
                .checked_sub(PATHS_SHOWN_MAX + 1)
                .map(|more| format!("and {} more", more + 1));
            full.take(PATHS_SHOWN_MAX).chain(more).collect::<Vec<_>>().join(", ")
        };
        if !has_list {
            changes.clear();
            let differing: Vec<&String> = local
                .iter()
                .filter(|(path, file)| current.get(*path) != Some(&file.content))
                .map(|(path, _)| path)
                .collect();
            if !differing.is_empty() {
                note!(
                    "warning: these files differ from the volume {name}, and are not sent until they change again: {}. \
                     To send one now, use `bramble cp`",
                    shown(&differing)
                );
            }
        } else if !conflicts.is_empty() && !overwrite {
            bail!(
                "these files have changed both here and in the volume {name}: {}. Nothing was changed. Get the app's \
                 version with `bramble cp`, merge it, and add --overwrite-files",
                shown(&conflicts)
            );
        }
        let deleted = Vec::from_iter(changes.iter().filter_map(|(path, found)| {
            (found.as_ref()? != DIRECTORY && !local.contains_key(path)).then_some(path)
        }));
        if !deleted.is_empty() && !overwrite && is_placeholder(&sent, &local, has_moved) {
            bail!(
                "{source} has none of the files that were sent for it, so they would be deleted from the volume \
                 {name}: {}. Nothing was changed. Get them with `bramble cp`, or add --overwrite-files to delete them",
                shown(&deleted)
            );
        }
        content.retain(|path| changes.contains_key(path));
        add_list(&mut content, &local);
        content.add_document(EXPECTED_FILES_NAME.into(), &json!(changes));
        Ok(Some(Self {
            volume: name.into(),
            source: source.into(),
            content,
            changed: changes.len(),
            deleted: deleted.len(),
        }))
    }

    pub async fn apply(&self, client: &Client, dry_run: bool) -> Result<()> {
        let Self { volume, source, content, changed, deleted } = self;
        let mut what =
            format!("{changed} changed file(s) of {source} ({})", format_size(content.bytes));
        if *deleted > 0 {
            what += &format!(", including {deleted} deletion(s)");
        }
        match (changed, dry_run) {
            (0, _) => {}
            (_, true) => {
                note!("note: the deployment sends {what}, and restarts the services that mount it")
            }
            (_, false) => note!("sending {what}"),
        }
        if dry_run {
            return Ok(());
        }
        let mut archive = temporary_file()?;
        content.write_layer(BufWriter::new(&archive), true)?;
        archive.rewind()?;
        client
            .upload(
                op::UpdateVolumeFiles::new(volume).pause(Some(*changed > 0)),
                streamed(tokio::fs::File::from_std(archive)),
            )
            .await?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_protocol::native::ListedFile;

    #[test]
    fn a_path_without_the_sent_files_is_a_placeholder() {
        let list = |paths: &[&str]| {
            FileList::from_iter(paths.iter().map(|path| {
                let content = if *path == "dir" { DIRECTORY } else { "1" };
                (path.to_string(), ListedFile { content: content.into(), mode: 0 })
            }))
        };
        let sent = list(&["a", "b", "dir"]);
        for (local, has_moved, expected) in [
            (&[][..], false, true),
            (&["dir"], false, true),
            (&["renamed"], false, false),
            (&[".gitkeep"], true, true),
            (&["a"], true, false),
        ] {
            assert_eq!(is_placeholder(&sent, &list(local), has_moved), expected, "{local:?}");
        }
    }

    #[test]
    fn only_a_file_that_changed_on_both_sides_conflicts() {
        let path = "a".to_string();
        let list = |content: Option<&str>| {
            FileList::from_iter(
                content.map(|id| (path.clone(), ListedFile { content: id.into(), mode: 0 })),
            )
        };
        for (sent, local, current, outcome) in [
            (Some("1"), Some("2"), Some("1"), "sent"),
            (Some("1"), Some("2"), Some("2"), "sent"),
            (Some("1"), Some("2"), None, "sent"),
            (Some("1"), None, Some("1"), "sent"),
            (None, Some("2"), None, "sent"),
            (Some("1"), Some("1"), Some("3"), "kept"),
            (Some("1"), Some("2"), Some("3"), "conflict"),
            (Some("1"), None, Some("3"), "conflict"),
            (None, Some("2"), Some("3"), "conflict"),
        ] {
            let in_volume = current.map(|id| (path.clone(), id.to_string())).into_iter().collect();
            let (changes, conflicts) = compare(&[&path], (&list(sent), &list(local)), &in_volume);
            let found = ["kept", "sent", "conflict"][changes.len() + conflicts.len()];
            assert_eq!(found, outcome, "{sent:?} {local:?} {current:?}");
        }
    }
}
