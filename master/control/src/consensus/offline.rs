//! Offline operations on a stopped voter's directory: restoring it from a backup, and making it the
//! only voter after the other masters are lost.
//!
//! Both operations write a snapshot in which this node is the only voter, at a much higher index.
//! The jump is needed because agents reject assignments older than those they last received, which
//! may be newer than this state. At the next startup, openraft drops the log before that snapshot.
//! The snapshot file is written last and atomically, so the operation has no effect until the file
//! exists.

use super::ConsensusConfig;
use super::disk::{self, Disk};
use super::error::ConsensusError;
use super::lock::DirLock;
use super::log_store::LogStore;
use super::snapshot::{Contents, Snapshots};
use super::state_machine::StateMachine;
use super::stores::{self, LOG_DIR, SNAPSHOTS_DIR, Stores, io_error};
use super::types::{Peer, RaftId, StoredMembership, Vote, log_id, raft_id};
use super::watermark::Watermark;
use bramble_core::command::{self, Command};
use bramble_core::model::{AgentId, Node, NodeId, NodeRole, NodeTombstone, State, Time};
use bramble_core::state_machine;
use bramble_storage::WatermarkFile;
use openraft::storage::{RaftLogStorage, RaftStateMachine};
use openraft::{Membership, RaftLogReader};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

/// Minimum index jump, which exceeds the number of entries that a master ever writes.
const INDEX_JUMP_MIN: u64 = 1_000_000_000_000;
/// Log indexes per millisecond of wall-clock time. No log grows this fast, so a second restore of
/// the same backup starts beyond all entries written after the first restore.
const INDEXES_PER_MS: u64 = 1000;
/// Number of log entries applied per batch.
const APPLY_BATCH_SIZE: u64 = 64;

/// The cluster's state as of a log entry, as a backup has it.
pub struct StateSnapshot(pub(super) Contents);

impl StateSnapshot {
    /// Decodes the output of [`StateSnapshot::encode`].
    ///
    /// # Errors
    /// [`ConsensusError::Snapshot`] if the data is damaged or has a newer format.
    pub fn decode(bytes: &[u8]) -> Result<Self, ConsensusError> {
        Contents::decode(bytes).map(Self).map_err(ConsensusError::Snapshot)
    }

    /// # Errors
    /// The state cannot be encoded.
    pub fn encode(&self) -> Result<Vec<u8>, ConsensusError> {
        self.0.encode().map_err(ConsensusError::Snapshot)
    }

    /// Writes the snapshot without holding its encoding in memory.
    ///
    /// # Errors
    /// The writer fails.
    pub fn stream(&self, writer: &mut dyn std::io::Write) -> Result<(), ConsensusError> {
        self.0.write(writer).map_err(ConsensusError::Snapshot)
    }

    /// Converts the output of [`StateSnapshot::stream`] to that of [`StateSnapshot::encode`].
    ///
    /// # Errors
    /// The result cannot be encoded.
    pub fn from_streamed(bytes: Vec<u8>) -> Result<Vec<u8>, ConsensusError> {
        super::snapshot::envelop(bytes).map_err(ConsensusError::Snapshot)
    }

    pub fn state(&self) -> &State {
        &self.0.state
    }
}

/// The result of [`recover`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovery {
    /// Ids and names of the masters that were removed from the cluster.
    pub removed: Vec<(NodeId, String)>,
    /// Index of the last entry in this node's log.
    pub last_index: u64,
    /// Cluster time of the last change in this node's log.
    pub last_change: Time,
}

/// Returns whether the master's log was found to be damaged and the master has not been readmitted.
pub fn is_log_lost(config: &ConsensusConfig) -> bool {
    let path = config.watermark.as_deref().filter(|path| path.exists());
    let stored = path.and_then(|path| WatermarkFile::open::<Watermark>(path).ok()?.1);
    stored.is_some_and(|watermark| watermark.lost.is_some())
}

