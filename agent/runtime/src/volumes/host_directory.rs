//! Backs up and restores a directory or file of the host, with the same requests as for a volume.

use super::VolumeError;
use super::disk::copy_tree;
use super::host_disk::HostDisk;
use super::layout::{self, MODE_PRIVATE, remove_path};
use super::loans::Loans;
use super::path_replacement::{PathReplacement, copy_metadata};
use super::programs::{Program, blocking, unless_stalled};
use super::requests::finish;
use super::streams::{Incoming, Outgoing};
use bramble_net::write_frame;
use bramble_protocol::backup::SINGLE_FILE;
use bramble_protocol::message::StreamReply;
use bramble_protocol::volume::VolumeRequest;
use rustix::fs::{CWD, FileType, Mode, mknodat};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// Returns the directory for the temporary files of backups, without those of an earlier process.
pub(super) fn empty_scratch(data_dir: &Path) -> PathBuf {
    let scratch = data_dir.join("backup-scratch");
    let _tried_again_at_the_next_start = remove_path(&scratch);
    scratch
}

pub(crate) struct HostPaths<'a> {
    pub(super) loans: &'a Loans,
    pub(super) scratch: &'a Path,
}

impl HostPaths<'_> {
    fn temporary(&self) -> Result<TempDir, VolumeError> {
        layout::create(self.scratch, MODE_PRIVATE)?;
        tempfile::tempdir_in(self.scratch).map_err(VolumeError::io("write to", self.scratch))
    }

    pub async fn lend_scratch(
        &self,
        send: &mut impl Outgoing,
        receive: &mut impl Incoming,
    ) -> Result<(), VolumeError> {
        unless_stalled(write_frame(send, &StreamReply::Ready)).await?;
        let lent = async { self.loans.lend(self.temporary()?.path(), send, receive).await };
        let result = crate::disk_bound::run(lent).await;
        finish(send, result.map(|()| None), false).await
    }

    /// Copies a directory on this node, and lends the copy.
    pub(super) async fn lend_copy(
        &self,
        path: &Path,
        send: &mut impl Outgoing,
        receive: &mut impl Incoming,
    ) -> Result<(), VolumeError> {
        let (copy, source) = (self.temporary()?, path.to_path_buf());
        let bytes = blocking(move || Ok(crate::sandboxes::bytes_in(&source))).await?;
        if !crate::hardware::has_room_for(copy.path(), bytes) {
            return Err(VolumeError::NoRoomForCopy);
        }
        copy_tree(&HostDisk, (path, copy.path()), &|_| {}).await?;
        self.loans.lend(copy.path(), send, receive).await
    }

    pub async fn read(
        &self,
        mut path: PathBuf,
        request: VolumeRequest,
        send: &mut impl Outgoing,
        receive: &mut impl Incoming,
    ) -> Result<(), VolumeError> {
        unless_stalled(write_frame(send, &StreamReply::Ready)).await?;
        if matches!(request, VolumeRequest::InspectFiles) {
            let paths =
                unless_stalled(bramble_net::read_chunked(receive)).await?.unwrap_or_default();
            let found =
                blocking(move || Ok(super::local_files::inspect_host_path(&path, paths))).await;
            let found = found.map_err(|error| error.describe());
            return unless_stalled(bramble_net::write_chunked(send, &found)).await;
        }
        let work = async {
            let is_directory = path.metadata().map_err(VolumeError::io("read", &path))?.is_dir();
            let wrapper = (!is_directory).then(|| self.temporary()).transpose()?;
            if let Some(wrapper) = &wrapper {
                let (file, copy) = (
                    std::mem::replace(&mut path, wrapper.path().into()),
                    wrapper.path().join(SINGLE_FILE),
                );
                blocking(move || copy_file(&file, &copy).map_err(VolumeError::io("read", &file)))
                    .await?;
            }
            match request {
                VolumeRequest::Export { .. } => {
                    Program::archive(&path)?.send_output(send, |_| {}).await
                }
                VolumeRequest::Lend { writable: false } => {
                    self.loans.lend(&path, send, receive).await
                }
                VolumeRequest::LendCopy => self.lend_copy(&path, send, receive).await,
                _ => Err(VolumeError::NoSnapshots),
            }
        };
        let result = work.await;
        receive.refuse_rest();
        finish(send, result.map(|()| None), matches!(request, VolumeRequest::Export { .. })).await
    }

    pub async fn stage(
        &self,
        replacement: &PathReplacement,
        request: VolumeRequest,
        send: &mut impl Outgoing,
        receive: &mut impl Incoming,
    ) -> Result<(), VolumeError> {
        unless_stalled(write_frame(send, &StreamReply::Ready)).await?;
        let result = self.receive(replacement, request, send, receive).await;
        end_import(result, send, receive).await
    }

    async fn receive(
        &self,
        replacement: &PathReplacement,
        request: VolumeRequest,
        send: &mut impl Outgoing,
        receive: &mut impl Incoming,
    ) -> Result<(), VolumeError> {
        let staging = replacement.begin()?;
        match request {
            VolumeRequest::Import => {
                Program::extract(&staging.path)?.receive_input(receive, &staging.path, None).await?
            }
            _ => self.loans.lend(&staging.path, send, receive).await?,
        }
        replacement.complete(staging).await
    }
}

async fn end_import(
    result: Result<(), VolumeError>,
    send: &mut impl Outgoing,
    receive: &mut impl Incoming,
) -> Result<(), VolumeError> {
    receive.refuse_rest();
    finish(send, result.map(|()| None), false).await
}

fn copy_file(file: &Path, copy: &Path) -> io::Result<()> {
    let metadata = file.metadata()?;
    match FileType::from_raw_mode(metadata.mode()) {
        FileType::RegularFile => drop(std::fs::copy(file, copy)?),
        FileType::Socket => {
            return Err(io::Error::other("it is a socket. Leave it out with --exclude"));
        }
        special => mknodat(CWD, copy, special, Mode::empty(), metadata.rdev())?,
    }
    copy_metadata((file, &metadata), copy)
}
