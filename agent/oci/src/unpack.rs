//! Unpacks a layer archive into a directory for overlayfs.
//!
//! Handles whiteouts (image-spec, "Layer"), ownership, timestamps and extended attributes. Layers
//! are unpacked separately so that images can share them. Device nodes are skipped and counted:
//! containers get their devices from the runtime, and a device node in a layer could be used on the
//! host.

use super::budget::{Budget, BudgetError};
use super::rootdir::{self, RootDir, clean, join};
use super::tarstream::{Entry, EntryKind, TarError, TarStream};
use super::writeback::Submitted;
use rustix::fs::{AtFlags, FileType, Gid, Mode, OFlags, Timespec, Timestamps, Uid, XattrFlags};
use rustix::io::Errno;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// Maximum entries per layer. The largest distribution images have about 100,000.
const ENTRIES_MAX: u64 = 1_000_000;
const COPY_BUFFER_BYTES: usize = 128 * 1024;

const WHITEOUT: &str = ".wh.";
const OPAQUE: &str = ".wh..wh..opq";
/// Other names with this prefix are private to aufs and have no meaning here.
const AUFS_PREFIX: &str = ".wh..wh.";

#[derive(Debug, thiserror::Error)]
pub enum UnpackError {
    #[error(transparent)]
    Tar(#[from] TarError),
    #[error("entry {path:?} escapes the root directory")]
    Escape { path: String },
    #[error("hard link {path:?} points outside the root directory to {target:?}")]
    LinkEscape { path: String, target: String },
    #[error("hard link {path:?} points to {target:?}, which is not in the archive")]
    LinkTarget { path: String, target: String },
    #[error("whiteout {path:?} has an invalid name")]
    Whiteout { path: String },
    #[error("archive has more than {ENTRIES_MAX} entries")]
    TooManyEntries,
    #[error(transparent)]
    Budget(#[from] BudgetError),
    #[error("disk is full: no space left to unpack {path:?}")]
    DiskFull { path: String },
    #[error("failed to {operation} archive entry {path:?}")]
    Apply {
        operation: &'static str,
        path: String,
        #[source]
        source: io::Error,
    },
    #[error("failed to open destination directory {path}")]
    Open {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

/// Summary of an unpacked layer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Unpacked {
    /// Total size of the layer's files.
    pub bytes: u64,
    pub devices_skipped: u64,
    /// Attributes that the file system cannot store.
    pub xattrs_skipped: u64,
    /// Directories that were created implicitly, as parents of other entries.
    pub implied: Vec<PathBuf>,
    /// Hard links to files that are not in this layer.
    pub lower_layer_links: Vec<LowerLayerLink>,
}

/// A hard link whose target is not in the same layer, and so must be in a lower layer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LowerLayerLink {
    pub path: OsString,
    pub target: OsString,
}

impl Unpacked {
    /// Returns user-facing messages about skipped content.
    pub(crate) fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        if self.devices_skipped > 0 {
            notes.push(format!("skipped {} device nodes", self.devices_skipped));
        }
        if self.xattrs_skipped > 0 {
            let count = self.xattrs_skipped;
            notes.push(format!(
                "skipped {count} extended attributes that this file system does not support"
            ));
        }
        notes
    }
}

/// Unpacks a layer into `dir`, which must be empty and private to the caller.
///
/// # Errors
/// On failure, `dir` contains a partial layer that the caller must remove.
pub(crate) fn unpack_layer<R: Read>(
    tar: &mut TarStream<R>,
    dir: &Path,
    budget: &Budget,
) -> Result<Unpacked, UnpackError> {
    let mut unpacker = Unpacker::new(dir, budget, Purpose::Layer)?;
    while let Some(entry) = tar.next_entry()? {
        unpacker.entry(tar, &entry)?;
    }
    unpacker.finish()
}

/// The kind of archive being unpacked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// An image layer, in which whiteouts hide entries of lower layers.
    Layer,
    /// User files, extracted into a directory that has other content. Whiteout names have no
    /// special meaning, and the directory's own metadata is not changed.
    Files,
}

pub(crate) struct Unpacker<'a> {
    purpose: Purpose,
    entries: u64,
    root: RootDir,
    budget: &'a Budget,
    summary: Unpacked,
    /// Applied last, because creating files in a directory updates its mtime.
    directory_times: Vec<(Vec<OsString>, (i64, u32))>,
    buffer: Vec<u8>,
}

