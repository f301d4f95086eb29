//! An agent's disk for volumes, which can stall, fail, fill up and corrupt data.
//!
//! The agent's own file operations use a real directory. A loop file holds the name of a directory that
//! stands for its file system, a mount is a symlink to that directory, and a snapshot is a copy. Each
//! operation takes time, so a crash can interrupt the agent between any two of them.

mod operations;

pub use operations::{DELETED_WHILE_READ, Payload};

use super::Content;
use crate::determinism;
use bramble_core::model::{BYTES_PER_MIB, Snapshot, SnapshotId, VolumeId, newest_copy};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The length of the name at the start of a loop file.
const NAME_BYTES: usize = 8;
/// On a full disk, a file system has room for this many different versions of the data.
const VERSIONS_WHEN_FULL: u64 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskFault {
    /// Operations wait.
    Stall,
    /// Operations fail. A file system that is written to stays read-only until it is mounted again.
    Fail,
    /// The host has no free space, and the data of each volume is so large that snapshots fill it.
    Full,
}

pub struct VolumeDisk {
    root: PathBuf,
    /// The absolute path of the directory with the file systems.
    file_systems: PathBuf,
    condition: Mutex<Condition>,
}

#[derive(Default)]
struct Condition {
    faults: BTreeMap<DiskFault, Duration>,
    read_only: BTreeSet<PathBuf>,
    sizes: BTreeMap<PathBuf, u64>,
    generation: u64,
}

fn entries(directory: &Path) -> impl Iterator<Item = (String, Content)> + use<> {
    let all = fs::read_dir(directory).into_iter().flatten().flatten();
    let directories = all.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    directories.filter_map(|entry| {
        Some((entry.file_name().into_string().ok()?, Content::read(&entry.path()).ok()?))
    })
}

impl VolumeDisk {
    pub const BYTES: u64 = 16 * 1024 * BYTES_PER_MIB;

    pub fn new(node_index: usize) -> Self {
        let root = PathBuf::from(format!("agent-{node_index}"));
        let file_systems =
            std::path::absolute(root.join("btrfs")).expect("there is a current directory");
        Self { root, file_systems, condition: Mutex::default() }
    }

    pub fn root(&self) -> &Path {
        &self.root
    }

    pub fn data_dir(&self) -> PathBuf {
        self.root.join("data")
    }

    pub fn run_dir(&self) -> PathBuf {
        self.root.join("run")
    }

    pub fn set_fault(&self, fault: DiskFault, until: Duration) {
        self.condition.lock().faults.insert(fault, until);
    }

    /// Returns when a fault ends or has ended.
    pub fn fault_end(&self, fault: DiskFault) -> Duration {
        self.condition.lock().faults.get(&fault).copied().unwrap_or_default()
    }

    fn has(&self, fault: DiskFault) -> bool {
        determinism::now() < self.fault_end(fault)
    }

    pub fn heal(&self) {
        self.condition.lock().faults.clear();
    }

    pub fn has_read_only_mount(&self) -> bool {
        !self.condition.lock().read_only.is_empty()
    }

    pub fn reboot(&self) {
        let _absent = fs::remove_dir_all(self.run_dir());
        self.condition.lock().read_only.clear();
    }

    pub fn wipe(&self) {
        let _absent = fs::remove_dir_all(&self.root);
    }

    pub fn save_image(&self) {
        let mut copy = std::process::Command::new("cp");
        assert!(
            copy.arg("-a")
                .arg(&self.root)
                .arg(self.root.with_extension("image"))
                .status()
                .expect("cp runs")
                .success()
        );
    }

    /// The host must be off.
    pub fn restore_image(&self) {
        self.wipe();
        fs::rename(self.root.with_extension("image"), &self.root).expect("an image was saved");
        self.reboot();
    }

    /// Damages a block that all snapshots of a volume share.
    pub fn corrupt(&self, id: &VolumeId) {
        let root = self.snapshot_root(id);
        for (snapshot, content) in
            self.snapshots(id).into_iter().filter(|found| found.0.is_scheduled())
        {
            let damaged = Content { is_corrupt: true, ..content };
            damaged.write(&root.join(snapshot.file_name())).expect("the snapshot exists");
        }
    }

