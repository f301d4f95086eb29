//! Backs up and restores a directory or file of the host, with the same requests as for a volume.

use super::VolumeError;
use super::layout::{self, remove_path};
use super::loans::Loans;
use super::programs::{Program, blocking, sync, unless_stalled};
use super::requests::finish;
use super::streams::{Incoming, Outgoing};
use bramble_net::write_frame;
use bramble_protocol::message::StreamReply;
use bramble_protocol::volume::VolumeRequest;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};

/// Restored files arrive in a subdirectory, because the directory itself may be a mount point. The
/// subdirectory gets the second name once it is complete, and its entries then move up.
const RECEIVING: &str = ".bramble-restoring";
const RECEIVED: &str = ".bramble-restored";
/// A file is saved as a directory with this single entry.
const SINGLE_FILE: &str = ".bramble-single-file";
const MODE_DIRECTORY: u32 = 0o755;

pub(super) async fn serve(
    (loans, scratch): (&Loans, &Path),
    mut path: PathBuf,
    request: Option<VolumeRequest>,
    send: &mut impl Outgoing,
    receive: &mut impl Incoming,
) -> Result<(), VolumeError> {
    unless_stalled(write_frame(send, &StreamReply::Ready)).await?;
    let Some(request) = request else {
        let is_vacant = blocking(move || Ok(is_vacant(&path))).await?;
        return unless_stalled(write_frame(send, &is_vacant)).await;
    };
    let mut wrapper = None;
    let work = async {
        if !matches!(request, VolumeRequest::Import | VolumeRequest::Lend { writable: true }) {
            if path.is_file() {
                let (file, scratch) = (path.clone(), scratch.to_path_buf());
                let wrapped =
                    blocking(move || wrap(&file, &scratch).map_err(VolumeError::io("read", &file)));
                path = wrapper.insert(wrapped.await?).path().into();
            }
            std::fs::read_dir(&path).map_err(VolumeError::io("read", &path))?;
        }
        match request {
            VolumeRequest::Export { .. } => {
                Program::archive(&path)?.send_output(send, |_| {}).await
            }
            VolumeRequest::Lend { writable: false } => loans.lend(&path, send, receive).await,
            VolumeRequest::Lend { writable: true } => {
                restore(&path, async |staging| loans.lend(staging, send, receive).await).await
            }
            VolumeRequest::Import => {
                restore(&path, async |staging| {
                    Program::extract(staging)?.receive_input(receive, staging, None).await
                })
                .await
            }
            _ => Err(VolumeError::NoSnapshots),
        }
    };
    let result = work.await;
    receive.refuse_rest();
    finish(send, result.map(|()| None), matches!(request, VolumeRequest::Export { .. })).await
}

fn wrap(file: &Path, scratch: &Path) -> std::io::Result<tempfile::TempDir> {
    let (directory, metadata) = (tempfile::tempdir_in(scratch)?, file.metadata()?);
    let copy = directory.path().join(SINGLE_FILE);
    std::fs::copy(file, &copy)?;
    chown(copy, Some(metadata.uid()), Some(metadata.gid())).map(|()| directory)
}

/// Replaces a restored directory by the file that it wraps, if it does.
fn unwrap(directory: &Path) -> std::io::Result<()> {
    let (file, aside) = (directory.join(SINGLE_FILE), directory.with_file_name(SINGLE_FILE));
    if !file.symlink_metadata().is_ok_and(|metadata| metadata.is_file()) {
        return Ok(());
    }
    std::fs::rename(file, &aside)?;
    std::fs::remove_dir(directory)?;
    std::fs::rename(aside, directory)
}

/// Whether a directory is missing, is empty, or holds an interrupted restore.
fn is_vacant(path: &Path) -> bool {
    let is_ignored = |entry: std::fs::DirEntry| {
        entry.file_name() == RECEIVING || entry.file_name() == "lost+found"
    };
    match std::fs::read_dir(path) {
        Ok(entries) => path.join(RECEIVED).exists() || entries.flatten().all(is_ignored),
        Err(error) => error.kind() == std::io::ErrorKind::NotFound,
    }
}

async fn restore(
    path: &Path,
    fill: impl AsyncFnOnce(&Path) -> Result<(), VolumeError>,
) -> Result<(), VolumeError> {
    if !is_vacant(path) {
        return Err(VolumeError::Occupied(path.into()));
    }
    let (receiving, received) = (path.join(RECEIVING), path.join(RECEIVED));
    remove_path(&receiving)?;
    layout::create(&receiving, MODE_DIRECTORY)?;
    fill(&receiving).await.inspect_err(|_| drop(remove_path(&receiving)))?;
    sync(path).await?;
    if received.exists() {
        remove_path(&receiving)?;
    } else {
        std::fs::rename(&receiving, &received).map_err(VolumeError::io("rename", &receiving))?;
    }
    move_up(&received, path).map_err(VolumeError::io("move files into", path))?;
    remove_path(&received)?;
    unwrap(path).map_err(VolumeError::io("restore", path))?;
    sync(path).await
}

/// Gives a directory the entries, the owner and the mode of its subdirectory.
fn move_up(from: &Path, to: &Path) -> std::io::Result<()> {
    for entry in std::fs::read_dir(from)? {
        let name = entry?.file_name();
        if to.join(&name).symlink_metadata().is_err() {
            std::fs::rename(from.join(&name), to.join(&name))?;
        }
    }
    let metadata = from.metadata()?;
    chown(to, Some(metadata.uid()), Some(metadata.gid()))?;
    std::fs::set_permissions(to, metadata.permissions())
}
