//! The leader's volume assignments and the agents' volume reports. Neither is stored in the log.

use crate::level::Gate;
use crate::model::{
    AgentId, OperationKind, ReplicaState, Snapshot, SnapshotId, State, VolumeFormat, VolumeId,
    VolumeRecord,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The desired state of a volume on one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeAssignment {
    pub epoch: u64,
    pub format: VolumeFormat,
    pub size_bytes: u64,
    pub role: VolumeRole,
    /// The operation ID of the last move that succeeded. Only its source may delete its live data.
    #[serde(default)]
    pub last_move: Option<u64>,
    /// The move that makes this node's copy the primary once the node has verified it.
    #[serde(default)]
    pub verify: Option<u64>,
    /// [`crate::model::Replica::uncompared`], once that owner no longer contacts this node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uncompared: Option<SnapshotId>,
    /// Whether the other node can hash its copy: the destination of the owner's move, or else the owner.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub peer_hashes: bool,
    /// [`crate::model::VolumeRecord::grows`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub grows: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeRole {
    Primary(Primary),
    /// The node accepts data from `owner`.
    Replica {
        owner: AgentId,
    },
    /// The node stops using the volume. With `discard`, the data is safe elsewhere.
    Former {
        discard: bool,
    },
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Primary {
    pub provisioned: bool,
    /// Whether missing data may be replaced with an empty volume, into which a backup is imported.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replaces_missing: bool,
    pub seed: Option<String>,
    pub interval_ms: Option<u64>,
    /// The nodes that receive snapshots, each with [`crate::model::Replica::added`].
    pub replicas: BTreeMap<AgentId, u64>,
    pub operation: Option<AssignedOperation>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignedOperation {
    pub id: u64,
    pub kind: OperationKind,
    /// All tasks that used the volume have exited, and none will start.
    pub exclusive: bool,
}

/// The observed state of a volume on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeReport {
    /// The epoch of the assignment that the node has applied; 0 if it has applied none.
    pub applied_epoch: u64,
    /// `None` if the node has no data of the volume.
    pub data: Option<StoredVolume>,
    pub snapshots: Vec<Snapshot>,
    /// Only from the owner.
    pub replicas: BTreeMap<AgentId, ReplicaReport>,
    pub operation: Option<OperationReport>,
    /// Why the node cannot fulfil its role.
    pub error: Option<String>,
    /// Always true, like `verifies`. A leader of the previous release reads both.
    #[serde(default)]
    pub grows_on_request: bool,
    #[serde(default)]
    pub fault: Option<VolumeFault>,
    #[serde(default)]
    pub verifies: bool,
    /// The last move for which the node has read its whole copy. `fault` has the result.
    #[serde(default)]
    pub verified: Option<u64>,
    /// Whether a replica has a snapshot of this epoch that the owner does not remember taking. For a replica, the
    /// leader sets this if the node lacks a snapshot that it reported in an earlier session.
    #[serde(default)]
    pub is_reverted: bool,
    /// Whether the live data has subvolumes, which snapshots leave out.
    #[serde(default)]
    pub has_subvolumes: bool,
    /// Whether the node was the source of a move, and keeps the original until the copy is proven equal.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_unproven_move: bool,
}

/// Why a node's copy cannot be trusted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeFault {
    /// Some data cannot be read, or does not match its checksum or the owner's data.
    Corrupt,
    /// The copy cannot be set up, or its file system has become read-only after an error.
    Unusable,
}

/// A volume's data on a node's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredVolume {
    pub format: VolumeFormat,
    /// The last epoch that was recorded with the data.
    pub epoch: u64,
    /// Whether the data was the primary copy in that epoch.
    pub primary: bool,
    /// The size of the loop file, without padding and headroom; 0 for a directory.
    pub file_bytes: u64,
}

