//! Detects that the log of the only voter went back in time (docs/internals/membership.md).
//!
//! Every entry comes from that voter. A node to which this process has sent nothing therefore cannot have an
//! entry beyond the end that the log had at startup. For a learner, that index outlasts further restarts.

use super::engine::Voter;
use super::network::{PeerError, PeerFuture, PeerLink, RaftReply, RaftRequest};
use super::types::LogId;
use super::watermark::{Uncompared, Witness};
use bramble_core::model::NodeId;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use tokio::sync::watch;

/// The number of learners that fit the watermark.
const LEARNERS_MAX: usize = 8;

#[derive(Clone)]
enum Mode {
    Starting,
    Off,
    On { voter: Weak<Voter>, last_index: u64 },
}

/// A link that asks each master for its position before it sends anything else.
pub(super) struct ReversionGuard {
    link: Arc<dyn PeerLink>,
    mode: watch::Sender<Mode>,
    compared: Mutex<BTreeSet<Witness>>,
    failure: watch::Sender<Option<String>>,
}

impl ReversionGuard {
    pub fn new(link: Arc<dyn PeerLink>, failure: watch::Sender<Option<String>>) -> Self {
        Self { link, mode: watch::Sender::new(Mode::Starting), compared: Mutex::default(), failure }
    }

    pub fn enable(
        &self,
        voter: &Arc<Voter>,
        last_index: u64,
        membership: Option<LogId>,
        learners: impl Iterator<Item = NodeId>,
    ) {
        voter.disk.mark(|watermark| {
            let earlier = watermark.uncompared.take().filter(|it| it.membership == membership);
            let mut last_indexes = earlier.unwrap_or_default().last_indexes;
            for node in learners.take(LEARNERS_MAX) {
                last_indexes.entry(Witness::Master(node.clone())).or_insert(last_index);
                last_indexes.entry(Witness::Agent(node)).or_insert(last_index);
            }
            watermark.uncompared =
                (!last_indexes.is_empty()).then_some(Uncompared { membership, last_indexes });
        });
        self.mode.send_replace(Mode::On { voter: Arc::downgrade(voter), last_index });
    }

    /// Ends the checks, because entries can come from another master.
    pub fn disable(&self) {
        self.mode.send_replace(Mode::Off);
    }

    /// Returns the voter and the end of its log at startup, if `witness` has to be compared with it.
    async fn pending(&self, witness: &Witness) -> Option<(Arc<Voter>, u64)> {
        let mut modes = self.mode.subscribe();
        let mode = modes.wait_for(|mode| !matches!(mode, Mode::Starting)).await.ok()?.clone();
        let Mode::On { voter, last_index } = mode else { return None };
        let is_compared = self.compared.lock().contains(witness);
        let voter = voter.upgrade().filter(|voter| !is_compared && voter.is_only_voter())?;
        let stored = voter.disk.watermark().uncompared;
        let earlier = stored.and_then(|stored| stored.last_indexes.get(witness).copied());
        Some((voter, earlier.unwrap_or(last_index)))
    }

    /// Returns whether the comparison is durable. Only then may `witness` learn of new entries.
    async fn record_comparison(&self, witness: Witness) -> bool {
        let voter = match &*self.mode.borrow() {
            Mode::On { voter, .. } if !self.compared.lock().contains(&witness) => voter.upgrade(),
            _ => None,
        };
        if let Some(voter) = voter.filter(|voter| voter.disk.watermark().uncompared.is_some()) {
            voter.disk.mark(|watermark| {
                if let Some(uncompared) = &mut watermark.uncompared {
                    uncompared.last_indexes.remove(&witness);
                }
            });
            if voter.disk.sync().await.is_err() {
                return false;
            }
        }
        self.compared.lock().insert(witness);
        true
    }

    /// Returns whether the log accounts for the entry `index` that a node has. If not, marks the log as lost.
    pub async fn compare(&self, witness: Witness, index: u64) -> bool {
        let pending = self.pending(&witness).await;
        let Some((voter, last_index)) = pending.filter(|(_, last_index)| index > *last_index)
        else {
            return self.record_comparison(witness).await;
        };
        let (Witness::Master(node) | Witness::Agent(node)) = witness;
        let name = voter
            .store
            .read(|state| Some(state.nodes.get(&node)?.name.clone()))
            .unwrap_or(node.to_string());
        let reason = format!(
            "it went back in time, as after restoring a disk image: it ended at entry {last_index}, but {name} has \
             entry {index}. If there is one other master, `bramble recover` there continues with the newer state"
        );
        voter.disk.mark(|watermark| watermark.lost = Some(reason.clone()));
        // If this fails, the next process makes the same comparison.
        let _ = voter.disk.sync().await;
        self.failure.send_replace(Some(format!("the Raft log is set aside, because {reason}")));
        false
    }

    pub async fn check_master(&self, peer: &NodeId) -> Result<(), PeerError> {
        let (witness, declined) =
            (Witness::Master(peer.clone()), || PeerError::Declined(peer.clone()));
        if self.pending(&witness).await.is_none() {
            return Ok(());
        }
        let RaftReply::Applied(index) = self.link.call(peer, RaftRequest::Position).await? else {
            return Err(declined());
        };
        self.compare(witness, index).await.then_some(()).ok_or_else(declined)
    }
}

impl PeerLink for ReversionGuard {
    fn call<'a>(&'a self, peer: &'a NodeId, request: RaftRequest) -> PeerFuture<'a> {
        Box::pin(async move {
            self.check_master(peer).await?;
            self.link.call(peer, request).await
        })
    }
}
