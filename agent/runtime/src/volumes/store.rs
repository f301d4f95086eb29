//! One volume's data and snapshots on this node, as a directory or as a btrfs file system.
//!
//! The data that tasks mount is called live. Every change to it is a rename of complete, synced
//! data, so that a power cut leaves either the old or the new state.

use super::VolumeError;
use super::disk::{Disk, Space};
use super::layout::{self, MODE_PRIVATE, MODE_VOLUME, remove_path};
use super::programs::blocking;
use bramble_core::model::{
    AgentId, BYTES_PER_MIB, GROWN_FILE_BYTES_MIN, Snapshot, SnapshotId, SnapshotKind, StoredVolume,
    Time, VolumeFormat, newest_scheduled,
};
use bramble_protocol::codec;
use bramble_protocol::volume::HashStatus;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The subvolume that tasks mount.
const LIVE: &str = "live";
/// The data that is about to become live.
const NEXT: &str = "next";
/// The prefix of data that is incomplete or only needed while the agent runs.
const TEMPORARY: &str = "tmp-";
/// A symlink to the snapshot that is being received. It is removed once that snapshot is durable.
const RECEIVING: &str = "receiving";
const META_FILE: &str = "meta";

/// A volume's on-disk metadata. A plain volume that has never moved has no such file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Meta {
    pub epoch: u64,
    pub primary: bool,
    /// The last move that sent all live data to its destination.
    pub handed_over: Option<u64>,
    /// The last rollback or conversion that is complete.
    pub completed: Option<u64>,
    /// The size that the loop file would have without padding and headroom. A
    /// cluster that adopts the data derives the volume's size from it.
    #[serde(default)]
    pub unpadded_bytes: Option<u64>,
    /// Whether the last verification found damage that has not been repaired.
    #[serde(default)]
    pub corrupt: bool,
    #[serde(default)]
    pub verified_at: Option<Time>,
    /// Whether the node has only data that an owner has sent to it.
    #[serde(default)]
    pub only_replicated: bool,
    /// A snapshot ID that was used, and that may be higher than those on the disk.
    #[serde(default)]
    pub last_snapshot: Option<SnapshotId>,
    /// The replicas that the owner has not reached since it started, with its last snapshot at that time.
    #[serde(default)]
    pub uncompared: BTreeMap<AgentId, Option<SnapshotId>>,
    /// The epoch in which the owner found that its disk had gone back in time.
    #[serde(default)]
    pub reverted_in: Option<u64>,
    /// The snapshot that the move `handed_over` has sent last.
    #[serde(default)]
    pub handover: Option<Handover>,
    /// The handover of a move that has succeeded, until both nodes have hashed its snapshot.
    #[serde(default)]
    pub unproven: Option<Handover>,
    /// The [`bramble_core::model::VolumeAssignment::last_move`] that was last applied.
    #[serde(default)]
    pub last_move: Option<u64>,
    /// The latest snapshots whose hash was requested, oldest first.
    #[serde(default)]
    pub hashes: Vec<(Snapshot, HashStatus)>,
    /// Whether the copy was found to differ from the owner's, and has not been sent again.
    #[serde(default)]
    pub differs: bool,
    #[serde(default)]
    pub compared_at: Option<Time>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Handover {
    pub to: AgentId,
    pub snapshot: Snapshot,
}

impl Meta {
    pub fn needs_repair(&self) -> bool {
        self.corrupt || self.differs
    }
}

impl Default for Meta {
    fn default() -> Self {
        Self {
            epoch: 1,
            primary: true,
            handed_over: None,
            completed: None,
            unpadded_bytes: None,
            corrupt: false,
            verified_at: None,
            only_replicated: false,
            last_snapshot: None,
            uncompared: BTreeMap::new(),
            reverted_in: None,
            handover: None,
            unproven: None,
            last_move: None,
            hashes: Vec::new(),
            differs: false,
            compared_at: None,
        }
    }
}

#[derive(Clone)]
pub(super) struct Store {
    pub disk: Arc<dyn Disk>,
    /// The directory or the loop file.
    pub data: PathBuf,
    pub state: PathBuf,
    pub mount_point: PathBuf,
    /// Keeps the worker and the request handlers from undoing each other's changes of the metadata.
    pub meta_lock: Arc<Mutex<()>>,
}

pub(super) fn wall_clock() -> Time {
    let since_epoch = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    Time(u64::try_from(since_epoch.as_millis()).unwrap_or_default())
}

