//! Opens a sled store without allocating disk space.
//!
//! sled writes a new snapshot file whenever it opens a store. On a full disk, freeing space for
//! that file is a race against any task that keeps writing. Instead, sled is given a shadow
//! directory in memory, which links to the real data and receives the snapshot. Discarding that
//! snapshot loses nothing: the next open replays the log from the previous one.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use tempfile::TempDir;

const MEMORY_DIR: &str = "/dev/shm";
/// The symlink in the store through which sled opens it. sled keeps using this path, so the link
/// points to the store itself once the shadow directory is gone.
const LINK: &str = "self";

/// A shadow of a store's directory. Call [`ShadowDir::finish`] before the opened store is used.
pub(crate) struct ShadowDir {
    link: PathBuf,
    _dir: TempDir,
}

impl ShadowDir {
    pub(crate) fn new(store: &Path) -> io::Result<Self> {
        let store = store.canonicalize()?;
        let dir = tempfile::Builder::new()
            .prefix("bramble-")
            .permissions(Permissions::from_mode(0o700))
            .tempdir_in(MEMORY_DIR)?;
        for name in ["db", "blobs", "conf"] {
            // A store that does not exist yet must be created on disk.
            fs::metadata(store.join(name))?;
            symlink(store.join(name), dir.path().join(name))?;
        }
        for entry in fs::read_dir(&store)? {
            let name = entry?.file_name();
            if name.to_string_lossy().starts_with("snap.") {
                symlink(store.join(&name), dir.path().join(&name))?;
            }
        }
        // The target is short enough to be stored in the inode, so the link needs no block.
        let link = store.join(LINK);
        let _absent = fs::remove_file(&link);
        symlink(dir.path(), &link)?;
        Ok(Self { link, _dir: dir })
    }

    /// Returns the path that sled must open.
    pub(crate) fn path(&self) -> &Path {
        &self.link
    }

    /// Points the path at the real store, and deletes the shadow.
    pub(crate) fn finish(self) -> io::Result<()> {
        fs::remove_file(&self.link)?;
        symlink(".", &self.link)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::prepare_store;
    use std::collections::BTreeMap;

    #[test]
    fn writes_survive_any_sequence_of_shadowed_and_normal_opens() {
        let store = tempfile::tempdir().unwrap();
        let open =
            |path: &Path| sled::Config::new().path(path).flush_every_ms(None).open().unwrap();
        let mut expected = BTreeMap::new();
        for (round, shadowed) in (0u8..).zip([false, true, true, false, true, true, true, false]) {
            prepare_store(store.path()).unwrap();
            let shadow = shadowed.then(|| ShadowDir::new(store.path()).unwrap());
            let db = open(shadow.as_ref().map_or(store.path(), ShadowDir::path));
            shadow.map(ShadowDir::finish).transpose().unwrap();
            let stored = db.iter().map(Result::unwrap).map(|(key, value)| (key[0], value.to_vec()));
            assert!(stored.collect::<BTreeMap<_, _>>() == expected, "round {round}");
            // Overwrite enough to make sled reuse its segments. The largest values become blobs.
            for write in 0..120u8 {
                let key = write % 30 + round * 5;
                let value = vec![round ^ write; if write % 40 == 0 { 300_000 } else { 9000 }];
                db.insert([key], value.as_slice()).unwrap();
                db.flush().unwrap();
                expected.insert(key, value);
            }
        }
    }
}
