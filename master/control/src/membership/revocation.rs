//! Closes this master's links and sessions with removed nodes, and deletes their addresses. This
//! module only enforces the removals that are recorded in the state.

use crate::callers::Callers;
use crate::consensus::Consensus;
use crate::raft_members::Membership;
use crate::store::Store;
use bramble_core::model::{AgentId, NodeId};
use bramble_net::{CloseReason, Links};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Poll interval while waiting for a removed master to leave the Raft membership.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Ends the session of an agent, with a reason.
pub type EndSession = Box<dyn Fn(&AgentId, CloseReason) + Send + Sync>;

/// Disconnects removed nodes from this master.
pub struct Revocation {
    pub node_id: NodeId,
    pub store: Arc<Store>,
    pub consensus: Arc<Consensus>,
    pub membership: Arc<dyn Membership>,
    pub callers: Arc<Callers>,
    pub end_session: EndSession,
    pub links: Arc<Links>,
}

impl Revocation {
    /// Enforces node removals until `stop` is cancelled.
    pub async fn run(self, stop: CancellationToken) {
        let mut changes = self.store.watch();
        let mut dismissal = self.links.endpoint().dismissal();
        let mut leadership = self.consensus.leadership();
        let mut revoked: BTreeSet<NodeId> = BTreeSet::new();
        loop {
            changes.mark_unchanged();
            let removed: BTreeSet<NodeId> =
                self.store.read(|state| state.removed.keys().cloned().collect());
            let notified = *dismissal.borrow_and_update() == Some(CloseReason::Removed);
            if removed.contains(&self.node_id) || notified {
                self.consensus.abstain(true);
            }
            // Masters that `recover` has removed can still form a quorum among themselves. One that an ordinary removal
            // concerns has it in its log, and may still be needed to complete that change.
            self.consensus.set_superseded(notified && !removed.contains(&self.node_id));
            if notified && self.consensus.is_leader() {
                let _not_leading = self.consensus.step_down().await;
            }
            for node in removed.difference(&revoked) {
                self.callers.disconnect(node, CloseReason::Removed);
                (self.end_session)(&node.agent(), CloseReason::Removed);
            }
            let removal_pending = self.purge_removed_addresses(&removed);
            revoked = removed;
            let retry_timer = async {
                if removal_pending {
                    tokio::time::sleep(POLL_INTERVAL).await
                } else {
                    std::future::pending().await
                }
            };
            tokio::select! {
                () = stop.cancelled() => return,
                changed = changes.changed() => if changed.is_err() { return },
                Ok(()) = dismissal.changed() => {}
                Ok(()) = leadership.changed(), if notified => {}
                () = retry_timer => {}
            }
        }
    }

    /// Deletes the addresses of removed nodes. A Raft member keeps its connection until it has left
    /// the membership, because that change may need its acknowledgement. Returns whether any such
    /// member remains.
    fn purge_removed_addresses(&self, removed: &BTreeSet<NodeId>) -> bool {
        let members: BTreeSet<NodeId> =
            self.membership.known().into_iter().map(|member| member.id).collect();
        let removed_ids: BTreeSet<NodeId> =
            removed.iter().filter(|id| !members.contains(*id)).cloned().collect();
        for node in removed_ids.iter().filter(|node| !self.links.directory().is_removed(node)) {
            self.links.drop_links(node, CloseReason::Removed.reason());
        }
        let removal_pending = removed_ids.len() < removed.len();
        self.links.directory().set_removed(removed_ids);
        removal_pending
    }
}
