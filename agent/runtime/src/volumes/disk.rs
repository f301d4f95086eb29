//! The operations on a node's disk that need btrfs, loop devices or tar. The simulation replaces them.

use super::VolumeError;
use super::headroom::Headroom;
use super::read_locks::SendLock;
use bramble_core::model::VolumeFormat;
use bramble_protocol::volume::{CHUNK_BYTES_MAX, ContentHash};
use futures_util::future::BoxFuture;
use std::path::{Path, PathBuf};
use tokio::io::{AsyncRead, AsyncWrite};

pub type Pending<'a, T = ()> = BoxFuture<'a, Result<T, VolumeError>>;
/// Receives the size of each chunk that was sent.
pub type OnProgress<'a> = &'a (dyn Fn(u64) + Sync);
/// Returns the path of the snapshot that is the newest at the time of the call.
pub type NewestSnapshot = Box<dyn Fn() -> Option<PathBuf> + Send>;

/// The data that a stream carries.
#[derive(Clone, Copy, Debug)]
pub enum Source<'a> {
    /// A directory, as a tar archive.
    Directory(&'a Path),
    /// A snapshot, or its changes since a parent that the receiver has.
    Snapshot { path: &'a Path, parent: Option<&'a Path>, lock: &'a SendLock },
}

/// How fast a copy is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    /// An operation waits for the result.
    Full,
    Background,
}

#[derive(Clone, Copy, Debug)]
pub struct Space {
    pub total_bytes: u64,
    pub free_bytes: u64,
    pub is_read_only: bool,
}

impl Space {
    pub(super) fn free_percent(self) -> u64 {
        self.free_bytes.saturating_mul(100) / self.total_bytes.max(1)
    }
}

pub trait Disk: Send + Sync + 'static {
    /// Returns why this node cannot hold replicated volumes.
    fn missing_support(&self) -> Option<String>;

    /// Creates an empty file system in a new loop file.
    fn create_file<'a>(&'a self, file: &'a Path, bytes: u64) -> Pending<'a>;

    /// Enlarges a loop file and its mounted file system. After a failure, both work at their previous size.
    fn resize<'a>(&'a self, file: &'a Path, mount_point: &'a Path, bytes: u64) -> Pending<'a>;

    /// Does nothing if something is already mounted there.
    fn mount<'a>(&'a self, file: &'a Path, mount_point: &'a Path) -> Pending<'a>;

    fn unmount<'a>(&'a self, mount_point: &'a Path) -> BoxFuture<'a, ()>;

    fn is_mounted(&self, mount_point: &Path) -> bool;

    /// Whether a loop file is in use, for example because a container has it mounted.
    fn is_attached(&self, file: &Path) -> bool;

    /// Describes the file system that holds `path`.
    ///
    /// # Errors
    /// The path does not exist.
    fn space(&self, path: &Path) -> Result<Space, VolumeError>;

    /// Writes out all cached data of the file system that holds `path`.
    fn sync<'a>(&'a self, path: &'a Path) -> Pending<'a>;

    fn create_subvolume<'a>(&'a self, path: &'a Path) -> Pending<'a>;

    /// Succeeds if the subvolume does not exist.
    fn delete_subvolume<'a>(&'a self, path: &'a Path) -> Pending<'a>;

    /// Takes a read-only snapshot.
    fn snapshot<'a>(&'a self, from: &'a Path, to: &'a Path) -> Pending<'a>;

    fn writable_snapshot<'a>(&'a self, from: &'a Path, to: &'a Path) -> Pending<'a>;

    /// Returns a number that grows with each change of a file system.
    fn generation(&self, mount_point: &Path) -> Option<u64>;

    /// Whether one subvolume is a snapshot of the other, and neither has changed since. It misses the synced writes
    /// that btrfs recovers from its log when it is mounted after a power cut.
    ///
    /// # Errors
    /// A subvolume cannot be read.
    fn has_same_content(&self, first: &Path, second: &Path) -> Result<bool, VolumeError>;

    /// Whether a received snapshot is complete.
    ///
    /// # Errors
    /// The snapshot cannot be read.
    fn is_received(&self, path: &Path) -> Result<bool, VolumeError>;

    /// Whether a subvolume contains others, which its snapshots leave out.
    fn has_nested_subvolumes(&self, path: &Path) -> bool;

    /// Sends data as chunks, and ends it only if it is complete.
    fn send<'a>(
        &'a self,
        source: Source<'a>,
        send: &'a mut (dyn AsyncWrite + Unpin + Send),
        progress: OnProgress<'a>,
    ) -> Pending<'a>;

    /// Extracts an archive into an empty directory, or adds a snapshot to a file system.
    fn receive<'a>(
        &'a self,
        format: VolumeFormat,
        directory: &'a Path,
        receive: &'a mut (dyn AsyncRead + Unpin + Send),
        headroom: Option<Headroom<'a>>,
    ) -> Pending<'a>;

    /// Reads all data of a copy, and returns the first path that is damaged.
    fn find_damage(&self, newest: NewestSnapshot, pace: Pace) -> Pending<'_, Option<PathBuf>>;

    /// Reads all data of a directory that does not change.
    fn hash<'a>(&'a self, directory: &'a Path, pace: Pace) -> Pending<'a, ContentHash>;
}

/// Copies a directory's content and metadata into an empty directory.
pub(super) async fn copy_tree(
    disk: &dyn Disk,
    (from, to): (&Path, &Path),
    progress: OnProgress<'_>,
) -> Result<(), VolumeError> {
    let (mut send, mut receive) = tokio::io::duplex(CHUNK_BYTES_MAX);
    let sending = disk.send(Source::Directory(from), &mut send, progress);
    tokio::try_join!(sending, disk.receive(VolumeFormat::Directory, to, &mut receive, None))
        .map(drop)
}
