//! Examines a host path before its first backup.

use crate::sandboxes::bytes_up_to;
use bramble_core::model::SkippedPath;
use nix::sys::statfs::{FsType, NFS_SUPER_MAGIC, SMB_SUPER_MAGIC, statfs};
use std::io::ErrorKind;
use std::path::Path;

const CIFS: FsType = FsType(0xFF53_4D42_u32 as _);
const SMB2: FsType = FsType(0xFE53_4D42_u32 as _);
const CEPH: FsType = FsType(0x00C3_6400);

/// Whether a path is a socket or a device, or is on a network file system. Blocks.
pub(crate) fn is_not_data(path: &Path) -> bool {
    let is_remote = statfs(path).is_ok_and(|found| {
        [NFS_SUPER_MAGIC, SMB_SUPER_MAGIC, CIFS, SMB2, CEPH].contains(&found.filesystem_type())
    });
    is_remote || path.metadata().is_ok_and(|metadata| !metadata.is_dir() && !metadata.is_file())
}

/// Returns why a backup should leave a path out. The cost is bounded, because the measurement stops
/// at `bytes_max`. Blocks.
pub(crate) fn survey(path: &Path, bytes_max: u64) -> Option<SkippedPath> {
    let metadata = match path.metadata() {
        Err(error) if error.kind() == ErrorKind::NotFound => return Some(SkippedPath::Missing),
        // The copy reports any other error.
        found => found.ok()?,
    };
    if is_not_data(path) {
        return Some(SkippedPath::NotData);
    }
    let bytes = if metadata.is_dir() { bytes_up_to(path, bytes_max) } else { metadata.len() };
    (bytes > bytes_max).then_some(SkippedPath::Large)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_files_and_directories_within_the_limit_are_copied() {
        let root = tempfile::tempdir().unwrap();
        let path = |name| root.path().join(name);
        std::fs::create_dir_all(path("large/below")).unwrap();
        std::fs::write(path("large/below/file"), vec![1; 200_000]).unwrap();
        std::fs::create_dir(path("small")).unwrap();
        std::os::unix::fs::symlink(path("large"), path("small/link")).unwrap();
        let _socket = std::os::unix::net::UnixListener::bind(path("socket")).unwrap();
        for (name, expected) in [
            ("small", None),
            ("large", Some(SkippedPath::Large)),
            ("large/below/file", Some(SkippedPath::Large)),
            ("socket", Some(SkippedPath::NotData)),
            ("absent", Some(SkippedPath::Missing)),
        ] {
            assert_eq!(survey(&path(name), 100_000), expected, "{name}");
        }
    }
}
