//! Populates a new volume with the image's files at the mount path, preserving owners, modes,
//! symlinks and modification times, as `docker run` does.

use super::rootfs;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};

/// Copies a container path into `directory` if the directory is empty. Returns false if there is no
/// such path to copy; otherwise the directory's owner should be left unchanged.
///
/// # Errors
/// The disk is full or an I/O error occurs.
pub fn fill(root: &Path, container_path: &Path, directory: &Path) -> io::Result<bool> {
    fs::create_dir_all(directory)?;
    if fs::read_dir(directory)?.next().is_some() {
        return Ok(true);
    }
    let Ok(source) = rootfs::directory_in_root(root, container_path) else { return Ok(false) };
    // Read through the descriptor, so that a symlink in the image cannot redirect the copy.
    let source = PathBuf::from(format!("/proc/self/fd/{}", source.as_raw_fd()));
    let mut pending = vec![(source.clone(), directory.to_path_buf())];
    while let Some((from, to)) = pending.pop() {
        for entry in fs::read_dir(&from)? {
            let entry = entry?;
            let (metadata, target) = (entry.metadata()?, to.join(entry.file_name()));
            if metadata.is_dir() {
                fs::create_dir(&target)?;
                pending.push((entry.path(), target.clone()));
            } else if metadata.is_symlink() {
                symlink(fs::read_link(entry.path())?, &target)?;
            } else if metadata.is_file() {
                fs::copy(entry.path(), &target)?;
            } else {
                // Programs create their own sockets and pipes; device nodes are never copied.
                continue;
            }
            copy_metadata(&target, &metadata)?;
        }
    }
    copy_metadata(directory, &fs::metadata(&source)?)?;
    Ok(true)
}

fn copy_metadata(target: &Path, metadata: &Metadata) -> io::Result<()> {
    std::os::unix::fs::lchown(target, Some(metadata.uid()), Some(metadata.gid()))?;
    if metadata.is_symlink() {
        return Ok(());
    }
    // Set the mode after the owner, because chown clears the setuid and setgid bits.
    fs::set_permissions(target, fs::Permissions::from_mode(metadata.mode() & 0o7777))?;
    if metadata.is_file() {
        File::options().write(true).open(target)?.set_modified(metadata.modified()?)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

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
