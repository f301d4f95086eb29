//! Ledger records and their encoding as keys and values.
//!
//! A key consists of a kind byte, the task ID, a zero byte, the sequence number (statuses only,
//! big-endian) and the part number (big-endian). A record that exceeds the maximum value size is
//! split into parts.

use super::{LedgerError, StopReason};
use bramble_core::model::{
    Assignment, ContainerStatus, ProbeReport, SizeReport, TaskId, TaskState, TaskStatus,
};
use bramble_protocol::codec;
use bramble_protocol::message::StatusKey;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Largest value in bytes. sled puts a leaf of more than about 128 KiB into a file it never
/// syncs, and a leaf holds up to 17 values.
pub(super) const VALUE_BYTES_MAX: usize = 4 * 1024;

const KIND_ASSIGNMENT: u8 = b'a';
const KIND_TASK_RECORD: u8 = b'f';
const KIND_STATUS: u8 = b's';
pub(super) const KEY_GENERATION: &[u8] = b"g";
const PART_BYTES: usize = 2;
const SEQUENCE_BYTES: usize = 4;

/// Per-task state that must survive an agent restart.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskRecord {
    /// Sequence number of the task's last status update. Numbers are never reused.
    pub sequence: u32,
    pub state: TaskState,
    pub healthy: Option<bool>,
    pub ip: Option<String>,
    /// CLOCK_BOOTTIME in milliseconds when the task started running. Valid only within `boot_id`.
    pub running_since_ms: Option<u64>,
    /// Id of the boot in which the task was started.
    pub boot_id: String,
    /// Why the agent stopped the task, if that is worth reporting.
    pub stop_reason: Option<StopReason>,
    /// Probe state as of the last report.
    #[serde(default)]
    pub probes: Option<ProbeReport>,
    /// For a pod, the last reported state of its containers.
    #[serde(default)]
    pub containers: Vec<ContainerStatus>,
    /// The last size that was applied to the task, or that failed to apply.
    #[serde(default)]
    pub size: Option<SizeReport>,
    /// Whether the task has run at least once, so that its image and files are on this node.
    #[serde(default)]
    pub ran: bool,
    /// Number of times that this agent has restarted the task locally.
    #[serde(default)]
    pub restarts: u32,
    /// The last reported exit, even if the task has been restarted since.
    #[serde(default)]
    #[serde(rename = "last_end")]
    pub last_exit: String,
    #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub image_digests: std::collections::BTreeMap<String, String>,
}

/// A single ledger mutation.
#[derive(Clone, Debug)]
pub enum Change {
    Generation(u64),
    PutAssignment(Arc<Assignment>),
    RemoveAssignment(TaskId),
    PutRecord(TaskId, TaskRecord),
    RemoveRecord(TaskId),
    PutStatus(TaskStatus),
    RemoveStatus(StatusKey),
}

/// The full contents of a ledger.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Contents {
    /// Generation of the stored assignment set, or 0 if there is none yet.
    pub generation: u64,
    pub assignments: BTreeMap<TaskId, Arc<Assignment>>,
    pub records: BTreeMap<TaskId, TaskRecord>,
    /// Statuses that are not acknowledged yet.
    pub statuses: BTreeMap<StatusKey, TaskStatus>,
}

