//! Plans the changes to a volume that copies a local path.

use super::{Files, RETAINED_BYTES_MAX, Sent, VOLUME_LABEL_WAS_BOUND, copied, shown};
use crate::error::ApiError;
use bramble_core::model::{
    AgentId, OnConflict, PendingFiles, Time, VOLUME_LABEL_LOCAL_PATH, VolumeId, VolumeRecord,
};
use bramble_io::file_list::{DIRECTORY, compare, differing, list_id};
use bramble_protocol::message::StreamRequest;
use bramble_protocol::native::{FileList, FilesBase, HashedFiles, ListedFile, VolumeFiles};
use bramble_protocol::volume::VolumeRequest;

/// Ends the tag of an image that may have two layers, which cannot fill a new volume.
const LAYERED: &str = "-layered";

/// Returns whether a local path stands in for the one that was sent, such as an empty directory or mount point.
fn is_placeholder(sent: &FileList, local: &FileList, has_moved: bool) -> bool {
    let is_file = |(_, file): &(&String, &ListedFile)| file.content != DIRECTORY;
    let (kept, gone): (Vec<_>, Vec<_>) =
        sent.iter().filter(is_file).partition(|(path, _)| local.contains_key(*path));
    local.iter().find(is_file).is_none() || (has_moved && gone.len() > kept.len())
}

/// A local path whose volume exists. The files that the app has written stay.
pub(super) struct Update<'a> {
    pub files: &'a Files<'a>,
    pub id: VolumeId,
    pub volume: VolumeRecord,
    pub path: &'a str,
    pub hashed: &'a HashedFiles,
}

