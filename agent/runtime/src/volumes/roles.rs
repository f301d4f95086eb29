//! The worker of a volume: brings the data on disk into the assigned role, then performs that
//! role's duties until the assignment changes.

use super::disk::copy_tree;
use super::layout::{self, MODE_PRIVATE, remove_path};
use super::programs::blocking;
use super::volume::Volume;
use super::{VolumeError, comparison, handover, owner, reversion, verify};
use bramble_core::model::{
    FILES_IMAGE_ENTRY, OperationKind, Primary, Snapshot, SnapshotKind, VolumeAssignment,
    VolumeFault, VolumeFormat, VolumeReport, VolumeRole, loop_file_bytes, newest_copy,
};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The delay before a role that could not be applied is tried again.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// The delay before a file system that could not grow is tried again.
const GROWTH_RETRY_DELAY: Duration = Duration::from_secs(5);
/// After this many failed mounts, the cause is the file and not a passing error of the disk.
const FAILED_MOUNTS_MAX: u32 = 3;

/// Runs until the volume is no longer assigned to this node.
pub(super) async fn run(volume: Arc<Volume>) {
    tokio::select! {
        () = follow_assignments(&volume) => {}
        () = verify::run(&volume) => {}
        () = comparison::hash_queued(&volume) => {}
        () = handover::prove(&volume) => {}
    }
}

