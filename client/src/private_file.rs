//! Creates files that only their owner can read.

use anyhow::Context;
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

/// Atomically replaces `path` with a file that has mode 0600. On Windows, the file inherits the
/// permissions of its directory.
pub fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    let directory = directory.unwrap_or(Path::new("."));
    let mut file = tempfile::NamedTempFile::new_in(directory)?;
    file.write_all(bytes)?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    if cfg!(unix) { File::open(directory)?.sync_all() } else { Ok(()) }
}

/// Creates a file without a name. It can be larger than a /tmp in memory.
pub fn temporary_file() -> anyhow::Result<File> {
    tempfile::tempfile_in("/var/tmp")
        .or_else(|_| tempfile::tempfile())
        .context("failed to create a temporary file")
}
