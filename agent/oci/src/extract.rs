//! Copies or extracts user files (from Marathon's `fetch`) into a directory that they cannot
//! escape.
//!
//! Archives are recognised by file name. Entries keep their content, name and permissions. Root
//! becomes the owner; setuid bits, extended attributes and devices are dropped. The kernel resolves
//! paths inside the directory (`rootdir`), so a link in the archive cannot point outside it.

use crate::budget::{Budget, BudgetError};
use crate::rootdir::{self, RootDir, clean};
use crate::tarstream::{Entry, EntryKind, TarStream};
use crate::unpack::{Purpose, UnpackError, Unpacker};
use crate::writeback::Submitted;
use bramble_decompress::decompressed_any;
use rustix::fs::{CWD, Mode, OFlags};
use std::fs::File;
use std::io::{self, BufReader, Read};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::SystemTime;
use zip::ZipArchive;
use zip::result::ZipError;

/// Maximum length of a symlink target in a zip archive (Linux's `PATH_MAX`).
const LINK_BYTES_MAX: u64 = 4096;
/// Permission bits to preserve. Excludes setuid, setgid and the sticky bit.
const MODE_MASK: u32 = 0o777;
/// Permissions that a directory's owner always gets, so that a sandbox can be removed.
const MODE_DIRECTORY_MIN: u32 = 0o700;
/// Default mode for entries that specify no permissions.
const MODE_DEFAULT: u32 = 0o644;

/// A file is copied in parts of this size.
const COPY_BYTES: u64 = 512 * 1024;

