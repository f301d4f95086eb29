//! The data of the key-value store, which follows the data model of etcd v2.

use super::{GroupId, Time};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::sync::Arc;

/// Identifies a set of keys that is isolated from all others.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SpaceId {
    /// Shared by all processes on nodes with the `host-kv` setting.
    Host,
    Network(String),
    /// A top-level group, or the root group.
    Group(GroupId),
}

impl SpaceId {
    /// Parses the format of [`fmt::Display`].
    pub fn parse(text: &str) -> Option<Self> {
        match text.split_once(':') {
            None if text == "host" => Some(Self::Host),
            Some(("network", name)) if !name.is_empty() => Some(Self::Network(name.into())),
            Some(("group", path)) if path.rfind('/') == Some(0) => {
                Some(Self::Group(GroupId::new(path)))
            }
            _ => None,
        }
    }
}

impl fmt::Display for SpaceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Host => f.write_str("host"),
            Self::Network(name) => write!(f, "network:{name}"),
            Self::Group(id) => write!(f, "group:{id}"),
        }
    }
}

/// Where an agent serves the key-value endpoint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum KvSupport {
    /// In the network namespaces of tasks.
    #[default]
    Tasks,
    /// Also on the host's loopback interface.
    Host,
}

/// All key spaces of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KvStore {
    /// Shared, so that a copy of the state does not copy the keys.
    pub spaces: BTreeMap<SpaceId, Arc<KeySpace>>,
    /// The index at which a new space starts: beyond that of any removed space. Clients
    /// therefore never see an index go back.
    pub first_index: u64,
    /// The time up to which a leader has counted the TTLs. Whether later time has passed is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub counted_until: Option<Time>,
}

impl KvStore {
    pub fn is_unused(&self) -> bool {
        self.spaces.is_empty() && self.first_index == 0
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeySpace {
    /// The number of the latest change.
    pub index: u64,
    /// Keys and directories by absolute path. The root directory has no record.
    pub keys: BTreeMap<Arc<str>, KeyRecord>,
    /// The total size of the paths and values in `keys`.
    pub bytes: u64,
    /// The keys that have a TTL, ordered by their deadline.
    pub deadlines: BTreeSet<(Time, Arc<str>)>,
    /// The latest changes, without gaps and oldest first.
    pub history: VecDeque<Arc<KeyChange>>,
    pub history_bytes: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRecord {
    /// `None` for a directory.
    pub value: Option<Arc<str>>,
    pub created: u64,
    pub modified: u64,
    pub ttl: Option<Ttl>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ttl {
    pub seconds: u32,
    pub deadline: Time,
}

/// A key or directory as a response shows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyNode {
    pub key: Arc<str>,
    /// `None` for a directory and for a key that was just deleted.
    pub value: Option<Arc<str>>,
    pub is_dir: bool,
    pub created: u64,
    pub modified: u64,
    pub deadline: Option<Time>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub children: Vec<KeyNode>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum KeyAction {
    Get,
    Set,
    Create,
    Update,
    CompareAndSwap,
    Delete,
    CompareAndDelete,
    Expire,
}

/// The effect of a write. Its index is `node.modified`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyChange {
    pub action: KeyAction,
    pub node: KeyNode,
    pub previous: Option<KeyNode>,
    /// Whether only the TTL was renewed, which watchers do not see.
    pub is_refresh: bool,
    /// The sorted fingerprints of the keys that were in a removed directory.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub removed: Vec<u64>,
}
