//! The layout of full backups in a directory. Each has a subdirectory, which gets its final name only
//! when the backup has ended.

use crate::output::note;
use anyhow::{Context, Result, bail};
use bramble_io::backup::{is_sealed, open};
use bramble_protocol::backup::{BackupContents, STATE_FILE, backup_time};
use bramble_protocol::secret::Secret;
use std::fs;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

const COMPLETE: &str = "bramble-";
const PARTIAL: &str = "partial-";

/// A backup that is being written. Dropping it deletes its files.
pub(super) struct Unfinished {
    pub path: PathBuf,
    /// Keeps a second backup of the same cluster from taking these files for leftovers.
    _lock: fs::File,
}

impl Unfinished {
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
    pub fn finish(self, id: &str, is_partial: bool) -> Result<PathBuf> {
        let prefix = if is_partial { PARTIAL } else { COMPLETE };
        let path = self.path.with_file_name(format!("{prefix}{id}"));
        let sync =
            |()| if cfg!(unix) { fs::File::open(path.join(".."))?.sync_all() } else { Ok(()) };
        fs::rename(&self.path, &path)
            .and_then(sync)
            .with_context(|| format!("failed to create {}", path.display()))?;
        Ok(path)
    }
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        // The next backup removes what remains.
        let _ = fs::remove_dir_all(&self.path);
    }
}

pub(super) struct Saved {
    pub id: String,
    pub path: PathBuf,
    is_partial: bool,
}

impl Saved {
    pub fn cluster(&self) -> Option<String> {
        Some(is_sealed(&fs::read(self.path.join(STATE_FILE)).ok()?).ok()?.0.cluster_id)
    }
}

/// Returns the backups in a directory, newest first, or the directory itself if it is a backup.
pub(super) fn backups(parent: &Path) -> Result<Vec<Saved>> {
    if parent.is_file() {
        bail!(
            "{} is a file. Name the directory of `bramble backup create --all`",
            parent.display()
        );
    }
    let entries =
        fs::read_dir(parent).with_context(|| format!("failed to read {}", parent.display()))?;
    let saved = |path: PathBuf| {
        let name = path.file_name()?.to_str()?;
        let id = name.strip_prefix(COMPLETE).or(name.strip_prefix(PARTIAL))?;
        // Without its state, a backup is damaged rather than absent.
        let is_backup =
            path.join(STATE_FILE).is_file() || (backup_time(id).is_some() && path.is_dir());
        let (id, is_partial) = (id.into(), name.starts_with(PARTIAL));
        is_backup.then_some(Saved { id, is_partial, path })
    };
    let mut all: Vec<Saved> = entries.flatten().filter_map(|entry| saved(entry.path())).collect();
    all.sort_by(|one, other| other.id.cmp(&one.id));
    if all.is_empty() && parent.join(STATE_FILE).is_file() {
        all.push(saved(parent.into()).unwrap_or(Saved {
            id: String::new(),
            path: parent.into(),
            is_partial: false,
        }));
    }
    Ok(all)
}

/// Deletes a cluster's oldest backups beside `newest`, which stays even if a wrong clock has named it. Partial backups
/// displace no complete one, and the last copy of each item stays.
pub(super) fn expire(
    (newest, contents): (&Path, &BackupContents),
    cluster: &str,
    keep: NonZeroUsize,
    passphrase: Option<&Secret>,
) -> Result<()> {
    let expired = newest.with_file_name(format!(".expired-{cluster}"));
    let _usually_absent = fs::remove_dir_all(&expired);
    let mut older = backups(newest.parent().unwrap_or(newest))?;
    older.retain(|saved| {
        saved.cluster().as_deref() == Some(cluster) && saved.path.file_name() != newest.file_name()
    });
    let mut lacking = contents.retained.clone();
    lacking.retain(|item| !contents.items.iter().any(|saved| item.is_saved_as(saved)));
    let mut complete = usize::from(contents.failures.is_empty());
    for (Saved { path, is_partial, .. }, count) in older.iter().zip(2..) {
        complete += usize::from(!is_partial);
        let mut reason = None;
        if !lacking.is_empty() {
            let opened = fs::read(path.join(STATE_FILE))
                .ok()
                .and_then(|file| open(&file, passphrase).ok()?.contents);
            reason = match opened {
                Some(opened) => {
                    let last = lacking
                        .extract_if(.., |item| {
                            opened.items.iter().any(|saved| item.is_saved_as(saved))
                        })
                        .last();
                    last.map(|last| format!("has the last copy of {}", last.item))
                }
                None => Some(format!(
                    "has another passphrase, and may have the last copy of {}",
                    lacking[0].item
                )),
            };
        }
        if keep.get() >= if *is_partial { count } else { complete } {
            continue;
        }
        if let Some(reason) = reason {
            note!("keeping {}, which {reason}", path.display());
            continue;
        }
        note!("deleting the old backup {}", path.display());
        // An interrupted deletion must not look like damage.
        let removed = fs::rename(path, &expired).and_then(|()| fs::remove_dir_all(&expired));
        removed.with_context(|| {
            format!("the backup is saved, but {} was not deleted", path.display())
        })?;
    }
    Ok(())
}
