//! The messages with which a node passes key-value requests to a master, one pair per stream.

use bramble_core::command::{KeyError, KeyWrite};
use bramble_core::kv::KeyFilter;
use bramble_core::model::{KeyChange, KeyNode, NodeId, SpaceId, Time};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct KvRequest {
    pub space: SpaceId,
    /// The highest Raft index that the sender has seen. A follower first tries to catch up with it,
    /// so that clients read their own writes.
    pub seen: u64,
    pub query: KvQuery,
    /// A wait may also end without data, with the index up to which no change has matched.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub progress: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum KvQuery {
    Read {
        key: String,
        recursive: bool,
        quorum: bool,
    },
    Write(KeyWrite),
    /// Look for a change in the history. An index of 0 finds none.
    Replay(KeyFilter),
    /// Wait for a change.
    Wait(KeyFilter),
    /// Confirm that the cluster has a quorum.
    Health,
}

impl KvQuery {
    pub fn needs_leader(&self) -> bool {
        matches!(self, Self::Write(_) | Self::Read { quorum: true, .. } | Self::Health)
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum KvResponse {
    Done(Result<KvResult, KeyError>),
    /// This master cannot serve the request, and has not executed it.
    Redirect {
        leader: Option<NodeId>,
    },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct KvResult {
    pub data: KvData,
    /// The index of the key space.
    pub index: u64,
    pub raft_index: u64,
    pub term: u64,
    /// Cluster time, from which the remaining TTLs follow.
    pub now: Time,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum KvData {
    None,
    Node(KeyNode),
    Change(Arc<KeyChange>),
}
