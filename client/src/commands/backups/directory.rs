//! The layout of full backups in a directory. Each has a subdirectory, which gets its final name only
//! when the backup is complete.

use crate::output::note;
use anyhow::{Context, Result, bail};
use bramble_io::backup::is_sealed;
use bramble_protocol::backup::STATE_FILE;
use std::fs;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

const PREFIX: &str = "bramble-";

/// A backup that is being written. Dropping it deletes its files.
pub(super) struct Partial {
    pub path: PathBuf,
    /// Keeps a second backup of the same cluster from taking these files for leftovers.
    _lock: fs::File,
}

impl Partial {
    pub fn create(parent: &Path, cluster: &str) -> Result<Self> {
        let path = parent.join(format!(".partial-{cluster}"));
        let failed = || format!("failed to create {}", path.display());
        let mut builder = fs::DirBuilder::new();
        #[cfg(unix)]
        std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
        builder.recursive(true).create(parent).with_context(failed)?;
        let lock =
            fs::File::create(parent.join(format!(".lock-{cluster}"))).with_context(failed)?;
        // Some network file systems have no locks.
        if matches!(lock.try_lock(), Err(fs::TryLockError::WouldBlock)) {
            bail!("another backup is writing to {}", parent.display());
        }
        let _usually_absent = fs::remove_dir_all(&path);
        builder.recursive(false).create(&path).with_context(failed)?;
        Ok(Self { path, _lock: lock })
    }

    /// Gives the backup its name, and returns its path.
    pub fn complete(self, id: &str) -> Result<PathBuf> {
        let path = self.path.with_file_name(format!("{PREFIX}{id}"));
        let sync =
            |()| if cfg!(unix) { fs::File::open(path.join(".."))?.sync_all() } else { Ok(()) };
        fs::rename(&self.path, &path)
            .and_then(sync)
            .with_context(|| format!("failed to create {}", path.display()))?;
        Ok(path)
    }
}

impl Drop for Partial {
    fn drop(&mut self) {
        // The next backup removes what remains.
        let _ = fs::remove_dir_all(&self.path);
    }
}

/// Returns the complete backups in a directory, oldest first.
fn backups(parent: &Path) -> Result<Vec<PathBuf>> {
    let entries =
        fs::read_dir(parent).with_context(|| format!("failed to read {}", parent.display()))?;
    let named =
        entries.flatten().filter(|entry| entry.file_name().to_string_lossy().starts_with(PREFIX));
    let mut paths: Vec<PathBuf> =
        named.map(|entry| entry.path()).filter(|path| path.join(STATE_FILE).is_file()).collect();
    paths.sort();
    Ok(paths)
}

/// Returns the directory itself if it is a backup, or else the newest backup in it.
pub(super) fn find(path: &Path) -> Result<PathBuf> {
    if path.is_file() {
        bail!("{} is a file. Name the directory of `bramble backup create --all`", path.display());
    }
    match backups(path)?.pop() {
        Some(newest) => Ok(newest),
        None if path.join(STATE_FILE).is_file() => Ok(path.into()),
        None => bail!("{} has no complete backup", path.display()),
    }
}

/// Deletes a cluster's oldest backups beside `newest`, which stays even if a wrong clock has named it.
pub(super) fn expire(newest: &Path, cluster: &str, keep: NonZeroUsize) -> Result<()> {
    let is_own = |path: &PathBuf| {
        let header = fs::read(path.join(STATE_FILE)).ok().and_then(|file| is_sealed(&file).ok());
        header.is_some_and(|(header, _)| header.cluster_id == cluster)
            && path.file_name() != newest.file_name()
    };
    let older: Vec<PathBuf> =
        backups(newest.parent().unwrap_or(newest))?.into_iter().filter(is_own).collect();
    for path in &older[..older.len().saturating_sub(keep.get() - 1)] {
        note!("deleting the old backup {}", path.display());
        // Without this file, the rest does not count as a backup.
        let removed =
            fs::remove_file(path.join(STATE_FILE)).and_then(|()| fs::remove_dir_all(path));
        removed.with_context(|| {
            format!("the backup is complete, but {} was not deleted", path.display())
        })?;
    }
    Ok(())
}
