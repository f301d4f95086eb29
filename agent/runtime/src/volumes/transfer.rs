//! Sends a volume's data to another node, and receives it there.

use super::VolumeError;
use super::disk::{Pace, Source};
use super::headroom::Headroom;
use super::programs::{STALL_TIMEOUT, unless_stalled};
use super::read_locks::SendLock;
use super::replication::set_replica;
use super::roles::delete_unmountable;
use super::streams::{Incoming, Outgoing, Stream};
use super::volume::{Pin, Volume};
use bramble_core::model::{
    AgentId, NodeId, Snapshot, Time, VolumeAssignment, VolumeFormat, VolumeRole,
};
use bramble_net::{read_frame, write_frame};
use bramble_protocol::peer::PeerRequest;
use bramble_protocol::volume::{Transfer, TransferOffer, TransferRequest, VolumeOutcome};
use serde::de::DeserializeOwned;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// How long a receiver waits for its own assignment, which the leader sends at the same time as
/// the owner's.
pub(super) const ASSIGNMENT_TIMEOUT: Duration = Duration::from_secs(10);
/// After this many consecutive failures at the receiver, a snapshot is sent in full.
const INCREMENTAL_FAILURES_MAX: u32 = 3;
/// A sender waits at least this long for the other readers of a snapshot.
const LOCK_TIMEOUT_MIN: Duration = Duration::from_secs(1);

pub(super) struct Sender<'a> {
    pub volume: &'a Volume,
    pub to: &'a AgentId,
    pub epoch: u64,
    /// The newest snapshot that both nodes have, which is the parent of the next transfer.
    common: Option<Pin<'a>>,
    failures: u32,
    lock_timeout: Duration,
}

pub(super) async fn expect_frame<T: DeserializeOwned>(
    receive: &mut dyn Incoming,
) -> Result<T, VolumeError> {
    unless_stalled(read_frame(receive)).await?.ok_or_else(stream_closed)
}

/// Waits without a limit, for a node that is reading a whole volume. The leader ends a move whose node fails.
async fn await_frame<T: DeserializeOwned>(receive: &mut dyn Incoming) -> Result<T, VolumeError> {
    read_frame(receive).await.map_err(VolumeError::transfer)?.ok_or_else(stream_closed)
}

fn stream_closed() -> VolumeError {
    VolumeError::transfer("the other node closed the stream")
}

impl<'a> Sender<'a> {
    pub fn new(volume: &'a Volume, epoch: u64, to: &'a AgentId) -> Self {
        Self { volume, to, epoch, common: None, failures: 0, lock_timeout: LOCK_TIMEOUT_MIN }
    }

    /// Waits longer for a snapshot that is in use. Replicas that get the same snapshots need no full transfer
    /// after a failover.
    pub fn with_lock_timeout(self, timeout: Duration) -> Self {
        Self { lock_timeout: timeout.max(LOCK_TIMEOUT_MIN), ..self }
    }

    async fn open(&self) -> Result<(Stream, Vec<Snapshot>), VolumeError> {
        // A link to a node that has just rebooted fails at its first use, and the next dial replaces it.
        let (stream, offer) = match self.request_offer().await? {
            Ok(response) => response,
            Err(_) => self.request_offer().await??,
        };
        let theirs = offer.map_err(VolumeError::Remote)?;
        super::reversion::compare(self.volume, self.epoch, (self.to, &theirs))?;
        Ok((stream, theirs))
    }

    /// Returns the inner error if the stream has failed, and the outer one if the node is unreachable or silent.
    async fn request_offer(
        &self,
    ) -> Result<Result<(Stream, TransferOffer), VolumeError>, VolumeError> {
        let (mut send, mut receive) = self.volume.dial(self.to).await?;
        let id = self.volume.id.clone();
        let request = PeerRequest::Volume(TransferRequest { id, epoch: self.epoch });
        let exchange = async {
            write_frame(&mut send, &request).await.map_err(VolumeError::transfer)?;
            let offer = await_frame(&mut *receive).await?;
            Ok(((send, receive), offer))
        };
        tokio::time::timeout(STALL_TIMEOUT, exchange).await.map_err(VolumeError::transfer)
    }

    /// Checks that the receiver accepts data, and returns its snapshots.
    pub async fn probe(&self) -> Result<Vec<Snapshot>, VolumeError> {
        Ok(self.open().await?.1)
    }

