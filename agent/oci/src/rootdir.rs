//! Confines paths to a root directory: those of an untrusted archive, an image or a sandbox.
//!
//! Uses `openat2` with `RESOLVE_IN_ROOT`, so the kernel resolves all symlinks, including absolute
//! ones, below the root at the time of use. A path is never checked first and used later, because
//! it could change in between.

use rustix::fs::{AtFlags, FileType, Mode, OFlags, ResolveFlags, Stat, XattrFlags};
use rustix::io::Errno;
use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::Path;
use std::sync::Arc;

pub(crate) const OPAQUE_XATTR: &str = "trusted.overlay.opaque";
const DIRECTORY: OFlags =
    OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC).union(OFlags::NOFOLLOW);
const IN_ROOT: ResolveFlags = ResolveFlags::IN_ROOT.union(ResolveFlags::NO_MAGICLINKS);
/// Limits the retries of [`open_in_root`], because a task can rename files without end.
const OPEN_RETRIES_MAX: usize = 1024;

/// Opens a path as a process whose root is `root` would. A file that it creates gets mode 0644.
///
/// # Errors
/// As for `openat2(2)`.
pub fn open_in_root(root: impl AsFd, path: &Path, flags: OFlags) -> io::Result<OwnedFd> {
    let mode = Mode::from_raw_mode(if flags.contains(OFlags::CREATE) { 0o644 } else { 0 });
    let open = || rustix::fs::openat2(&root, path, flags | OFlags::CLOEXEC, mode, IN_ROOT);
    for _ in 0..OPEN_RETRIES_MAX {
        match open() {
            // The kernel gives up at `..` if a rename or mount happened anywhere on the host meanwhile.
            Err(Errno::AGAIN) => {}
            opened => return Ok(opened?),
        }
    }
    Ok(open()?)
}

/// Splits an archive path into components, resolving `.`, `..` and empty components. Returns `None`
/// if the path escapes the root. A leading `/` refers to the root.
pub(crate) fn clean(path: &[u8]) -> Option<Vec<OsString>> {
    let mut names = Vec::new();
    for part in path.split(|byte| *byte == b'/') {
        match part {
            b"" | b"." => {}
            b".." => drop(names.pop()?),
            name => names.push(OsString::from_vec(name.to_vec())),
        }
    }
    Some(names)
}

pub(crate) fn join(names: &[OsString]) -> OsString {
    if names.is_empty() {
        return OsString::from(".");
    }
    names.join(OsStr::new("/"))
}

pub(crate) struct RootDir {
    root: OwnedFd,
    /// The most recently opened directory, cached because archives list a directory's files
    /// consecutively.
    last: Option<(OsString, Arc<OwnedFd>)>,
    /// Directories that were created implicitly, as parents of other entries.
    implied: BTreeSet<OsString>,
}

impl RootDir {
    pub(crate) fn open(path: &Path) -> io::Result<RootDir> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let root = rustix::fs::open(path, flags, Mode::empty())?;
        Ok(RootDir { root, last: None, implied: BTreeSet::new() })
    }

    /// Opens a directory under the root, following symlinks within the root.
    pub(crate) fn directory(&mut self, names: &[OsString]) -> io::Result<Arc<OwnedFd>> {
        let path = join(names);
        if let Some((last, fd)) = &self.last
            && *last == path
        {
            return Ok(Arc::clone(fd));
        }
        // Omit NOFOLLOW, because the last component may be a symlink to a directory in the same
        // layer.
        let flags = DIRECTORY.difference(OFlags::NOFOLLOW);
        let fd = Arc::new(open_in_root(&self.root, Path::new(&path), flags)?);
        self.last = Some((path, Arc::clone(&fd)));
        Ok(fd)
    }

    /// Like [`RootDir::directory`], but creates missing directories. They get mode 0755 and are
    /// owned by root, unless a lower layer specifies otherwise (see [`RootDir::implied`]). A
    /// whiteout in the path becomes an opaque directory, so that the lower layers' content stays
    /// hidden.
    pub(crate) fn make_directory(&mut self, names: &[OsString]) -> io::Result<Arc<OwnedFd>> {
        match self.directory(names) {
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
                ) => {}
            result => return result,
        }
        for end in 1..=names.len() {
            let (name, parent_names) = (&names[end - 1], &names[..end - 1]);
            let parent = self.directory(parent_names)?;
            let existing = lstat(parent.as_fd(), name)?;
            let was_whiteout = existing.as_ref().is_some_and(is_whiteout);
            if was_whiteout {
                self.remove(parent.as_fd(), name)?;
            } else if existing.is_some() {
                continue;
            }
            rustix::fs::mkdirat(&*parent, name, Mode::RWXU)?;
            let created = open_directory(parent.as_fd(), name)?;
            rustix::fs::fchmod(&created, Mode::from_raw_mode(0o755))?;
            if was_whiteout {
                set_opaque(created.as_fd())?;
            } else {
                self.implied.insert(join(&names[..end]));
            }
        }
        self.directory(names)
    }

    /// Records that the archive has an explicit entry for this directory.
    pub(crate) fn mark_explicit(&mut self, names: &[OsString]) {
        self.implied.remove(&join(names));
    }

    /// Returns the implicitly created directories, which inherit their owner and mode from the
    /// lower layers.
    pub(crate) fn implied(&mut self) -> BTreeSet<OsString> {
        std::mem::take(&mut self.implied)
    }

    /// Removes the named entry, recursively if it is a directory. Does not follow symlinks.
    pub(crate) fn remove(&mut self, parent: BorrowedFd<'_>, name: &OsStr) -> io::Result<()> {
        self.last = None;
        match rustix::fs::unlinkat(parent, name, AtFlags::empty()) {
            Err(Errno::ISDIR) => {
                let path = Path::new("/proc/self/fd").join(parent.as_raw_fd().to_string());
                std::fs::remove_dir_all(path.join(name))
            }
            result => Ok(result?),
        }
    }
}

