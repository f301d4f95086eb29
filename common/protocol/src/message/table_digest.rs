//! Lets an agent that reconnects keep the parts of its service table that are still current.

use super::ServiceUpdate;
use crate::codec;
use bramble_core::model::AppId;
use bramble_core::services::ServiceTable;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

const PARTS: usize = u64::BITS as usize;
/// The part that has the cluster network. The apps are spread over the others.
const CLUSTER_PART: usize = PARTS - 1;

/// A truncated SHA-256 of each part of a service table. The nodes and the ACME challenge change with the leader, and
/// are in no part. Releases that encode a table differently get different digests, and so exchange the whole table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableDigest(Vec<u64>);

/// A set of parts of a service table, with one bit for each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TableParts(u64);

/// Nodes of different releases must agree on this function.
fn part_of(id: &AppId) -> usize {
    usize::from(Sha256::digest(id.as_str())[0]) % CLUSTER_PART
}

impl TableDigest {
    pub fn of(table: &ServiceTable) -> Option<Self> {
        let mut parts = vec![Sha256::new(); PARTS];
        for entry in &table.services {
            parts[part_of(entry.0)].update(codec::to_bytes(&entry).ok()?);
        }
        for entry in &table.members {
            parts[part_of(entry.0)].update(codec::to_bytes(&entry).ok()?);
        }
        parts[CLUSTER_PART].update(codec::to_bytes(&table.cluster).ok()?);
        let truncate = |part: Sha256| Some(u64::from_be_bytes(*part.finalize().first_chunk()?));
        parts.into_iter().map(truncate).collect::<Option<_>>().map(Self)
    }

    pub fn differing_parts(&self, other: &Self) -> TableParts {
        let differing = (0..PARTS).filter(|part| self.0.get(*part) != other.0.get(*part));
        TableParts(differing.map(|part| 1 << part).sum())
    }
}

impl TableParts {
    pub fn is_empty(&self) -> bool {
        self.0 == 0
    }

    fn contains(self, part: usize) -> bool {
        self.0 & (1 << part) != 0
    }

    pub(super) fn clear(self, table: &mut ServiceTable) {
        if self.is_empty() {
            return;
        }
        table.services.retain(|id, _| !self.contains(part_of(id)));
        table.members.retain(|id, _| !self.contains(part_of(id)));
        if self.contains(CLUSTER_PART) {
            table.cluster = <_>::default();
        }
    }

    /// Returns the updates that lead to `table` from any table that differs only in these parts.
    pub fn updates_to(self, table: &ServiceTable) -> Vec<ServiceUpdate> {
        let mut held = ServiceTable { nodes: <_>::default(), proof: None, ..table.clone() };
        self.clear(&mut held);
        let mut updates = ServiceUpdate::between(Some(&held), table);
        if updates.is_empty() {
            updates.push(ServiceUpdate::default());
        }
        (updates[0].clear, updates[0].nodes) = (self, Some(table.nodes.clone()));
        updates
    }
}
