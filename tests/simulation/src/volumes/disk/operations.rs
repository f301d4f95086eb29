//! What the agent can do with a simulated disk.

use super::{Content, DiskFault, NAME_BYTES, VolumeDisk, entries};
use crate::determinism;
use bramble_agent::volumes::{
    Disk, Headroom, NewestSnapshot, OnProgress, Pace, Pending, Source, Space, VolumeError,
};
use bramble_core::model::{Snapshot, VolumeFormat};
use bramble_net::{end_data, read_data, write_data};
use bramble_protocol::volume::ContentHash;
use rand::RngExt;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};

/// The error of an export whose source was deleted.
pub const DELETED_WHILE_READ: &str = "the source was deleted while it was read";
/// The longest times, in milliseconds, that half of an operation, a transfer and an archive take.
const STEP_MS: u64 = 12;
const SNAPSHOT_MS: u64 = 100;
const ARCHIVE_MS: u64 = 1_500;

/// The only chunk of a stream: the snapshot's name, the version, and the parent's name and version.
pub type Payload = (String, u64, Option<(String, u64)>);

fn failed(action: &'static str) -> impl FnOnce(io::Error) -> VolumeError {
    move |source| VolumeError::Io { action, path: "a file".into(), source }
}

fn interrupted(error: io::Error) -> VolumeError {
    VolumeError::Transfer(error.into())
}

fn name_of(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into()
}

fn read(path: &Path) -> Result<Content, VolumeError> {
    Content::read(path).map_err(failed("read"))
}

impl VolumeDisk {
    async fn wait(&self, ms_max: u64) {
        let delay = Duration::from_millis(rand::rng().random_range(1..=ms_max));
        let stall = self.fault_end(DiskFault::Stall).saturating_sub(determinism::now());
        tokio::time::sleep(stall + delay).await;
    }

    fn change<'a>(
        &'a self,
        (action, path, needs_space): (&'static str, &'a Path, bool),
        effect: impl FnOnce() -> io::Result<()> + Send + 'a,
    ) -> Pending<'a> {
        Box::pin(async move {
            self.wait(STEP_MS).await;
            self.check_writable(path, needs_space)
                .and_then(|()| effect())
                .map_err(failed(action))?;
            self.condition.lock().generation += 1;
            self.wait(STEP_MS).await;
            Ok(())
        })
    }

    fn set_size(&self, file: &Path, bytes: u64) -> io::Result<()> {
        let file_system = self.file_system_in(file)?;
        self.condition.lock().sizes.insert(file_system, bytes);
        File::options().write(true).open(file)?.set_len(bytes)
    }
}

impl Disk for VolumeDisk {
    fn missing_support(&self) -> Option<String> {
        None
    }

    fn create_file<'a>(&'a self, file: &'a Path, bytes: u64) -> Pending<'a> {
        self.change(("create", file, true), move || {
            let name = format!("{:0NAME_BYTES$}", self.condition.lock().sizes.len());
            fs::create_dir_all(self.file_systems.join(&name))?;
            fs::write(file, name)?;
            self.set_size(file, bytes)
        })
    }

