//! The container's root file system in the executor's mount namespace. Owns the overlay mount and
//! all path access under the root. A symlink in an image must never be followed out of the root.

use super::error::ExecutorError;
use bramble_protocol::executor::RootFs;
use libcontainer::oci_spec::runtime::Spec;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use rustix::fs::OFlags;
use std::collections::BTreeMap;
use std::ffi::CString;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

/// Largest `passwd` or `group` file that is read, in bytes.
const ACCOUNTS_BYTES_MAX: u64 = 1024 * 1024;
/// Maximum number of dangling symlinks in one chain, as in the kernel.
const LINKS_MAX: u32 = 40;

/// Mounts the root and returns its path.
///
/// # Errors
/// The overlay mount fails (no overlayfs, or the data disk does not support an upper layer).
pub fn mount_root(rootfs: &RootFs, task_dir: &Path) -> Result<PathBuf, ExecutorError> {
    match rootfs {
        RootFs::Directory { path } => Ok(PathBuf::from(path)),
        RootFs::Overlay { layers, upper, work: work_dir, mountpoint, is_retained } => {
            mount_overlay(layers, upper, work_dir, mountpoint, *is_retained, task_dir)?;
            Ok(PathBuf::from(mountpoint))
        }
    }
}

/// Unmounts immediately, so that nothing holds the upper layer when the agent removes it.
pub fn unmount_root(rootfs: &RootFs) {
    if let RootFs::Overlay { mountpoint, .. } = rootfs {
        // Ignore errors: destroying the mount namespace also unmounts it, shortly afterwards.
        let _already_gone = umount2(mountpoint.as_str(), MntFlags::MNT_DETACH);
    }
}

/// Mounts the layers of files images read-only.
///
/// # Errors
/// As [`mount_root`].
pub fn mount_files(
    layered: &BTreeMap<String, Vec<String>>,
    task_dir: &Path,
) -> Result<(), ExecutorError> {
    for (index, (mountpoint, layers)) in layered.iter().enumerate() {
        let links_dir = task_dir.join(format!("f{index}"));
        fs::create_dir_all(mountpoint)
            .map_err(|source| write_error(mountpoint.as_ref(), source))?;
        let options = link_layers(layers, &links_dir)?;
        in_directory(&links_dir, || overlay(&options, mountpoint)).map_err(|source| {
            ExecutorError::Overlay { layers: layers.len(), mountpoint: mountpoint.clone(), source }
        })?;
    }
    Ok(())
}

/// Returns the option `lowerdir`. mount(2) limits options to one page and splits them at `:` and `,`. Referring to
/// layers through short relative symlinks makes 127 layers fit, whatever their paths contain.
fn link_layers(layers: &[String], links_dir: &Path) -> Result<String, ExecutorError> {
    fs::create_dir_all(links_dir).map_err(|source| write_error(links_dir, source))?;
    let numbered: Vec<String> = (0..layers.len()).map(|n| format!("{n:x}")).collect();
    for (target, link) in layers.iter().zip(&numbered) {
        let link = links_dir.join(link);
        symlink(target, &link).map_err(|source| write_error(&link, source))?;
    }
    Ok(format!("lowerdir={}", numbered.join(":")))
}

fn in_directory(directory: &Path, mount: impl FnOnce() -> nix::Result<()>) -> nix::Result<()> {
    nix::unistd::chdir(directory)?;
    let mounted = mount();
    nix::unistd::chdir("/").and(mounted)
}

fn mount_overlay(
    layers: &[String],
    upper: &str,
    work_dir: &str,
    mountpoint: &str,
    is_retained: bool,
    task_dir: &Path,
) -> Result<(), ExecutorError> {
    let links_dir = task_dir.join("l");
    let base = link_layers(layers, &links_dir)? + ",upperdir=u,workdir=w";
    for dir in [Path::new(upper), Path::new(work_dir), Path::new(mountpoint)] {
        fs::create_dir_all(dir).map_err(|source| write_error(dir, source))?;
    }
    // This directory becomes the container's `/`, which every user must be able to read.
    let permissions = fs::Permissions::from_mode(0o755);
    fs::set_permissions(upper, permissions)
        .map_err(|source| write_error(Path::new(upper), source))?;
    for (target, link) in [(upper, "u"), (work_dir, "w")] {
        let link = links_dir.join(link);
        symlink(target, &link).map_err(|source| write_error(&link, source))?;
    }

    let failed = |source| ExecutorError::Overlay {
        layers: layers.len(),
        mountpoint: mountpoint.to_string(),
        source,
    };

    // `volatile` skips every sync to the SD card, which suits an upper layer that is removed with
    // its task. Kernels before 5.10 do not support the option.
    let mount = || {
        if is_retained {
            overlay(&base, mountpoint)
        } else {
            overlay(&format!("{base},volatile"), mountpoint).or_else(|error| match error {
                nix::Error::EINVAL => overlay(&base, mountpoint),
                other => Err(other),
            })
        }
    };
    in_directory(&links_dir, mount).map_err(failed)
}