/// Adds the failed operation to an error. A full disk has its own variant, because it needs a
/// different remedy.
fn applying(operation: &'static str, entry: &Entry) -> impl FnOnce(io::Error) -> UnpackError {
    let path = entry.name();
    move |source| match source.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => UnpackError::DiskFull { path },
        _ => UnpackError::Apply { operation, path, source },
    }
}

impl<'a> Unpacker<'a> {
    /// Starts unpacking into `dir`.
    pub(crate) fn new(
        dir: &Path,
        budget: &'a Budget,
        purpose: Purpose,
    ) -> Result<Self, UnpackError> {
        let root = RootDir::open(dir)
            .map_err(|source| UnpackError::Open { path: dir.to_owned(), source })?;
        let (summary, directory_times) = (Unpacked::default(), Vec::new());
        let buffer = vec![0; COPY_BUFFER_BYTES];
        Ok(Unpacker { purpose, entries: 0, root, budget, summary, directory_times, buffer })
    }

    /// Finishes unpacking and returns a summary of the layer.
    pub(crate) fn finish(mut self) -> Result<Unpacked, UnpackError> {
        self.set_directory_times()?;
        let mut links = std::mem::take(&mut self.summary.lower_layer_links);
        // A later entry may have the same name.
        links.retain(|link| !self.has(&link.path));
        self.summary.lower_layer_links = links;
        self.summary.implied = self.root.implied().into_iter().map(PathBuf::from).collect();
        Ok(self.summary)
    }

    fn has(&mut self, path: &OsStr) -> bool {
        let names = clean(path.as_bytes()).unwrap_or_default();
        let Some((name, parent_names)) = names.split_last() else { return false };
        let parent = self.root.directory(parent_names);
        parent
            .and_then(|parent| rootdir::lstat(parent.as_fd(), name))
            .is_ok_and(|stat| stat.is_some())
    }

    /// Unpacks one entry, reading its content from `tar`.
    pub(crate) fn entry(&mut self, tar: &mut impl Read, entry: &Entry) -> Result<(), UnpackError> {
        self.entries += 1;
        if self.entries > ENTRIES_MAX {
            return Err(UnpackError::TooManyEntries);
        }
        let names = clean(&entry.path).ok_or_else(|| UnpackError::Escape { path: entry.name() })?;
        self.budget.take_entry(entry.size)?;
        let Some((name, parent_names)) = names.split_last() else {
            return self.root_entry(entry);
        };
        let parent = self
            .root
            .make_directory(parent_names)
            .map_err(applying("create the parent of", entry))?;
        let parent = parent.as_fd();
        if self.purpose == Purpose::Layer
            && let Some(hidden_name) = rootdir::strip_prefix(name, WHITEOUT)
        {
            return self.whiteout(entry, parent, name, hidden_name);
        }
        if matches!(entry.kind, EntryKind::Char | EntryKind::Block) {
            self.summary.devices_skipped += 1;
            return Ok(());
        }
        if entry.kind == EntryKind::Directory {
            return self.directory(entry, parent, name, names.clone());
        }
        if rootdir::lstat(parent, name).map_err(applying("stat", entry))?.is_some() {
            self.root.remove(parent, name).map_err(applying("replace", entry))?;
        }
        match entry.kind {
            EntryKind::File => self.file(tar, entry, parent, name),
            EntryKind::Hardlink => self.hardlink(entry, parent, name, &names),
            EntryKind::Symlink => symlink(entry, parent, name),
            EntryKind::Fifo => fifo(entry, parent, name),
            EntryKind::Char | EntryKind::Block | EntryKind::Directory => Ok(()),
        }
    }

    /// Applies the `./` entry to the root directory.
    fn root_entry(&mut self, entry: &Entry) -> Result<(), UnpackError> {
        if entry.kind != EntryKind::Directory {
            return Err(UnpackError::Escape { path: entry.name() });
        }
        if self.purpose == Purpose::Files {
            return Ok(());
        }
        let fd = self.root.directory(&[]).map_err(applying("open", entry))?;
        self.metadata(entry, fd.as_fd())?;
        self.directory_times.push((Vec::new(), entry.mtime));
        Ok(())
    }

