//! Tracks implicit directories: parents of archive entries that have no entry of their own.
//!
//! A container must see them with the owner and mode from the lower layers, but overlayfs shows the
//! metadata of the topmost layer.

use super::{Image, Object, Store, StoreError, failed};
use crate::digest::Digest;
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

pub(super) const IMPLIED: &str = "implied";

/// Owner and mode of a directory in an image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectoryOwner {
    /// Absolute path inside the container.
    pub path: PathBuf,
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
}

impl Store {
    fn implied_file(&self, diff_id: &Digest) -> PathBuf {
        self.path(&Object::Layer(diff_id.clone())).with_extension(IMPLIED)
    }

    /// Saves the list of a layer's implicit directories.
    pub(super) fn save_implied(
        &self,
        diff_id: &Digest,
        paths: &[PathBuf],
    ) -> Result<(), StoreError> {
        if paths.is_empty() {
            return Ok(());
        }
        let path = self.implied_file(diff_id);
        let lines: Vec<&[u8]> = paths.iter().map(|path| path.as_os_str().as_bytes()).collect();
        std::fs::write(&path, lines.join(&0)).map_err(failed("failed to write", &path))
    }

    fn implied(&self, diff_id: &Digest) -> BTreeSet<PathBuf> {
        let bytes = std::fs::read(self.implied_file(diff_id)).unwrap_or_default();
        let names = bytes.split(|byte| *byte == 0).filter(|name| !name.is_empty());
        names.map(|name| PathBuf::from(OsStr::from_bytes(name))).collect()
    }

    /// Returns the owners and modes of directories that are implicit in their topmost layer.
    pub fn directory_owners(&self, image: &Image) -> Vec<DirectoryOwner> {
        // Topmost first.
        let layers: Vec<(PathBuf, BTreeSet<PathBuf>)> = image
            .layers
            .iter()
            .rev()
            .map(|layer| {
                let dir = self.path(&Object::Layer(layer.diff_id.clone()));
                (dir, self.implied(&layer.diff_id))
            })
            .collect();
        let all: BTreeSet<&PathBuf> = layers.iter().flat_map(|(_, implied)| implied).collect();
        let owner = |path: &Path| {
            let mut containing =
                layers.iter().filter(|(dir, _)| dir.join(path).symlink_metadata().is_ok());
            let (_, implied) = containing.next()?;
            if !implied.contains(path) {
                return None;
            }
            let (dir, _) = containing.find(|(_, implied)| !implied.contains(path))?;
            let metadata =
                dir.join(path).symlink_metadata().ok().filter(std::fs::Metadata::is_dir)?;
            let (mode, uid, gid) = (metadata.mode() & 0o7777, metadata.uid(), metadata.gid());
            Some(DirectoryOwner { path: Path::new("/").join(path), mode, uid, gid })
        };
        all.into_iter().filter_map(|path| owner(path)).collect()
    }
}
