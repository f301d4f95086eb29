//! Applies Raft membership changes, one at a time. The autopilot decides which changes to make.

use super::Consensus;
use super::types::{Metrics, Peer, Raft, raft_id};
use crate::raft_members::{ChangeFuture, Member, Membership, MembershipError, TransferFuture};
use bramble_core::autopilot::{MembershipChange, RaftRole};
use bramble_core::model::NodeId;
use openraft::{ChangeMembers, ServerState};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Timeout for a change. It covers two log entries on a quorum of slow disks, plus the time for a
/// new member to catch up.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);

/// The membership of a running voter.
pub struct Members(pub Arc<Consensus>);

impl Membership for Members {
    fn members(&self) -> Vec<Member> {
        let metrics = self.0.metrics().filter(is_leader);
        metrics.map(|metrics| list_members(&self.0, &metrics)).unwrap_or_default()
    }

    fn known(&self) -> Vec<Member> {
        self.0.metrics().map(|metrics| list_members(&self.0, &metrics)).unwrap_or_default()
    }

    fn interrupted_change(&self) -> Option<MembershipChange> {
        let _no_change_in_progress = self.0.changing_members.try_lock().ok()?;
        let metrics = self.0.metrics()?;
        let membership = metrics.membership_config.membership();
        let [_, new_voters] = membership.get_joint_config().as_slice() else { return None };
        let voters = membership.nodes().filter(|(id, _)| new_voters.contains(id));
        Some(MembershipChange::SetVoters(voters.map(|(_, peer)| peer.id.clone()).collect()))
    }

    fn lost_logs(&self) -> BTreeSet<NodeId> {
        self.0.peers().map(|peers| peers.lost().clone()).unwrap_or_default()
    }

    fn hears_from_leader(&self) -> bool {
        self.0.voter().is_some_and(|voter| !voter.election.has_expired())
    }

    fn log_damage(&self) -> Option<String> {
        self.0.log_damage()
    }

    fn transfer_leadership(&self, timeout: Duration) -> TransferFuture<'_> {
        Box::pin(self.0.transfer_leadership(timeout))
    }

    fn resume_campaigning(&self) {
        self.0.abstain(false);
    }

    fn change(&self, change: MembershipChange) -> ChangeFuture<'_> {
        let consensus = self.0.clone();
        // Spawn a task so that a change completes both of its steps even if the caller stops waiting.
        let changing = tokio::spawn(async move { apply_change(&consensus, change).await });
        Box::pin(async move {
            match tokio::time::timeout(CHANGE_TIMEOUT, changing).await {
                Ok(Ok(changed)) => changed,
                Ok(Err(panic)) => Err(MembershipError::Refused(panic.to_string())),
                Err(_) => Err(MembershipError::TimedOut),
            }
        })
    }
}

fn is_leader(metrics: &Metrics) -> bool {
    metrics.state == ServerState::Leader
}

fn list_members(consensus: &Consensus, metrics: &Metrics) -> Vec<Member> {
    let last = metrics.last_log_index.unwrap_or_default();
    let membership = metrics.membership_config.membership();
    // Raft's own list already includes the new voters during a change, while every election still
    // needs a quorum of the old voters.
    let applied = consensus.voter().map(|voter| voter.state_machine.membership());
    let voters =
        applied.and_then(|applied| applied.membership().get_joint_config().first().cloned());
    let voters = voters.unwrap_or_default();
    let member = |(id, peer): (&u64, &Peer)| {
        let matched = metrics.replication.as_ref().and_then(|all| all.get(id).copied());
        let lag = match (*id == metrics.id, matched.flatten()) {
            (true, _) => is_leader(metrics).then_some(0),
            (false, matched) => matched.map(|log| last.saturating_sub(log.index)),
        };
        let is_voter = voters.contains(id);
        let raft_role = if is_voter { RaftRole::Voter } else { RaftRole::Learner };
        Member { id: peer.id.clone(), raft_role, lag }
    };
    membership.nodes().map(member).collect()
}

async fn apply_change(
    consensus: &Consensus,
    change: MembershipChange,
) -> Result<(), MembershipError> {
    let reject = |reason: &dyn std::fmt::Display| MembershipError::Refused(reason.to_string());
    let _one_at_a_time = consensus.changing_members.lock().await;
    let raft: Raft = consensus.raft().map_err(|_| MembershipError::NotLeader)?;
    let id = |node| raft_id(node).map_err(|e| reject(&e));
    match change {
        MembershipChange::AddLearner(node) => {
            let peer = Peer { id: node.clone() };
            raft.add_learner(id(&node)?, peer, false).await.map_err(|e| reject(&e))?;
        }
        MembershipChange::SetVoters(nodes) => {
            let voters = nodes.iter().map(id).collect::<Result<BTreeSet<u64>, _>>()?;
            raft.change_membership(voters, true).await.map_err(|e| reject(&e))?;
        }
        MembershipChange::Remove(node) => {
            let remove_nodes = ChangeMembers::RemoveNodes(BTreeSet::from([id(&node)?]));
            let removal =
                raft.change_membership(remove_nodes, true).await.map_err(|e| reject(&e))?;
            if let Some(peers) = consensus.peers() {
                peers.readmit(&node, removal.log_id).await;
            }
        }
    }
    Ok(())
}
