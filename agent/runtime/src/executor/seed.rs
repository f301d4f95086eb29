//! Populates a new volume with the image's files at the mount path, preserving owners, modes,
//! symlinks and modification times, as `docker run` does.

use super::rootfs;
use rustix::fs::{AtFlags, Gid, Mode, OFlags, Uid};
use std::ffi::OsStr;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// Copies a container path into `directory` if the directory is empty. Returns false if there is no
/// such path to copy; otherwise the directory's owner should be left unchanged.
///
/// # Errors
/// The disk is full or an I/O error occurs.
pub fn fill(root: &Path, container_path: &Path, directory: &Path) -> io::Result<bool> {
    fs::create_dir_all(directory)?;
    // Containers that share a volume may start at the same time.
    let lock = File::open(directory)?;
    rustix::fs::flock(&lock, rustix::fs::FlockOperation::LockExclusive)?;
    if fs::read_dir(directory)?.next().is_some() {
        return Ok(true);
    }
    let Ok(source) = rootfs::directory_in_root(root, container_path) else { return Ok(false) };
    // Read through the descriptor, so that a symlink in the image cannot redirect the copy.
    let source = PathBuf::from(format!("/proc/self/fd/{}", source.as_raw_fd()));
    copy_directory(&source, &lock)?;
    Ok(true)
}

/// Another task may already have the volume mounted and could plant symlinks in it. Every entry is
/// therefore created exclusively, relative to its open parent, and changed through its descriptor.
fn copy_directory(source: &Path, target: &File) -> io::Result<()> {
    let open = |name: &OsStr, flags: OFlags| {
        let flags = flags | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        rustix::fs::openat(target, name, flags, Mode::RUSR | Mode::WUSR).map(File::from)
    };
    for entry in fs::read_dir(source)? {
        let entry = entry?;
        let (metadata, name) = (entry.metadata()?, entry.file_name());
        // Programs create their own sockets and pipes; device nodes are never copied.
        if metadata.is_dir() {
            rustix::fs::mkdirat(target, &name, Mode::RWXU)?;
            copy_directory(&entry.path(), &open(&name, OFlags::DIRECTORY)?)?;
        } else if metadata.is_symlink() {
            rustix::fs::symlinkat(fs::read_link(entry.path())?, target, &name)?;
            let (user, group) = (Uid::from_raw(metadata.uid()), Gid::from_raw(metadata.gid()));
            rustix::fs::chownat(target, &name, Some(user), Some(group), AtFlags::SYMLINK_NOFOLLOW)?;
        } else if metadata.is_file() {
            let mut file = open(&name, OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL)?;
            io::copy(&mut File::open(entry.path())?, &mut file)?;
            copy_metadata(&file, &metadata)?;
            file.set_modified(metadata.modified()?)?;
        }
    }
    copy_metadata(target, &fs::metadata(source)?)
}

fn copy_metadata(target: &File, metadata: &Metadata) -> io::Result<()> {
    std::os::unix::fs::fchown(target, Some(metadata.uid()), Some(metadata.gid()))?;
    // Set the mode after the owner, because chown clears the setuid and setgid bits.
    target.set_permissions(fs::Permissions::from_mode(metadata.mode() & 0o7777))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn a_symlink_in_the_volume_is_not_followed() {
        let dir = tempfile::tempdir().expect("a directory");
        let [image, volume, host] = ["image", "volume", "host"].map(|name| dir.path().join(name));
        for directory in [&image, &volume] {
            fs::create_dir(directory).expect("creates");
        }
        fs::write(image.join("file"), "image").expect("writes");
        fs::write(&host, "host").expect("writes");
        symlink(&host, volume.join("file")).expect("links");
        assert!(copy_directory(&image, &File::open(&volume).expect("opens")).is_err());
        assert_eq!(fs::read_to_string(&host).expect("reads"), "host");
    }

    #[test]
    fn an_empty_volume_gets_the_images_files_and_a_used_one_keeps_its_own() {
        let dir = tempfile::tempdir().expect("a directory");
        let (root, volume) = (dir.path().join("root"), dir.path().join("volume"));
        fs::create_dir_all(root.join("var/lib/db/sub")).expect("creates");
        fs::write(root.join("var/lib/db/sub/file"), "content").expect("writes");
        symlink("sub/file", root.join("var/lib/db/link")).expect("links");
        let mode = |path: &Path, mode| fs::set_permissions(path, fs::Permissions::from_mode(mode));
        mode(&root.join("var/lib/db"), 0o700).expect("chmod");
        mode(&root.join("var/lib/db/sub/file"), 0o640).expect("chmod");
        assert!(fill(&root, Path::new("/var/lib/db"), &volume).expect("fills"));
        let metadata = fs::metadata(volume.join("sub/file")).expect("exists");
        assert_eq!(metadata.mode() & 0o777, 0o640);
        assert_eq!(fs::metadata(&volume).expect("exists").mode() & 0o777, 0o700);
        assert_eq!(fs::read_to_string(volume.join("link")).expect("reads"), "content");

        fs::write(root.join("var/lib/db/later"), "").expect("writes");
        assert!(fill(&root, Path::new("/var/lib/db"), &volume).expect("skips"));
        assert!(!volume.join("later").exists());
        let fresh = dir.path().join("fresh");
        assert!(!fill(&root, Path::new("/nothing"), &fresh).expect("creates"));
        assert!(fresh.is_dir());
    }
}
