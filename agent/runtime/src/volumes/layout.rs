//! Where volumes are on the data disk. `volumes/ID` is a directory, or the loop file of a
//! replicated volume. `volumes/.state/ID` holds everything else that belongs to the volume.
//!
//! A volume is removed only when the cluster requests it, never because it is old or seems unused.
//! A leftover volume only wastes space, but a volume removed by mistake loses data.
//!
//! An empty marker file outside the volume directory records each created volume. A volume whose
//! disk is not mounted is therefore reported as missing instead of being recreated.

use super::VolumeError;
use bramble_core::model::VolumeId;
use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

/// Only root has access on the host. A task reaches its own volumes through mounts.
pub(super) const MODE_PRIVATE: u32 = 0o700;
/// The task's user must be able to open its volume.
pub(super) const MODE_VOLUME: u32 = 0o755;

/// Replaces `/` in directory names. Volume paths may not contain this character.
const SLASH: char = '\u{2215}';
const SLASH_TEXT: &str = "\u{2215}";

const VOLUMES_DIR: &str = "volumes";
/// The directory under `volumes` that is not a volume.
const STATE_DIR: &str = ".state";

#[derive(Clone, Debug)]
pub(super) struct Layout {
    directory: PathBuf,
    markers: PathBuf,
}

impl Layout {
    /// Creates the parent directories under `data_dir`.
    ///
    /// # Errors
    /// An I/O error occurs.
    pub fn open(data_dir: &Path) -> Result<Self, VolumeError> {
        let directory = data_dir.join(VOLUMES_DIR);
        let markers = data_dir.join("agent/volumes");
        create(&directory, MODE_PRIVATE)?;
        create(&markers, MODE_PRIVATE)?;
        let volumes = Self { directory, markers };
        // Volumes created by earlier releases have no markers.
        for id in &volumes.stored() {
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

    /// Returns the volumes that have data on this node.
    pub fn stored(&self) -> Vec<VolumeId> {
        volumes_in(&self.directory)
    }

    /// Returns the path of a volume's data, and its state directory.
    pub fn paths(&self, id: &VolumeId) -> Result<(PathBuf, PathBuf), VolumeError> {
        let name = file_name(id)?;
        Ok((self.directory.join(&name), self.directory.join(STATE_DIR).join(name)))
    }

    pub fn is_missing(&self, id: &VolumeId) -> bool {
        file_name(id).is_ok_and(|name| {
            self.markers.join(&name).exists() && !self.directory.join(name).exists()
        })
    }

    /// Records that the volume's data has left this node on purpose.
    pub fn unmark(&self, id: &VolumeId) {
        let _absent = file_name(id).map(|name| std::fs::remove_file(self.markers.join(name)));
    }

    pub fn mark(&self, id: &VolumeId) -> Result<(), VolumeError> {
        let path = self.markers.join(file_name(id)?);
        if path.exists() {
            return Ok(());
        }
        let created = File::create(&path).and_then(|_| File::open(&self.markers)?.sync_all());
        created.map_err(VolumeError::io("create", &path))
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
        synced.map_err(VolumeError::io("create", &path))?;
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
        let (data, state) = self.paths(id)?;
        self.unmark(id);
        remove_path(&data)?;
        remove_path(&state)?;
        // Fails while other volumes have state.
        let _ = std::fs::remove_dir(self.directory.join(STATE_DIR));
        tracing::info!(volume_id = %id, "volume and its data removed");
        Ok(())
    }
}

/// Removes a file or a directory tree. Succeeds if the path does not exist.
pub(super) fn remove_path(path: &Path) -> Result<(), VolumeError> {
    let removed = match path.symlink_metadata() {
        Ok(metadata) if metadata.is_dir() => std::fs::remove_dir_all(path),
        Ok(_) => std::fs::remove_file(path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    };
    removed.map_err(VolumeError::io("remove", path))
}

/// Returns the volumes that have data in a data directory, whether or not its node is running.
pub fn stored_volumes(data_dir: &Path) -> Vec<VolumeId> {
    volumes_in(&data_dir.join(VOLUMES_DIR))
}

fn volumes_in(directory: &Path) -> Vec<VolumeId> {
    let mut ids = ids_in(directory);
    ids.retain(|id| file_name(id).is_ok());
    ids.sort();
    ids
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

pub(super) fn create(path: &Path, mode: u32) -> Result<(), VolumeError> {
    DirBuilder::new()
        .recursive(true)
        .mode(mode)
        .create(path)
        .map_err(VolumeError::io("create", path))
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
        let volumes = Layout::open(data.path()).unwrap();
        for bad in ["", ".", "..", "a", "a#b", "a##b", "/a#b#c", "a#b\0#c", "##"] {
            assert!(matches!(volumes.ensure(&id(bad)), Err(VolumeError::Name(_))), "{bad:?}");
            assert!(matches!(volumes.remove(&id(bad)), Err(VolumeError::Name(_))), "{bad:?}");
        }
    }

    #[test]
    fn a_volume_keeps_its_data_until_it_is_removed() {
        let data = tempfile::tempdir().unwrap();
        let volumes = Layout::open(data.path()).unwrap();
        let (first, second) = (id("db#data#1"), id("db#data#2"));
        let path = volumes.ensure(&first).unwrap();
        fs::write(path.join("file"), "kept").unwrap();
        volumes.ensure(&second).unwrap();
        let reopened = Layout::open(data.path()).unwrap();
        assert_eq!(
            fs::read_to_string(reopened.ensure(&first).unwrap().join("file")).unwrap(),
            "kept"
        );
        assert_eq!(reopened.stored(), [first.clone(), second.clone()]);
        reopened.remove(&first).unwrap();
        // A volume that never existed counts as removed.
        reopened.remove(&id("db#data#3")).unwrap();
        assert_eq!(reopened.stored(), [second]);
        assert!(reopened.ensure(&first).unwrap().read_dir().unwrap().next().is_none());
    }

    #[test]
    fn a_path_in_an_id_cannot_escape_the_volume_directory() {
        let data = tempfile::tempdir().unwrap();
        let volumes = Layout::open(data.path()).unwrap();
        for text in ["db#/var/lib/db#1", "db#../../x#1"] {
            let path = volumes.ensure(&id(text)).unwrap();
            assert_eq!(path.parent(), Some(data.path().join("volumes").as_path()));
            assert_eq!(volumes.stored()[0], id(text));
            volumes.remove(&id(text)).unwrap();
            assert!(!path.exists());
        }
    }

    #[test]
    fn removal_does_not_follow_symlinks() {
        let data = tempfile::tempdir().unwrap();
        let outside = tempfile::tempdir().unwrap();
        fs::write(outside.path().join("file"), "").unwrap();
        let volumes = Layout::open(data.path()).unwrap();
        let path = volumes.ensure(&id("db#data#1")).unwrap();
        std::os::unix::fs::symlink(outside.path(), path.join("link")).unwrap();
        volumes.remove(&id("db#data#1")).unwrap();
        assert!(outside.path().join("file").exists());
    }
}