/// Initializes `config.dir` with the state in `snapshot` and `config.node` as the only voter.
/// `edit` must add the node to the state. Removes the other masters and returns them.
///
/// # Errors
/// [`ConsensusError::NotEmpty`] if the directory has a log that is not marked as lost, or a write
/// error.
pub async fn restore_snapshot(
    config: &ConsensusConfig,
    snapshot: StateSnapshot,
    clock: Time,
    edit: impl FnOnce(&mut State),
) -> Result<Vec<(NodeId, String)>, ConsensusError> {
    let (dir, node) = (&config.dir, &config.node);
    let id = raft_id(node)?;
    disk::create_dir(dir)
        .map_err(|source| ConsensusError::CreateDir { path: dir.to_path_buf(), source })?;
    let _lock = DirLock::acquire(dir)?;
    for path in [LOG_DIR, SNAPSHOTS_DIR].map(|name| dir.join(name)).iter().filter(|p| p.exists()) {
        if !is_log_lost(config) {
            return Err(ConsensusError::NotEmpty { dir: dir.to_path_buf() });
        }
        std::fs::remove_dir_all(path).map_err(io_error(path))?;
    }
    let disk = Disk::open(&dir.join(LOG_DIR), None).map_err(ConsensusError::OpenLog)?;
    let log = LogStore::new(Arc::new(disk));
    let (snapshots, _) =
        Snapshots::open(&dir.join("snapshots")).map_err(ConsensusError::OpenSnapshots)?;
    let Contents { last_applied, mut state, .. } = snapshot.0;
    edit(&mut state);
    let term = last_applied.map_or(0, |id| id.leader_id.term) + 1;
    let removed =
        write_single_voter_snapshot(log, &snapshots, state, (id, node), term, clock).await?;
    // Until this step the log still counts as lost, so an interrupted restore can be repeated.
    if let Some(path) = config.watermark.as_deref().filter(|path| path.exists()) {
        std::fs::remove_file(path).map_err(io_error(path))?;
    }
    Ok(removed)
}

/// Makes the voter in `config.dir` the only voter. Its entire log is retained, including entries
/// that may not have reached a quorum, because they may have been acknowledged.
///
/// # Errors
/// The directory contains no cluster state, the node was removed from the cluster, it is already
/// the only voter, it has no copy of the data key, or a read or write failed. Nothing is changed on
/// error.
pub async fn recover(config: &ConsensusConfig, clock: Time) -> Result<Recovery, ConsensusError> {
    let (dir, node) = (&config.dir, &config.node);
    let id = raft_id(node)?;
    if !dir.join("log").exists() {
        return Err(ConsensusError::Empty { dir: dir.clone() });
    }
    let _lock = DirLock::acquire(dir)?;
    let Stores { disk, snapshots, mut state_machine, .. } =
        stores::open(config, state_machine::apply)?;
    if disk.watermark().is_recovering() {
        return Err(ConsensusError::LogLost);
    }
    let mut log = LogStore::new(disk);
    apply_log(&mut log, &mut state_machine, u64::MAX).await.map_err(ConsensusError::Storage)?;
    let Contents { last_applied, membership, state } = state_machine.contents();
    let Some(last_applied) = last_applied.filter(|_| state.cluster.is_some()) else {
        return Err(ConsensusError::Empty { dir: dir.clone() });
    };
    let member = state.nodes.get(node).is_some_and(|node| node.role != NodeRole::Agent);
    if !member || !membership.nodes().any(|(member, _)| *member == id) {
        return Err(ConsensusError::NotAMaster(node.clone()));
    }
    if membership.nodes().count() == 1 {
        return Err(ConsensusError::AlreadyOnlyMaster);
    }
    if !state.holds_data_key(node) {
        return Err(ConsensusError::NoDataKey);
    }
    let vote = log.read_vote().await.map_err(ConsensusError::Storage)?;
    let voted_term = vote.map_or(0, |vote| vote.leader_id.term);
    let term = voted_term.max(last_applied.leader_id.term) + 1;
    let (last_index, last_change) = (last_applied.index, state.now);
    let removed =
        write_single_voter_snapshot(log, &snapshots, state, (id, node), term, clock).await?;
    Ok(Recovery { removed, last_index, last_change })
}

/// Returns the state that a stopped voter's snapshot and log give as of the entry `index`.
///
/// # Errors
/// The directory is in use or cannot be read.
pub async fn replay(config: &ConsensusConfig, index: u64) -> Result<StateSnapshot, ConsensusError> {
    let _lock = DirLock::acquire(&config.dir)?;
    let Stores { disk, mut state_machine, .. } = stores::open(config, state_machine::apply)?;
    let applied = apply_log(&mut LogStore::new(disk), &mut state_machine, index).await;
    applied.map_err(ConsensusError::Storage)?;
    Ok(StateSnapshot(state_machine.contents()))
}

