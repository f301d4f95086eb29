//! Serves users' requests for a volume: exports, imports, snapshots and growth.

use super::disk::Source;
use super::headroom::{self, Headroom};
use super::host_directory::HostPaths;
use super::programs::{blocking, unless_stalled};
use super::store::Store;
use super::streams::{Incoming, Outgoing};
use super::volume::Volume;
use super::{VolumeError, local_files, roles};
use bramble_core::model::{Snapshot, SnapshotId, SnapshotKind, VolumeFormat, VolumeRole};
use bramble_net::{end_data, read_chunked, write_chunked, write_frame};
use bramble_protocol::message::StreamReply;
use bramble_protocol::volume::{VolumeOutcome, VolumeRequest};
use std::path::{Path, PathBuf};

pub(super) async fn serve(
    volume: &Volume,
    request: VolumeRequest,
    send: &mut impl Outgoing,
    receive: &mut impl Incoming,
) -> Result<(), VolumeError> {
    let _shared = volume.role_lock.read().await;
    let epoch = volume.assignment.borrow().as_ref().map_or(0, |assignment| assignment.epoch);
    unless_stalled(write_frame(send, &StreamReply::Ready)).await?;
    let mut temporary = None;
    let work = async {
        match &request {
            VolumeRequest::Export { snapshot } => {
                export(volume, *snapshot, send, &mut temporary).await.map(|()| None)
            }
            VolumeRequest::Import => {
                let directory = new_directory(volume, &mut temporary).await?;
                let (disk, headroom) = (&volume.store.disk, Some(Headroom::new(volume)));
                disk.receive(VolumeFormat::Directory, &directory, receive, headroom).await?;
                store_import(volume, &directory).await.map(Some)
            }
            VolumeRequest::Lend { writable: true } => {
                let directory = new_directory(volume, &mut temporary).await?;
                tokio::select! {
                    returned = volume.node.loans.lend(&directory, send, receive) => returned?,
                    () = headroom::follow(volume) => {}
                }
                store_import(volume, &directory).await.map(Some)
            }
            VolumeRequest::LendCopy if !volume.store.is_btrfs() => {
                let paths = HostPaths { loans: &volume.node.loans, scratch: &volume.node.scratch };
                paths
                    .lend_copy(&current_data(volume, &mut temporary).await?, send, receive)
                    .await
                    .map(|()| None)
            }
            VolumeRequest::Lend { writable: false } | VolumeRequest::LendCopy => volume
                .node
                .loans
                .lend(&current_data(volume, &mut temporary).await?, send, receive)
                .await
                .map(|()| None),
            VolumeRequest::InspectFiles => {
                let paths = unless_stalled(read_chunked(receive)).await?.unwrap_or_default();
                let live = volume.owned_epoch().map(|_| volume.store.live());
                let found = blocking(move || local_files::inspect(&live?, paths)).await;
                unless_stalled(write_chunked(send, &found.map_err(|error| error.describe())))
                    .await
                    .map(|()| None)
            }
            VolumeRequest::RecordFiles => {
                let list = unless_stalled(read_chunked(receive)).await?;
                let live = volume.owned_epoch().map(|_| volume.store.live())?;
                let record = move || list.map_or(Ok(()), |list| local_files::record(&live, &list));
                blocking(record).await.map(|()| None)
            }
            VolumeRequest::UpdateFiles => Err(VolumeError::OlderLeader),
            VolumeRequest::TakeSnapshot => take_snapshot(volume).await.map(Some),
            VolumeRequest::RemoveSnapshot(id) => remove_snapshot(volume, *id).await.map(|()| None),
            VolumeRequest::Grow { size_bytes, dry_run } => {
                volume.grow(*size_bytes, *dry_run).await.map(|()| None)
            }
        }
    };
    // Removing a former owner's last snapshot is what ends its assignment.
    let needs_assignment = !matches!(request, VolumeRequest::RemoveSnapshot(_));
    let result = tokio::select! {
        result = work => result,
        () = volume.epoch_ended(epoch), if needs_assignment => Err(VolumeError::NotOwner),
    };
    let deleted = match temporary {
        Some(path) => volume.store.delete(&path).await,
        None => Ok(()),
    };
    volume.report_data();
    receive.refuse_rest();
    finish(send, result, matches!(request, VolumeRequest::Export { .. })).await.and(deleted)
}

