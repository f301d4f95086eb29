//! The volumes on this node.
//!
//! The leader assigns each volume a role, and one worker per volume applies it ([`roles`]). Without
//! an assignment, such as after a boot without masters, tasks use the data that was last primary.

mod btrfs;
mod comparison;
mod content_hash;
mod disk;
mod error;
mod freshness;
mod handover;
mod headroom;
mod host_directory;
mod host_disk;
mod layout;
mod loans;
pub(crate) mod local_files;
mod loop_device;
mod mount_points;
mod owner;
mod path_replacement;
mod programs;
mod read_locks;
mod reader;
mod replication;
mod requests;
mod reversion;
mod roles;
mod scrub;
mod sizes;
mod store;
mod streams;
mod survey;
#[cfg(test)]
mod tests;
mod transfer;
mod users;
mod verify;
mod volume;

pub use disk::{Disk, NewestSnapshot, OnProgress, Pace, Pending, Source, Space};
pub use error::VolumeError;
pub use headroom::Headroom;
pub(crate) use host_disk::HostDisk;
pub use layout::stored_volumes;
pub(crate) use mount_points::MOUNT_POINTS_DIR;
pub use mount_points::MountPoints;
pub(crate) use path_replacement::PathReplacement;
pub use streams::{Incoming, Outgoing, Peers, Stream};
pub(crate) use survey::{is_not_data, survey};
pub use users::Users;

use crate::disk_bound;
use crate::images::Images;
use bramble_core::model::{
    NodeId, StorageSupport, TaskSpec, VolumeAssignment, VolumeFault, VolumeFormat, VolumeId,
    VolumeReport, VolumeRole, newest_copy,
};
use bramble_net::write_frame;
use bramble_protocol::message::{StreamReply, VolumeSummary};
use bramble_protocol::volume::{HashRequest, TransferOffer, TransferRequest, VolumeRequest};
use layout::Layout;
use programs::{blocking, unless_stalled};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use store::Store;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use volume::Volume;

/// How often a task checks whether an unusable volume has become usable.
const UNUSABLE_POLL: Duration = Duration::from_secs(1);
/// How long a node that shuts down tries to send its last changes to the replicas.
const LAST_ROUND_TIMEOUT: Duration = Duration::from_secs(10);

pub type Reports = BTreeMap<VolumeId, VolumeReport>;

/// The state and services shared by a node's volumes.
struct Node {
    layout: Layout,
    /// The directory of the mount points.
    mounts: PathBuf,
    disk: Arc<dyn Disk>,
    /// The source of the files with which new volumes are populated.
    images: Option<Arc<Images>>,
    peers: OnceLock<Arc<dyn Peers>>,
    users: Users,
    loans: loans::Loans,
    /// The temporary files of backups.
    scratch: PathBuf,
    reports: watch::Sender<Reports>,
    sizes: sizes::Sizes,
}

struct Worker {
    volume: Arc<Volume>,
    task: JoinHandle<()>,
}

#[derive(Clone)]
pub struct Volumes {
    pub(crate) mount_points: MountPoints,
    node: Arc<Node>,
    workers: watch::Sender<BTreeMap<VolumeId, Worker>>,
    /// Serializes the starts and stops of workers. True once the node is shutting down.
    closed: Arc<tokio::sync::Mutex<bool>>,
}

impl Volumes {
    /// Creates the parent directories under `data_dir`.
    ///
    /// # Errors
    /// An I/O error occurs.
    pub fn open(
        data_dir: &Path,
        run_dir: &Path,
        disk: Arc<dyn Disk>,
        images: Option<Arc<Images>>,
    ) -> Result<Self, VolumeError> {
        let node = Node {
            layout: Layout::open(data_dir)?,
            mounts: run_dir.join("volumes"),
            disk,
            images,
            peers: OnceLock::new(),
            users: Users::default(),
            loans: loans::Loans::default(),
            scratch: host_directory::empty_scratch(data_dir),
            reports: watch::Sender::default(),
            sizes: <_>::default(),
        };
        let volumes = Self {
            mount_points: MountPoints::new(data_dir),
            node: Arc::new(node),
            workers: <_>::default(),
            closed: <_>::default(),
        };
        volumes.scan();
        Ok(volumes)
    }

    pub fn support(&self) -> StorageSupport {
        StorageSupport { btrfs_missing: self.node.disk.missing_support() }
    }

