//! Readmits a master that has lost its log.
//!
//! Such a master has lost the record of its vote and its acknowledgements, so it must not count
//! towards any quorum:
//!
//! 1. It responds to every Raft request with [`RaftReply::LogLost`].
//! 2. The leader removes it from the membership, which requires a quorum of the other voters.
//! 3. The leader sends [`RaftRequest::Readmit`] with the id of the removal entry, and adds the
//!    master as a learner.
//! 4. The master neither votes nor campaigns until its log contains that entry.
//!
//! If the sequence is interrupted, the next leader restarts it at step 2.

use super::disk::Disk;
use super::network::{PeerFuture, PeerLink, RaftReply, RaftRequest};
use super::types::LogId;
use bramble_core::model::NodeId;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Timeout for a readmission request.
const READMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the response to a request that must not reach Raft, or `None` if Raft may handle it.
pub(super) async fn intercept(disk: &Arc<Disk>, request: &RaftRequest) -> Option<RaftReply> {
    let watermark = disk.watermark();
    let term = match request {
        RaftRequest::Readmit(removal) => return Some(readmitted(disk, *removal).await),
        RaftRequest::Position => return None,
        _ if watermark.lost.is_some() => return Some(RaftReply::LogLost),
        RaftRequest::Vote(_) | RaftRequest::PreVote(_) | RaftRequest::CheckDisk => {
            return watermark.is_recovering().then_some(RaftReply::DECLINED);
        }
        RaftRequest::Append(append) => append.vote.leader_id.term,
        RaftRequest::Snapshot(chunk) => chunk.vote.leader_id.term,
    };
    // A deposed leader still counts this master as a voter.
    let deposed = watermark.floor.is_some_and(|floor| term < floor.leader_id.term);
    (deposed && watermark.is_recovering()).then_some(RaftReply::DECLINED)
}

async fn readmitted(disk: &Arc<Disk>, removal: LogId) -> RaftReply {
    disk.mark(|watermark| {
        if watermark.lost.take().is_some() {
            tracing::warn!(index = removal.index, "rejoining the cluster as a learner");
            watermark.floor = Some(removal);
        }
    });
    match disk.sync().await {
        Ok(()) => RaftReply::Readmitted,
        Err(_) => RaftReply::DECLINED,
    }
}

/// A peer link that tracks which masters have reported a lost log.
pub(super) struct WatchedLink {
    link: Arc<dyn PeerLink>,
    lost: Mutex<BTreeSet<NodeId>>,
}

impl WatchedLink {
    pub fn new(link: Arc<dyn PeerLink>) -> Self {
        Self { link, lost: Mutex::default() }
    }

    pub fn lost(&self) -> MutexGuard<'_, BTreeSet<NodeId>> {
        self.lost.lock()
    }

    /// Notifies a master that lost its log of its committed removal. If the message is lost, the
    /// master is removed again after it has been added.
    pub async fn readmit(&self, peer: &NodeId, removal: LogId) {
        if self.lost().remove(peer) {
            let call = self.link.call(peer, RaftRequest::Readmit(removal));
            let _repeated = tokio::time::timeout(READMIT_TIMEOUT, call).await;
        }
    }
}

impl PeerLink for WatchedLink {
    fn call<'a>(&'a self, peer: &'a NodeId, request: RaftRequest) -> PeerFuture<'a> {
        Box::pin(async move {
            let reply = self.link.call(peer, request).await?;
            if !matches!(reply, RaftReply::LogLost) {
                self.lost().remove(peer);
            } else if self.lost().insert(peer.clone()) {
                tracing::warn!(node_id = %peer, "master reports that it lost its raft log");
            }
            Ok(reply)
        })
    }
}