pub(super) async fn finish(
    send: &mut impl Outgoing,
    result: Result<Option<Snapshot>, VolumeError>,
    is_export: bool,
) -> Result<(), VolumeError> {
    if is_export && result.is_err() {
        unless_stalled(end_data(send)).await?;
    }
    let outcome: VolumeOutcome = result.map_err(|error| error.describe());
    unless_stalled(write_frame(send, &outcome)).await
}

/// Exports orphaned data. Nothing changes it, so it needs no pin.
pub(super) async fn export_unassigned(
    store: &Store,
    snapshot: Option<SnapshotId>,
    send: &mut impl Outgoing,
) -> Result<(), VolumeError> {
    unless_stalled(write_frame(send, &StreamReply::Ready)).await?;
    let sending = async {
        let snapshot = snapshot.map(|id| store.snapshot(id)).transpose()?;
        let directory = snapshot.map_or(store.live(), |snapshot| store.path_of(&snapshot));
        store.disk.send(Source::Directory(&directory), send, &|_| {}).await
    };
    let result = sending.await.map(|()| None);
    finish(send, result, true).await
}

/// Sends a snapshot, or the live data.
async fn export(
    volume: &Volume,
    snapshot: Option<SnapshotId>,
    send: &mut impl Outgoing,
    temporary: &mut Option<PathBuf>,
) -> Result<(), VolumeError> {
    let pin = match snapshot {
        Some(id) => {
            let pin = volume.pin_input(id).await?;
            Some((volume.read_locks.for_files(pin.1).await, pin))
        }
        None => None,
    };
    let directory = match &pin {
        Some((_no_send, pin)) => volume.store.path_of(&pin.1),
        None => current_data(volume, temporary).await?,
    };
    volume.store.disk.send(Source::Directory(&directory), send, &|_| {}).await
}

/// Returns the live data, or a temporary snapshot of it on btrfs.
async fn current_data(
    volume: &Volume,
    temporary: &mut Option<PathBuf>,
) -> Result<PathBuf, VolumeError> {
    let store = &volume.store;
    if !volume.owned_epoch().map(|_| store.is_btrfs())? {
        return Ok(store.live());
    }
    let path = temporary.insert(store.temporary_path());
    store.disk.snapshot(&store.live(), path).await?;
    // A failover must not return to a time before the last backup. The time of the snapshot shows whether it would.
    volume.require_snapshot();
    volume.early_round.notify_one();
    Ok(path.clone())
}

async fn new_directory(
    volume: &Volume,
    temporary: &mut Option<PathBuf>,
) -> Result<PathBuf, VolumeError> {
    volume.owned_epoch()?;
    Ok(temporary.insert(volume.store.create_temporary().await?).clone())
}

/// Stores a directory as a snapshot. The live data changes only with the rollback that follows.
async fn store_import(volume: &Volume, directory: &Path) -> Result<Snapshot, VolumeError> {
    let (store, epoch) = (&volume.store, volume.owned_epoch()?);
    store.disk.sync(directory).await?;
    let _exclusive = volume.snapshot_lock.lock().await;
    let snapshot = store.new_snapshot(epoch, SnapshotKind::Imported);
    if store.is_btrfs() {
        store.disk.snapshot(directory, &store.path_of(&snapshot)).await?
    } else {
        store.rename(directory, &store.path_of(&snapshot)).await?
    }
    Ok(snapshot)
}

async fn take_snapshot(volume: &Volume) -> Result<Snapshot, VolumeError> {
    let epoch = volume.owned_epoch()?;
    if !volume.store.is_btrfs() {
        return Err(VolumeError::NoSnapshots);
    }
    let _exclusive = volume.snapshot_lock.lock().await;
    volume.store.take_snapshot(epoch, SnapshotKind::Manual).await
}

async fn remove_snapshot(volume: &Volume, id: SnapshotId) -> Result<(), VolumeError> {
    let snapshot = volume.store.snapshot(id)?;
    if snapshot.is_scheduled() {
        return Err(VolumeError::SnapshotNeeded(id));
    }
    let role = volume.applied.borrow().as_ref().map(|applied| applied.role.clone());
    if !volume.delete_unless_input(snapshot).await? {
        return Err(VolumeError::SnapshotInUse(id));
    }
    match role {
        Some(VolumeRole::Former { discard: true }) => roles::discard_copy(volume).await,
        _ => Ok(()),
    }
}
