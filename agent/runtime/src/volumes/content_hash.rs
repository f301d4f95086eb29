//! Hashes a directory tree, so that two nodes can compare their copies.
//!
//! The hash covers names, types, modes, owners, symlink targets and data. It leaves out what an exact copy may
//! change: sockets, the difference between holes and zeros, times, and extended attributes such as security labels.

use super::VolumeError;
use super::disk::Pace;
use super::reader::{BLOCK_BYTES, Reader};
use bramble_protocol::volume::ContentHash;
use sha2::{Digest, Sha256};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The tree must not change in the meantime.
pub(super) async fn hash(root: &Path, pace: Pace) -> Result<ContentHash, VolumeError> {
    let root = root.to_path_buf();
    Reader::run(pace, move |reader| {
        let mut hasher = Sha256::new();
        let mut pending = vec![PathBuf::from(".")];
        while let Some(path) = pending.pop() {
            let added = add_entry(&mut hasher, reader, &root, &path);
            pending.extend(added.map_err(VolumeError::io("read", &root.join(path)))?);
        }
        Ok(ContentHash(hasher.finalize().into()))
    })
    .await
}

/// Returns the entries of a directory, in order.
fn add_entry(
    hasher: &mut Sha256,
    reader: &mut Reader,
    root: &Path,
    path: &Path,
) -> io::Result<Vec<PathBuf>> {
    let absolute = root.join(path);
    let metadata = absolute.symlink_metadata()?;
    if metadata.file_type().is_socket() {
        return Ok(Vec::new());
    }
    add_path(hasher, path);
    for number in [metadata.mode(), metadata.uid(), metadata.gid()] {
        hasher.update(number.to_be_bytes());
    }
    let mut children = Vec::new();
    if metadata.is_dir() {
        let _paced = reader.open(root, path)?;
        for entry in fs::read_dir(absolute)? {
            children.push(path.join(entry?.file_name()));
        }
        children.sort_unstable();
    } else if metadata.is_file() {
        hasher.update(metadata.len().to_be_bytes());
        let mut data = Sha256::new();
        reader
            .read(&reader.open(root, path)?, |offset, chunk| add_data(&mut data, offset, chunk))?;
        hasher.update(data.finalize());
    } else if metadata.is_symlink() {
        add_path(hasher, &fs::read_link(absolute)?);
    } else {
        hasher.update(metadata.rdev().to_be_bytes());
    }
    Ok(children)
}

fn add_path(hasher: &mut Sha256, path: &Path) {
    hasher.update(path.as_os_str().as_bytes());
    hasher.update([0]);
}

fn add_data(hasher: &mut Sha256, offset: u64, chunk: &[u8]) {
    for (block, offset) in chunk.chunks(BLOCK_BYTES).zip((offset..).step_by(BLOCK_BYTES)) {
        if *block != [0; BLOCK_BYTES][..block.len()] {
            hasher.update(offset.to_be_bytes());
            hasher.update(block);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::{FileExt, PermissionsExt, symlink};

    const FAR: u64 = 3 << 20;

    async fn hash_after(change: impl FnOnce(&Path) -> io::Result<()>) -> ContentHash {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        fs::create_dir(root.join("sub")).unwrap();
        fs::write(root.join("sub/a"), "text").unwrap();
        symlink("sub/a", root.join("link")).unwrap();
        fs::File::create(root.join("sparse")).unwrap().write_all_at(b"end", FAR).unwrap();
        change(root).unwrap();
        hash(root, Pace::Full).await.unwrap()
    }

    fn overwrite(root: &Path, bytes: &[u8], offset: u64) -> io::Result<()> {
        fs::File::options().write(true).open(root.join("sparse"))?.write_all_at(bytes, offset)
    }

    #[tokio::test]
    async fn only_an_exact_copy_has_the_same_hash() {
        type Change = fn(&Path) -> io::Result<()>;
        let original = hash_after(|_| Ok(())).await;
        let neutral: [Change; 2] = [
            |root| overwrite(root, &[0; 70_000], 5000),
            |root| std::os::unix::net::UnixListener::bind(root.join("socket")).map(drop),
        ];
        for change in neutral {
            assert_eq!(hash_after(change).await, original);
        }
        let changes: [Change; 7] = [
            |root| fs::write(root.join("sub/a"), "test"),
            |root| fs::rename(root.join("sub/a"), root.join("a")),
            |root| fs::create_dir(root.join("empty")),
            |root| fs::set_permissions(root.join("sub/a"), PermissionsExt::from_mode(0o751)),
            |root| {
                fs::remove_file(root.join("link")).and_then(|()| symlink("b", root.join("link")))
            },
            |root| overwrite(root, b"x", FAR / 2),
            |root| overwrite(root, &[0], FAR + 3),
        ];
        for (number, change) in changes.into_iter().enumerate() {
            assert_ne!(hash_after(change).await, original, "change {number}");
        }
    }
}