async fn follow_assignments(volume: &Volume) {
    let mut assignments = volume.assignment.subscribe();
    loop {
        let Some(assignment) = assignments.borrow_and_update().clone() else { break };
        let applied = Box::pin(apply(volume, &assignment)).await;
        let error = match &applied {
            Ok(()) => grow(volume, &assignment).await,
            Err(error) => Some(error.describe()),
        };
        let is_unmountable = applied.as_ref().is_err_and(VolumeError::is_bad_file_system);
        let failed_mounts = volume.failed_mounts.load(Ordering::Relaxed).saturating_add(1);
        volume
            .failed_mounts
            .store(if is_unmountable { failed_mounts } else { 0 }, Ordering::Relaxed);
        let fault = if applied.is_ok() { volume.fault() } else { Some(VolumeFault::Unusable) };
        let must_grow = applied.is_ok() && error.is_some();
        let (data, snapshots) = (volume.store.stored(), volume.store.snapshots());
        // A wrong report of missing data could make the leader discard a good copy.
        let is_reliable = matches!(applied, Ok(()) | Err(VolumeError::Missing(_)));
        volume.report(|report| {
            if error.is_some() && report.error != error {
                tracing::warn!(volume_id = %volume.id, error, "failed to set up volume");
            }
            let applied_epoch = if is_reliable { assignment.epoch } else { 0 };
            let replicas = std::mem::take(&mut report.replicas);
            *report = VolumeReport {
                applied_epoch,
                data,
                snapshots,
                replicas,
                operation: None,
                error,
                grows_on_request: true,
                fault,
                verifies: true,
                verified: report.verified,
                is_reverted: volume.store.is_reverted(),
                has_subvolumes: report.has_subvolumes,
                has_unproven_move: volume.store.meta().unproven.is_some(),
            };
            if !matches!(assignment.role, VolumeRole::Primary(_)) {
                report.replicas.clear();
            }
        });
        volume.applied.send_replace(applied.is_ok().then(|| assignment.clone()));
        let duties = async {
            match (&applied, &assignment.role) {
                (Err(error), role) => {
                    if let VolumeRole::Primary(Primary { operation: Some(operation), .. }) = role {
                        owner::report_failure(volume, operation.id, error);
                    }
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                (_, VolumeRole::Primary(primary)) if owner::has_duties(primary) => {
                    Box::pin(owner::serve(volume, &assignment, primary)).await;
                }
                _ => std::future::pending().await,
            }
        };
        tokio::select! {
            () = duties => {}
            () = retry_growth(volume, &assignment), if must_grow => {}
            _ = assignments.changed() => {}
            () = volume.reapply.notified() => {}
        }
    }
}

/// Grows the file system to the assigned size, and returns why that failed. The volume is usable
/// either way, so a failure must not keep the node from its role.
async fn grow(volume: &Volume, assignment: &VolumeAssignment) -> Option<String> {
    let (store, bytes) = (&volume.store, loop_file_bytes(assignment.size_bytes));
    let grown = async {
        if matches!(assignment.role, VolumeRole::Former { .. }) {
            return Ok(());
        }
        volume.grow(assignment.size_bytes, false).await?;
        let is_padded = store.file_bytes() > bytes;
        if store.is_btrfs() {
            store.update_meta(|meta| meta.unpadded_bytes = is_padded.then_some(bytes))?;
        }
        Ok::<_, VolumeError>(())
    };
    let describe = |error: VolumeError| {
        format!("it keeps its previous size, because it cannot grow: {}", error.describe())
    };
    let error = grown.await.err().map(describe);
    volume.is_undersized.store(error.is_some(), Ordering::Relaxed);
    error
}

/// Grows the file system as soon as that is possible, without interrupting the role's duties. Runs
/// until it is dropped.
async fn retry_growth(volume: &Volume, assignment: &VolumeAssignment) {
    loop {
        tokio::time::sleep(GROWTH_RETRY_DELAY).await;
        if grow(volume, assignment).await.is_none() {
            break;
        }
    }
    volume.report(|report| report.error = None);
    volume.report_data();
    std::future::pending().await
}

async fn apply(volume: &Volume, assignment: &VolumeAssignment) -> Result<(), VolumeError> {
    let store = &volume.store;
    let is_same_role = volume.applied.borrow().as_ref().is_some_and(|applied| {
        (applied.epoch, applied.format) == (assignment.epoch, assignment.format)
            && std::mem::discriminant(&applied.role) == std::mem::discriminant(&assignment.role)
    });
    // Imports and exports continue unless the role changes.
    let _exclusive = if is_same_role { None } else { Some(volume.role_lock.write().await) };
    let stored = store.meta().epoch;
    if stored > assignment.epoch {
        return Err(VolumeError::OldEpoch { stored, assigned: assignment.epoch });
    }
    finish_conversion(volume, assignment).await?;
    if assignment.role == (VolumeRole::Former { discard: true }) {
        delete_unmountable(volume)?;
    }
    // Only a new mount makes the file system writable again. The owner's tasks still use the old one.
    if !matches!(assignment.role, VolumeRole::Primary(_)) && store.is_read_only() {
        store.unmount().await;
    }
    if store.is_btrfs() {
        store.mount().await?;
    }
    if !is_same_role {
        store.delete_incomplete().await?;
    }
    if let Some(remembered) = assignment.uncompared {
        reversion::keep_forgotten(volume, remembered).await?;
    }
    match &assignment.role {
        VolumeRole::Primary(primary) => promote(volume, assignment, primary).await,
        VolumeRole::Replica { .. } => {
            demote(volume, assignment).await?;
            create_file_system(volume, assignment).await
        }
        VolumeRole::Former { discard } => {
            demote(volume, assignment).await?;
            if *discard { discard_copy(volume).await } else { Ok(()) }
        }
    }
}

/// Deletes a replica's loop file if it holds no valid file system. The caller knows that another node
/// has the data. A file with a former owner's writes or a user's snapshots stays.
pub(super) fn delete_unmountable(volume: &Volume) -> Result<(), VolumeError> {
    let store = &volume.store;
    if volume.failed_mounts.load(Ordering::Relaxed) >= FAILED_MOUNTS_MAX
        && store.meta().only_replicated
        && !store.disk.is_attached(&store.data)
    {
        tracing::warn!(volume_id = %volume.id, "deleting a copy that cannot be mounted");
        remove_path(&store.data)?;
        volume.failed_mounts.store(0, Ordering::Relaxed);
    }
    Ok(())
}

/// Replaces a directory with its converted copy once the leader has committed the conversion, and
/// deletes the copy of a conversion that failed.
async fn finish_conversion(
    volume: &Volume,
    assignment: &VolumeAssignment,
) -> Result<(), VolumeError> {
    let store = &volume.store;
    let (converted, mount_point) = store.conversion();
    let VolumeRole::Primary(primary) = &assignment.role else { return Ok(()) };
    if !converted.exists()
        || (primary.operation.is_some() && assignment.format == VolumeFormat::Directory)
    {
        return Ok(());
    }
    store.disk.unmount(&mount_point).await;
    if assignment.format == VolumeFormat::Btrfs && store.format() == Some(VolumeFormat::Directory) {
        let (cwd, exchange) = (rustix::fs::CWD, rustix::fs::RenameFlags::EXCHANGE);
        let swapped = rustix::fs::renameat_with(cwd, &converted, cwd, &store.data, exchange);
        swapped.map_err(VolumeError::io("replace", &store.data))?;
        store.disk.sync(&store.data).await?;
    }
    blocking(move || remove_path(&converted)).await
}

/// Creates the loop file of a replicated volume, unless it exists.
async fn create_file_system(
    volume: &Volume,
    assignment: &VolumeAssignment,
) -> Result<(), VolumeError> {
    let store = &volume.store;
    if assignment.format != VolumeFormat::Btrfs || store.is_btrfs() {
        return Ok(());
    }
    // The snapshots from the volume's time as a directory would be hidden, and deleted with the copy.
    if let Some(snapshot) = store.snapshots().first() {
        return Err(VolumeError::HasSnapshot(snapshot.id));
    }
    layout::create(&store.state, MODE_PRIVATE)?;
    let file = store.temporary_path();
    let created = store.disk.create_file(&file, loop_file_bytes(assignment.size_bytes)).await;
    created.inspect_err(|_| drop(remove_path(&file)))?;
    store.rename(&file, &store.data).await?;
    store.mount().await
}

/// Makes sure that there is live data: the existing data, the newest copy, or a new volume.
async fn promote(
    volume: &Volume,
    assignment: &VolumeAssignment,
    primary: &Primary,
) -> Result<(), VolumeError> {
    let store = &volume.store;
    if !store.live().exists() && !store.next().exists() {
        if primary.replaces_missing {
            volume.node.layout.unmark(&volume.id);
        }
        let newest = newest_copy(&store.snapshots()).map(|newest| store.path_of(&newest));
        if let Some(newest) = newest.as_ref().filter(|_| store.is_btrfs()) {
            store.disk.writable_snapshot(newest, &store.next()).await?;
        } else if let Some(diverged) =
            newest.filter(|_| !store.meta().primary && assignment.format == VolumeFormat::Directory)
        {
            store.rename(&diverged, &store.next()).await?;
        } else if primary.provisioned || (volume.node.layout.is_missing(&volume.id)) {
            // After a restart without a leader, a task must not create the volume either.
            volume.node.layout.mark(&volume.id)?;
            return Err(VolumeError::Missing(volume.id.clone()));
        } else if primary.seed.is_none() && assignment.format == VolumeFormat::Directory {
            volume.node.layout.ensure(&volume.id)?;
        } else {
            create_file_system(volume, assignment).await?;
            let new = store.create_temporary().await?;
            if let Some(seed) = &primary.seed {
                populate(volume, seed, &new).await?;
            }
            store.rename(&new, &store.next()).await?;
        }
    }
    // The rollback of a directory renames its target, so an interrupted one cannot start again.
    if let Some(operation) = primary.operation.as_ref().filter(|operation| operation.exclusive)
        && matches!(operation.kind, OperationKind::Rollback { .. })
        && !store.is_btrfs()
        && store.next().exists()
    {
        store.update_meta(|meta| meta.completed = Some(operation.id))?;
    }
    reversion::record_start(volume, primary)?;
    owner::activate_next(volume, assignment.epoch).await?;
    volume.node.layout.mark(&volume.id)?;
    // Other nodes have different data under these names, so none can be the parent of a transfer.
    if store.meta().differs {
        for snapshot in store.snapshots().into_iter().filter(Snapshot::is_scheduled) {
            volume.delete_unless_input(snapshot).await?;
        }
    }
    let is_handing_over = primary.operation.as_ref().map(|operation| operation.id);
    store.update_meta(|meta| {
        if !meta.primary {
            // The source of a move will ask for this hash, even if it is down now.
            if let Some(received) = store.newest()
                && meta.last_move != assignment.last_move
            {
                meta.request_hash(received);
            }
            // This node's copy is the volume now.
            meta.unproven = None;
            meta.differs = false;
        }
        (meta.epoch, meta.primary, meta.only_replicated) = (assignment.epoch, true, false);
        meta.handed_over = meta.handed_over.filter(|id| Some(*id) == is_handing_over);
    })
}

async fn populate(volume: &Volume, seed: &str, directory: &Path) -> Result<(), VolumeError> {
    let images = volume
        .node
        .images
        .as_ref()
        .ok_or_else(|| VolumeError::Seed("there are no images".into()))?;
    let fetching = images.ensure(seed, &[], false, None, &|_| {});
    let image = fetching.await.map_err(|error| VolumeError::Seed(error.reason()))?;
    let content = image.layers.first().map(|layer| layer.join(FILES_IMAGE_ENTRY));
    let content =
        content.filter(|path| path.symlink_metadata().is_ok_and(|metadata| metadata.is_dir()));
    let content = content.ok_or_else(|| VolumeError::Seed(format!("{seed} holds no directory")))?;
    copy_tree(&*volume.store.disk, (&content, directory), &|_| {}).await?;
    volume.store.disk.sync(directory).await
}

/// Gives up the live data. It is deleted only if a move has sent all of it and has succeeded. The snapshot of it
/// then stays until the [`handover`] is proven.
async fn demote(volume: &Volume, assignment: &VolumeAssignment) -> Result<(), VolumeError> {
    let (store, meta) = (&volume.store, volume.store.meta());
    if store.live().exists() {
        // The leader no longer assigns the tasks, so the reconciler is killing them.
        volume.node.users.wait_until_unused(&volume.id).await;
        volume.node.layout.unmark(&volume.id);
        match meta.handed_over.filter(|id| Some(*id) == assignment.last_move) {
            Some(_) => store.delete(&store.live()).await?,
            // An empty volume has nothing that its new owner could lack.
            None if store.is_btrfs()
                && store.live().read_dir().is_ok_and(|mut it| it.next().is_none()) =>
            {
                store.delete(&store.live()).await?
            }
            None => {
                tracing::warn!(volume_id = %volume.id, "volume has a new owner, keeping the diverged data");
                store.set_live_aside(meta.epoch, SnapshotKind::Diverged).await?;
            }
        }
    }
    volume.node.layout.unmark(&volume.id);
    // The data of an interrupted rollback or import must not become live at the next promotion.
    if store.is_btrfs() {
        store.delete(&store.next()).await?;
    }
    let has_data =
        store.stored().is_some() || !matches!(assignment.role, VolumeRole::Former { .. });
    store.update_meta(|meta| {
        if has_data || meta.epoch > 1 {
            let handover = meta.handover.take();
            if meta.handed_over.is_some() && meta.handed_over == assignment.last_move {
                meta.unproven = handover;
            }
            meta.last_move = assignment.last_move;
            (meta.epoch, meta.primary, meta.handed_over) = (assignment.epoch, false, None);
            meta.only_replicated = meta.unproven.is_none() && store.has_only_scheduled_snapshots();
        }
    })
}

/// Deletes this node's data, unless it has the original of a move, or snapshots that only a user may remove.
pub(super) async fn discard_copy(volume: &Volume) -> Result<(), VolumeError> {
    let store = &volume.store;
    store.delete(&store.next()).await?;
    if store.meta().unproven.is_none() && store.has_only_scheduled_snapshots() {
        store.unmount().await;
        let (layout, id) = (volume.node.layout.clone(), volume.id.clone());
        blocking(move || layout.remove(&id)).await?;
    }
    Ok(())
}
