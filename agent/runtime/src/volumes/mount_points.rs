//! Remembers which host paths were mount points when a task used them. Without its disk, such a
//! path still exists, as a directory on another one.

use super::PathReplacement;
use crate::host_access::resolve;
use sha2::{Digest, Sha256};
use std::path::{Path, PathBuf};

pub(crate) const MOUNT_POINTS_DIR: &str = "mount-points";

/// All methods block.
#[derive(Clone, Debug)]
pub struct MountPoints {
    markers: PathBuf,
}

impl MountPoints {
    pub(super) fn new(data_dir: &Path) -> Self {
        Self { markers: data_dir.join("agent").join(MOUNT_POINTS_DIR) }
    }

    fn marker(&self, path: &str) -> PathBuf {
        self.markers.join(hex::encode(Sha256::digest(path.trim_end_matches('/'))))
    }

    /// Records the path if it is a mount point now.
    pub(crate) fn remember(&self, path: &str) {
        let marker = self.marker(path);
        if !marker.exists() && PathReplacement::of(resolve(path.as_ref())).is_mount_point {
            let written = std::fs::create_dir_all(&self.markers)
                .and_then(|()| std::fs::File::create(marker)?.sync_all());
            if let Err(error) = written {
                tracing::warn!(path, %error, "failed to record a mount point");
            }
        }
    }

    pub(crate) fn forget(&self, path: &str) {
        let _absent = std::fs::remove_file(self.marker(path));
    }

    /// Whether the path's disk is not mounted. Files below the mount point are not the app's data.
    pub(crate) fn lacks_disk(&self, path: &str) -> bool {
        self.marker(path).exists() && !PathReplacement::of(resolve(path.as_ref())).is_mount_point
    }

    /// Like [`Self::lacks_disk`], for a path that is no item. Nothing can give it up, so any file ends the wait.
    pub(crate) fn is_bare(&self, path: &str) -> bool {
        self.lacks_disk(path) && PathReplacement::of(resolve(path.as_ref())).is_vacant()
    }
}
