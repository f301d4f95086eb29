//! Cluster administration: removing nodes and rotating the join token. The leader decides; other
//! masters forward the request.

use crate::consensus::Leadership;
use crate::membership::authority::{Authority, ClusterKeysError};
use crate::peers::{PeerReply, PeerRequest, Peers};
use crate::propose::{Propose, ProposeError};
use crate::raft_members::Membership;
use crate::store::Store;
use bramble_core::autopilot::{MembershipChange, RaftRole};
use bramble_core::command::{Command, Rejection, Removal};
use bramble_core::level::Gate;
use bramble_core::model::{NodeId, NodeRole, NodeTombstone, State};
use bramble_net::{CloseReason, LinkError};
use bramble_protocol::native::RemovedNode;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use thiserror::Error;
use tokio::sync::watch;

/// How long a leader that is being removed waits for another master to take over.
const NEW_LEADER_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Error)]
pub enum AdministrationError {
    #[error("node '{0}' does not exist")]
    Unknown(String),
    #[error("'{name}' is ambiguous; it matches: {}", candidates.join(", "))]
    Ambiguous { name: String, candidates: Vec<String> },
    #[error("the cluster has no leader right now. Try again")]
    NoLeader,
    #[error("no other master can take over as the leader")]
    NoSuccessor,
    #[error("cannot remove the only voter")]
    OnlyVoter,
    #[error("the leader did not complete the request: {0}")]
    Refused(String),
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error(transparent)]
    Authority(#[from] ClusterKeysError),
}

/// Removes nodes and rotates the join token.
pub struct Administration {
    pub node_id: NodeId,
    pub store: Arc<Store>,
    pub propose: Arc<dyn Propose>,
    pub ca: Arc<Authority>,
    pub membership: Arc<dyn Membership>,
    pub peers: Arc<Peers>,
    pub leadership: watch::Receiver<Leadership>,
}

impl Administration {
    /// Removes the node with this name, id or id prefix. Can be called on any master.
    ///
    /// # Errors
    /// The node does not exist, it is the last master, or no leader is available.
    pub async fn remove(&self, name: &str) -> Result<RemovedNode, AdministrationError> {
        let node_id = match (self.find(name), self.removed(name)) {
            // Succeed on a retry: the first response may have been lost along with the node that
            // forwarded it.
            (Err(AdministrationError::Unknown(_)), Some(removed)) => return Ok(removed),
            (found, _) => found?,
        };
        if node_id != self.node_id {
            return self.remove_other(node_id).await;
        }
        let removed = async {
            if self.leadership.borrow().is_leader {
                self.transfer_leadership().await?;
            }
            self.remove_other(node_id).await
        };
        let removed = removed.await;
        if removed.is_err() {
            self.membership.resume_campaigning();
        }
        removed
    }

    async fn remove_other(&self, node_id: NodeId) -> Result<RemovedNode, AdministrationError> {
        let leader = self.leadership.borrow().leader.clone();
        let leader = leader.ok_or(AdministrationError::NoLeader)?;
        if leader == self.node_id {
            return self.remove_as_leader(&node_id).await;
        }
        let (name, master, tasks) = self.node_summary(&node_id);
        let request = PeerRequest::Remove { node_id: node_id.clone() };
        match self.peers.request(&leader, &request).await {
            // The leader closed its links to this node before it could respond.
            Err(LinkError::CloseReason { dismissal: CloseReason::Removed, .. })
                if node_id == self.node_id =>
            {
                let name = name.unwrap_or_default();
                Ok(RemovedNode { id: node_id.to_string(), name, master, tasks })
            }
            Ok(PeerReply::Removed(removed)) => Ok(removed),
            Ok(PeerReply::Refused(reason)) => Err(AdministrationError::Refused(reason)),
            Ok(_) => Err(AdministrationError::Refused("unexpected response".into())),
            Err(error) => Err(AdministrationError::Refused(error.to_string())),
        }
    }

    /// Returns a node's name if known, whether it is a master, and its number of tasks.
    fn node_summary(&self, node_id: &NodeId) -> (Option<String>, bool, u64) {
        self.store.read(|state| {
            let tasks = state.tasks_on(&node_id.agent()).count() as u64;
            let node = state.nodes.get(node_id);
            let master = node.is_some_and(|node| node.role != NodeRole::Agent);
            (names(state).remove(node_id), master, tasks)
        })
    }