/// An encoded change: a whole record, or the key prefix of a record to remove.
pub(super) enum EncodedChange {
    Put { prefix: Vec<u8>, parts: Vec<Vec<u8>> },
    Remove { prefix: Vec<u8> },
    Plain { key: &'static [u8], value: Vec<u8> },
}

pub(super) fn encode(change: &Change) -> Result<EncodedChange, LedgerError> {
    Ok(match change {
        Change::Generation(generation) => {
            EncodedChange::Plain { key: KEY_GENERATION, value: generation.to_be_bytes().to_vec() }
        }
        Change::PutAssignment(assignment) => {
            put(prefix(KIND_ASSIGNMENT, &assignment.task_id, None), assignment.as_ref())?
        }
        Change::RemoveAssignment(id) => {
            EncodedChange::Remove { prefix: prefix(KIND_ASSIGNMENT, id, None) }
        }
        Change::PutRecord(id, record) => put(prefix(KIND_TASK_RECORD, id, None), record)?,
        Change::RemoveRecord(id) => {
            EncodedChange::Remove { prefix: prefix(KIND_TASK_RECORD, id, None) }
        }
        Change::PutStatus(status) => {
            put(prefix(KIND_STATUS, &status.task_id, Some(status.sequence)), status)?
        }
        Change::RemoveStatus(key) => {
            EncodedChange::Remove { prefix: prefix(KIND_STATUS, &key.task_id, Some(key.sequence)) }
        }
    })
}

/// The key of one part of a record.
pub(super) fn part_key(prefix: &[u8], part: u16) -> Vec<u8> {
    let mut key = Vec::with_capacity(prefix.len() + PART_BYTES);
    key.extend_from_slice(prefix);
    key.extend_from_slice(&part.to_be_bytes());
    key
}

fn put<T: Serialize>(prefix: Vec<u8>, record: &T) -> Result<EncodedChange, LedgerError> {
    let bytes = codec::to_bytes(record).map_err(LedgerError::Encode)?;
    Ok(EncodedChange::Put {
        prefix,
        parts: bytes.chunks(VALUE_BYTES_MAX).map(<[u8]>::to_vec).collect(),
    })
}

fn prefix(kind: u8, id: &TaskId, sequence: Option<u32>) -> Vec<u8> {
    let mut key = Vec::with_capacity(id.as_str().len() + 2 + SEQUENCE_BYTES + PART_BYTES);
    key.push(kind);
    key.extend_from_slice(id.as_str().as_bytes());
    key.push(0);
    if let Some(sequence) = sequence {
        key.extend_from_slice(&sequence.to_be_bytes());
    }
    key
}

/// Builds [`Contents`] from keys in sorted order, in which a record's parts are adjacent.
#[derive(Default)]
pub(super) struct Reader {
    contents: Contents,
    open: Option<(Vec<u8>, Vec<u8>)>,
}

impl Reader {
    pub(super) fn take(&mut self, key: &[u8], value: &[u8]) -> Result<(), LedgerError> {
        if key == KEY_GENERATION {
            let bytes = value.try_into().map_err(|_| LedgerError::UnknownKey(key.len()))?;
            self.contents.generation = u64::from_be_bytes(bytes);
            return Ok(());
        }
        let split = key.len().checked_sub(PART_BYTES).ok_or(LedgerError::UnknownKey(key.len()))?;
        let prefix = &key[..split];
        match &mut self.open {
            Some((open_prefix, bytes)) if open_prefix == prefix => bytes.extend_from_slice(value),
            _ => {
                self.close()?;
                self.open = Some((prefix.to_vec(), value.to_vec()));
            }
        }
        Ok(())
    }

    pub(super) fn finish(mut self) -> Result<Contents, LedgerError> {
        self.close()?;
        Ok(self.contents)
    }

    fn close(&mut self) -> Result<(), LedgerError> {
        let Some((prefix, bytes)) = self.open.take() else {
            return Ok(());
        };
        match prefix.first() {
            Some(&KIND_ASSIGNMENT) => {
                let assignment: Assignment = decode(&bytes)?;
                let id = assignment.task_id.clone();
                self.contents.assignments.insert(id, Arc::new(assignment));
            }
            Some(&KIND_STATUS) => {
                let status: TaskStatus = decode(&bytes)?;
                let key = StatusKey { task_id: status.task_id.clone(), sequence: status.sequence };
                self.contents.statuses.insert(key, status);
            }
            Some(&KIND_TASK_RECORD) if prefix.len() >= 2 => {
                let id = std::str::from_utf8(&prefix[1..prefix.len() - 1])
                    .map_err(|_| LedgerError::UnknownKey(prefix.len()))?;
                self.contents.records.insert(TaskId::new(id), decode(&bytes)?);
            }
            _ => return Err(LedgerError::UnknownKey(prefix.len())),
        }
        Ok(())
    }
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, LedgerError> {
    codec::from_bytes(bytes).map_err(LedgerError::Decode)
}

#[cfg(test)]
bramble_golden::encodings!(ledger_task: TaskRecord);
