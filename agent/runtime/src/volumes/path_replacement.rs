//! Replaces a host path with restored data, and keeps its previous files.
//!
//! The data arrives beside the path, and two renames exchange them. A mount point cannot be renamed, so its data
//! arrives inside it, and its entries move one by one.

use super::VolumeError;
use super::layout::remove_path;
use super::programs::sync;
use super::store::wall_clock;
use bramble_protocol::backup::{SINGLE_FILE, backup_id};
use parking_lot::Mutex;
use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, Timespec, Timestamps, XattrFlags};
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};
use std::{fs, io};

const RECEIVING: &str = ".bramble-restoring";
const RECEIVED: &str = ".bramble-restored";
const REPLACED: &str = ".replaced-";
/// The kernel's limit for an extended attribute, and for the list of their names.
const ATTRIBUTE_BYTES_MAX: usize = 64 * 1024;

/// The directories that are receiving data.
static STAGING: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

pub(crate) struct PathReplacement {
    path: PathBuf,
    pub is_mount_point: bool,
}

/// A directory with incomplete data, which is deleted on drop.
pub(super) struct Staging {
    pub path: PathBuf,
}

impl Drop for Staging {
    fn drop(&mut self) {
        let _tried_again_by_the_next_restore = remove_path(&self.path);
        STAGING.lock().remove(&self.path);
    }
}

impl PathReplacement {
    /// `path` has no symlinks.
    pub fn of(path: PathBuf) -> Self {
        let status = rustix::fs::statx(CWD, &path, AtFlags::empty(), StatxFlags::empty());
        // Kernels before 5.8 lack the attribute.
        let device = |path: &Path| path.metadata().ok().map(|metadata| metadata.dev());
        let is_mount_point = path.is_dir()
            && (device(&path) != path.parent().and_then(device)
                || status.is_ok_and(|status| {
                    status.stx_attributes.contains(StatxAttributes::MOUNT_ROOT)
                }));
        Self { path, is_mount_point }
    }

    fn companion(&self, suffix: &str) -> PathBuf {
        if self.is_mount_point {
            return self.path.join(suffix);
        }
        let mut path = self.path.clone().into_os_string();
        path.push(suffix);
        path.into()
    }

    fn entries(&self) -> io::Result<Vec<OsString>> {
        let is_own = |name: &str| {
            [RECEIVING, RECEIVED, "lost+found"].contains(&name) || name.starts_with(REPLACED)
        };
        let mut names = fs::read_dir(&self.path)?
            .map(|entry| Ok(entry?.file_name()))
            .collect::<io::Result<Vec<_>>>()?;
        names.retain(|name| !self.is_mount_point || !name.to_str().is_some_and(is_own));
        Ok(names)
    }

    /// Whether the path is missing or an empty directory.
    pub fn is_vacant(&self) -> bool {
        self.entries()
            .map_or_else(|error| error.kind() == io::ErrorKind::NotFound, |names| names.is_empty())
    }

    pub(super) fn begin(&self) -> Result<Staging, VolumeError> {
        let path = self.companion(RECEIVING);
        if !STAGING.lock().insert(path.clone()) {
            return Err(VolumeError::RestoreRunning);
        }
        let staging = Staging { path };
        remove_path(&staging.path)?;
        remove_path(&self.companion(RECEIVED))?;
        fs::create_dir_all(&staging.path).map_err(VolumeError::io("create", &staging.path))?;
        Ok(staging)
    }

    pub(super) async fn complete(&self, staging: Staging) -> Result<(), VolumeError> {
        sync(&staging.path).await?;
        fs::rename(&staging.path, self.companion(RECEIVED))
            .map_err(VolumeError::io("rename", &staging.path))
    }

    /// Puts the complete data in place. Returns where the previous files are, if there were any.
    pub async fn activate(&self) -> Result<Option<PathBuf>, VolumeError> {
        let received = self.companion(RECEIVED);
        let aside = (!self.is_vacant())
            .then(|| self.companion(&format!("{REPLACED}{}", backup_id(wall_clock()))));
        let exchange = if self.is_mount_point { Self::move_entries } else { Self::rename };
        received
            .symlink_metadata()
            .and_then(|_| exchange(self, &received, aside.as_deref()))
            .map_err(VolumeError::io("replace", &self.path))?;
        sync(received.parent().unwrap_or(&self.path)).await.map(|()| aside)
    }

    fn rename(&self, received: &Path, aside: Option<&Path>) -> io::Result<()> {
        match aside {
            Some(aside) => fs::rename(&self.path, aside)?,
            None if self.path.exists() => fs::remove_dir(&self.path)?,
            None => {}
        }
        let file = received.join(SINGLE_FILE);
        let is_wrapped = file
            .symlink_metadata()
            .is_ok_and(|metadata| !metadata.is_dir() && !metadata.is_symlink());
        if is_wrapped && fs::read_dir(received)?.count() == 1 {
            return fs::rename(file, &self.path).and_then(|()| fs::remove_dir(received));
        }
        fs::rename(received, &self.path)
    }

    fn move_entries(&self, received: &Path, aside: Option<&Path>) -> io::Result<()> {
        let metadata = received.metadata()?;
        if let Some(aside) = aside {
            fs::create_dir(aside)?;
            self.entries()?
                .iter()
                .try_for_each(|name| fs::rename(self.path.join(name), aside.join(name)))?;
        }
        for entry in fs::read_dir(received)? {
            let name = entry?.file_name();
            if self.path.join(&name).symlink_metadata().is_err() {
                fs::rename(received.join(&name), self.path.join(&name))?;
            }
        }
        copy_metadata((received, &metadata), &self.path)?;
        fs::remove_dir_all(received)?;
        fs::File::open(&self.path)?.set_modified(metadata.modified()?)
    }
}

/// Copies the owner, the mode, the extended attributes, which include ACLs, and the modification time.
pub(super) fn copy_metadata((from, metadata): (&Path, &fs::Metadata), to: &Path) -> io::Result<()> {
    chown(to, Some(metadata.uid()), Some(metadata.gid()))?;
    fs::set_permissions(to, metadata.permissions())?;
    let (mut names, mut value) = (vec![0_u8; ATTRIBUTE_BYTES_MAX], vec![0_u8; ATTRIBUTE_BYTES_MAX]);
    // Not every file system has attributes.
    let length = rustix::fs::listxattr(from, &mut names[..]).unwrap_or(0);
    for name in names[..length].split(|byte| *byte == 0).filter(|name| !name.is_empty()) {
        let length = rustix::fs::getxattr(from, name, &mut value[..])?;
        match rustix::fs::setxattr(to, name, &value[..length], XattrFlags::empty()) {
            Ok(()) | Err(rustix::io::Errno::NOTSUP) => {}
            Err(error) => return Err(error.into()),
        }
    }
    let time = Timespec { tv_sec: metadata.mtime(), tv_nsec: metadata.mtime_nsec() as _ };
    Ok(rustix::fs::utimensat(
        CWD,
        to,
        &Timestamps { last_access: time, last_modification: time },
        AtFlags::empty(),
    )?)
}