    /// Removes a node. Runs on the leader.
    ///
    /// # Errors
    /// Same as [`Administration::remove`].
    pub async fn remove_as_leader(
        &self,
        node_id: &NodeId,
    ) -> Result<RemovedNode, AdministrationError> {
        // A request that is retried during a leader change may race with its first attempt.
        let result = self.commit_removal(node_id).await;
        result.or_else(|error| self.removed(node_id.as_str()).ok_or(error))
    }

    /// Generates the join token that follows the removal of a node. Runs on the leader.
    ///
    /// # Errors
    /// This master cannot encrypt the token.
    pub async fn removal(&self) -> Result<Removal, AdministrationError> {
        let (token, sealed) = self.ca.new_token().await?;
        Ok(Removal { join_secret_sha256: self.ca.admitting_digest(&token), sealed })
    }

    async fn commit_removal(&self, node_id: &NodeId) -> Result<RemovedNode, AdministrationError> {
        if *node_id == self.node_id {
            // A leader cannot remove itself. It must transfer leadership first.
            return Err(AdministrationError::NoLeader);
        }
        if self.only_voter().is_some_and(|voter| voter == *node_id) {
            return Err(AdministrationError::OnlyVoter);
        }
        let (node_name, master, tasks) = self.node_summary(node_id);
        let name = node_name.ok_or_else(|| AdministrationError::Unknown(node_id.to_string()))?;
        let Removal { join_secret_sha256, sealed } = self.removal().await?;
        let command = Command::RemoveNode {
            awaits_volumes: self.store.read(|state| state.supports(Gate::KnownData)),
            node_id: node_id.clone(),
            join_secret_sha256,
            sealed: Some(sealed),
        };
        self.propose.propose(command).await?;
        tracing::warn!(%node_id, %name, tasks, "node removed from the cluster");
        Ok(RemovedNode { id: node_id.to_string(), name, master, tasks })
    }

    /// Rotates the join token. The leader generates the new token.
    ///
    /// # Errors
    /// No leader is available.
    pub async fn rotate_token(&self) -> Result<String, AdministrationError> {
        let leader = self.leadership.borrow().leader.clone();
        let leader = leader.ok_or(AdministrationError::NoLeader)?;
        if leader == self.node_id {
            return Ok(self.ca.rotate_token().await?.to_string());
        }
        match self.peers.request(&leader, &PeerRequest::RotateToken).await {
            Ok(PeerReply::Token(token)) => {
                let text = String::from_utf8(token.expose().to_vec());
                text.map_err(|error| AdministrationError::Refused(error.to_string()))
            }
            Ok(PeerReply::Refused(reason)) => Err(AdministrationError::Refused(reason)),
            Ok(_) => Err(AdministrationError::Refused("unexpected response".into())),
            Err(error) => Err(AdministrationError::Refused(error.to_string())),
        }
    }

    /// Returns the most recently removed node with this name, or with an ID that starts as `node rm` prints it.
    fn removed(&self, name: &str) -> Option<RemovedNode> {
        const PREFIX_CHARS_MIN: usize = 8;
        let has_id = |id: &NodeId| {
            id.as_str() == name || (name.len() >= PREFIX_CHARS_MIN && id.as_str().starts_with(name))
        };
        self.store.read(|state| {
            let (id, removed) = state
                .removed
                .iter()
                .filter(|(id, removed)| has_id(id) || removed.name == name)
                .max_by_key(|(_, removed)| removed.at)?;
            let NodeTombstone { name, master, .. } = removed.clone();
            Some(RemovedNode { id: id.to_string(), name, master, tasks: 0 })
        })
    }

    fn find(&self, name: &str) -> Result<NodeId, AdministrationError> {
        let names = self.store.read(names);
        if names.contains_key(&NodeId::new(name)) {
            return Ok(NodeId::new(name));
        }
        let matching = names.iter().filter(|(_, node_name)| *node_name == name).map(|(id, _)| id);
        let mut candidates: Vec<&NodeId> = matching.collect();
        if candidates.is_empty() {
            let is_meant =
                |id: &&NodeId| self.store.read(|state| state.abbreviates(name, id.as_str()));
            candidates = names.keys().filter(is_meant).collect();
        }
        match candidates.as_slice() {
            [] => Err(AdministrationError::Unknown(name.into())),
            [node_id] => Ok((*node_id).clone()),
            several => Err(AdministrationError::Ambiguous {
                name: name.into(),
                candidates: several.iter().map(|id| id.to_string()).collect(),
            }),
        }
    }

