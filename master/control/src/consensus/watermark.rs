//! Records what the log has acknowledged, and verifies the log against that record at startup.
//!
//! The record is synced after the log and before the acknowledgement, so an intact log is never
//! behind it. Before entries are truncated, the record is lowered first.

use super::log_store::{LogError, LogStore};
use super::record::{self, ENTRIES_END};
use super::types::{LogId, Vote};
use bramble_core::model::NodeId;
use bramble_storage::record_checksum;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use thiserror::Error;

/// The content of a master's watermark file.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Watermark {
    pub vote: Option<Vote>,
    pub last: Option<LogId>,
    pub purged: Option<LogId>,
    /// The sum of the checksums of all entries after `purged`.
    pub checksum: u64,
    /// Why the log was set aside. Set until the leader has removed this master from Raft.
    pub lost: Option<String>,
    /// The entry that removed this master from Raft. The master must not vote until it has this
    /// entry, because a candidate could count the vote towards a quorum of the old membership.
    pub floor: Option<LogId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uncompared: Option<Uncompared>,
}

/// A node's master and its agent learn of entries separately.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Witness {
    Master(NodeId),
    Agent(NodeId),
}

/// The learners that an only voter has not reached since it started, each with the end of the log at that start.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Uncompared {
    /// Under another membership, they may have received entries from another leader.
    pub membership: Option<LogId>,
    pub last_indexes: BTreeMap<Witness, u64>,
}

impl Watermark {
    /// Returns whether the master has lost votes or acknowledgements that other masters may still
    /// rely on.
    pub fn is_recovering(&self) -> bool {
        self.lost.is_some() || self.last < self.floor
    }
}

/// How a log differs from what it acknowledged.
#[derive(Debug, Error)]
pub enum Damage {
    #[error("it ends at entry {found}, but entry {acknowledged} was acknowledged")]
    Shorter { found: u64, acknowledged: u64 },
    #[error("entry {0} is missing")]
    Gap(u64),
    #[error("its entries differ from those that were acknowledged")]
    Changed,
    #[error("its last vote is missing")]
    VoteLost,
}

/// Returns the index after `id`.
pub(super) fn next_index(id: Option<LogId>) -> u64 {
    id.map_or(0, |id| id.index + 1)
}

/// Reads the whole log and returns its current watermark. `snapshot` is the last entry of the
/// newest snapshot.
///
/// A log that is ahead of `stored` is intact: the process stopped between the two syncs, or an
/// older release has used the log.
pub(super) fn verify(
    log: &LogStore,
    snapshot: Option<LogId>,
    stored: Watermark,
) -> Result<Watermark, LogError> {
    let (vote, last, purged) = (log.vote()?, log.last_log_id()?, log.purged()?);
    let index = |id: Option<LogId>| id.map_or(0, |id| id.index);
    if last < stored.last {
        return Err(Damage::Shorter { found: index(last), acknowledged: index(stored.last) }.into());
    }
    if vote < stored.vote {
        return Err(Damage::VoteLost.into());
    }
    let mut expected = next_index(purged.max(snapshot));
    let (mut checksum, mut acknowledged) = (0_u64, 0);
    for pair in log.disk().scan(&record::key(next_index(purged), 0), ENTRIES_END) {
        let (key, value) = pair?;
        let index = record::index_of(&key)?;
        if index > expected {
            return Err(Damage::Gap(expected).into());
        }
        expected = expected.max(index + 1);
        checksum = checksum.wrapping_add(record_checksum(&key, &value));
        if index < next_index(stored.last) {
            acknowledged = checksum;
        }
    }
    // By Raft's log matching property, logs that share an entry share all entries before it.
    let same_prefix = stored.last.map_or(Ok(false), |last| log.has_entry(last))?;
    if purged < stored.purged
        || (purged == stored.purged && same_prefix && acknowledged != stored.checksum)
    {
        return Err(Damage::Changed.into());
    }
    Ok(Watermark { vote, last, purged, checksum, ..stored })
}

#[cfg(test)]
bramble_golden::encodings!(log_watermark: Watermark);