#[derive(Debug, thiserror::Error)]
pub enum ExtractError {
    #[error("'{0}' is not a path inside the sandbox")]
    Destination(String),
    #[error("failed to open {}", path.display())]
    Open {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("failed to read the archive")]
    Read(#[source] io::Error),
    #[error(transparent)]
    Unpack(#[from] UnpackError),
    #[error("not a zip archive, or a damaged one")]
    Zip(#[source] ZipError),
    #[error("failed to write '{name}' to the sandbox")]
    Place {
        name: String,
        #[source]
        source: io::Error,
    },
    #[error("failed to check the free space of {}", path.display())]
    Space {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error(transparent)]
    Budget(#[from] BudgetError),
}

/// Archive format. Compression is detected separately, from the content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArchiveFormat {
    Tar,
    Zip,
}

impl ArchiveFormat {
    /// Detects the archive format from a file name. Recognises Marathon's extensions and plain
    /// `.tar`.
    pub fn of(name: &str) -> Option<ArchiveFormat> {
        const TAR: [&str; 7] = [".tgz", ".tar.gz", ".tbz2", ".tar.bz2", ".txz", ".tar.xz", ".tar"];
        if name.ends_with(".zip") {
            return Some(ArchiveFormat::Zip);
        }
        TAR.iter().any(|suffix| name.ends_with(suffix)).then_some(ArchiveFormat::Tar)
    }
}

/// Whether [`place`] keeps or moves the source file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    Kept,
    Moved,
}

/// Extracts an archive into `dir`, keeping existing files. Returns early when `stop` is set.
///
/// # Errors
/// The archive is corrupt, escapes `dir`, or exceeds the free disk space. `dir` may then contain
/// part of it.
pub fn extract(
    archive: &Path,
    format: ArchiveFormat,
    dir: &Path,
    stop: &Arc<AtomicBool>,
) -> Result<(), ExtractError> {
    let file = open(archive)?;
    let budget = budget(dir)?;
    let unpacker = Unpacker::new(dir, &budget, Purpose::Files)?;
    let file = Stoppable { inner: file, stop: Arc::clone(stop) };
    match format {
        ArchiveFormat::Tar => untar(file, unpacker),
        ArchiveFormat::Zip => unzip(file, unpacker),
    }
}

/// Writes a file to the relative path `name` in `dir`. Creates missing directories and replaces an
/// existing file.
///
/// # Errors
/// `name` escapes `dir`, or an I/O error occurs.
pub fn place(
    file: &Path,
    transfer: Source,
    dir: &Path,
    name: &str,
    mode: u32,
) -> Result<(), ExtractError> {
    let invalid_destination = || ExtractError::Destination(name.into());
    let names = clean(name.as_bytes())
        .filter(|_| !name.starts_with('/'))
        .ok_or_else(invalid_destination)?;
    let (last, parent_names) = names.split_last().ok_or_else(invalid_destination)?;
    let failed = |source| ExtractError::Place { name: name.into(), source };
    let mut root = RootDir::open(dir).map_err(failed)?;
    let parent = root.make_directory(parent_names).map_err(failed)?;
    if rootdir::lstat(parent.as_fd(), last).map_err(failed)?.is_some() {
        root.remove(parent.as_fd(), last).map_err(failed)?;
    }
    if transfer == Source::Moved && rustix::fs::renameat(CWD, file, &*parent, last).is_ok() {
        let flags = rustix::fs::AtFlags::empty();
        return rustix::fs::chmodat(&*parent, last, Mode::from_raw_mode(mode), flags)
            .map_err(|error| failed(error.into()));
    }
    let mut from = open(file)?;
    let size = from.metadata().map_err(failed)?.len();
    let budget = budget(dir)?;
    budget.take(size)?;
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let fd = rustix::fs::openat(&*parent, last, flags, Mode::RUSR | Mode::WUSR)
        .map_err(|error| failed(error.into()))?;
    let mut to = File::from(fd);
    let (mut submitted, mut length) = (Submitted::default(), 0);
    while let count @ 1.. =
        io::copy(&mut io::Read::take(&mut from, COPY_BYTES), &mut to).map_err(failed)?
    {
        length += count;
        budget.writeback.finish(&to, &mut submitted, length);
    }
    rustix::fs::fchmod(&to, Mode::from_raw_mode(mode)).map_err(|error| failed(error.into()))
}

/// Returns the number of bytes that may still be written under `dir`.
///
/// # Errors
/// The free space cannot be read.
pub fn available_bytes(dir: &Path) -> Result<u64, ExtractError> {
    Ok(budget(dir)?.limit())
}

fn budget(dir: &Path) -> Result<Budget, ExtractError> {
    Budget::from_free_space(dir).map_err(|source| ExtractError::Space { path: dir.into(), source })
}

fn open(path: &Path) -> Result<File, ExtractError> {
    File::open(path).map_err(|source| ExtractError::Open { path: path.into(), source })
}

fn untar(file: Stoppable, mut unpacker: Unpacker<'_>) -> Result<(), ExtractError> {
    let mut tar = TarStream::new(decompressed_any(file).map_err(ExtractError::Read)?);
    while let Some(entry) = tar.next_entry().map_err(UnpackError::from)? {
        unpacker.entry(&mut tar, &sanitize(entry))?;
    }
    unpacker.finish()?;
    Ok(())
}

fn unzip(file: Stoppable, mut unpacker: Unpacker<'_>) -> Result<(), ExtractError> {
    let mut archive = ZipArchive::new(BufReader::new(file)).map_err(ExtractError::Zip)?;
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    for index in 0..archive.len() {
        let mut file = archive.by_index(index).map_err(ExtractError::Zip)?;
        let mut entry = Entry {
            path: file.name_raw().to_vec(),
            link: Vec::new(),
            kind: EntryKind::File,
            size: file.size(),
            mode: file.unix_mode().unwrap_or(MODE_DEFAULT),
            uid: 0,
            gid: 0,
            mtime: (now.as_secs() as i64, 0),
            xattrs: Vec::new(),
        };
        if file.is_dir() {
            (entry.kind, entry.size) = (EntryKind::Directory, 0);
            entry.mode |= 0o755;
        } else if file.is_symlink() {
            entry.kind = EntryKind::Symlink;
            let mut target = file.by_ref().take(LINK_BYTES_MAX);
            target.read_to_end(&mut entry.link).map_err(ExtractError::Read)?;
            entry.size = 0;
        }
        let mut content = SizeLimitedReader { left: entry.size, inner: file };
        unpacker.entry(&mut content, &sanitize(entry))?;
    }
    unpacker.finish()?;
    Ok(())
}

/// Strips the ownership, attributes and mode bits that a sandbox does not allow.
fn sanitize(mut entry: Entry) -> Entry {
    (entry.uid, entry.gid) = (0, 0);
    entry.xattrs.clear();
    entry.mode &= MODE_MASK;
    if entry.kind == EntryKind::Directory {
        entry.mode |= MODE_DIRECTORY_MIN;
    }
    entry
}

/// A file whose reads fail once `stop` is set.
struct Stoppable {
    inner: File,
    stop: Arc<AtomicBool>,
}

impl Read for Stoppable {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.stop.load(Ordering::Relaxed) {
            return Err(io::Error::other("stopped"));
        }
        self.inner.read(buffer)
    }
}

impl io::Seek for Stoppable {
    fn seek(&mut self, to: io::SeekFrom) -> io::Result<u64> {
        self.inner.seek(to)
    }
}

/// Limits a zip entry to the size declared in its header. The budget is charged for the declared
/// size, but the actual content may be larger.
struct SizeLimitedReader<R> {
    left: u64,
    inner: R,
}

impl<R: Read> Read for SizeLimitedReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        self.left = self.left.checked_sub(count as u64).ok_or_else(|| {
            io::Error::new(io::ErrorKind::InvalidData, "an entry is longer than declared")
        })?;
        Ok(count)
    }
}

#[cfg(test)]
mod tests;
