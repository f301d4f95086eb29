//! openraft's type configuration, the payload of a log entry and its result.
//!
//! Nothing here depends on storage or the network. These types are stored on disk and exchanged
//! between versions, so only add to them and keep the golden file tests passing.

use super::error::ConsensusError;
use bramble_core::command::{Command, Rejection, Requester};
use bramble_core::event::Event;
use bramble_core::model::{NodeId, Time};
use openraft::type_config::alias;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;

/// openraft's small, copyable node id: the first 8 bytes of the node's key hash.
///
/// A 64-bit hash does not collide by chance among the few masters of a cluster. Peers are
/// authenticated by their full id, which is stored in [`Peer`].
pub type RaftId = u64;

/// The number of hex digits of a node id that are used for its [`RaftId`].
const RAFT_ID_HEX_DIGITS: usize = 16;

openraft::declare_raft_types!(
    /// bramble's openraft type configuration.
    pub TypeConfig:
        D = Batch,
        R = Outcomes,
        NodeId = RaftId,
        Node = Peer,
);

pub(super) type Raft = openraft::Raft<TypeConfig, super::state_machine::StateMachine>;
pub(super) type LogId = alias::LogIdOf<TypeConfig>;
pub(super) type Entry = alias::EntryOf<TypeConfig>;
pub(super) type Payload = alias::EntryPayloadOf<TypeConfig>;
pub(super) type Vote = alias::VoteOf<TypeConfig>;
pub(super) type StoredMembership = alias::StoredMembershipOf<TypeConfig>;
pub(super) type SnapshotMeta = alias::SnapshotMetaOf<TypeConfig>;
pub(super) type Snapshot = alias::SnapshotOf<TypeConfig, std::fs::File>;
pub(super) type Metrics = openraft::RaftMetrics<TypeConfig>;

/// Returns the id of the entry that the leader `node` wrote in `term`.
pub(super) fn log_id(term: u64, node: RaftId, index: u64) -> LogId {
    LogId::new(alias::CommittedLeaderIdOf::<TypeConfig> { term, node_id: node }, index)
}

/// A member as stored in the Raft membership. It is identified by its key, never by an address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    pub id: NodeId,
}

/// openraft requires a default; no member is ever stored with it.
impl Default for Peer {
    fn default() -> Self {
        Self { id: NodeId::new("") }
    }
}

/// A proposed command with the leader's timestamp.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    pub now: Time,
    /// Shared with the readers of the log.
    pub command: Arc<Command>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requester: Option<Arc<Requester>>,
}

/// A log entry: the commands that were queued while the previous entry was being written.
///
/// Commands that share an entry also share its fsync, and are applied to the store together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Batch(pub Vec<Proposal>);

/// openraft logs entries, whose commands may hold secrets.
impl fmt::Display for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} commands", self.0.len())
    }
}

/// The result of each command of a [`Batch`], in the same order; empty for entries without
/// commands.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Outcomes(pub Vec<Result<Vec<Event>, Rejection>>);

/// Derives a node's Raft id.
///
/// # Errors
/// [`ConsensusError::NodeIdMalformed`] if `node` is not a hex-encoded hash.
pub fn raft_id(node: &NodeId) -> Result<RaftId, ConsensusError> {
    let malformed = || ConsensusError::NodeIdMalformed(node.clone());
    let digits = node.as_str().get(..RAFT_ID_HEX_DIGITS).ok_or_else(malformed)?;
    // `from_str_radix` alone would accept a sign.
    if !digits.bytes().all(|b| b.is_ascii_hexdigit()) {
        return Err(malformed());
    }
    RaftId::from_str_radix(digits, 16).map_err(|_| malformed())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn raft_ids_come_from_the_first_eight_bytes() {
        let cases = [
            ("00000000000000ff".to_string() + &"a".repeat(48), Some(255)),
            ("f".repeat(64), Some(u64::MAX)),
            ("abc".to_string(), None),
            ("+".to_string() + &"0".repeat(63), None),
            ("é".repeat(32), None),
            (String::new(), None),
        ];
        for (text, expected) in cases {
            assert_eq!(raft_id(&NodeId::new(text.clone())).ok(), expected, "{text}");
        }
    }
}