    fn directory(
        &mut self,
        entry: &Entry,
        parent: BorrowedFd<'_>,
        name: &OsStr,
        names: Vec<OsString>,
    ) -> Result<(), UnpackError> {
        self.root.mark_explicit(&names);
        let existing = rootdir::lstat(parent, name).map_err(applying("stat", entry))?;
        let mut opaque = false;
        if let Some(stat) = &existing
            && rootdir::file_type(stat) != FileType::Directory
        {
            // A directory that replaces a whiteout must be opaque, to keep the lower layers'
            // content hidden.
            opaque = rootdir::is_whiteout(stat);
            self.root.remove(parent, name).map_err(applying("replace", entry))?;
        }
        match rustix::fs::mkdirat(parent, name, Mode::RWXU) {
            Ok(()) | Err(Errno::EXIST) => {}
            Err(error) => return Err(applying("create a directory for", entry)(error.into())),
        }
        let fd = rootdir::open_directory(parent, name)
            .map_err(applying("open the directory of", entry))?;
        self.metadata(entry, fd.as_fd())?;
        if opaque {
            set_opaque(entry, fd.as_fd())?;
        }
        self.directory_times.push((names, entry.mtime));
        Ok(())
    }

    fn file(
        &mut self,
        tar: &mut impl Read,
        entry: &Entry,
        parent: BorrowedFd<'_>,
        name: &OsStr,
    ) -> Result<(), UnpackError> {
        let flags =
            OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let fd = rustix::fs::openat(parent, name, flags, Mode::RUSR | Mode::WUSR)
            .map_err(|error| applying("create a file for", entry)(error.into()))?;
        let (mut file, mut submitted, mut length) = (File::from(fd), Submitted::default(), 0);
        loop {
            let count = match tar.read(&mut self.buffer) {
                Ok(count) => count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(source) => return Err(TarError::reading(&entry.name(), source).into()),
            };
            if count == 0 {
                break;
            }
            file.write_all(&self.buffer[..count]).map_err(applying("write", entry))?;
            length += count as u64;
            self.budget.record_progress(count);
            self.budget.writeback.grew(&file, &mut submitted, length);
        }
        self.budget.writeback.finish(&file, &mut submitted, length);
        self.summary.bytes += entry.size;
        self.metadata(entry, file.as_fd())?;
        rustix::fs::futimens(&file, &times(entry.mtime))
            .map_err(|error| applying("set the time of", entry)(error.into()))
    }

    fn hardlink(
        &mut self,
        entry: &Entry,
        parent: BorrowedFd<'_>,
        name: &OsStr,
        path: &[OsString],
    ) -> Result<(), UnpackError> {
        let target = String::from_utf8_lossy(&entry.link).into_owned();
        let names = clean(&entry.link).ok_or_else(|| UnpackError::LinkEscape {
            path: entry.name(),
            target: target.clone(),
        })?;
        let missing = || UnpackError::LinkTarget { path: entry.name(), target: target.clone() };
        let (last, parent_names) = names.split_last().ok_or_else(missing)?;
        // Omit SYMLINK_FOLLOW, so that a hard link to a symlink refers to the symlink and not to
        // its target.
        let linked = match self.root.directory(parent_names) {
            Ok(from) => rustix::fs::linkat(&*from, last, parent, name, AtFlags::empty()),
            Err(_) => Err(Errno::NOENT),
        };
        match linked {
            Ok(()) => Ok(()),
            Err(Errno::NOENT | Errno::NOTDIR) if self.purpose == Purpose::Layer => {
                let (path, target) = (join(path), join(&names));
                self.summary.lower_layer_links.push(LowerLayerLink { path, target });
                Ok(())
            }
            Err(Errno::NOENT | Errno::NOTDIR) => Err(missing()),
            Err(error) => Err(applying("create a hard link for", entry)(error.into())),
        }
    }

    fn whiteout(
        &mut self,
        entry: &Entry,
        parent: BorrowedFd<'_>,
        name: &OsStr,
        hidden_name: &OsStr,
    ) -> Result<(), UnpackError> {
        if name == OPAQUE {
            return set_opaque(entry, parent);
        }
        if rootdir::strip_prefix(name, AUFS_PREFIX).is_some() {
            return Ok(());
        }
        if matches!(hidden_name.as_bytes(), b"" | b"." | b"..") {
            return Err(UnpackError::Whiteout { path: entry.name() });
        }
        // A whiteout applies only to lower layers, so an entry with that name in this layer is
        // preserved. A file hides the lower entry anyway, and a directory must be made opaque.
        match rootdir::lstat(parent, hidden_name).map_err(applying("stat", entry))? {
            Some(stat) if rootdir::file_type(&stat) == FileType::Directory => {
                let fd = rootdir::open_directory(parent, hidden_name)
                    .map_err(applying("open the directory of", entry))?;
                set_opaque(entry, fd.as_fd())
            }
            Some(_) => Ok(()),
            None => {
                let mode = Mode::empty();
                rustix::fs::mknodat(parent, hidden_name, FileType::CharacterDevice, mode, 0)
                    .map_err(|error| applying("write a whiteout for", entry)(error.into()))
            }
        }
    }