    /// Transfers leadership to another voter, or to a learner if there is none, so that the new
    /// leader can remove this master.
    async fn transfer_leadership(&self) -> Result<(), AdministrationError> {
        let masters = self
            .store
            .read(|state| state.nodes.values().filter(|node| node.role != NodeRole::Agent).count());
        if masters < 2 {
            let last = ProposeError::Rejected(Rejection::LastMaster(self.node_id.clone()));
            return Err(last.into());
        }
        if self.membership.transfer_leadership(NEW_LEADER_TIMEOUT).await {
            return Ok(());
        }
        let heir = self.successor().await.ok_or(AdministrationError::NoSuccessor)?;
        tracing::warn!(%heir, "leader is being removed, making its successor the only voter");
        let result =
            self.membership.change(MembershipChange::SetVoters(BTreeSet::from([heir]))).await;
        result.map_err(|error| AdministrationError::Refused(error.to_string()))?;
        // This master remains the leader as a non-voter until it steps down.
        if self.membership.transfer_leadership(NEW_LEADER_TIMEOUT).await
            || self.wait_for_new_leader().await
        {
            return Ok(());
        }
        self.membership.resume_campaigning();
        let restore_vote = MembershipChange::SetVoters(BTreeSet::from([self.node_id.clone()]));
        if let Err(error) = self.membership.change(restore_vote).await {
            tracing::warn!(%error, "failed to restore this master as a voter after a failed leadership transfer");
        }
        Err(AdministrationError::NoLeader)
    }

    /// Returns the only voter, if there is exactly one. It is not this leader if the leader has
    /// given up its vote.
    fn only_voter(&self) -> Option<NodeId> {
        let members = self.membership.members();
        let mut voters = members.into_iter().filter(|m| m.raft_role == RaftRole::Voter);
        voters.next().filter(|_| voters.next().is_none()).map(|voter| voter.id)
    }

    /// Returns the most up-to-date learner that has a copy of the data key. Waits for the copy if
    /// necessary, because a new master receives it shortly after joining the Raft membership.
    async fn successor(&self) -> Option<NodeId> {
        let learners = || {
            let members = self.membership.members();
            let others = members.into_iter().filter(|m| m.id != self.node_id);
            let learners = others.filter(|m| m.raft_role == RaftRole::Learner);
            let mut candidates: Vec<_> = learners.filter_map(|m| Some((m.lag?, m.id))).collect();
            candidates.sort();
            candidates
        };
        let has_data_key =
            |(_, id): &(u64, NodeId)| self.store.read(|state| state.holds_data_key(id));
        let mut changes = self.store.watch();
        let wait = async {
            loop {
                changes.mark_unchanged();
                let learners = learners();
                let no_learners = learners.is_empty();
                let successor = learners.into_iter().find(has_data_key);
                if successor.is_some() || no_learners || changes.changed().await.is_err() {
                    return successor.map(|(_, id)| id);
                }
            }
        };
        tokio::time::timeout(NEW_LEADER_TIMEOUT, wait).await.ok().flatten()
    }

    /// Waits until another master becomes the leader.
    async fn wait_for_new_leader(&self) -> bool {
        let mut leadership = self.leadership.clone();
        let new_leader = leadership.wait_for(|current| {
            current.leader.as_ref().is_some_and(|leader| *leader != self.node_id)
        });
        matches!(tokio::time::timeout(NEW_LEADER_TIMEOUT, new_leader).await, Ok(Ok(_)))
    }
}

/// Returns every removable node with its most recently reported name. Agents are included because
/// the name at admission may be outdated, and because a restored cluster can have agents that it
/// never admitted.
fn names(state: &State) -> BTreeMap<NodeId, String> {
    let agents = state.agents.values();
    let agent_names = agents.map(|agent| (NodeId::new(agent.id.as_str()), agent.name.clone()));
    let admitted = state.nodes.values().map(|node| (node.id.clone(), node.name.clone()));
    admitted.chain(agent_names).collect()
}