    /// Returns once the receiver has a snapshot on disk: this one, or a newer one if it is in use for long.
    pub async fn send_snapshot(
        &mut self,
        snapshot: Snapshot,
        progress: impl Fn(u64) + Sync,
    ) -> Result<Snapshot, VolumeError> {
        let _also_between_attempts = self.volume.pin(snapshot);
        let sent = self.try_snapshot(snapshot, &progress).await;
        // A pin does not stop a deletion that has begun, or one that frees space for the tasks.
        let is_deleted = |parent: &Pin<'_>| !self.volume.store.snapshots().contains(&parent.1);
        if matches!(sent, Err(VolumeError::Program { .. }))
            && self.common.as_ref().is_some_and(is_deleted)
        {
            return self.try_snapshot(snapshot, &progress).await;
        }
        sent
    }

    async fn try_snapshot(
        &mut self,
        snapshot: Snapshot,
        progress: impl Fn(u64) + Sync,
    ) -> Result<Snapshot, VolumeError> {
        let (store, mut pin) = (&self.volume.store, self.volume.pin(snapshot));
        let ((mut send, mut receive), theirs) = self.open().await?;
        if !theirs.contains(&snapshot) {
            let mut own = store.snapshots().into_iter().rev().filter(Snapshot::is_scheduled);
            self.common = own.find(|id| theirs.contains(id)).map(|id| self.volume.pin(id));
            let parent = self.common.as_ref().filter(|_| self.failures < INCREMENTAL_FAILURES_MAX);
            let parent = parent.map(|parent| store.path_of(&parent.1));
            let lock = self.lock(&mut pin).await?;
            let source = Source::Snapshot {
                path: &store.path_of(&pin.1),
                parent: parent.as_deref(),
                lock: &lock,
            };
            let sent = self.write(Transfer::Snapshot(pin.1), source, &mut send, progress).await?;
            drop((lock, send));
            self.conclude(sent, expect_frame(&mut *receive).await?)?;
        }
        Ok(self.common.insert(pin).1)
    }

    /// Locks the pinned snapshot. One slow replica must not delay the others, so it may replace it with a new one.
    async fn lock(&self, pin: &mut Pin<'a>) -> Result<SendLock, VolumeError> {
        loop {
            let locking = self.volume.read_locks.for_send(pin.1);
            if let Ok(lock) = tokio::time::timeout(self.lock_timeout, locking).await {
                return Ok(lock);
            }
            self.volume.require_snapshot();
            *pin = self.volume.pin(self.volume.snapshot_if_changed(self.epoch).await?);
        }
    }

    /// Returns once the receiver has a copy of a plain volume on disk, and has compared it if `is_hashed`.
    pub async fn send_directory(
        &mut self,
        is_hashed: bool,
        progress: impl Fn(u64) + Sync,
    ) -> Result<(), VolumeError> {
        let ((mut send, mut receive), live) = (self.open().await?.0, self.volume.store.live());
        let transfer = if is_hashed { Transfer::HashedDirectory } else { Transfer::Directory };
        let sent = self.write(transfer, Source::Directory(&live), &mut send, progress).await?;
        let outcome = if is_hashed && sent.is_ok() {
            let hash = self.volume.store.disk.hash(&live, Pace::Full).await?;
            let _outcome_has_the_reason = unless_stalled(write_frame(&mut send, &hash)).await;
            await_frame(&mut *receive).await?
        } else {
            drop(send);
            expect_frame(&mut *receive).await?
        };
        self.conclude(sent, outcome)
    }

    /// Returns the inner error if the stream has ended early. The receiver's outcome then has the reason.
    async fn write(
        &self,
        transfer: Transfer,
        source: Source<'_>,
        send: &mut impl Outgoing,
        progress: impl Fn(u64) + Sync,
    ) -> Result<Result<(), VolumeError>, VolumeError> {
        unless_stalled(write_frame(send, &transfer)).await?;
        let sent_bytes = AtomicU64::new(0);
        let count = |bytes| {
            sent_bytes.fetch_add(bytes, Ordering::Relaxed);
            progress(bytes);
        };
        let sent = self.volume.store.disk.send(source, send, &count).await;
        set_replica(self.volume, self.to, |report| report.sent_bytes += sent_bytes.into_inner());
        match sent {
            Err(error @ (VolumeError::Program { .. } | VolumeError::Io { .. })) => Err(error),
            sent => Ok(sent),
        }
    }

    fn conclude(
        &mut self,
        sent: Result<(), VolumeError>,
        outcome: VolumeOutcome,
    ) -> Result<(), VolumeError> {
        self.failures = match outcome {
            Ok(_) => 0,
            Err(_) => (self.failures + 1) % (INCREMENTAL_FAILURES_MAX + 1),
        };
        outcome.map_err(VolumeError::Remote).and(sent)
    }
}

