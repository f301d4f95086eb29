//! The node's real disk.

use super::btrfs::{self, Subvolume};
use super::disk::{Disk, NewestSnapshot, OnProgress, Pace, Pending, Source, Space};
use super::headroom::Headroom;
use super::programs::{self, Program};
use super::{VolumeError, content_hash, loop_device, scrub};
use bramble_core::model::VolumeFormat;
use bramble_protocol::volume::ContentHash;
use futures_util::future::BoxFuture;
use std::path::{Path, PathBuf};
use tokio::io::{AsyncRead, AsyncWrite};

pub(crate) struct HostDisk;

impl Disk for HostDisk {
    fn missing_support(&self) -> Option<String> {
        btrfs::missing_support()
    }

    fn create_file<'a>(&'a self, file: &'a Path, bytes: u64) -> Pending<'a> {
        Box::pin(btrfs::create_file(file, bytes))
    }

    fn resize<'a>(&'a self, file: &'a Path, mount_point: &'a Path, bytes: u64) -> Pending<'a> {
        Box::pin(btrfs::resize(file, mount_point, bytes))
    }

    fn mount<'a>(&'a self, file: &'a Path, mount_point: &'a Path) -> Pending<'a> {
        Box::pin(btrfs::mount(file, mount_point))
    }

    fn unmount<'a>(&'a self, mount_point: &'a Path) -> BoxFuture<'a, ()> {
        Box::pin(btrfs::unmount(mount_point))
    }

    fn is_mounted(&self, mount_point: &Path) -> bool {
        loop_device::is_mounted(mount_point)
    }

    fn is_attached(&self, file: &Path) -> bool {
        loop_device::is_attached(file)
    }

    fn space(&self, path: &Path) -> Result<Space, VolumeError> {
        btrfs::space(path)
    }

    fn sync<'a>(&'a self, path: &'a Path) -> Pending<'a> {
        Box::pin(programs::sync(path))
    }

    fn create_subvolume<'a>(&'a self, path: &'a Path) -> Pending<'a> {
        Box::pin(btrfs::create_subvolume(path))
    }

    fn delete_subvolume<'a>(&'a self, path: &'a Path) -> Pending<'a> {
        Box::pin(btrfs::delete_subvolume(path))
    }

    fn snapshot<'a>(&'a self, from: &'a Path, to: &'a Path) -> Pending<'a> {
        Box::pin(btrfs::snapshot(from, to))
    }

    fn writable_snapshot<'a>(&'a self, from: &'a Path, to: &'a Path) -> Pending<'a> {
        Box::pin(btrfs::writable_snapshot(from, to))
    }

    fn generation(&self, mount_point: &Path) -> Option<u64> {
        Subvolume::at(mount_point).ok().map(|root| root.generation)
    }

    fn has_same_content(&self, first: &Path, second: &Path) -> Result<bool, VolumeError> {
        Ok(Subvolume::at(first)?.has_content_of(&Subvolume::at(second)?))
    }

    fn is_received(&self, path: &Path) -> Result<bool, VolumeError> {
        Ok(Subvolume::at(path)?.is_received())
    }

    fn has_nested_subvolumes(&self, path: &Path) -> bool {
        btrfs::has_nested_subvolumes(path)
    }

    fn send<'a>(
        &'a self,
        source: Source<'a>,
        mut send: &'a mut (dyn AsyncWrite + Unpin + Send),
        progress: OnProgress<'a>,
    ) -> Pending<'a> {
        Box::pin(async move {
            let program = match source {
                Source::Directory(path) => Program::archive(path)?,
                Source::Snapshot { path, parent, lock } => btrfs::send(path, parent)?.holding(lock),
            };
            program.send_output(&mut send, progress).await
        })
    }

    fn receive<'a>(
        &'a self,
        format: VolumeFormat,
        directory: &'a Path,
        mut receive: &'a mut (dyn AsyncRead + Unpin + Send),
        headroom: Option<Headroom<'a>>,
    ) -> Pending<'a> {
        Box::pin(async move {
            let program = match format {
                VolumeFormat::Directory => Program::extract(directory)?,
                VolumeFormat::Btrfs => btrfs::receive(directory)?,
            };
            program.receive_input(&mut receive, directory, headroom).await
        })
    }

    fn find_damage(&self, newest: NewestSnapshot, pace: Pace) -> Pending<'_, Option<PathBuf>> {
        Box::pin(scrub::find_damage(newest, pace))
    }

    fn hash<'a>(&'a self, directory: &'a Path, pace: Pace) -> Pending<'a, ContentHash> {
        Box::pin(content_hash::hash(directory, pace))
    }
}