impl Store {
    pub async fn rename(&self, from: &Path, to: &Path) -> Result<(), VolumeError> {
        fs::rename(from, to).map_err(VolumeError::io("rename", from))?;
        self.disk.sync(to).await
    }

    pub async fn mount(&self) -> Result<(), VolumeError> {
        self.disk.mount(&self.data, &self.mount_point).await
    }

    /// Describes the mounted file system.
    pub fn space(&self) -> Result<Space, VolumeError> {
        self.disk.space(&self.mount_point)
    }

    /// Returns the size that the loop file needs for a file system of at least `bytes`, or `None` if
    /// the file system is large enough. Fails if the host's disk lacks the space, because an
    /// allocation that fails fills the disk for a moment.
    pub fn plan_growth(&self, bytes: u64) -> Result<Option<u64>, VolumeError> {
        /// The file system's size is a multiple of its sector size.
        const ROUNDING_BYTES: u64 = 4096;
        if self.space()?.total_bytes + ROUNDING_BYTES > bytes {
            return Ok(None);
        }
        let bytes = bytes.max(GROWN_FILE_BYTES_MIN);
        let needed_bytes = bytes.saturating_sub(self.file_bytes());
        let free_bytes = self.disk.space(&self.data)?.free_bytes;
        if needed_bytes > free_bytes {
            let needed_mib = needed_bytes.div_ceil(BYTES_PER_MIB);
            return Err(VolumeError::DiskFull { needed_mib, free_mib: free_bytes / BYTES_PER_MIB });
        }
        Ok(Some(bytes))
    }

    /// Returns `None` if the node has no data of the volume.
    pub fn format(&self) -> Option<VolumeFormat> {
        let is_file = fs::metadata(&self.data).ok()?.is_file();
        Some(if is_file { VolumeFormat::Btrfs } else { VolumeFormat::Directory })
    }

    pub fn is_btrfs(&self) -> bool {
        self.format() == Some(VolumeFormat::Btrfs)
    }

    pub fn is_mounted(&self) -> bool {
        self.disk.is_mounted(&self.mount_point)
    }

    /// Whether the kernel has made the file system read-only, as it does after a failed write.
    pub fn is_read_only(&self) -> bool {
        self.is_mounted() && self.space().is_ok_and(|space| space.is_read_only)
    }

    pub fn live(&self) -> PathBuf {
        if self.is_btrfs() { self.mount_point.join(LIVE) } else { self.data.clone() }
    }

    /// The directory that holds snapshots and temporary data.
    pub fn root(&self) -> &Path {
        if self.is_btrfs() { &self.mount_point } else { &self.state }
    }

    pub fn next(&self) -> PathBuf {
        self.root().join(NEXT)
    }

    pub fn path_of(&self, snapshot: &Snapshot) -> PathBuf {
        self.root().join(snapshot.file_name())
    }

    pub fn meta(&self) -> Meta {
        let bytes = fs::read(self.state.join(META_FILE)).ok();
        bytes.and_then(|bytes| codec::from_bytes(&bytes).ok()).unwrap_or_default()
    }

    /// Changes the stored metadata. Writes nothing if it stays the same.
    pub fn update_meta(&self, change: impl FnOnce(&mut Meta)) -> Result<(), VolumeError> {
        let _exclusive = self.meta_lock.lock();
        let (before, path) = (self.meta(), self.state.join(META_FILE));
        let mut meta = before.clone();
        change(&mut meta);
        if meta == before {
            return Ok(());
        }
        layout::create(&self.state, MODE_PRIVATE)?;
        let failed = |error: std::io::Error| VolumeError::io("write", &path)(error);
        let bytes = codec::to_bytes(&meta).map_err(|error| failed(std::io::Error::other(error)))?;
        bramble_storage::write_private(&path, &bytes)
            .map_err(|cause| failed(std::io::Error::other(cause)))
    }

    /// Describes the data for the leader. Snapshots without live data count as data too.
    pub fn stored(&self) -> Option<StoredVolume> {
        let format = self.format();
        let has_remains = || !self.snapshots().is_empty() || self.next().exists();
        let Meta { epoch, primary, unpadded_bytes, .. } = self.meta();
        (format.is_some() || has_remains()).then(|| StoredVolume {
            format: format.unwrap_or_default(),
            epoch,
            primary: primary && format.is_some(),
            file_bytes: unpadded_bytes.unwrap_or(u64::MAX).min(self.file_bytes()),
        })
    }