/// Serves a transfer from the node `peer`.
pub(super) async fn receive(
    volume: &Volume,
    epoch: u64,
    peer: &NodeId,
    send: &mut impl Outgoing,
    receive: &mut impl Incoming,
) -> Result<(), VolumeError> {
    let expects_peer = |assignment: &Option<VolumeAssignment>| {
        let expected = VolumeRole::Replica { owner: peer.agent() };
        assignment
            .as_ref()
            .is_some_and(|current| current.epoch == epoch && current.role == expected)
    };
    if expects_peer(&volume.assignment.borrow()) {
        delete_unmountable(volume)?;
    }
    let mut applied = volume.applied.subscribe();
    // The role is checked again below, with the lock held.
    let _ = tokio::time::timeout(ASSIGNMENT_TIMEOUT, applied.wait_for(expects_peer)).await;
    let (_shared, _exclusive) = (volume.role_lock.read().await, volume.snapshot_lock.lock().await);
    if !expects_peer(&applied.borrow()) {
        let error =
            volume.node.reports.borrow().get(&volume.id).and_then(|report| report.error.clone());
        let offer: TransferOffer = Err(error.unwrap_or(VolumeError::UnexpectedSender.describe()));
        return unless_stalled(write_frame(send, &offer)).await;
    }
    // A corrupt copy cannot be the parent of a transfer, so the owner must send everything.
    let is_corrupt = volume.store.meta().needs_repair();
    let offer: TransferOffer = Ok(if is_corrupt { Vec::new() } else { volume.store.snapshots() });
    unless_stalled(write_frame(send, &offer)).await?;
    let mut assignments = volume.assignment.subscribe();
    let storing = async {
        let Some(transfer) = unless_stalled(read_frame(receive)).await? else { return Ok(()) };
        match transfer {
            Transfer::Snapshot(snapshot) if is_corrupt => repair(volume, snapshot, receive).await,
            _ => store(volume, transfer, receive).await,
        }
    };
    let stored = tokio::select! {
        stored = storing => stored,
        _ = assignments.wait_for(|current| !expects_peer(current)) => Err(VolumeError::UnexpectedSender),
    };
    volume.report_data();
    volume.report_fault();
    if volume.store.is_read_only() {
        volume.reapply.notify_one();
    }
    let outcome: VolumeOutcome = stored.as_ref().map(|()| None).map_err(VolumeError::describe);
    receive.refuse_rest();
    let replied = unless_stalled(write_frame(send, &outcome)).await;
    if stored.is_err() {
        // If the incomplete snapshot has filled the file system, this makes room for the retry.
        if volume.store.is_btrfs() {
            volume.prune().await?;
        }
        volume.store.delete_incomplete().await?;
    }
    replied
}

/// Replaces a corrupt copy. It is deleted only once the new one is complete, because most of it is
/// still readable if the owner fails in the meantime.
async fn repair(
    volume: &Volume,
    snapshot: Snapshot,
    receive: &mut impl Incoming,
) -> Result<(), VolumeError> {
    let disk = &volume.store;
    if disk.snapshots().contains(&snapshot) {
        // Free the name, and keep the order of the snapshots.
        let earlier =
            Snapshot { taken_at: Time(snapshot.taken_at.0.saturating_sub(1)), ..snapshot };
        disk.rename(&disk.path_of(&snapshot), &disk.path_of(&earlier)).await?;
    }
    store(volume, Transfer::Snapshot(snapshot), receive).await?;
    for old in disk.snapshots().into_iter().filter(|old| old.is_scheduled() && *old != snapshot) {
        volume.delete_unless_input(old).await?;
    }
    disk.update_meta(|meta| {
        meta.corrupt = false;
        meta.differs = false;
        meta.hashes.retain(|(hashed, _)| *hashed != snapshot);
    })
}

async fn store(
    volume: &Volume,
    transfer: Transfer,
    receive: &mut impl Incoming,
) -> Result<(), VolumeError> {
    let store = &volume.store;
    match transfer {
        Transfer::Snapshot(snapshot) if store.is_btrfs() && snapshot.is_scheduled() => {
            store.begin_receive(&snapshot).await?;
            let headroom = Some(Headroom::new(volume));
            store.disk.receive(VolumeFormat::Btrfs, &store.mount_point, receive, headroom).await?;
            store.finish_receive(&snapshot).await?;
            // Snapshots are deleted only between transfers, which need them as parents.
            volume.prune().await
        }
        Transfer::Directory | Transfer::HashedDirectory if store.format().is_none() => {
            store.delete(&store.next()).await?;
            let directory = store.create_temporary().await?;
            store.disk.receive(VolumeFormat::Directory, &directory, receive, None).await?;
            store.disk.sync(&directory).await?;
            // A plain volume has no snapshot that could be compared after its tasks have started.
            if transfer == Transfer::HashedDirectory
                && store.disk.hash(&directory, Pace::Full).await? != await_frame(receive).await?
            {
                return Err(VolumeError::CopyDiffers);
            }
            store.rename(&directory, &store.next()).await
        }
        _ => Err(VolumeError::UnexpectedSender),
    }
}