fn overlay(options: &str, mountpoint: &str) -> nix::Result<()> {
    // nodev makes device nodes in an image unusable, even without a devices cgroup.
    mount(Some("overlay"), mountpoint, Some("overlay"), MsFlags::MS_NODEV, Some(options))
}

fn write_error(path: &Path, source: io::Error) -> ExecutorError {
    ExecutorError::Write { path: path.to_path_buf(), source }
}

/// Reads a small text file in the container. Returns "" if it is missing or not a regular file.
///
/// # Errors
/// It cannot be read. An empty result would give a numeric user the group 0.
pub fn read_account_file(root: &Path, path: &str) -> Result<String, ExecutorError> {
    let read = || -> io::Result<String> {
        let flags = OFlags::RDONLY | OFlags::NONBLOCK;
        let file = File::from(open_in_root(root, Path::new(path), flags)?);
        if !file.metadata()?.is_file() {
            return Ok(String::new());
        }
        let mut bytes = Vec::new();
        file.take(ACCOUNTS_BYTES_MAX).read_to_end(&mut bytes)?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    };
    read().or_else(|source| match source.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => Ok(String::new()),
        _ => Err(ExecutorError::Read { path: path.into(), source }),
    })
}

/// Creates a directory and its parents in the container, as Docker does for a missing working
/// directory. New directories are owned by `uid`:`gid`; existing directories are unchanged.
///
/// # Errors
/// A path component is not a directory, or an I/O error occurs.
pub fn create_dir_in_root(root: &Path, path: &Path, uid: u32, gid: u32) -> io::Result<()> {
    create_in_root(root, &Path::new("/").join(path), Kind::Directory, (uid, gid), LINKS_MAX)
}

/// Creates the empty file `/.dockerenv`.
///
/// # Errors
/// The disk is full.
pub fn create_docker_env(root: &Path) -> Result<(), ExecutorError> {
    let path = Path::new("/.dockerenv");
    create_in_root(root, path, Kind::File, (0, 0), LINKS_MAX)
        .map_err(|source| write_error(path, source))
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    File,
    Directory,
}

/// Creates what is missing of a path, including the targets of dangling symlinks in it.
fn create_in_root(
    root: &Path,
    path: &Path,
    kind: Kind,
    owner: (u32, u32),
    links_left: u32,
) -> io::Result<()> {
    let flags = OFlags::PATH;
    let of_kind = if kind == Kind::Directory { flags | OFlags::DIRECTORY } else { flags };
    match open_in_root(root, path, of_kind) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        opened => return opened.map(drop),
    }
    let directory = path.parent().ok_or(io::ErrorKind::NotFound)?;
    create_in_root(root, directory, Kind::Directory, owner, links_left)?;
    // The path ends in `..`, or leads back into what has just been created.
    let Some(name) = path.file_name().filter(|_| open_in_root(root, path, flags).is_err()) else {
        return Ok(());
    };
    let parent = open_in_root(root, directory, flags)?;
    match (nix::fcntl::readlinkat(&parent, name), kind) {
        (Ok(target), _) => {
            let links_left = links_left.checked_sub(1).ok_or(nix::Error::ELOOP)?;
            create_in_root(root, &directory.join(target), kind, owner, links_left)
        }
        (Err(_), Kind::Directory) => make_dir(&parent, name, owner.0, owner.1),
        (Err(_), Kind::File) => open_in_root(root, path, OFlags::WRONLY | OFlags::CREATE).map(drop),
    }
}

/// Opens a directory as the container would see it.
///
/// # Errors
/// There is no such directory.
pub fn directory_in_root(root: &Path, path: &Path) -> io::Result<OwnedFd> {
    open_in_root(root, path, OFlags::RDONLY | OFlags::DIRECTORY)
}

/// Restores the owners and modes that the image's directories have in its lower layers. It does so
/// once per upper layer, because the container may change them.
pub fn restore_directory_owners(rootfs: &RootFs, root: &Path, owners: &[(String, u32, u32, u32)]) {
    let marker = match rootfs {
        RootFs::Overlay { upper, is_retained: true, .. } if !owners.is_empty() => {
            Some(Path::new(upper).with_file_name("owners-restored"))
        }
        _ => None,
    };
    if marker.as_deref().is_some_and(Path::exists) {
        return;
    }
    for (path, mode, uid, gid) in owners {
        // If the directory is missing, or the file system has no owners, nothing changes.
        let Ok(directory) = directory_in_root(root, Path::new(path)) else { continue };
        let directory = File::from(directory);
        let _kept = std::os::unix::fs::fchown(&directory, Some(*uid), Some(*gid))
            .and_then(|()| directory.set_permissions(fs::Permissions::from_mode(*mode)));
    }
    let _repeated_next_time = marker.map(File::create);
}