    /// Enables transfers to other nodes.
    pub fn connect(&self, peers: Arc<dyn Peers>) {
        // Only the first call has an effect.
        let _ = self.node.peers.set(peers);
    }

    /// Whether a backup task may mount a directory.
    pub fn is_lent(&self, directory: &Path) -> bool {
        self.node.loans.contains(directory)
    }

    pub(crate) fn host_paths(&self) -> host_directory::HostPaths<'_> {
        host_directory::HostPaths { loans: &self.node.loans, scratch: &self.node.scratch }
    }

    pub fn users(&self) -> &Users {
        &self.node.users
    }

    pub fn reports(&self) -> watch::Receiver<Reports> {
        self.node.reports.subscribe()
    }

    /// Returns the volumes that were created on this node but whose data has disappeared.
    pub fn missing(&self) -> Vec<VolumeId> {
        self.node.layout.missing()
    }

    fn store(&self, id: &VolumeId) -> Result<Store, VolumeError> {
        let (data, state) = self.node.layout.paths(id)?;
        // An ID may be too long or contain characters that btrfs-progs cannot find in mountinfo.
        let name = hex::encode(&Sha256::digest(id.as_str())[..12]);
        Ok(Store {
            disk: self.node.disk.clone(),
            data,
            state,
            mount_point: self.node.mounts.join(name),
            meta_lock: <_>::default(),
        })
    }

    fn assigned(&self, id: &VolumeId) -> Option<Arc<Volume>> {
        self.workers.borrow().get(id).map(|worker| worker.volume.clone())
    }

    /// Reports the data that no assignment covers, so that the cluster can adopt it.
    pub fn scan(&self) {
        let unassigned = self.node.layout.stored().into_iter().filter_map(|id| {
            let store = self.store(&id).ok().filter(|_| self.assigned(&id).is_none())?;
            let fault = store.meta().needs_repair().then_some(VolumeFault::Corrupt);
            let (data, snapshots) = (store.stored(), store.snapshots());
            Some((id, VolumeReport { data, snapshots, fault, ..VolumeReport::default() }))
        });
        let mut unassigned: Reports = unassigned.collect();
        let assigned: BTreeSet<VolumeId> = self.workers.borrow().keys().cloned().collect();
        self.node.reports.send_if_modified(|reports| {
            let before = reports.clone();
            reports.retain(|id, _| assigned.contains(id));
            unassigned.retain(|id, _| !assigned.contains(id));
            reports.append(&mut unassigned);
            *reports != before
        });
    }

    /// Applies the leader's assignments. Returns before the workers have acted on them.
    pub async fn assign(&self, assignments: BTreeMap<VolumeId, VolumeAssignment>) {
        let mut remove: BTreeSet<VolumeId> = self.workers.borrow().keys().cloned().collect();
        remove.retain(|id| !assignments.contains_key(id));
        self.apply(assignments, &remove).await;
        tokio::spawn(disk_bound::run(self.clone().mount_unassigned()));
    }

    /// Like [`Volumes::assign`], but leaves the other volumes as they are.
    pub async fn change(
        &self,
        put: BTreeMap<VolumeId, VolumeAssignment>,
        remove: &BTreeSet<VolumeId>,
    ) {
        self.apply(put, remove).await;
        if !remove.is_empty() {
            tokio::spawn(disk_bound::run(self.clone().mount_unassigned()));
        }
    }

    async fn apply(&self, put: BTreeMap<VolumeId, VolumeAssignment>, remove: &BTreeSet<VolumeId>) {
        let closed = self.closed.lock().await;
        if *closed {
            return;
        }
        self.stop_workers(remove).await;
        for (id, assignment) in put {
            let assignment = Some(assignment);
            if let Some(volume) = self.assigned(&id) {
                let current = &volume.assignment;
                current.send_if_modified(|value| {
                    std::mem::replace(value, assignment.clone()) != assignment
                });
                continue;
            }
            let Ok(store) = self.store(&id) else { continue };
            let volume = Arc::new(Volume::new(id.clone(), self.node.clone(), store));
            volume.assignment.send_replace(assignment);
            self.workers.send_modify(|workers| {
                let task = tokio::spawn(disk_bound::run(roles::run(volume.clone())));
                workers.insert(id, Worker { task, volume });
            });
        }
    }

    /// Mounts the copies that no assignment covers, so that users can list, export and promote them.
    async fn mount_unassigned(self) {
        let mut has_mounted = false;
        let mut stored = self.node.layout.stored();
        stored.retain(|id| self.assigned(id).is_none());
        for id in stored {
            let closed = self.closed.lock().await;
            let store = self.store(&id).ok().filter(|_| !*closed && self.assigned(&id).is_none());
            if let Some(store) = store.filter(|store| store.is_btrfs() && !store.is_mounted()) {
                has_mounted |= store.mount().await.is_ok();
            }
        }
        if has_mounted {
            let _unchanged = self.closed.lock().await;
            self.scan();
        }
    }

    async fn stop_workers(&self, ids: &BTreeSet<VolumeId>) {
        let mut stopping = Vec::new();
        self.workers.send_if_modified(|workers| {
            stopping.extend(ids.iter().filter_map(|id| workers.remove(id)));
            !stopping.is_empty()
        });
        for Worker { volume, task } in &stopping {
            volume.assignment.send_replace(None);
            // A worker may be waiting for a task to exit or for an image. Its changes are safe to
            // interrupt, as by a power cut.
            task.abort();
        }
        let has_stopped = !stopping.is_empty();
        for Worker { volume, task } in stopping {
            let _aborted = task.await;
            volume.applied.send_replace(None);
            volume.store.unmount().await;
        }
        if has_stopped {
            let volumes = self.clone();
            let scan = move || {
                volumes.scan();
                Ok(())
            };
            let _shutting_down = blocking(scan).await;
        }
    }

    /// Stops replication, and leaves the volumes mounted for the tasks that keep running.
    pub fn stop_replication(&self) {
        self.workers.borrow().values().for_each(|worker| worker.task.abort());
    }

    /// Sends the last changes to the replicas and unmounts all volumes. All tasks have exited.
    pub async fn close(&self) {
        let mut closed = self.closed.lock().await;
        *closed = true;
        self.stop_replication();
        let volumes: Vec<_> =
            self.workers.borrow().values().map(|worker| worker.volume.clone()).collect();
        let rounds =
            volumes.iter().map(|volume| replication::last_round(volume, LAST_ROUND_TIMEOUT));
        futures_util::future::join_all(rounds).await;
        for entry in std::fs::read_dir(&self.node.mounts).into_iter().flatten().flatten() {
            self.node.disk.unmount(&entry.path()).await;
        }
        let _absent = std::fs::remove_dir(&self.node.mounts);
    }

    /// Waits until all volumes of a task are usable, and reports why they are not.
    pub async fn wait_for(&self, task: &TaskSpec, progress: &(dyn Fn(String) + Send + Sync)) {
        for id in task.mounted_volumes() {
            let mut reported = None;
            loop {
                let mut applied = self.assigned(id).map(|volume| volume.applied.subscribe());
                let Err(reason) = self.check_usable(id).await else { break };
                if reason.is_some() && reason != reported {
                    if let Some(reason) = &reason {
                        progress(format!("waiting: {reason}"));
                    }
                    reported = reason;
                }
                match &mut applied {
                    Some(applied) => {
                        drop(tokio::time::timeout(UNUSABLE_POLL, applied.changed()).await)
                    }
                    None => tokio::time::sleep(UNUSABLE_POLL).await,
                }
            }
        }
    }

    /// Fails with the reason, or with `None` while the volume is being set up.
    async fn check_usable(&self, id: &VolumeId) -> Result<(), Option<String>> {
        let Ok(store) = self.store(id) else { return Ok(()) };
        if self.node.layout.is_missing(id) {
            return Err(Some(VolumeError::Missing(id.clone()).describe()));
        }
        if let Some(volume) = self.assigned(id) {
            let (assigned, applied) = (volume.assignment.borrow(), volume.applied.borrow());
            if usable_as(&assigned).is_some() && usable_as(&assigned) == usable_as(&applied) {
                return Ok(());
            }
            return Err(self.node.reports.borrow().get(id).and_then(|report| report.error.clone()));
        }
        let (closed, meta) = (self.closed.lock().await, store.meta());
        if !meta.primary || meta.handed_over.is_some() || *closed {
            return Err(Some(VolumeError::NotOwner.describe()));
        }
        // Only the leader knows whether a named volume is new, or has lost its data.
        if id.original_name().is_some() && store.format().is_none() {
            return Err(Some(VolumeError::Missing(id.clone()).describe()));
        }
        // A worker that has started in the meantime mounts the volume itself.
        if self.assigned(id).is_some() {
            return Err(None);
        }
        if store.is_btrfs() {
            store.mount().await.map_err(|error| Some(error.describe()))?;
        }
        // The worker replaces the live data as soon as there is an assignment.
        if store.next().exists() {
            return Err(Some("an interrupted rollback or import needs a leader to finish".into()));
        }
        Ok(())
    }

    /// Returns the directory that a task mounts. A plain volume is created if it has never existed.
    ///
    /// The task must already be among the [`Users`], so that any later change of the role waits for it.
    ///
    /// # Errors
    /// The ID is not a valid file name, the role has changed, the data is missing, or an I/O error occurs.
    pub fn ensure(&self, id: &VolumeId) -> Result<PathBuf, VolumeError> {
        if self.assigned(id).is_some_and(|volume| usable_as(&volume.assignment.borrow()).is_none())
        {
            return Err(VolumeError::NotOwner);
        }
        let store = self.store(id)?;
        match store.is_btrfs() {
            true if store.is_mounted() => Ok(store.live()),
            true => Err(VolumeError::Missing(id.clone())),
            false => self.node.layout.ensure(id),
        }
    }

    /// Lists the volumes on this node with the disk usage of their files. Blocks.
    pub fn list(&self, is_selected: impl Fn(&VolumeId) -> bool) -> Vec<VolumeSummary> {
        let summary = |id: VolumeId| {
            let store = self.store(&id).ok()?;
            let copy = newest_copy(&store.snapshots()).filter(|_| !store.live().exists());
            let path = copy.map_or(store.live(), |copy| store.path_of(&copy));
            let size_bytes = self.node.sizes.of(&id, || crate::sandboxes::bytes_in(&path));
            Some(VolumeSummary { id, size_bytes })
        };
        self.node.layout.stored().into_iter().filter(is_selected).filter_map(summary).collect()
    }

    /// Returns the plain volumes that have more data than their size, with that size. Blocks.
    pub(crate) fn oversized(&self) -> Vec<(VolumeId, u64)> {
        let volumes = Vec::from_iter(self.workers.borrow().values().map(|it| it.volume.clone()));
        let oversized = volumes.into_iter().filter_map(|volume| {
            let size_bytes = volume.applied.borrow().as_ref()?.size_bytes;
            // The volume of an image's VOLUME has the smallest size, which no user has chosen.
            let nominal_bytes = if volume.id.original_name().is_none() {
                bramble_core::model::BYTES_PER_MIB
            } else {
                0
            };
            let is_oversized = size_bytes > nominal_bytes
                && !volume.store.is_btrfs()
                && crate::sandboxes::bytes_up_to(&volume.store.live(), size_bytes) > size_bytes;
            is_oversized.then(|| (volume.id.clone(), size_bytes))
        });
        oversized.collect()
    }

    /// Removes volumes with their snapshots, and returns those that were removed.
    pub async fn remove_all(&self, ids: BTreeSet<VolumeId>) -> BTreeSet<VolumeId> {
        let mut removed = BTreeSet::new();
        for id in ids {
            if let Ok(store) = self.store(&id) {
                // Nothing may mount the file again before it is gone.
                let _exclusive = self.closed.lock().await;
                store.unmount().await;
                if store.is_btrfs() {
                    self.node.layout.unmark(&id);
                    // The removal below reports an error.
                    let _ = blocking(move || layout::remove_path(&store.data)).await;
                }
            }
            let (layout, doomed) = (self.node.layout.clone(), id.clone());
            match blocking(move || layout.remove(&doomed)).await {
                Ok(()) => drop(removed.insert(id)),
                Err(error) => {
                    tracing::warn!(volume_id = %id, error = error.describe(), "failed to remove released volume");
                }
            }
        }
        self.scan();
        removed
    }

    /// Waits briefly for a volume's assignment, which may arrive after a request for it.
    async fn wait_for_assignment(&self, id: &VolumeId) -> Option<Arc<Volume>> {
        let mut workers = self.workers.subscribe();
        let assigned = async { workers.wait_for(|workers| workers.contains_key(id)).await.is_ok() };
        tokio::time::timeout(transfer::ASSIGNMENT_TIMEOUT, assigned).await.ok()?;
        self.assigned(id)
    }

    /// Serves a user's request.
    ///
    /// # Errors
    /// The stream fails.
    pub async fn serve_request(
        &self,
        id: &VolumeId,
        request: VolumeRequest,
        send: &mut impl Outgoing,
        receive: &mut impl Incoming,
    ) -> Result<(), VolumeError> {
        if let (None, VolumeRequest::Export { snapshot }) = (self.assigned(id), &request)
            && let Some(store) = self.store(id).ok().filter(|store| store.stored().is_some())
        {
            return disk_bound::run(requests::export_unassigned(&store, *snapshot, send)).await;
        }
        let Some(volume) = self.wait_for_assignment(id).await else {
            let reply = StreamReply::Failed(VolumeError::NotOwner.describe());
            return unless_stalled(write_frame(send, &reply)).await;
        };
        let mut applied = volume.applied.subscribe();
        // A snapshot may be the reason why the role cannot be applied.
        let has_snapshot = match request {
            VolumeRequest::Export { snapshot: Some(id) } | VolumeRequest::RemoveSnapshot(id) => {
                disk_bound::call(|| volume.store.snapshot(id).is_ok())
            }
            _ => false,
        };
        let is_set_up = async { has_snapshot || applied.wait_for(Option::is_some).await.is_ok() };
        if tokio::time::timeout(transfer::ASSIGNMENT_TIMEOUT, is_set_up).await != Ok(true) {
            let error = self.node.reports.borrow().get(id).and_then(|report| report.error.clone());
            let reply = StreamReply::Failed(error.unwrap_or("the volume is being set up".into()));
            return unless_stalled(write_frame(send, &reply)).await;
        }
        if matches!(request, VolumeRequest::Import | VolumeRequest::Lend { writable: true }) {
            // After a move or a failover, the request may arrive before the new role.
            let is_owner = applied.wait_for(|applied| {
                applied
                    .as_ref()
                    .is_some_and(|applied| matches!(applied.role, VolumeRole::Primary(_)))
            });
            let _else_refused =
                tokio::time::timeout(transfer::ASSIGNMENT_TIMEOUT, is_owner).await.is_ok();
        }
        disk_bound::run(requests::serve(&volume, request, send, receive)).await
    }

    /// Receives data from a volume's owner.
    ///
    /// # Errors
    /// The stream fails.
    pub async fn serve_transfer(
        &self,
        TransferRequest { id, epoch }: TransferRequest,
        peer: &NodeId,
        send: &mut impl Outgoing,
        receive: &mut impl Incoming,
    ) -> Result<(), VolumeError> {
        let Some(volume) = self.wait_for_assignment(&id).await else {
            let offer: TransferOffer = Err(VolumeError::UnexpectedSender.describe());
            return unless_stalled(write_frame(send, &offer)).await;
        };
        disk_bound::run(transfer::receive(&volume, epoch, peer, send, receive)).await
    }

    /// Hashes a snapshot for a node that has a copy of it.
    ///
    /// # Errors
    /// The volume is not assigned to this node, or the stream fails.
    pub async fn serve_hash(
        &self,
        HashRequest { id, snapshot }: HashRequest,
        send: &mut impl Outgoing,
    ) -> Result<(), VolumeError> {
        let volume = self.wait_for_assignment(&id).await.ok_or(VolumeError::UnexpectedSender)?;
        disk_bound::run(comparison::serve(&volume, snapshot, send)).await
    }
}

/// Returns the epoch and the format in which an assignment lets tasks use the volume.
fn usable_as(assignment: &Option<VolumeAssignment>) -> Option<(u64, VolumeFormat)> {
    let VolumeAssignment { role: VolumeRole::Primary(primary), epoch, format, .. } =
        assignment.as_ref()?
    else {
        return None;
    };
    let is_stopped = primary.operation.as_ref().is_some_and(|operation| operation.exclusive);
    (!is_stopped).then_some((*epoch, *format))
}

/// Copies the content of a files image for one task, which may then change it.
///
/// # Errors
/// An I/O error occurs.
pub(crate) async fn copy_files(from: &Path, to: &Path) -> Result<(), VolumeError> {
    layout::remove_path(to)?;
    layout::create(to, layout::MODE_PRIVATE)?;
    disk::copy_tree(&HostDisk, (from, to), &|_| {}).await
}