    /// Returns the size of the loop file; 0 for a directory.
    pub fn file_bytes(&self) -> u64 {
        fs::metadata(&self.data)
            .ok()
            .filter(fs::Metadata::is_file)
            .map_or(0, |metadata| metadata.len())
    }

    fn names(&self) -> impl Iterator<Item = String> + use<> {
        let entries = fs::read_dir(self.root()).into_iter().flatten().flatten();
        entries.filter_map(|entry| entry.file_name().into_string().ok())
    }

    /// Returns the complete snapshots, oldest first.
    pub fn snapshots(&self) -> Vec<Snapshot> {
        // List first: a snapshot that is listed while the symlink is absent is complete.
        let names: Vec<String> = self.names().collect();
        let receiving = fs::read_link(self.root().join(RECEIVING)).unwrap_or_default();
        let complete = names.iter().filter(|name| receiving != Path::new(name));
        let mut all: Vec<_> = complete.filter_map(|name| Snapshot::from_file_name(name)).collect();
        all.sort_unstable();
        all
    }

    /// Whether there is no snapshot that only a user may remove. A copy that cannot be listed may have one.
    pub fn has_only_scheduled_snapshots(&self) -> bool {
        let names: std::io::Result<Vec<_>> = fs::read_dir(self.root())
            .and_then(|entries| entries.map(|entry| Ok(entry?.file_name())).collect());
        let is_kept = |name: &std::ffi::OsString| {
            name.to_str().and_then(Snapshot::from_file_name).is_some_and(|it| !it.is_scheduled())
        };
        match names {
            _ if self.is_btrfs() && !self.is_mounted() => false,
            Ok(names) => !names.iter().any(is_kept),
            Err(error) => error.kind() == std::io::ErrorKind::NotFound,
        }
    }

    pub fn snapshot(&self, id: SnapshotId) -> Result<Snapshot, VolumeError> {
        let found = self.snapshots().into_iter().find(|snapshot| snapshot.id == id);
        found.ok_or(VolumeError::SnapshotUnknown(id))
    }

    pub fn newest(&self) -> Option<Snapshot> {
        newest_scheduled(&self.snapshots())
    }

    /// Returns the highest ID that this node has had.
    pub fn last_snapshot(&self) -> Option<SnapshotId> {
        self.snapshots().last().map(|snapshot| snapshot.id).max(self.meta().last_snapshot)
    }

    pub fn is_reverted(&self) -> bool {
        let meta = self.meta();
        meta.reverted_in == Some(meta.epoch)
    }

    /// Names the next snapshot. On btrfs the sequence follows the transaction number, which keeps
    /// growing even if all snapshots are deleted.
    pub fn new_snapshot(&self, epoch: u64, kind: SnapshotKind) -> Snapshot {
        let same_epoch = self.snapshots().into_iter().filter(|snapshot| snapshot.id.epoch == epoch);
        let recorded = self.meta().last_snapshot.filter(|id| id.epoch == epoch);
        let last = same_epoch
            .map(|snapshot| snapshot.id)
            .chain(recorded)
            .max()
            .map_or(0, |id| id.sequence);
        let generation = self.is_btrfs().then(|| self.disk.generation(&self.mount_point)).flatten();
        let sequence = generation.unwrap_or(0).max(last) + 1;
        Snapshot { id: SnapshotId { epoch, sequence }, taken_at: wall_clock(), kind }
    }

    /// Takes a snapshot of the live data of a btrfs volume.
    pub async fn take_snapshot(
        &self,
        epoch: u64,
        kind: SnapshotKind,
    ) -> Result<Snapshot, VolumeError> {
        let snapshot = self.new_snapshot(epoch, kind);
        self.disk.snapshot(&self.live(), &self.path_of(&snapshot)).await?;
        Ok(snapshot)
    }

    /// Returns the newest scheduled snapshot if the live data has not changed since. In that case
    /// nothing is written.
    pub async fn current_snapshot(&self) -> Result<Option<Snapshot>, VolumeError> {
        self.disk.sync(&self.mount_point).await?;
        let Some(newest) = self.newest() else { return Ok(None) };
        Ok(self.disk.has_same_content(&self.live(), &self.path_of(&newest))?.then_some(newest))
    }

