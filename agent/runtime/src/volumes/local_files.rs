//! Compares and updates the files of a volume that copies a local path of a project.
//!
//! Tasks control the volume's content, and users that of an update, so no symlink is ever followed.

use super::VolumeError;
use bramble_core::model::{FILE_VOLUME_ENTRY, FILES_IMAGE_ENTRY, OnConflict};
use bramble_io::file_list::{
    BASE_LIST_NAME, Changes, DIRECTORY, compare, differing, file_id, link_id, list_id,
};
use bramble_protocol::native::{FileList, SENT_FILES_NAME, VolumeFiles};
use nix::libc::{O_DIRECTORY, O_NOFOLLOW, O_NONBLOCK};
use serde::de::DeserializeOwned;

use std::fs::{self, File};
use std::io::{self, BufReader, ErrorKind, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown, lchown, symlink};
use std::path::{Path, PathBuf};

/// Maximum size of a list of files, which is about 200,000 entries.
const LIST_BYTES_MAX: u64 = 32 << 20;
const INCOMING: &str = ".bramble-incoming";
/// Added to the name of a file that the app has written after the deployment was planned.
const SET_ASIDE_SUFFIX: &str = ".bramble-conflict";

/// A name in a directory that is held open, so that renaming its ancestors cannot redirect it.
struct Entry {
    parent: File,
    name: String,
}

impl Entry {
    /// With `create`, missing ancestors are created.
    fn find(root: &Path, path: &str, create: bool) -> io::Result<Self> {
        let mut entry = Self { parent: File::open(root)?, name: String::new() };
        for name in path.split('/') {
            if matches!(name, "" | "." | "..") {
                return Err(io::Error::other("invalid path"));
            }
            if !entry.name.is_empty() {
                if create && entry.path().symlink_metadata().is_err() {
                    fs::create_dir(entry.path())?;
                }
                entry.parent = entry.open(O_DIRECTORY)?;
            }
            entry.name = name.into();
        }
        Ok(entry)
    }

    fn sibling(&self, name: &str) -> PathBuf {
        format!("/proc/self/fd/{}/{name}", self.parent.as_raw_fd()).into()
    }

    fn path(&self) -> PathBuf {
        self.sibling(&self.name)
    }

    fn open(&self, flags: i32) -> io::Result<File> {
        File::options().read(true).custom_flags(O_NOFOLLOW | O_NONBLOCK | flags).open(self.path())
    }

    fn open_file(&self) -> io::Result<File> {
        let is_file = self.path().symlink_metadata()?.is_file();
        if is_file { self.open(0) } else { Err(io::Error::other("not a regular file")) }
    }
}

fn content(root: &Path, path: &str) -> Option<String> {
    let entry = Entry::find(root, path, false).ok()?;
    let kind = entry.path().symlink_metadata().ok()?.file_type();
    let id = match kind {
        _ if kind.is_dir() => Ok(DIRECTORY.into()),
        _ if kind.is_symlink() => fs::read_link(entry.path()).map(|target| link_id(&target)),
        _ => entry.open_file().and_then(file_id),
    };
    Some(id.unwrap_or_else(|_| "unreadable".into()))
}

fn read_list<T: DeserializeOwned>(root: &Path, path: &str) -> io::Result<T> {
    let file = Entry::find(root, path, false)?.open_file()?;
    Ok(serde_json::from_reader(BufReader::new(file.take(LIST_BYTES_MAX)))?)
}

pub(super) fn inspect(live: &Path, paths: Vec<String>) -> Result<VolumeFiles, VolumeError> {
    let is_empty = fs::read_dir(live).map_err(VolumeError::io("read", live))?.next().is_none();
    let current = paths.into_iter().filter_map(|path| content(live, &path).map(|id| (path, id)));
    let sent = read_list(live, SENT_FILES_NAME).ok().or(is_empty.then(FileList::new));
    Ok(VolumeFiles { sent, current: current.collect() })
}

/// Returns the content of paths below a host path. A single file has the name that it would have in a volume.
pub(super) fn inspect_host_path(root: &Path, paths: Vec<String>) -> VolumeFiles {
    let find = |path: &str| match root.is_file() {
        true if path == FILE_VOLUME_ENTRY => File::open(root).and_then(file_id).ok(),
        true => None,
        false => content(root, path),
    };
    let current = paths.into_iter().filter_map(|path| find(&path).map(|id| (path, id)));
    VolumeFiles { sent: None, current: current.collect() }
}