    /// Applies an entry's metadata. The owner is set first, because `chown` clears setuid bits and
    /// capabilities.
    fn metadata(&mut self, entry: &Entry, fd: BorrowedFd<'_>) -> Result<(), UnpackError> {
        let (uid, gid) = (Uid::from_raw(entry.uid), Gid::from_raw(entry.gid));
        rustix::fs::fchown(fd, Some(uid), Some(gid))
            .map_err(|error| applying("set the owner of", entry)(error.into()))?;
        rustix::fs::fchmod(fd, Mode::from_raw_mode(entry.mode))
            .map_err(|error| applying("set the mode of", entry)(error.into()))?;
        for (name, value) in &entry.xattrs {
            // Other attributes would affect the host: `trusted.overlay.*` redirects lookups of
            // overlayfs.
            if name != b"security.capability" && !name.starts_with(b"user.") {
                continue;
            }
            match rustix::fs::fsetxattr(fd, name.as_slice(), value, XattrFlags::empty()) {
                Ok(()) => {}
                Err(Errno::OPNOTSUPP) => self.summary.xattrs_skipped += 1,
                Err(error) => {
                    return Err(applying("set an attribute of", entry)(error.into()));
                }
            }
        }
        Ok(())
    }

    fn set_directory_times(&mut self) -> Result<(), UnpackError> {
        for (names, mtime) in std::mem::take(&mut self.directory_times) {
            // A later entry may have replaced the directory.
            let Ok(fd) = self.root.directory(&names) else { continue };
            rustix::fs::futimens(&*fd, &times(mtime)).map_err(|error| UnpackError::Apply {
                operation: "set the time of",
                path: join(&names).to_string_lossy().into_owned(),
                source: error.into(),
            })?;
        }
        Ok(())
    }
}

fn symlink(entry: &Entry, parent: BorrowedFd<'_>, name: &OsStr) -> Result<(), UnpackError> {
    // Store the target verbatim. The container resolves the link inside its own root.
    rustix::fs::symlinkat(OsStr::from_bytes(&entry.link), parent, name)
        .map_err(|error| applying("create a symlink for", entry)(error.into()))?;
    owner_and_time(entry, parent, name)
}

fn fifo(entry: &Entry, parent: BorrowedFd<'_>, name: &OsStr) -> Result<(), UnpackError> {
    let mode = Mode::from_raw_mode(entry.mode);
    rustix::fs::mknodat(parent, name, FileType::Fifo, mode, 0)
        .map_err(|error| applying("create a FIFO for", entry)(error.into()))?;
    owner_and_time(entry, parent, name)?;
    // Set the mode again, because the umask removed bits.
    rustix::fs::chmodat(parent, name, mode, AtFlags::empty())
        .map_err(|error| applying("set the mode of", entry)(error.into()))
}

fn owner_and_time(entry: &Entry, parent: BorrowedFd<'_>, name: &OsStr) -> Result<(), UnpackError> {
    let (uid, gid) = (Uid::from_raw(entry.uid), Gid::from_raw(entry.gid));
    rustix::fs::chownat(parent, name, Some(uid), Some(gid), AtFlags::SYMLINK_NOFOLLOW)
        .map_err(|error| applying("set the owner of", entry)(error.into()))?;
    rustix::fs::utimensat(parent, name, &times(entry.mtime), AtFlags::SYMLINK_NOFOLLOW)
        .map_err(|error| applying("set the time of", entry)(error.into()))
}

fn set_opaque(entry: &Entry, fd: BorrowedFd<'_>) -> Result<(), UnpackError> {
    rootdir::set_opaque(fd).map_err(applying("set the opaque attribute for", entry))
}

fn times((tv_sec, nanos): (i64, u32)) -> Timestamps {
    let time = Timespec { tv_sec, tv_nsec: nanos.into() };
    Timestamps { last_access: time, last_modification: time }
}

#[cfg(test)]
mod tests;