    /// Returns the file system in a loop file.
    fn file_system_in(&self, file: &Path) -> io::Result<PathBuf> {
        let mut name = [0; NAME_BYTES];
        File::open(file)?.read_exact(&mut name)?;
        Ok(self.file_systems.join(&*String::from_utf8_lossy(&name)))
    }

    /// Returns the file system that holds a path, unless that is the host's.
    fn file_system_of(&self, path: &Path) -> Option<PathBuf> {
        let real = path.ancestors().find_map(|path| path.canonicalize().ok())?;
        Some(self.file_systems.join(real.strip_prefix(&self.file_systems).ok()?.iter().next()?))
    }

    /// Returns the total and the free bytes.
    fn bytes_of(&self, file_system: Option<&Path>) -> (u64, u64) {
        let total = file_system.map_or(Self::BYTES, |path| self.condition.lock().sizes[path]);
        if !self.has(DiskFault::Full) {
            return (total, total / 4 * 3);
        }
        let Some(path) = file_system else { return (total, 0) };
        let versions: BTreeSet<u64> = entries(path).map(|(_, content)| content.version).collect();
        (
            total,
            total / VERSIONS_WHEN_FULL * VERSIONS_WHEN_FULL.saturating_sub(versions.len() as u64),
        )
    }

    /// Fails if `path` cannot be changed now.
    fn check_writable(&self, path: &Path, needs_space: bool) -> io::Result<()> {
        let file_system = self.file_system_of(path);
        if self.has(DiskFault::Fail) {
            self.condition.lock().read_only.extend(file_system);
            return Err(io::Error::from_raw_os_error(libc::EIO));
        }
        if file_system.as_ref().is_some_and(|path| self.condition.lock().read_only.contains(path)) {
            return Err(io::ErrorKind::ReadOnlyFilesystem.into());
        }
        if needs_space && self.bytes_of(file_system.as_deref()).1 == 0 {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(())
    }

    /// Whether a task can write to a directory now.
    pub fn accepts_write(&self, directory: &Path) -> bool {
        !self.has(DiskFault::Stall) && self.check_writable(directory, true).is_ok()
    }

    fn data(&self, id: &VolumeId) -> PathBuf {
        self.data_dir().join("volumes").join(id.as_str())
    }

    fn snapshot_root(&self, id: &VolumeId) -> PathBuf {
        let state = || self.data_dir().join("volumes/.state").join(id.as_str());
        self.file_system_in(&self.data(id)).unwrap_or_else(|_| state())
    }

    pub fn live(&self, id: &VolumeId) -> Option<Content> {
        let live =
            self.file_system_in(&self.data(id)).map_or(self.data(id), |root| root.join("live"));
        Content::read(&live).ok()
    }

    /// Returns the complete snapshots, oldest first.
    pub fn snapshots(&self, id: &VolumeId) -> Vec<(Snapshot, Content)> {
        let root = self.snapshot_root(id);
        let receiving = fs::read_link(root.join("receiving")).unwrap_or_default();
        let complete = entries(&root).filter(|(name, _)| receiving != Path::new(name));
        let named = complete
            .filter_map(|(name, content)| Some((Snapshot::from_file_name(&name)?, content)));
        let mut all: Vec<_> = named.collect();
        all.sort_by_key(|(snapshot, _)| *snapshot);
        all
    }

    pub fn content_of(&self, id: &VolumeId, snapshot: SnapshotId) -> Option<Content> {
        self.snapshots(id).into_iter().find(|found| found.0.id == snapshot).map(|found| found.1)
    }

    pub fn delete_snapshot(&self, id: &VolumeId, snapshot: Snapshot) {
        let _absent = fs::remove_dir_all(self.snapshot_root(id).join(snapshot.file_name()));
    }

    /// Returns the data from which a failover to this node would start.
    pub fn newest_copy(&self, id: &VolumeId) -> Option<Content> {
        let all = self.snapshots(id);
        let newest = newest_copy(&Vec::from_iter(all.iter().map(|found| found.0)))?;
        all.into_iter().find(|found| found.0 == newest).map(|found| found.1)
    }

    /// Returns every version of a volume that a user could get from this disk.
    pub fn versions(&self, id: &VolumeId) -> impl Iterator<Item = u64> + use<> {
        let next = Content::read(&self.snapshot_root(id).join("next")).ok();
        let snapshots = self.snapshots(id).into_iter().map(|found| found.1);
        snapshots.chain(self.live(id)).chain(next).map(|content| content.version)
    }
}