/// Creates the missing targets of dangling symlinks in the paths of mount points, such as
/// `/etc/localtime` in an image without time zone data, or systemd-resolved's `/etc/resolv.conf`.
///
/// # Errors
/// A target cannot be created.
pub fn create_symlink_targets(root: &Path, config: &Spec) -> Result<(), ExecutorError> {
    let exists = |path: &Path, flags| open_in_root(root, path, OFlags::PATH | flags).is_ok();
    let mounts = config.mounts().as_deref().unwrap_or_default();
    for (position, mount) in mounts.iter().enumerate() {
        let path = mount.destination();
        // An earlier mount hides the image's files.
        if mounts[..position].iter().any(|earlier| path.starts_with(earlier.destination())) {
            continue;
        }
        let mut missing = path.ancestors().take_while(|path| !exists(path, OFlags::empty()));
        if missing.any(|path| exists(path, OFlags::NOFOLLOW)) {
            let is_file = mount
                .source()
                .as_ref()
                .is_some_and(|source| source.is_absolute() && !source.is_dir());
            let kind = if is_file { Kind::File } else { Kind::Directory };
            create_in_root(root, path, kind, (0, 0), LINKS_MAX)
                .map_err(|source| ExecutorError::LinkTarget { path: path.clone(), source })?;
        }
    }
    Ok(())
}

fn make_dir(parent: &OwnedFd, name: &std::ffi::OsStr, uid: u32, gid: u32) -> io::Result<()> {
    let name = CString::new(name.as_bytes())?;
    // SAFETY: both calls get an open directory and a terminated string that outlive them.
    #[allow(unsafe_code)]
    let created = unsafe {
        libc::mkdirat(parent.as_raw_fd(), name.as_ptr(), 0o755) == 0
            && libc::fchownat(
                parent.as_raw_fd(),
                name.as_ptr(),
                uid,
                gid,
                libc::AT_SYMLINK_NOFOLLOW,
            ) == 0
    };
    if created { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Opens a path as the container would see it. Symlinks, even absolute, resolve inside `root`.
fn open_in_root(root: &Path, path: &Path, flags: OFlags) -> io::Result<OwnedFd> {
    bramble_oci::open_in_root(File::open(root)?, path, flags)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn symlinks_stay_inside_the_root() {
        let root = tempfile::tempdir().expect("temporary directory");
        fs::create_dir(root.path().join("etc")).expect("etc");
        fs::write(root.path().join("real"), "inside").expect("file");
        symlink("/real", root.path().join("etc/passwd")).expect("symlink");
        symlink("../../../../../../../etc/passwd", root.path().join("etc/group")).expect("symlink");
        assert_eq!(read_account_file(root.path(), "/etc/passwd").unwrap(), "inside");
        assert_eq!(read_account_file(root.path(), "/etc/group").unwrap(), "inside");
        assert_eq!(read_account_file(root.path(), "/etc").unwrap(), "");
        assert_eq!(read_account_file(root.path(), "/absent").unwrap(), "");
        symlink("/loop", root.path().join("loop")).expect("symlink");
        assert!(read_account_file(root.path(), "/loop").is_err());
    }

    #[test]
    fn the_targets_of_dangling_symlinks_are_created_inside_the_root() {
        let owner = (nix::unistd::getuid().as_raw(), nix::unistd::getgid().as_raw());
        for (links, path, kind, created) in [
            (
                &[("etc/a", "../run/systemd/stub")][..],
                "/etc/a",
                Kind::File,
                Some("run/systemd/stub"),
            ),
            (
                &[("etc/a", "b"), ("etc/b", "/usr/share/x")],
                "/etc/a",
                Kind::File,
                Some("usr/share/x"),
            ),
            (&[("etc/a", "../../../run")], "/etc/a/x/y", Kind::Directory, Some("run/x/y")),
            (&[("etc/a", "/new/../etc/b")], "/etc/a", Kind::Directory, Some("etc/b")),
            (&[("etc/a", "b"), ("etc/b", "a")], "/etc/a", Kind::File, None),
        ] {
            let root = tempfile::tempdir().expect("temporary directory");
            fs::create_dir(root.path().join("etc")).expect("etc");
            for (link, target) in links {
                symlink(target, root.path().join(link)).expect("symlink");
            }
            let result = create_in_root(root.path(), Path::new(path), kind, owner, LINKS_MAX);
            assert_eq!(result.is_ok(), created.is_some(), "{links:?}: {result:?}");
            let metadata =
                created.map(|entry| root.path().join(entry).symlink_metadata().expect(entry));
            assert!(
                metadata.is_none_or(|metadata| metadata.is_dir() == (kind == Kind::Directory)),
                "{links:?}"
            );
        }
    }

    #[test]
    fn working_directories_are_created_inside_the_root() {
        let root = tempfile::tempdir().expect("temporary directory");
        let (uid, gid) = (nix::unistd::getuid().as_raw(), nix::unistd::getgid().as_raw());
        fs::create_dir(root.path().join("data")).expect("data");
        symlink("/data", root.path().join("link")).expect("symlink");
        create_dir_in_root(root.path(), Path::new("/link/a/../b"), uid, gid).expect("creates");
        assert!(root.path().join("data/b").is_dir());
        create_dir_in_root(root.path(), Path::new("/link/a"), uid, gid).expect("is idempotent");
        fs::write(root.path().join("file"), "").expect("file");
        assert!(create_dir_in_root(root.path(), Path::new("/file/x"), uid, gid).is_err());
    }
}