    /// Fails if a snapshot would lack some of the live data.
    pub fn check_snapshots_complete(&self) -> Result<(), VolumeError> {
        if self.disk.has_nested_subvolumes(&self.live()) {
            Err(VolumeError::NestedSubvolumes)
        } else {
            Ok(())
        }
    }

    /// Deletes a snapshot or temporary data, if it exists.
    pub async fn delete(&self, path: &Path) -> Result<(), VolumeError> {
        if path.starts_with(&self.mount_point) {
            if let Some(newest) = self.newest().filter(|newest| self.path_of(newest) == path) {
                self.update_meta(|meta| {
                    meta.last_snapshot = meta.last_snapshot.max(Some(newest.id))
                })?;
            }
            return self.disk.delete_subvolume(path).await;
        }
        // A partly deleted directory must not keep its name.
        let doomed = self.temporary_path();
        if path.exists() {
            layout::create(&self.state, MODE_PRIVATE)?;
            fs::rename(path, &doomed).map_err(VolumeError::io("remove", path))?;
        }
        blocking(move || remove_path(&doomed)).await
    }

    pub fn temporary_path(&self) -> PathBuf {
        self.root().join(format!("{TEMPORARY}{:016x}", rand::random::<u64>()))
    }

    /// Creates an empty directory or subvolume that can later become a snapshot or live.
    pub async fn create_temporary(&self) -> Result<PathBuf, VolumeError> {
        let path = self.temporary_path();
        if self.is_btrfs() {
            self.disk.create_subvolume(&path).await?;
        } else {
            layout::create(&self.state, MODE_PRIVATE)?;
            layout::create(&path, MODE_VOLUME)?;
        }
        Ok(path)
    }

    /// Deletes what interrupted work has left behind. No such work may be in progress.
    pub async fn delete_incomplete(&self) -> Result<(), VolumeError> {
        for name in self.names().filter(|name| name.starts_with(TEMPORARY)) {
            self.delete(&self.root().join(name)).await?;
        }
        self.abandon_receive().await
    }

    /// Marks a snapshot as incomplete before it is received.
    pub async fn begin_receive(&self, snapshot: &Snapshot) -> Result<(), VolumeError> {
        self.abandon_receive().await?;
        let marker = self.root().join(RECEIVING);
        let linked = std::os::unix::fs::symlink(snapshot.file_name(), &marker);
        linked.map_err(VolumeError::io("create", &marker))?;
        self.disk.sync(self.root()).await
    }

    /// Makes a received snapshot durable, and then marks it as complete.
    pub async fn finish_receive(&self, snapshot: &Snapshot) -> Result<(), VolumeError> {
        self.disk.sync(self.root()).await?;
        if !self.disk.is_received(&self.path_of(snapshot))? {
            return Err(VolumeError::transfer("the stream did not complete the snapshot"));
        }
        remove_path(&self.root().join(RECEIVING))?;
        self.disk.sync(self.root()).await
    }

    pub async fn abandon_receive(&self) -> Result<(), VolumeError> {
        let marker = self.root().join(RECEIVING);
        let Ok(name) = fs::read_link(&marker) else { return Ok(()) };
        self.delete(&self.root().join(name)).await?;
        remove_path(&marker)
    }

    /// Turns the live data into a snapshot, which leaves the volume without live data.
    pub async fn set_live_aside(&self, epoch: u64, kind: SnapshotKind) -> Result<(), VolumeError> {
        if self.is_btrfs() && self.disk.has_nested_subvolumes(&self.live()) {
            return self.rename(&self.live(), &self.path_of(&self.new_snapshot(epoch, kind))).await;
        }
        if self.is_btrfs() {
            self.take_snapshot(epoch, kind).await?;
            return self.delete(&self.live()).await;
        }
        layout::create(&self.state, MODE_PRIVATE)?;
        self.rename(&self.data, &self.path_of(&self.new_snapshot(epoch, kind))).await
    }

    /// The loop file into which a directory is converted, and its mount point.
    pub fn conversion(&self) -> (PathBuf, PathBuf) {
        (self.state.join("converted"), self.mount_point.with_extension("new"))
    }

    /// Returns the store of a conversion's result.
    pub fn converted(&self) -> Store {
        let (data, mount_point) = self.conversion();
        Store { data, mount_point, ..self.clone() }
    }

    pub async fn unmount(&self) {
        self.disk.unmount(&self.conversion().1).await;
        self.disk.unmount(&self.mount_point).await;
    }
}