    fn resize<'a>(&'a self, file: &'a Path, _: &'a Path, bytes: u64) -> Pending<'a> {
        self.change(("resize", file, true), move || self.set_size(file, bytes))
    }

    fn mount<'a>(&'a self, file: &'a Path, mount_point: &'a Path) -> Pending<'a> {
        if self.is_mounted(mount_point) {
            return Box::pin(async { Ok(()) });
        }
        self.change(("mount", file, false), move || {
            fs::create_dir_all(mount_point.parent().unwrap_or(mount_point))?;
            if self.is_mounted(mount_point) {
                Ok(())
            } else {
                symlink(self.file_system_in(file)?, mount_point)
            }
        })
    }

    fn unmount<'a>(
        &'a self,
        mount_point: &'a Path,
    ) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>> {
        Box::pin(async move {
            if let Ok(file_system) = fs::read_link(mount_point) {
                self.condition.lock().read_only.remove(&file_system);
                fs::remove_file(mount_point).expect("the mount exists");
                self.wait(STEP_MS).await;
            }
        })
    }

    fn is_mounted(&self, mount_point: &Path) -> bool {
        mount_point.is_symlink()
    }

    fn is_attached(&self, file: &Path) -> bool {
        let mut mounts =
            fs::read_dir(self.run_dir().join("volumes")).into_iter().flatten().flatten();
        let file_system = self.file_system_in(file).ok();
        mounts.any(|mount| fs::read_link(mount.path()).ok() == file_system)
    }

    fn space(&self, path: &Path) -> Result<Space, VolumeError> {
        fs::metadata(path).map_err(failed("inspect"))?;
        let file_system = fs::read_link(path).ok();
        let (total_bytes, free_bytes) = self.bytes_of(file_system.as_deref());
        let is_read_only =
            file_system.is_some_and(|path| self.condition.lock().read_only.contains(&path));
        Ok(Space { total_bytes, free_bytes, is_read_only })
    }

    fn sync<'a>(&'a self, path: &'a Path) -> Pending<'a> {
        self.change(("sync", path, false), move || fs::metadata(path).map(drop))
    }

    fn create_subvolume<'a>(&'a self, path: &'a Path) -> Pending<'a> {
        self.change(("create", path, false), move || fs::create_dir(path))
    }

    fn delete_subvolume<'a>(&'a self, path: &'a Path) -> Pending<'a> {
        if !path.exists() {
            return Box::pin(async { Ok(()) });
        }
        self.change(("delete", path, false), move || fs::remove_dir_all(path))
    }

    fn snapshot<'a>(&'a self, from: &'a Path, to: &'a Path) -> Pending<'a> {
        self.change(("snapshot", to, false), move || {
            let content = Content::read(from)?;
            fs::create_dir(to)?;
            content.write(to)
        })
    }

    fn writable_snapshot<'a>(&'a self, from: &'a Path, to: &'a Path) -> Pending<'a> {
        self.snapshot(from, to)
    }

    fn generation(&self, _: &Path) -> Option<u64> {
        Some(self.condition.lock().generation)
    }

    fn has_same_content(&self, first: &Path, second: &Path) -> Result<bool, VolumeError> {
        Ok(read(first)? == read(second)?)
    }

    fn is_received(&self, path: &Path) -> Result<bool, VolumeError> {
        Ok(read(path)? != Content::INCOMPLETE)
    }

    fn has_nested_subvolumes(&self, _: &Path) -> bool {
        false
    }

    fn send<'a>(
        &'a self,
        source: Source<'a>,
        mut send: &'a mut (dyn AsyncWrite + Unpin + Send),
        progress: OnProgress<'a>,
    ) -> Pending<'a> {
        Box::pin(async move {
            let (path, parent, ms_max) = match source {
                Source::Directory(path) => (path, None, ARCHIVE_MS),
                Source::Snapshot { path, parent, .. } => (path, parent, SNAPSHOT_MS),
            };
            let (content, opened) = (read(path)?, File::open(path).map_err(failed("open"))?);
            let parent = parent
                .map(|path| read(path).map(|content| (name_of(path), content.version)))
                .transpose()?;
            // An incremental transfer does not read the old blocks.
            if self.has(DiskFault::Fail) || (content.is_corrupt && parent.is_none()) {
                return Err(failed("read")(io::Error::from_raw_os_error(libc::EIO)));
            }
            let payload: Payload = (name_of(path), content.version, parent);
            let chunk = serde_json::to_vec(&payload).expect("a payload can be encoded");
            write_data(&mut send, &chunk).await.map_err(interrupted)?;
            progress(chunk.len() as u64);
            self.wait(ms_max).await;
            if opened.metadata().is_ok_and(|metadata| metadata.nlink() == 0) {
                return Err(failed("read")(io::Error::other(DELETED_WHILE_READ)));
            }
            end_data(&mut send).await.map_err(interrupted)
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
            let mut chunk = Vec::new();
            if !read_data(&mut receive, &mut chunk).await.map_err(interrupted)? {
                return Err(VolumeError::ArchiveTruncated);
            }
            let (name, version, parent): Payload =
                serde_json::from_slice(&chunk).expect("the chunk is a payload");
            if let Some(mut headroom) = headroom {
                headroom.reserve(chunk.len()).await?;
            }
            let is_snapshot = format == VolumeFormat::Btrfs;
            let path = &if is_snapshot { directory.join(name) } else { directory.into() };
            let begin = move || {
                is_snapshot.then(|| fs::create_dir(path)).transpose()?;
                Content::INCOMPLETE.write(path)
            };
            self.change(("receive", directory, true), begin).await?;
            read_data(&mut receive, &mut chunk).await.map_err(interrupted)?;
            let finish = move || {
                let Some((name, expected)) = parent else {
                    return Content::intact(version).write(path);
                };
                let shared = Content::read(&directory.join(name))?;
                if shared.version != expected {
                    return Err(io::Error::other("cannot find the parent subvolume"));
                }
                // The new snapshot shares the parent's damaged block, unless that has been overwritten since.
                let others =
                    entries(directory).filter(|(_, content)| *content != Content::INCOMPLETE);
                let newest = others.max_by_key(|(name, _)| {
                    Snapshot::from_file_name(name).filter(Snapshot::is_scheduled)
                });
                let is_corrupt =
                    shared.is_corrupt && newest.is_some_and(|(_, content)| content.is_corrupt);
                Content { version, is_corrupt }.write(path)
            };
            self.change(("receive", directory, false), finish).await
        })
    }

    fn hash<'a>(&'a self, directory: &'a Path, _: Pace) -> Pending<'a, ContentHash> {
        Box::pin(async move {
            self.wait(SNAPSHOT_MS).await;
            let failed =
                |source| VolumeError::Io { action: "read", path: directory.into(), source };
            let content = Content::read(directory).map_err(failed)?;
            let mut hash = [u8::from(content.is_corrupt); 32];
            hash[..8].copy_from_slice(&content.version.to_be_bytes());
            Ok(ContentHash(hash))
        })
    }

    fn find_damage(&self, newest: NewestSnapshot, _: Pace) -> Pending<'_, Option<PathBuf>> {
        Box::pin(async move {
            self.wait(SNAPSHOT_MS).await;
            Ok(newest().filter(|path| Content::read(path).is_ok_and(|content| content.is_corrupt)))
        })
    }
}
