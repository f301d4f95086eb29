//! Persistent volumes on the data disk: one directory each, named by the ID that the cluster
//! assigned.
//!
//! A volume is removed only when the cluster requests it, never because it is old or seems unused.
//! A leftover volume only wastes space, but a volume removed by mistake loses data.
//!
//! An empty marker file outside the volume directory records each created volume. A volume whose
//! disk is not mounted is therefore reported as missing instead of being recreated.

use bramble_core::model::{TaskSpec, VolumeId};
use bramble_protocol::message::VolumeSummary;
use std::collections::BTreeSet;
use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use thiserror::Error;

/// Only root has access on the host. A task reaches its own volumes through mounts.
const MODE_PRIVATE: u32 = 0o700;
/// The task's user must be able to open its volume.
const MODE_VOLUME: u32 = 0o755;

const MISSING_POLL: Duration = Duration::from_secs(1);

/// Replaces `/` in directory names. Volume paths may not contain this character.
const SLASH: char = '\u{2215}';
const SLASH_TEXT: &str = "\u{2215}";

#[derive(Debug, Error)]
pub enum VolumeError {
    #[error("volume ID '{0}' is not a valid directory name")]
    Name(VolumeId),
    #[error("the data of volume {0} is missing from this node; is its disk mounted?")]
    Missing(VolumeId),
    #[error("failed to create {}", path.display())]
    Create {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("failed to remove {}", path.display())]
    Remove {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("failed to list {}", path.display())]
    List {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

#[derive(Clone, Debug)]
pub struct Volumes {
    directory: PathBuf,
    markers: PathBuf,
}

impl Volumes {
    /// Creates the parent directories under `data_dir`.
    ///
    /// # Errors
    /// An I/O error occurs.
    pub fn open(data_dir: &Path) -> Result<Self, VolumeError> {
        let directory = data_dir.join("volumes");
        let markers = data_dir.join("agent/volumes");
        create(&directory, MODE_PRIVATE)?;
        create(&markers, MODE_PRIVATE)?;
        let volumes = Self { directory, markers };
        // Volumes created by earlier releases have no markers.
        for id in ids_in(&volumes.directory).iter().filter(|id| file_name(id).is_ok()) {
            if let Err(error) = volumes.mark(id) {
                tracing::warn!(
                    error = &error as &dyn std::error::Error,
                    "failed to record a volume"
                );
            }
        }
        Ok(volumes)
    }

    /// Returns the volumes that were created on this node but whose directories have disappeared.
    pub fn missing(&self) -> Vec<VolumeId> {
        ids_in(&self.markers).into_iter().filter(|id| self.is_missing(id)).collect()
    }

    /// Waits while a volume of the task is missing, and reports that once.
    pub async fn wait_for(&self, task: &TaskSpec, progress: &(dyn Fn(String) + Send + Sync)) {
        for id in task.volume_ids() {
            if self.is_missing(id) {
                progress(format!("waiting: {}", VolumeError::Missing(id.clone())));
            }
            while self.is_missing(id) {
                tokio::time::sleep(MISSING_POLL).await;
            }
        }
    }

    fn is_missing(&self, id: &VolumeId) -> bool {
        file_name(id).is_ok_and(|name| {
            self.markers.join(&name).exists() && !self.directory.join(name).is_dir()
        })
    }

    fn mark(&self, id: &VolumeId) -> Result<(), VolumeError> {
        let path = self.markers.join(file_name(id)?);
        if path.exists() {
            return Ok(());
        }
        let created = File::create(&path).and_then(|_| File::open(&self.markers)?.sync_all());
        created.map_err(|source| VolumeError::Create { path, source })
    }

    /// Returns a volume's directory, creating it if it has never existed.
    ///
    /// # Errors
    /// The ID is not a valid file name, the volume's data is missing, or an I/O error occurs.
    pub fn ensure(&self, id: &VolumeId) -> Result<PathBuf, VolumeError> {
        let path = self.directory.join(file_name(id)?.as_str());
        if path.is_dir() {
            return self.mark(id).map(|()| path);
        }
        if self.is_missing(id) {
            return Err(VolumeError::Missing(id.clone()));
        }
        create(&path, MODE_VOLUME)?;
        // Sync the parent, or a power cut could lose the directory entry along with data that a
        // task has synced.
        let synced = File::open(&self.directory).and_then(|parent| parent.sync_all());
        synced.map_err(|source| VolumeError::Create { path: path.clone(), source })?;
        self.mark(id)?;
        tracing::info!(volume_id = %id, "volume created");
        Ok(path)
    }

    /// Removes a volume and its contents. Succeeds if the volume does not exist.
    ///
    /// # Errors
    /// The ID is not a valid file name, or an I/O error occurs. Any remaining data is left for a
    /// retry.
    pub fn remove(&self, id: &VolumeId) -> Result<(), VolumeError> {
        let path = self.directory.join(file_name(id)?.as_str());
        let _absent = std::fs::remove_file(self.markers.join(file_name(id)?));
        match std::fs::remove_dir_all(&path) {
            Ok(()) => {
                tracing::info!(volume_id = %id, "volume and its data removed");
                Ok(())
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(source) => Err(VolumeError::Remove { path, source }),
        }
    }

    /// Lists the volumes on this node with their disk usage in bytes.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn list(&self) -> Result<Vec<VolumeSummary>, VolumeError> {
        let failed = |source| VolumeError::List { path: self.directory.clone(), source };
        let mut volumes = Vec::new();
        for entry in std::fs::read_dir(&self.directory).map_err(failed)? {
            let entry = entry.map_err(failed)?;
            let Ok(name) = entry.file_name().into_string() else { continue };
            let size_bytes = crate::sandboxes::bytes_in(&entry.path());
            let id = VolumeId::new(name.replace(SLASH, "/"));
            volumes.push(VolumeSummary { id, size_bytes });
        }
        volumes.sort_by(|a, b| a.id.cmp(&b.id));
        Ok(volumes)
    }

    /// Removes volumes; returns those that were removed.
    pub fn remove_all(&self, ids: BTreeSet<VolumeId>) -> BTreeSet<VolumeId> {
        let try_remove = |id: &VolumeId| match self.remove(id) {
            Ok(()) => true,
            Err(error) => {
                let error: &dyn std::error::Error = &error;
                tracing::warn!(volume_id = %id, error, "failed to remove released volume");
                false
            }
        };
        ids.into_iter().filter(try_remove).collect()
    }
}

fn ids_in(directory: &Path) -> Vec<VolumeId> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    names.map(|name| VolumeId::new(name.replace(SLASH, "/"))).collect()
}

/// Converts an ID of the form `<app>#<path>#<uuid>` to a file name. IDs come from the network, so
/// the name must not escape the directory.
fn file_name(id: &VolumeId) -> Result<String, VolumeError> {
    let name = id.as_str();
    let is_valid = !name.contains([SLASH, '\0'])
        && !name.starts_with('/')
        && name.split('#').filter(|p| !p.is_empty()).count() > 2;
    if is_valid { Ok(name.replace('/', SLASH_TEXT)) } else { Err(VolumeError::Name(id.clone())) }
}

fn create(path: &Path, mode: u32) -> Result<(), VolumeError> {
    DirBuilder::new()
        .recursive(true)
        .mode(mode)
        .create(path)
        .map_err(|source| VolumeError::Create { path: path.to_path_buf(), source })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    fn id(text: &str) -> VolumeId {
        VolumeId::new(text)
    }

    #[test]
    fn hostile_ids_are_refused() {
        let data = tempfile::tempdir().unwrap();
        let volumes = Volumes::open(data.path()).unwrap();
        for bad in ["", ".", "..", "a", "a#b", "a##b", "/a#b#c", "a#b\0#c", "##"] {
            assert!(matches!(volumes.ensure(&id(bad)), Err(VolumeError::Name(_))), "{bad:?}");
            assert!(matches!(volumes.remove(&id(bad)), Err(VolumeError::Name(_))), "{bad:?}");
        }
    }

    #[test]
    fn a_volume_keeps_its_data_until_it_is_removed() {
        let data = tempfile::tempdir().unwrap();
        let volumes = Volumes::open(data.path()).unwrap();
        let (first, second) = (id("db#data#1"), id("db#data#2"));
        let path = volumes.ensure(&first).unwrap();
        fs::write(path.join("file"), "kept").unwrap();
        volumes.ensure(&second).unwrap();
        let reopened = Volumes::open(data.path()).unwrap();
        assert_eq!(
            fs::read_to_string(reopened.ensure(&first).unwrap().join("file")).unwrap(),
            "kept"
        );
        let listed = reopened.list().unwrap();
        assert_eq!(listed.iter().map(|v| &v.id).collect::<Vec<_>>(), [&first, &second]);
        assert!(listed[0].size_bytes > 0 && listed[1].size_bytes == 0);
        // A volume that never existed counts as removed; one that cannot be removed does not.
        let invalid_id = id("odd");
        let removed = reopened.remove_all([first.clone(), id("db#data#3"), invalid_id].into());
        assert_eq!(removed, [first.clone(), id("db#data#3")].into());
        assert_eq!(reopened.list().unwrap().len(), 1);
        assert!(reopened.ensure(&first).unwrap().read_dir().unwrap().next().is_none());
    }

    #[test]
    fn a_path_in_an_id_cannot_escape_the_volume_directory() {
        let data = tempfile::tempdir().unwrap();
        let volumes = Volumes::open(data.path()).unwrap();
        for text in ["db#/var/lib/db#1", "db#../../x#1"] {
            let path = volumes.ensure(&id(text)).unwrap();
            assert_eq!(path.parent(), Some(data.path().join("volumes").as_path()));
            assert_eq!(volumes.list().unwrap()[0].id, id(text));
            volumes.remove(&id(text)).unwrap();
            assert!(!path.exists());
        }
    }

    #[test]
    fn removal_does_not_follow_symlinks() {
        let data = tempfile::tempdir().unwrap();
        let outside = tempfile::tempdir().unwrap();
        fs::write(outside.path().join("file"), "").unwrap();
        let volumes = Volumes::open(data.path()).unwrap();
        let path = volumes.ensure(&id("db#data#1")).unwrap();
        std::os::unix::fs::symlink(outside.path(), path.join("link")).unwrap();
        volumes.remove(&id("db#data#1")).unwrap();
        assert!(outside.path().join("file").exists());
    }
}
