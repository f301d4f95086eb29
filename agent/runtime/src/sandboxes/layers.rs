//! Writable layers that outlast their tasks, for containers with Docker's lifecycle.
//!
//! The leader names the layers that exist. Nothing is removed before it has done so, because a node
//! may start without a leader.

use super::{MODE_PRIVATE, SandboxError, create, file_name, remove};
use bramble_core::model::TaskId;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

#[derive(Clone, Debug)]
pub struct Layers {
    root: PathBuf,
    retained: Arc<Mutex<Option<BTreeSet<TaskId>>>>,
}

impl Layers {
    pub(super) fn new(work_dir: &Path) -> Self {
        Self { root: work_dir.join("layers"), retained: Arc::default() }
    }

    /// Returns the directory for a container's files. It starts empty if the image has changed,
    /// because an overlay is valid only over the layers on which it was written.
    ///
    /// # Errors
    /// The ID is not a valid file name, or an I/O error occurs.
    pub fn prepare(&self, id: &TaskId, image_layers: &[PathBuf]) -> Result<PathBuf, SandboxError> {
        let mut image = Sha256::new();
        for name in image_layers.iter().filter_map(|layer| layer.file_name()) {
            image.update(name.as_bytes());
        }
        let parent = self.root.join(file_name(id)?);
        let directory = parent.join(hex::encode(image.finalize()));
        if !directory.exists() {
            remove(&parent)?;
            create(&directory, MODE_PRIVATE)?;
        }
        Ok(directory)
    }

    /// Sets the layers that the cluster has on this node, before their tasks start.
    pub fn retain(&self, ids: BTreeSet<TaskId>) {
        *self.retained.lock() = Some(ids);
    }

    /// Removes the layers of containers that are gone, unless one of their directories is `mounted`.
    ///
    /// # Errors
    /// An I/O error occurs.
    pub fn sweep(&self, mounted: impl FnOnce() -> BTreeSet<PathBuf>) -> Result<(), SandboxError> {
        if !self.root.exists() {
            return Ok(());
        }
        let mounted = LazyCell::new(mounted);
        let entries = std::fs::read_dir(&self.root)
            .map_err(|source| SandboxError::List { path: self.root.clone(), source })?;
        for entry in entries.flatten() {
            let id = TaskId::new(entry.file_name().to_string_lossy());
            let is_gone = self.retained.lock().as_ref().is_some_and(|ids| !ids.contains(&id));
            let path = entry.path();
            if is_gone && !mounted.iter().any(|directory| directory.starts_with(&path)) {
                remove(&path)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_last_until_the_image_changes() {
        let work = tempfile::tempdir().unwrap();
        let layers = Layers::new(work.path());
        let prepare = |image: &str| layers.prepare(&TaskId::new("web.1"), &[image.into()]).unwrap();
        std::fs::write(prepare("/images/a").join("note"), "").unwrap();
        assert!(prepare("/moved/a").join("note").exists());
        assert!(!prepare("/images/b").join("note").exists());
        assert!(!prepare("/images/a").join("note").exists());
    }

    #[test]
    fn a_layer_is_removed_once_the_leader_has_dropped_it_and_it_is_unmounted() {
        let work = tempfile::tempdir().unwrap();
        let layers = Layers::new(work.path());
        let directories =
            ["kept", "mounted", "gone"].map(|id| layers.prepare(&TaskId::new(id), &[]).unwrap());
        let mounted = BTreeSet::from([directories[1].join("upper")]);
        let sweep = || {
            layers.sweep(|| mounted.clone()).unwrap();
            directories.each_ref().map(|directory| directory.exists())
        };
        assert_eq!(sweep(), [true; 3]);
        layers.retain([TaskId::new("kept")].into());
        assert_eq!(sweep(), [true, true, false]);
    }
}
