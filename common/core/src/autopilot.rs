//! Decides, from the leader's view, which masters are voters or learners and which leave Raft.
//!
//! The voter count grows 1 -> 3 -> 5 as masters are added. Two masters are one voter and one
//! learner, and four are three voters and one learner: an even number of voters tolerates no more
//! failures but needs a larger quorum. A dead voter is replaced by a live learner. If there is
//! none, it keeps its vote unless a smaller voter set tolerates more failures.

use crate::model::NodeId;
use std::collections::BTreeSet;

/// Maximum number of voters. More would slow every write and tolerate few more failures.
pub const VOTERS_MAX: u32 = 5;

/// A master's current role in Raft.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RaftRole {
    /// Not known to Raft yet.
    NonMember,
    Learner,
    Voter,
}

/// A master's health as the leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Liveness {
    /// The master responds, has nearly caught up with the leader's log, and has the data key.
    Ready,
    /// The master responds, or did until recently. It may keep a vote but must not be promoted.
    Unsure,
    /// The master has been unreachable for so long that another may replace it as a voter.
    Gone,
}

/// A master as the leader sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MasterStatus {
    pub id: NodeId,
    pub raft_role: RaftRole,
    pub liveness: Liveness,
    /// Whether the cluster state still lists the node as a master.
    pub admitted: bool,
}

/// The next Raft membership change. Changes are applied one at a time, and each is computed from
/// the result of the previous change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MembershipChange {
    /// Replicate the log to this master, without a vote.
    AddLearner(NodeId),
    /// Set the voters. A demoted master remains a learner.
    SetVoters(BTreeSet<NodeId>),
    /// Remove a learner.
    Remove(NodeId),
}

/// Returns the next membership change for the leader `leader_id`, if one is needed.
pub fn next_change(leader_id: &NodeId, masters: &[MasterStatus]) -> Option<MembershipChange> {
    let voters = ids(masters, |m| m.raft_role == RaftRole::Voter);
    if let Some(change) = remove_departed(leader_id, masters, &voters) {
        return Some(change);
    }
    let non_member = masters.iter().find(|m| m.admitted && m.raft_role == RaftRole::NonMember);
    if let Some(candidate) = non_member {
        return Some(MembershipChange::AddLearner(candidate.id.clone()));
    }
    let ready = candidates(masters);
    let lost_voters =
        ids(masters, |m| m.raft_role == RaftRole::Voter && m.liveness == Liveness::Gone);
    if let Some(lost) = lost_voters.iter().find(|id| *id != leader_id) {
        return replace(&voters, lost, &ready).or_else(|| shrink(&voters, &lost_voters));
    }
    let vacancies = target_voter_count(voters.len() + ready.len()).saturating_sub(voters.len());
    if vacancies == 0 {
        return None;
    }
    Some(MembershipChange::SetVoters(
        voters.into_iter().chain(ready.into_iter().take(vacancies)).collect(),
    ))
}

/// Takes removed masters out of Raft: demotes them first, then stops replicating to them.
fn remove_departed(
    leader_id: &NodeId,
    masters: &[MasterStatus],
    voters: &BTreeSet<NodeId>,
) -> Option<MembershipChange> {
    let departed = masters.iter().find(|m| !m.admitted && m.raft_role != RaftRole::NonMember)?;
    if departed.raft_role == RaftRole::Learner {
        return Some(MembershipChange::Remove(departed.id.clone()));
    }
    let ready = candidates(masters);
    if let Some(change) = replace(voters, &departed.id, &ready) {
        return Some(change);
    }
    let mut remaining = voters.clone();
    remaining.remove(&departed.id);
    // An even number of voters tolerates no more failures than the next lower odd number, so a
    // second voter is demoted. The leader is never chosen.
    if remaining.len().is_multiple_of(2) && remaining.len() > 1 {
        let surplus =
            masters.iter().filter(|m| remaining.contains(&m.id) && m.id != *leader_id).max_by_key(
                |m| (m.liveness == Liveness::Gone, m.liveness == Liveness::Unsure, &m.id),
            )?;
        remaining.remove(&surplus.id);
    }
    (!remaining.is_empty()).then_some(MembershipChange::SetVoters(remaining))
}

/// Replaces the voter `lost` with the first candidate.
fn replace(voters: &BTreeSet<NodeId>, lost: &NodeId, ready: &[NodeId]) -> Option<MembershipChange> {
    let replacement = ready.first()?;
    let others = voters.iter().filter(|id| *id != lost).cloned();
    Some(MembershipChange::SetVoters(others.chain([replacement.clone()]).collect()))
}

/// Drops dead voters if the remaining set then tolerates more failures.
fn shrink(voters: &BTreeSet<NodeId>, lost_voters: &BTreeSet<NodeId>) -> Option<MembershipChange> {
    let remaining: BTreeSet<NodeId> = voters.difference(lost_voters).cloned().collect();
    let tolerated_before = remaining.len().checked_sub(voters.len() / 2 + 1)?;
    let tolerated_after = remaining.len().saturating_sub(1) / 2;
    (!remaining.len().is_multiple_of(2) && tolerated_after > tolerated_before)
        .then_some(MembershipChange::SetVoters(remaining))
}

/// Returns the largest allowed odd number of voters for this many masters.
fn target_voter_count(masters: usize) -> usize {
    let max_voters = masters.min(VOTERS_MAX as usize);
    if max_voters.is_multiple_of(2) { max_voters.saturating_sub(1) } else { max_voters }
}

fn candidates(masters: &[MasterStatus]) -> Vec<NodeId> {
    let ready = |m: &MasterStatus| {
        m.admitted && m.raft_role == RaftRole::Learner && m.liveness == Liveness::Ready
    };
    ids(masters, ready).into_iter().collect()
}

fn ids(masters: &[MasterStatus], predicate: impl Fn(&MasterStatus) -> bool) -> BTreeSet<NodeId> {
    masters.iter().filter(|m| predicate(m)).map(|m| m.id.clone()).collect()
}

#[cfg(test)]
mod tests;
