//! Volume snapshots: their names and how long they are retained. Snapshots are not in the state;
//! each node reports the ones that it holds.

use crate::model::Time;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;

/// The number of newest scheduled snapshots that are retained.
const RECENT_COUNT: usize = 3;
/// Of older scheduled snapshots, the oldest of each period is retained: the period in milliseconds,
/// and the number of periods.
const PERIODS: [(u64, usize); 2] = [(3_600_000, 6), (86_400_000, 3)];

/// Orders the snapshots of a volume without relying on clocks. Written `EPOCH.SEQUENCE`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SnapshotId {
    pub epoch: u64,
    pub sequence: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Snapshot {
    pub id: SnapshotId,
    /// On the clock of the node that took it.
    pub taken_at: Time,
    pub kind: SnapshotKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SnapshotKind {
    /// Taken for replication. Only this kind is sent to replicas and expires.
    Scheduled,
    /// Requested by a user.
    Manual,
    /// The data that a rollback or an import replaced.
    Replaced,
    /// The data of an owner from which the volume failed over.
    Diverged,
    /// An uploaded archive, until it replaces the volume's data.
    Imported,
}

impl SnapshotKind {
    const ALL: [Self; 5] =
        [Self::Scheduled, Self::Manual, Self::Replaced, Self::Diverged, Self::Imported];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Scheduled => "scheduled",
            Self::Manual => "manual",
            Self::Replaced => "replaced",
            Self::Diverged => "diverged",
            Self::Imported => "imported",
        }
    }
}

impl SnapshotId {
    /// The sequence number of data that a reverted owner has lost. That owner may have reused any other, and a
    /// promotion does not start from the lowest.
    pub const FORGOTTEN: u64 = 0;

    pub fn parse(text: &str) -> Option<Self> {
        let (epoch, sequence) = text.split_once('.')?;
        Some(Self { epoch: epoch.parse().ok()?, sequence: sequence.parse().ok()? })
    }
}

impl fmt::Display for SnapshotId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.epoch, self.sequence)
    }
}

impl Snapshot {
    /// The name on disk: `EPOCH.SEQUENCE-TIME-KIND`.
    pub fn file_name(&self) -> String {
        format!("{}-{}-{}", self.id, self.taken_at.0, self.kind.as_str())
    }

    pub fn from_file_name(name: &str) -> Option<Self> {
        let mut parts = name.splitn(3, '-');
        let (id, taken_at) = (SnapshotId::parse(parts.next()?)?, Time(parts.next()?.parse().ok()?));
        let kind = parts.next()?;
        let kind = SnapshotKind::ALL.into_iter().find(|known| known.as_str() == kind)?;
        Some(Self { id, taken_at, kind })
    }

    pub fn is_scheduled(&self) -> bool {
        self.kind == SnapshotKind::Scheduled
    }
}

/// Returns the node's newest state of the volume apart from live data. A promotion starts from it.
pub fn newest_copy(snapshots: &[Snapshot]) -> Option<Snapshot> {
    let is_copy =
        |snapshot: &Snapshot| snapshot.is_scheduled() || snapshot.kind == SnapshotKind::Diverged;
    snapshots.iter().copied().filter(is_copy).max()
}

/// Returns the newest snapshot of a replication round.
pub fn newest_scheduled(snapshots: &[Snapshot]) -> Option<Snapshot> {
    snapshots.iter().copied().filter(Snapshot::is_scheduled).max()
}

/// Returns the scheduled snapshots that have expired, oldest first. Only periods that have a
/// snapshot count, so an idle volume keeps its history.
pub fn expired_snapshots(snapshots: &[Snapshot]) -> Vec<Snapshot> {
    let mut all: Vec<Snapshot> = snapshots.iter().copied().filter(Snapshot::is_scheduled).collect();
    all.sort_unstable();
    let mut retained: BTreeSet<Snapshot> = all.iter().rev().take(RECENT_COUNT).copied().collect();
    for (period_ms, count) in PERIODS {
        let mut oldest = all.clone();
        oldest.dedup_by_key(|snapshot| snapshot.taken_at.0 / period_ms);
        retained.extend(oldest.into_iter().rev().take(count));
    }
    all.retain(|snapshot| !retained.contains(snapshot));
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at_minute(minute: u64, kind: SnapshotKind) -> Snapshot {
        let id = SnapshotId { epoch: 1, sequence: minute };
        Snapshot { id, taken_at: Time(minute * 60_000), kind }
    }

    #[test]
    fn file_names_round_trip() {
        for kind in SnapshotKind::ALL {
            let snapshot = at_minute(7, kind);
            assert_eq!(Snapshot::from_file_name(&snapshot.file_name()), Some(snapshot));
        }
        assert_eq!(Snapshot::from_file_name("live"), None);
    }

    #[test]
    fn a_week_of_rounds_leaves_recent_hourly_and_daily_snapshots() {
        let mut snapshots = vec![at_minute(1, SnapshotKind::Diverged)];
        let week = 7 * 24 * 60;
        for minute in (5..week).step_by(5) {
            snapshots.push(at_minute(minute, SnapshotKind::Scheduled));
            let expired = expired_snapshots(&snapshots);
            snapshots.retain(|snapshot| !expired.contains(snapshot));
        }
        let ages: Vec<u64> = snapshots.iter().map(|snapshot| week - snapshot.id.sequence).collect();
        assert_eq!(ages, [week - 1, 4320, 2880, 1440, 360, 300, 240, 180, 120, 60, 15, 10, 5]);
    }
}
