//! A volume as the replicated state stores it.
//!
//! The log holds a volume's owner and epoch, and whether each replica is in sync. It does not hold
//! the replication rounds.

use crate::model::item_state::with_item_state;
use crate::model::{
    AgentId, AppId, ItemEvent, ItemState, SnapshotId, State, StoredVolume, Time, VolumeId,
    VolumeRetention,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Maximum number of volumes at which users can still create named volumes.
pub const VOLUMES_MAX: u32 = 20_000;
/// Maximum length of a volume name in bytes. The name is part of a file name.
pub const VOLUME_NAME_BYTES_MAX: usize = 200;
/// Maximum number of copies of a volume, including the primary.
pub const COPIES_MAX: u32 = 5;
/// Minimum size of a replicated volume in bytes.
pub const REPLICATED_BYTES_MIN: u64 = 16 * 1024 * 1024;
/// The kernel cannot resize a btrfs file system to fewer bytes than this, so a loop file that grows
/// gets at least this size.
pub const GROWN_FILE_BYTES_MIN: u64 = 256 * 1024 * 1024;
/// The default time between replication rounds, in milliseconds.
pub const REPLICATION_INTERVAL_DEFAULT_MS: u64 = 5 * 60_000;
/// The default and the minimum delay of an automatic failover, in milliseconds.
pub const FAILOVER_AFTER_DEFAULT_MS: u64 = 2 * 60_000;
pub const FAILOVER_AFTER_MIN_MS: u64 = crate::lease::LEASE_MS + crate::lease::LEASE_MARGIN_MS;
/// The number of voters that automatic failover requires.
pub const FAILOVER_VOTERS_MIN: usize = 3;

with_item_state! {
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct VolumeRecord {
        /// Unique in the cluster.
        pub name: String,
        pub created_at: Time,
        /// The path of the app or group whose permissions apply to the volume.
        pub scope: String,
        pub labels: BTreeMap<String, String>,
        /// Set for a persistent volume of an app instance, which is released with its reservation.
        pub instance_of: Option<AppId>,
        /// The owner, which holds the primary copy. `None` until the volume is first used.
        pub node: Option<AgentId>,
        /// 0 if the user gave no size.
        pub size_bytes: u64,
        pub format: VolumeFormat,
        pub replication: Option<Replication>,
        /// Incremented whenever the owner changes. Replicas reject snapshots from other epochs.
        pub epoch: u64,
        /// The files image from which the owner populates the new volume.
        pub seed: Option<String>,
        /// The other nodes that hold data of the volume.
        pub replicas: BTreeMap<AgentId, Replica>,
        pub operation: Option<VolumeOperation>,
        /// The failure of the last operation.
        pub failure: Option<OperationFailure>,
        /// The operation ID of the last move that succeeded.
        #[serde(default)]
        pub last_move: Option<u64>,
        /// When the last scheduled backup with this volume began.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub backed_up_at: Option<Time>,
        /// Set once the volume's instance has been removed. Unless it is named, the volume then expires.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub retention: Option<VolumeRetention>,
        /// The local files of a project that the volume gets before its next task starts.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub pending_files: Option<PendingFiles>,
        /// Whether the size is only a minimum, because the user has given none.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        pub grows: bool,
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingFiles {
    /// The files image that has the new list, and at least the files that have changed.
    pub image: String,
    /// Identifies that list. A volume that has it needs no update.
    pub list_id: String,
    pub on_conflict: OnConflict,
    pub since: Time,
}

/// The treatment of a file to update that the app has written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OnConflict {
    Replace,
    /// Renames the app's file. The plan found no conflict, so the app has written it since.
    SetAside,
    Keep,
}

/// How a node stores a volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeFormat {
    #[default]
    Directory,
    /// A btrfs file system in a loop file.
    Btrfs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replication {
    /// Includes the primary.
    pub copies: u32,
    pub interval_ms: u64,
    /// The delay of an automatic failover; `None` for manual failover.
    pub failover_after_ms: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replica {
    pub state: ReplicaState,
    /// The log index at which the replica was added. The owner's knowledge of the replica's
    /// snapshots is valid only while this stays the same.
    pub added: u64,
    /// The last snapshot of an owner that started while the replica was absent. If the replica has a later one of
    /// that epoch, the owner's disk went back in time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uncompared: Option<SnapshotId>,
}

impl Replica {
    pub fn new(state: ReplicaState, added: u64) -> Self {
        Self { state, added, uncompared: None }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicaState {
    /// The first copy is not complete.
    Seeding,
    InSync,
    /// The copy is complete, but replication rounds have stopped reaching it.
    Stale,
    /// The node receives no more snapshots. It deletes its data, except for snapshots that only a
    /// user may remove.
    Former,
}

/// A change that needs the volume's tasks to stop. Volumes that move together share one operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeOperation {
    /// The log index at which the operation began.
    pub id: u64,
    pub kind: OperationKind,
    /// False while the owner prepares the operation and tasks keep running.
    pub stops_tasks: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperationKind {
    Move {
        to: AgentId,
    },
    /// Replaces the data with a snapshot on the owner.
    Rollback {
        snapshot: SnapshotId,
    },
    /// Copies a directory into a btrfs file system.
    Convert,
    /// Fences an owner that is reachable but failing. Only the leader takes part. Until the tasks are
    /// being stopped, the owner gets no lease.
    Failover,
    /// Keeps the tasks stopped while a backup copies the data. Only the leader takes part.
    Pause,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperationFailure {
    pub operation: u64,
    pub at: Time,
    pub message: String,
    /// Whether replication was requested and could not be enabled.
    pub concerns_replication: bool,
}

/// An agent's storage capabilities.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StorageSupport {
    /// Why the node cannot hold replicated volumes; `None` if it can.
    pub btrfs_missing: Option<String>,
}

impl VolumeId {
    /// Builds the id of a named volume. Time and log index make it unique, even after a restore.
    pub fn named(name: &str, now: Time, index: u64) -> Self {
        Self::new(format!("volume#{name}#{:x}-{index:x}", now.0))
    }

    /// Returns a range that contains all ids that [`Self::named`] builds for a name.
    pub(crate) fn range_named(name: &str) -> std::ops::Range<Self> {
        // `$` follows `#` in ASCII.
        Self::new(format!("volume#{name}#"))..Self::new(format!("volume#{name}$"))
    }

    /// Returns the name with which a named volume was created.
    pub fn original_name(&self) -> Option<&str> {
        let (name, unique) = self.as_str().strip_prefix("volume#")?.split_once('#')?;
        // A persistent volume of the app `/volume` ends with a UUID instead.
        (unique.split('-').count() == 2).then_some(name)
    }
}

impl OperationKind {
    pub fn is_failover(&self) -> bool {
        *self == OperationKind::Failover
    }

    /// Whether the owner's agent has work to do.
    pub fn involves_agent(&self) -> bool {
        !matches!(self, OperationKind::Failover | OperationKind::Pause)
    }

    pub fn name(&self) -> &'static str {
        match self {
            OperationKind::Move { .. } => "move",
            OperationKind::Rollback { .. } => "rollback",
            OperationKind::Convert => "conversion",
            OperationKind::Failover => "failover",
            OperationKind::Pause => "backup",
        }
    }
}

impl ReplicaState {
    /// Whether a failover can start from the replica.
    pub fn is_complete(self) -> bool {
        matches!(self, ReplicaState::InSync | ReplicaState::Stale)
    }
}

/// Returns the size of the loop file of a replicated volume. The second half holds the snapshots.
pub fn loop_file_bytes(size_bytes: u64) -> u64 {
    size_bytes.max(REPLICATED_BYTES_MIN).saturating_mul(2)
}

/// Returns the size with which a replicated volume starts if it has none.
pub fn starting_size(used_bytes: u64) -> u64 {
    (used_bytes + used_bytes / 4).max(1).next_multiple_of(GROWN_FILE_BYTES_MIN)
}

impl VolumeRecord {
    /// Returns the files images that the volume has yet to get its files from.
    pub fn awaited_images(&self) -> impl Iterator<Item = &String> {
        self.pending_files.iter().map(|files| &files.image).chain(&self.seed)
    }
    /// Returns a plain volume that has no node yet.
    pub fn new(name: String, scope: String, created_at: Time) -> Self {
        Self {
            name,
            created_at,
            scope,
            labels: BTreeMap::new(),
            instance_of: None,
            node: None,
            size_bytes: 0,
            format: VolumeFormat::Directory,
            replication: None,
            epoch: 1,
            state: ItemState::New,
            seed: None,
            replicas: BTreeMap::new(),
            operation: None,
            failure: None,
            last_move: None,

            backed_up_at: None,
            retention: None,
            pending_files: None,
            grows: false,
        }
    }

    /// The disk space that one copy reserves.
    pub fn reserved_bytes(&self) -> u64 {
        if self.needs_btrfs() { loop_file_bytes(self.size_bytes) } else { self.size_bytes }
    }

    pub fn needs_btrfs(&self) -> bool {
        self.format == VolumeFormat::Btrfs || self.replication.is_some()
    }

    /// The destination of the move in progress.
    pub fn moving_to(&self) -> Option<&AgentId> {
        match &self.operation.as_ref()?.kind {
            OperationKind::Move { to } => Some(to),
            _ => None,
        }
    }

    pub fn replica_state(&self, agent_id: &AgentId) -> Option<ReplicaState> {
        self.replicas.get(agent_id).map(|replica| replica.state)
    }

    /// The replicas that receive snapshots.
    pub fn active_replicas(&self) -> impl Iterator<Item = (&AgentId, &Replica)> {
        self.replicas.iter().filter(|(_, replica)| replica.state != ReplicaState::Former)
    }

    /// The number of replicas that the volume should have besides the primary. A copy from before a
    /// restore would be empty, and a failover could use it.
    pub fn desired_replicas(&self) -> usize {
        let replication = self.replication.filter(|_| !self.state.awaits_restore());
        replication.map_or(0, |replication| replication.copies.saturating_sub(1) as usize)
    }

    /// Every node that holds data of the volume or is about to, starting with the owner.
    pub fn holders(&self) -> impl Iterator<Item = &AgentId> {
        let incoming = self.moving_to().filter(|to| !self.replicas.contains_key(to));
        self.node.iter().chain(self.replicas.keys()).chain(incoming)
    }

    /// Makes data that was found on a node the primary copy.
    pub(crate) fn take_over(&mut self, agent_id: &AgentId, data: &StoredVolume) {
        (self.node, self.seed) = (Some(agent_id.clone()), None);
        self.state.apply(ItemEvent::Provision);
        self.epoch = self.epoch.max(data.epoch.saturating_add(1));
        self.format = data.format;
        self.size_bytes = self.size_bytes.max(data.file_bytes / 2);
    }

    /// Forgets the data and keeps the settings.
    pub(crate) fn reset(&mut self) {
        (self.node, self.operation, self.failure) = (None, None, None);
        self.replicas.clear();
        self.state.apply(ItemEvent::Detach);
        self.retention = None;
        if self.replication.is_some() {
            self.format = VolumeFormat::Btrfs;
        }
    }

    pub(crate) fn record_failure(&mut self, operation: u64, at: Time, message: &str) {
        let (message, concerns_replication) = (message.into(), false);
        self.failure = Some(OperationFailure { operation, at, message, concerns_replication });
    }

    /// Marks the recorded failure as the reason why the volume is not replicated.
    pub(crate) fn abandon_replication(&mut self) {
        self.replication = None;
        self.failure.iter_mut().for_each(|failure| failure.concerns_replication = true);
    }

    pub fn failover_after_ms(&self) -> Option<u64> {
        self.replication.filter(|replication| replication.copies > 1)?.failover_after_ms
    }
}

/// Returns why `name` is not a valid volume name. The rule is Docker's.
pub fn volume_name_error(name: &str) -> Option<String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-');
    let is_valid = name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(is_allowed)
        && name.len() <= VOLUME_NAME_BYTES_MAX;
    (!is_valid).then(|| {
        format!(
            "a volume name has at most {VOLUME_NAME_BYTES_MAX} letters, digits, '_', '.' and '-', \
             and starts with a letter or digit"
        )
    })
}

impl State {
    pub fn volume_named(&self, name: &str) -> Option<(&VolumeId, &VolumeRecord)> {
        self.volumes.named(name)
    }

    /// Looks a volume up by name or by id.
    pub fn find_volume(&self, text: &str) -> Option<(&VolumeId, &VolumeRecord)> {
        self.volumes.get_key_value(&VolumeId::new(text)).or_else(|| self.volume_named(text))
    }

    /// Returns an agent's name, also after its removal, or else its id.
    pub fn agent_name(&self, agent_id: &AgentId) -> String {
        let removed =
            || self.removed.iter().find(|(id, _)| id.agent() == *agent_id).map(|(_, it)| &it.name);
        let name = self.agents.get(agent_id).map(|agent| &agent.name).or_else(removed);
        name.map_or_else(|| agent_id.to_string(), String::clone)
    }

    /// Whether an agent may extend the leases of its tasks.
    pub fn grants_lease(&self, agent_id: &AgentId) -> bool {
        let is_fenced = |(_, volume): (_, &VolumeRecord)| {
            let operation = volume.operation.as_ref().filter(|operation| !operation.stops_tasks);
            operation.is_some_and(|operation| operation.kind.is_failover())
                && volume.node.as_ref() == Some(agent_id)
        };
        !self.unreachable_since.contains_key(agent_id) && !self.volumes.managed().any(is_fenced)
    }

    pub fn is_reachable(&self, agent_id: &AgentId) -> bool {
        self.agents.get(agent_id).is_some_and(|agent| agent.reachable)
    }
}