impl Update<'_> {
    async fn inspect(&self, owner: &AgentId, paths: Vec<&String>) -> Result<VolumeFiles, ApiError> {
        let request =
            StreamRequest::Volume { id: self.id.clone(), request: VolumeRequest::InspectFiles };
        self.files.inspect(owner, request, paths).await
    }

    fn shown(&self, paths: &[&String]) -> String {
        shown(self.path, self.volume.name.ends_with(bramble_core::model::FILE_VOLUME_SUFFIX), paths)
    }

    pub async fn plan(&self, sent: &mut Sent, has_moved: bool) -> Result<(), ApiError> {
        let (Self { path, hashed, volume, .. }, name) = (self, &self.volume.name);
        let earlier = self.files.previous.and_then(|previous| previous.copied.get(name));
        let is_unchanged = earlier.is_some_and(|earlier| earlier.list_id == hashed.list_id);
        sent.copied.extend(earlier.map(|earlier| (name.clone(), earlier.clone())));
        let (Some(owner), None) = (&volume.node, &volume.seed) else {
            if !is_unchanged && volume.labels.contains_key(VOLUME_LABEL_WAS_BOUND) {
                sent.warnings.push(format!("changes to {path} are not sent, because the volume {name} is still being filled"));
                return Ok(());
            }
            // No task has used the volume yet, so nothing can conflict.
            return if is_unchanged {
                Ok(())
            } else {
                self.send(sent, None, OnConflict::Replace).await
            };
        };
        let listed = match self.inspect(owner, Vec::new()).await {
            Ok(found) => found.sent,
            Err(_) if is_unchanged => return Ok(()),
            Err(error) => {
                let cause = error.message();
                sent.warnings.push(format!("changes to {path} are not sent, because the volume {name} is unavailable: {cause}"));
                return Ok(());
            }
        };
        let overwrites = self.files.request.options.overwrite_files;
        let has_list =
            listed.is_some() || volume.labels.contains_key(VOLUME_LABEL_LOCAL_PATH) || overwrites;
        let listed = listed.unwrap_or_default();
        if has_list && list_id(&listed) == hashed.list_id {
            sent.pending.extend(volume.pending_files.iter().map(|_| (name.clone(), None)));
            return if is_unchanged || earlier.is_none() {
                Ok(())
            } else {
                self.retain(sent).await
            };
        }
        let mut local = listed.clone();
        for (path, file) in hashed.differences.iter().flatten() {
            match file {
                Some(file) => local.insert(path.clone(), file.clone()),
                None => local.remove(path),
            };
        }
        if list_id(&local) != hashed.list_id {
            sent.differences.push((hashed.source.clone(), listed));
            return Ok(());
        }
        let mut kept = listed.clone();
        kept.retain(|path, _| {
            volume.labels.contains_key(VOLUME_LABEL_WAS_BOUND) && !local.contains_key(path)
        });
        if kept.is_empty() {
            return self.change(sent, owner, (listed, local), has_list, has_moved).await;
        }
        local.extend(kept.clone());
        if local == listed {
            sent.pending.extend(volume.pending_files.iter().map(|_| (name.clone(), None)));
            return Ok(());
        }
        let id = list_id(&local);
        let hashed =
            &HashedFiles { tag: format!("{}{id}", hashed.tag), list_id: id, ..(*hashed).clone() };
        let update = Update { hashed, id: self.id.clone(), volume: volume.clone(), ..*self };
        let earlier_uploads = sent.uploads.len();
        update.change(sent, owner, (listed, local), has_list, has_moved).await?;
        sent.uploads[earlier_uploads..].iter_mut().for_each(|upload| upload.kept.clone_from(&kept));
        Ok(())
    }

    /// Plans the change from the volume's list to the local one.
    async fn change(
        &self,
        sent: &mut Sent,
        owner: &AgentId,
        (listed, local): (FileList, FileList),
        has_list: bool,
        has_moved: bool,
    ) -> Result<(), ApiError> {
        let (path, name) = (self.path, &self.volume.name);
        let overwrites = self.files.request.options.overwrite_files;
        if !self.files.has_operations() {
            return Err(ApiError::UpgradeFirst("changes to the files of a writable local path"));
        }
        let current = self.inspect(owner, differing(&listed, &local)).await?.current;
        let (changes, conflicts) = compare(&listed, &local, &current);
        if !has_list || changes.is_empty() {
            let differing = Vec::from_iter(
                changes
                    .iter()
                    .filter(|(path, found)| {
                        found.as_ref() != local.get(*path).map(|it| &it.content)
                    })
                    .map(|(path, _)| path),
            );
            if !differing.is_empty() {
                sent.warnings.push(format!(
                    "these files differ from the volume {name}, and are not sent until they change again: {}. To send \
                     one now, use `bramble cp`",
                    self.shown(&differing)
                ));
            }
            sent.lists.push((owner.clone(), self.id.clone(), local));
            return self.retain(sent).await;
        }
        if !conflicts.is_empty() && !overwrites {
            return Err(ApiError::Project(format!(
                "these files have changed both here and in the volume {name}: {}. Nothing was changed. Get the app's \
                 version with `bramble cp`, merge it, and add --overwrite-files",
                self.shown(&conflicts)
            )));
        }
        let is_deleted = |(path, found): &(&String, &Option<String>)| {
            found.as_ref().is_some_and(|id| id != DIRECTORY) && !local.contains_key(*path)
        };
        let deleted = Vec::from_iter(changes.iter().filter(is_deleted).map(|(path, _)| path));
        if !deleted.is_empty() && !overwrites && is_placeholder(&listed, &local, has_moved) {
            return Err(ApiError::Project(format!(
                "{path} has few or none of the files that were sent for it, so they would be deleted from the volume {name}: \
                 {}. Nothing was changed. Get them with `bramble cp`, or add --overwrite-files to delete them",
                self.shown(&deleted)
            )));
        }
        let deletions = if deleted.is_empty() {
            String::new()
        } else {
            format!(", including {} deletion(s)", deleted.len())
        };
        sent.descriptions.insert(format!(
            "{} changed file(s) of {path}{deletions}, and restarts the services that mount it",
            changes.len()
        ));
        self.send(
            sent,
            Some(listed),
            if overwrites { OnConflict::Replace } else { OnConflict::SetAside },
        )
        .await
    }

    /// Stores all files for the revision, if they are small enough.
    async fn retain(&self, sent: &mut Sent) -> Result<(), ApiError> {
        let Self { files, hashed, .. } = self;
        let mut image = files.copy_image(&hashed.tag);
        if hashed.bytes <= RETAINED_BYTES_MAX && sent.holder(&image).is_none() {
            image += LAYERED;
            let earlier =
                sent.copied.get(&self.volume.name).and_then(|earlier| earlier.image.as_ref());
            let base = files.base(sent, earlier).await;
            files.upload(sent, hashed, &image, base)?;
        }
        sent.copied.insert(self.volume.name.clone(), copied(self.path, hashed, &image));
        Ok(())
    }

    /// `listed` has the files that the volume has received.
    async fn send(
        &self,
        sent: &mut Sent,
        listed: Option<FileList>,
        on_conflict: OnConflict,
    ) -> Result<(), ApiError> {
        let (Self { files, hashed, .. }, name) = (self, &self.volume.name);
        self.retain(sent).await?;
        let image = match sent.copied.get(name).and_then(|copied| copied.image.clone()) {
            Some(image) => image,
            None => {
                let list = listed.unwrap_or_default();
                let image = files.copy_image(&format!("{}-{}", hashed.tag, list_id(&list)));
                files.upload(sent, hashed, &image, Some(FilesBase { list, layer: None }))?;
                image
            }
        };
        let is_pending = |it: &PendingFiles| it.image == image && it.on_conflict == on_conflict;
        if !self.volume.pending_files.as_ref().is_some_and(is_pending) {
            let pending = PendingFiles {
                image,
                list_id: hashed.list_id.clone(),
                on_conflict,
                since: Time(0),
            };
            sent.pending.insert(name.clone(), Some(pending));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
}
