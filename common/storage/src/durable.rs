//! Writes private files so that they survive a power loss: write a temporary file, sync it,
//! rename it, then sync the directory.
//!
//! Never use this for frequent writes: each call costs at least two syncs.

use crate::pacer::write_and_sync;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use thiserror::Error;

/// Readable and writable only by the owner.
const PRIVATE_MODE: u32 = 0o600;

#[derive(Debug, Error)]
pub enum DurableError {
    #[error("{} has no parent directory", path.display())]
    NoParent { path: PathBuf },
    #[error("failed to create directory {}", path.display())]
    CreateDirectory {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("failed to write {}", path.display())]
    Write {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("failed to move {} into place", path.display())]
    Rename {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

/// Atomically replaces `path` with a file of mode 0600 that contains these bytes.
///
/// # Errors
/// When any step fails. A failure never removes an existing file at `path`.
pub fn write_private(path: &Path, bytes: &[u8]) -> Result<(), DurableError> {
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
        return Err(DurableError::NoParent { path: path.to_path_buf() });
    };
    let parent = if parent.as_os_str().is_empty() { Path::new(".") } else { parent };
    fs::create_dir_all(parent)
        .map_err(|source| DurableError::CreateDirectory { path: parent.to_path_buf(), source })?;
    let temp_path = parent.join(format!(".{}.new", name.to_string_lossy()));
    let result = write_temporary(&temp_path, bytes);
    if let Err(source) = result {
        // Report the write error, not a cleanup error. The next attempt overwrites any leftover
        // file.
        let _ = fs::remove_file(&temp_path);
        return Err(DurableError::Write { path: temp_path, source });
    }
    fs::rename(&temp_path, path)
        .and_then(|()| File::open(parent)?.sync_all())
        .map_err(|source| DurableError::Rename { path: path.to_path_buf(), source })
}

fn write_temporary(temp_path: &Path, bytes: &[u8]) -> io::Result<()> {
    // Remove any file left by a crash: it may have different permissions, and `mode` only applies
    // to new files.
    match fs::remove_file(temp_path) {
        Ok(()) => {}
        Err(e) if e.kind() == io::ErrorKind::NotFound => {}
        Err(e) => return Err(e),
    }
    let mut file =
        OpenOptions::new().write(true).create_new(true).mode(PRIVATE_MODE).open(temp_path)?;
    write_and_sync(&mut file, bytes)
}