/// Returns the list of a complete files image, given its lowest layer.
pub(crate) fn base_list(layer: &Path) -> Option<FileList> {
    read_list(layer, BASE_LIST_NAME).ok()
}

pub(crate) fn has_list(live: &Path, id: &str) -> bool {
    read_list(live, SENT_FILES_NAME).is_ok_and(|list| list_id(&list) == id)
}

fn failed(path: &str) -> impl FnOnce(io::Error) -> VolumeError {
    VolumeError::io::<io::Error>("update", Path::new(path))
}

/// Gives a volume the files of an image whose entries differ from the volume's list.
pub(crate) fn apply(
    layers: &[PathBuf],
    live: &Path,
    on_conflict: OnConflict,
) -> Result<(), VolumeError> {
    let new = list_of(layers)?;
    let sent: FileList = read_list(live, SENT_FILES_NAME).unwrap_or_default();
    let found = |path: &String| Some((path.clone(), content(live, path)?));
    let current = differing(&sent, &new).into_iter().filter_map(found).collect();
    let (mut changes, conflicts) = compare(&sent, &new, &current);
    for path in conflicts {
        match on_conflict {
            OnConflict::Replace => {}
            OnConflict::Keep => drop(changes.remove(path)),
            OnConflict::SetAside => {
                tracing::warn!(
                    path,
                    "renaming a file that the app has changed during the deployment"
                );
                set_aside(live, path).map_err(failed(path))?;
                changes.insert(path.clone(), None);
            }
        }
    }
    change(layers, live, &changes, &new)
}

/// Makes `list` the list of sent files, and changes no other file.
pub(super) fn record(live: &Path, list: &FileList) -> Result<(), VolumeError> {
    let write = || {
        let target = Entry::find(live, SENT_FILES_NAME, false)?;
        let incoming = target.sibling(INCOMING);
        let _left_by_a_crash = fs::remove_file(&incoming);
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(&incoming)?;
        file.write_all(&serde_json::to_vec(list)?)?;
        file.sync_all()?;
        fs::rename(&incoming, target.path())?;
        target.parent.sync_all()
    };
    write().map_err(failed(SENT_FILES_NAME))
}

/// An image of an empty directory has no list.
fn list_of(layers: &[PathBuf]) -> Result<FileList, VolumeError> {
    let Some(layer) = layers.first() else { return Ok(FileList::new()) };
    match read_list(layer, &format!("{FILES_IMAGE_ENTRY}/{SENT_FILES_NAME}")) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(FileList::new()),
        list => list.map_err(failed(SENT_FILES_NAME)),
    }
}

/// The list is replaced last, so that an interrupted update is repeated.
fn change(
    layers: &[PathBuf],
    live: &Path,
    changes: &Changes,
    new: &FileList,
) -> Result<(), VolumeError> {
    let source = |path: &str| {
        let entries = layers
            .iter()
            .flat_map(|layer| Entry::find(layer, &format!("{FILES_IMAGE_ENTRY}/{path}"), false));
        let mut existing = entries.filter(|entry| entry.path().symlink_metadata().is_ok());
        existing
            .next()
            .ok_or_else(|| io::Error::other("the deployment has not sent it. Deploy again"))
    };
    let installed = || changes.keys().filter(|path| new.contains_key(*path));
    installed().try_for_each(|path| source(path).map(drop).map_err(failed(path)))?;
    for (path, current) in changes.iter().rev().filter(|(_, current)| current.is_some()) {
        let is_directory = current.as_deref() == Some(DIRECTORY);
        if new.get(path).is_none_or(|file| (file.content == DIRECTORY) != is_directory) {
            remove(live, path, is_directory).map_err(failed(path))?;
        }
    }
    for path in installed() {
        source(path).and_then(|source| install(&source, live, path)).map_err(failed(path))?;
    }
    let sync = || rustix::fs::syncfs(File::open(live)?).map_err(io::Error::from);
    sync().map_err(VolumeError::io("sync", live))?;
    record(live, new)
}

fn set_aside(live: &Path, path: &str) -> io::Result<()> {
    let entry = Entry::find(live, path, false)?;
    fs::rename(entry.path(), entry.sibling(&format!("{}{SET_ASIDE_SUFFIX}", entry.name)))
}