/// Applies the entries after the snapshot, up to and including `until`.
async fn apply_log(
    log: &mut LogStore,
    state_machine: &mut StateMachine,
    until: u64,
) -> io::Result<()> {
    let last = log.get_log_state().await?.last_log_id.map_or(0, |id| id.index).min(until);
    let (applied, _) = state_machine.applied_state().await?;
    let mut next = applied.map_or(0, |id| id.index + 1);
    while next <= last {
        let entries =
            log.try_get_log_entries(next..(next + APPLY_BATCH_SIZE).min(last + 1)).await?;
        let Some(batch_end) = entries.last().map(|entry| entry.log_id.index) else { break };
        entries.into_iter().for_each(|entry| drop(state_machine.apply_entry(entry)));
        next = batch_end + 1;
    }
    Ok(())
}

/// Writes `state` as a snapshot in which this node is the only voter.
async fn write_single_voter_snapshot(
    mut log: LogStore,
    snapshots: &Snapshots,
    mut state: State,
    (id, node): (RaftId, &NodeId),
    term: u64,
    clock: Time,
) -> Result<Vec<(NodeId, String)>, ConsensusError> {
    let index = jump_index(state.applied_index, clock);
    let removed = remove_other_masters(&mut state, node, index);
    state.kv.skip_to(index);
    let log_id = log_id(term, id, index);
    let peers = BTreeMap::from([(id, Peer { id: node.clone() })]);
    let membership = Membership::from(peers);
    let contents = Contents {
        last_applied: Some(log_id),
        membership: StoredMembership::new(Some(log_id), membership),
        state,
    };
    let bytes = contents.encode().map_err(ConsensusError::WriteSnapshot)?;
    let vote = log.save_vote(&Vote::new(term, id)).await;
    vote.map_err(ConsensusError::Storage)?;
    snapshots.write(&contents.meta(), &bytes).map_err(ConsensusError::WriteSnapshot)?;
    Ok(removed)
}

/// Returns the index at which the log continues.
fn jump_index(applied: u64, clock: Time) -> u64 {
    applied.saturating_add(INDEX_JUMP_MIN).max(clock.0.saturating_mul(INDEXES_PER_MS))
}

/// Removes every master except `keep`. Tasks on the removed nodes become unreachable, and are
/// replaced according to their app's strategy.
fn remove_other_masters(state: &mut State, keep: &NodeId, index: u64) -> Vec<(NodeId, String)> {
    let is_other_master = |node: &Node| node.role != NodeRole::Agent && node.id != *keep;
    let removed: Vec<(NodeId, String)> = state
        .nodes
        .values()
        .filter(|node| is_other_master(node))
        .map(|node| (node.id.clone(), node.name.clone()))
        .collect();
    for (node, name) in &removed {
        state.nodes.remove(node);
        state.rotations.outdated.remove(node);
        state.distrust_keys();
        // The tombstone rejects the node's messages if it is powered on again.
        let record =
            NodeTombstone { name: name.clone(), master: true, restricted: false, at: state.now };
        state.removed.insert(node.clone(), record);
        let agent_id: AgentId = node.agent();
        let command = Command::SetReachable { agent_id, reachable: false };
        // The command is only rejected for a master-only node, which has no agent to mark.
        let _ = state_machine::apply(
            state,
            &command::Entry { index, now: state.now, command: command.into(), requester: None },
        );
    }
    state.removed.remove(keep);
    if let Some(data_key) = &mut state.data_key {
        data_key.copies.retain(|node, _| node == keep);
    }
    state.applied_index = index;
    removed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indexes_jump_past_all_that_agents_may_have_seen() {
        let year = |n: u64| Time(n * 365 * 24 * 3600 * 1000);
        let first = jump_index(500, year(56));
        assert_eq!(first, year(56).0 * INDEXES_PER_MS);
        // After the first restore the cluster ran for a day with a thousand entries per second.
        let observed = first + 24 * 3600 * 1000;
        let second = jump_index(500, year(56).plus_ms(24 * 3600 * 1000));
        assert!(second > observed);
        assert!(jump_index(observed, year(0)) > observed, "also with an unset clock");
        assert!(jump_index(u64::MAX - 1, year(56)) == u64::MAX);
    }
}