/// Opens a directory without following a symlink.
pub(crate) fn open_directory(parent: BorrowedFd<'_>, name: &OsStr) -> io::Result<OwnedFd> {
    Ok(rustix::fs::openat(parent, name, DIRECTORY, Mode::empty())?)
}

/// Reads an entry's metadata without following a symlink. Returns `None` if the entry does not
/// exist.
pub(crate) fn lstat(parent: BorrowedFd<'_>, name: &OsStr) -> io::Result<Option<Stat>> {
    match rustix::fs::statat(parent, name, AtFlags::SYMLINK_NOFOLLOW) {
        Ok(stat) => Ok(Some(stat)),
        Err(Errno::NOENT) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

pub(crate) fn file_type(stat: &Stat) -> FileType {
    FileType::from_raw_mode(stat.st_mode)
}

/// Whether this is an overlayfs whiteout: a device that hides a name in the lower layers.
pub(crate) fn is_whiteout(stat: &Stat) -> bool {
    file_type(stat) == FileType::CharacterDevice && stat.st_rdev == 0
}

/// Marks a directory as opaque, which hides its content in the lower layers.
pub(crate) fn set_opaque(directory: BorrowedFd<'_>) -> io::Result<()> {
    Ok(rustix::fs::fsetxattr(directory, OPAQUE_XATTR, b"y", XattrFlags::empty())?)
}

/// Whether a directory is opaque.
pub(crate) fn is_opaque(directory: BorrowedFd<'_>) -> io::Result<bool> {
    let mut value = [0; 1];
    match rustix::fs::fgetxattr(directory, OPAQUE_XATTR, &mut value[..]) {
        Ok(length) => Ok(&value[..length] == b"y"),
        Err(Errno::NODATA | Errno::OPNOTSUPP) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Strips a whiteout prefix from `name`. Returns `None` if the name does not have the prefix.
pub(crate) fn strip_prefix<'a>(name: &'a OsStr, prefix: &str) -> Option<&'a OsStr> {
    name.as_bytes().strip_prefix(prefix.as_bytes()).map(OsStr::from_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renames_elsewhere_do_not_fail_an_open() {
        let (root, elsewhere) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        std::fs::create_dir(root.path().join("etc")).unwrap();
        let directory = std::fs::File::open(root.path()).unwrap();
        let (from, to) = (elsewhere.path().join("a"), elsewhere.path().join("b"));
        std::fs::write(&from, "").unwrap();
        let renames = std::thread::spawn(move || {
            for _ in 0..2000 {
                std::fs::rename(&from, &to).unwrap();
                std::fs::rename(&to, &from).unwrap();
            }
        });
        while !renames.is_finished() {
            open_in_root(&directory, Path::new("etc/../etc"), OFlags::PATH).unwrap();
        }
        renames.join().unwrap();
    }
}