/// A directory in which a task has put files of its own stays.
fn remove(live: &Path, path: &str, is_directory: bool) -> io::Result<()> {
    let entry = Entry::find(live, path, false)?;
    match if is_directory { fs::remove_dir(entry.path()) } else { fs::remove_file(entry.path()) } {
        Err(error) if error.kind() == ErrorKind::DirectoryNotEmpty => Ok(()),
        result => result,
    }
}

/// A replaced file keeps its owner, which the task may have set.
fn install(source: &Entry, live: &Path, path: &str) -> io::Result<()> {
    let (target, new) = (Entry::find(live, path, true)?, source.path().symlink_metadata()?);
    let existing = target.path().symlink_metadata().ok();
    let owner = existing.as_ref().unwrap_or(&new);
    let (uid, gid, incoming) = (Some(owner.uid()), Some(owner.gid()), target.sibling(INCOMING));
    let _left_by_a_crash = fs::remove_file(&incoming);
    if new.is_symlink() {
        symlink(fs::read_link(source.path())?, &incoming)?;
        lchown(&incoming, uid, gid)?;
        return fs::rename(&incoming, target.path());
    }
    if new.is_dir() {
        existing.map_or_else(|| fs::create_dir(target.path()), |_| Ok(()))?;
        let directory = target.open(O_DIRECTORY)?;
        return fchown(&directory, uid, gid)
            .and_then(|()| directory.set_permissions(new.permissions()));
    }
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(&incoming)?;
    io::copy(&mut source.open_file()?, &mut file)?;
    fchown(&file, uid, gid)?;
    file.set_permissions(new.permissions())?;
    file.set_modified(new.modified()?)?;
    file.sync_all()?;
    fs::rename(&incoming, target.path())
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_protocol::native::ListedFile;

    fn tree(files: &[(&str, &str)]) -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        root
    }

    /// Returns a list that has these files with their texts, and their parents.
    fn list(files: &[(&str, &str)]) -> String {
        let root = tree(files);
        let paths =
            files.iter().flat_map(|(path, _)| Path::new(path).ancestors()).filter_map(Path::to_str);
        let entry = |path: &str| {
            Some((
                path.to_string(),
                ListedFile { content: content(root.path(), path)?, mode: 0o644 },
            ))
        };
        serde_json::to_string(&FileList::from_iter(
            paths.filter(|path| !path.is_empty()).filter_map(entry),
        ))
        .unwrap()
    }

    #[test]
    fn an_update_changes_only_its_paths_and_loses_no_write_of_a_task() {
        for (on_conflict, b, aside) in [
            (OnConflict::Replace, "new", None),
            (OnConflict::SetAside, "new", Some("task")),
            (OnConflict::Keep, "task", None),
        ] {
            let sent = list(&[("a", "old"), ("b", "old"), ("gone/c", "old")]);
            let live = tree(&[
                ("a", "old"),
                ("b", "task"),
                ("gone/c", "old"),
                ("gone/own", "task"),
                (SENT_FILES_NAME, &sent),
            ]);
            let new = list(&[("a", "new"), ("b", "new"), ("added/d", "new")]);
            let layer = tree(&[
                ("content/a", "new"),
                ("content/b", "new"),
                ("content/added/d", "new"),
                ("content/.bramble-sent", &new),
            ]);
            apply(&[layer.path().into()], live.path(), on_conflict).unwrap();
            let paths = ["a", "added/d", "gone/c", "gone/own", "b", "b.bramble-conflict"];
            let found = paths.map(|path| fs::read_to_string(live.path().join(path)).ok());
            assert_eq!(
                found.each_ref().map(Option::as_deref),
                [Some("new"), Some("new"), None, Some("task"), Some(b), aside]
            );
            assert!(has_list(live.path(), &list_id(&serde_json::from_str(&new).unwrap())));
        }
    }

    #[test]
    fn symlinks_never_lead_out_of_the_volume() {
        let (live, outside) = (tree(&[]), tree(&[("secret", "host")]));
        symlink(outside.path(), live.path().join("link")).unwrap();
        assert!(inspect(live.path(), vec!["link/secret".into()]).unwrap().current.is_empty());
        let layer = tree(&[
            ("content/link/secret", "x"),
            ("content/.bramble-sent", &list(&[("link/secret", "x")])),
        ]);
        assert!(apply(&[layer.path().into()], live.path(), OnConflict::Keep).is_err());
        assert_eq!(fs::read(outside.path().join("secret")).unwrap(), b"host");
    }
}