/// The owner's view of a replica.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaReport {
    /// `None` until the owner has delivered a snapshot or the replica has become stale.
    pub in_sync: Option<bool>,
    /// Whether the replica has the owner's newest snapshot.
    pub has_newest: bool,
    /// The bytes sent to the replica since the owner's process started.
    pub sent_bytes: u64,
    /// Why the last transfer failed.
    pub error: Option<String>,
    /// The [`crate::model::Replica::added`] to which this refers.
    #[serde(default)]
    pub added: Option<u64>,
    /// The owner's last snapshot at its startup, until it has seen that the replica has no later one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uncompared: Option<SnapshotId>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperationReport {
    pub id: u64,
    pub stage: OperationStage,
    pub copied_bytes: u64,
    /// An estimate; 0 if unknown.
    pub total_bytes: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperationStage {
    Preparing,
    /// The tasks may stop now.
    Prepared,
    /// The result is durable.
    Done,
    Failed(String),
}

/// The latest reports of the connected agents.
pub type VolumeReports = BTreeMap<AgentId, BTreeMap<VolumeId, VolumeReport>>;

impl State {
    /// Returns the desired state of a volume on an agent, or `None` if the agent has no role for it.
    pub fn volume_assignment(&self, id: &VolumeId, agent_id: &AgentId) -> Option<VolumeAssignment> {
        let volume = self.volumes.get(id)?;
        let role = self.volume_role(id, volume, agent_id)?;
        let VolumeRecord { epoch, format, size_bytes, last_move, .. } = *volume;
        let takes_over = format == VolumeFormat::Btrfs && volume.moving_to() == Some(agent_id);
        let verify = volume.operation.as_ref().filter(|_| takes_over).map(|operation| operation.id);
        let is_retired = matches!(role, VolumeRole::Former { .. });
        let uncompared = volume
            .replicas
            .get(agent_id)
            .and_then(|replica| replica.uncompared)
            .filter(|last| is_retired || last.epoch < epoch);
        let peer = match role {
            VolumeRole::Primary(_) => volume.moving_to(),
            _ => volume.node.as_ref(),
        };
        let peer_hashes = peer.is_some_and(|peer| self.agent_supports(peer, Gate::ComparedCopies));
        Some(VolumeAssignment {
            grows: volume.grows,
            epoch,
            format,
            size_bytes,
            role,
            last_move,
            verify,
            uncompared,
            peer_hashes,
        })
    }

    fn volume_role(
        &self,
        id: &VolumeId,
        volume: &VolumeRecord,
        agent_id: &AgentId,
    ) -> Option<VolumeRole> {
        if volume.node.as_ref() == Some(agent_id) {
            return Some(VolumeRole::Primary(self.primary(id, volume)));
        }
        let is_destination = volume.moving_to() == Some(agent_id);
        let state = volume.replica_state(agent_id);
        match (&volume.node, state) {
            (_, None) if !is_destination => None,
            (Some(owner), _) if is_destination || state != Some(ReplicaState::Former) => {
                Some(VolumeRole::Replica { owner: owner.clone() })
            }
            (owner, _) => {
                let in_sync = volume
                    .replicas
                    .values()
                    .filter(|replica| replica.state == ReplicaState::InSync);
                let discard = owner.as_ref().is_some_and(|owner| self.is_reachable(owner))
                    && in_sync.count() >= volume.desired_replicas();
                Some(VolumeRole::Former { discard })
            }
        }
    }

    fn primary(&self, id: &VolumeId, volume: &VolumeRecord) -> Primary {
        let operation =
            volume.operation.as_ref().filter(|operation| operation.kind.involves_agent());
        let operation = operation.map(|operation| AssignedOperation {
            id: operation.id,
            kind: operation.kind.clone(),
            exclusive: operation.stops_tasks && self.tasks_mounting(id).next().is_none(),
        });
        Primary {
            provisioned: volume.state.is_provisioned(),
            replaces_missing: volume.state.awaits_restore() && !volume.state.is_provisioned(),
            seed: volume.seed.clone(),
            interval_ms: volume.replication.map(|replication| replication.interval_ms),
            replicas: volume
                .active_replicas()
                .map(|(id, replica)| (id.clone(), replica.added))
                .collect(),
            operation,
        }
    }
}
