//! Compares this node's copy of a snapshot with another node's (docs/internals/volumes.md, "Comparing copies").
//!
//! Requests for hashes and their results are stored with the copy, so that a restart loses neither.

use super::VolumeError;
use super::disk::Pace;
use super::programs::unless_stalled;
use super::store::Meta;
use super::streams::Outgoing;
use super::transfer::expect_frame;
use super::volume::Volume;
use bramble_core::model::{AgentId, Snapshot};
use bramble_net::write_frame;
use bramble_protocol::peer::PeerRequest;
use bramble_protocol::volume::{HashRequest, HashStatus};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The number of hashes that a copy remembers.
const HASHES_MAX: usize = 8;
/// How long a request waits for its hash, before the other node has to repeat it.
const RESPONSE_DELAY_MAX: Duration = Duration::from_secs(60);
/// The first and the maximum delay before a request or a write that has failed is repeated.
const RETRY_MIN: Duration = Duration::from_millis(250);
pub(super) const RETRY_MAX: Duration = Duration::from_secs(10);
/// After this many failed passes, a snapshot counts as unreadable.
const ATTEMPTS_MAX: u32 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Equal,
    Different,
    /// One of the copies could not be read.
    Unknown,
}

impl Meta {
    pub fn hash_status(&self, snapshot: Snapshot) -> Option<HashStatus> {
        self.hashes.iter().find(|(hashed, _)| *hashed == snapshot).map(|(_, status)| *status)
    }

    /// Queues a snapshot, which does not expire until it has been hashed.
    pub fn request_hash(&mut self, snapshot: Snapshot) {
        if self.hash_status(snapshot).is_none() {
            self.hashes.push((snapshot, HashStatus::Pending));
            self.hashes.drain(..self.hashes.len().saturating_sub(HASHES_MAX));
        }
    }
}

/// Hashes the queued snapshots, one at a time. Runs until it is dropped.
pub(super) async fn hash_queued(volume: &Volume) {
    let mut applied = volume.applied.subscribe();
    loop {
        let is_set_up = applied.borrow_and_update().is_some();
        let mut queue = volume.store.meta().hashes.into_iter();
        let next = queue.find(|(_, status)| is_set_up && *status == HashStatus::Pending);
        let Some((snapshot, _)) = next else {
            tokio::select! {
                _ = applied.changed() => {}
                () = volume.hash_requested.notified() => {}
            }
            continue;
        };
        let result = hash(volume, snapshot).await;
        let recorded = volume.store.update_meta(|meta| {
            for (_, status) in meta.hashes.iter_mut().filter(|(hashed, _)| *hashed == snapshot) {
                *status = result;
            }
        });
        volume.hashed.send_replace(());
        if let Err(error) = recorded {
            tracing::warn!(volume_id = %volume.id, error = error.describe(), "failed to record a hash");
            sleep(RETRY_MAX).await;
        }
    }
}

async fn hash(volume: &Volume, snapshot: Snapshot) -> HashStatus {
    let store = &volume.store;
    for _ in 0..ATTEMPTS_MAX {
        // The sender is a field of the volume, so the wait cannot fail.
        let _is_set_up = volume.applied.subscribe().wait_for(Option::is_some).await.is_ok();
        let _no_send = volume.read_locks.for_files(snapshot).await;
        let hashed = store.disk.hash(&store.path_of(&snapshot), Pace::Background).await;
        // A snapshot that is being deleted can look empty.
        let is_deleted = store.is_mounted() && !store.snapshots().contains(&snapshot);
        match hashed {
            _ if is_deleted => break,
            Ok(hash) => return HashStatus::Done(hash),
            Err(error) => {
                tracing::warn!(volume_id = %volume.id, error = error.describe(), "failed to hash a snapshot");
            }
        }
        sleep(RETRY_MIN).await;
    }
    HashStatus::Failed
}

/// Returns this node's hash of a snapshot once it is no longer pending.
async fn own_hash(volume: &Volume, snapshot: Snapshot) -> HashStatus {
    let mut hashed = volume.hashed.subscribe();
    loop {
        match volume.store.meta().hash_status(snapshot) {
            Some(HashStatus::Pending) => drop(hashed.changed().await),
            Some(status) => return status,
            None => match volume.store.update_meta(|meta| meta.request_hash(snapshot)) {
                Ok(()) => volume.hash_requested.notify_one(),
                Err(_) => sleep(RETRY_MAX).await,
            },
        }
    }
}

pub(super) async fn serve(
    volume: &Volume,
    snapshot: Snapshot,
    send: &mut impl Outgoing,
) -> Result<(), VolumeError> {
    // Any node can ask, so a made-up snapshot must not displace the queued ones.
    let store = &volume.store;
    let is_unknown = volume.applied.borrow().is_some()
        && store.is_mounted()
        && !store.snapshots().contains(&snapshot)
        && store.meta().hash_status(snapshot).is_none();
    if is_unknown {
        return unless_stalled(write_frame(send, &HashStatus::Failed)).await;
    }
    let status = timeout(RESPONSE_DELAY_MAX, own_hash(volume, snapshot)).await;
    unless_stalled(write_frame(send, &status.unwrap_or(HashStatus::Pending))).await
}

async fn request(
    volume: &Volume,
    peer: &AgentId,
    snapshot: Snapshot,
) -> Result<HashStatus, VolumeError> {
    let (mut send, mut receive) = volume.dial(peer).await?;
    let request = PeerRequest::VolumeHash(HashRequest { id: volume.id.clone(), snapshot });
    unless_stalled(write_frame(&mut send, &request)).await?;
    expect_frame(&mut *receive).await
}

/// Makes both nodes hash a snapshot. `gives_up` gets the time for which `peer` has not responded.
pub(super) async fn compare(
    volume: &Volume,
    snapshot: Snapshot,
    peer: &AgentId,
    gives_up: impl Fn(Duration) -> bool,
) -> Verdict {
    let peer_hash = async {
        let (mut responded_at, mut delay) = (Instant::now(), RETRY_MIN);
        loop {
            match request(volume, peer, snapshot).await {
                Ok(HashStatus::Pending) => responded_at = Instant::now(),
                Ok(status) => return status,
                Err(_) if gives_up(responded_at.elapsed()) => return HashStatus::Failed,
                Err(error) => {
                    tracing::debug!(volume_id = %volume.id, error = error.describe(), "failed to request a hash");
                    sleep(delay).await;
                    delay = (delay * 2).min(RETRY_MAX);
                }
            }
        }
    };
    match tokio::join!(own_hash(volume, snapshot), peer_hash) {
        (HashStatus::Done(own), HashStatus::Done(theirs)) if own == theirs => Verdict::Equal,
        (HashStatus::Done(_), HashStatus::Done(_)) => Verdict::Different,
        _ => Verdict::Unknown,
    }
}
