//! Nodes admitted to the cluster, and the data of the cluster itself.

use crate::model::{DataKey, NodeId, RetiredCa, Sealed, Time};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeRole {
    /// Master and agent.
    Full,
    Master,
    Agent,
}

/// A member of the cluster. Removing it revokes its membership, even if its certificate is still
/// valid.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    pub id: NodeId,
    pub name: String,
    pub role: NodeRole,
    /// Ed25519 public key, SPKI DER.
    pub public_key: Vec<u8>,
    pub admitted_at: Time,
}

/// The identity of the cluster, written at bootstrap.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cluster {
    /// UUID; also the Mesos framework id in compatible responses.
    pub id: String,
    /// Certificate of the cluster's CA, DER.
    pub ca_certificate: Vec<u8>,
    /// Lower-case hex SHA-256 of the join secret: the token itself is never stored here.
    pub join_secret_sha256: String,
    #[serde(rename = "founded_at")]
    pub created_at: Time,
    /// The CA's private key, encrypted with the data key, so that every master can admit nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "authority")]
    pub ca_key: Option<Sealed>,
    /// The join token, also encrypted, so that every master can show it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub join_token: Option<Sealed>,
    /// Certificates of previous CAs, oldest first. Nodes that were offline during a rotation still
    /// present certificates signed by these CAs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub previous: Vec<Vec<u8>>,
    /// The CA key and the data key must be replaced, on request or because a removed master knows them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rotation_due: bool,
}

/// A node that was removed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeTombstone {
    /// The node's last name before its removal.
    pub name: String,
    /// Whether it was a master.
    pub master: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restricted: bool,
    pub at: Time,
}

/// Number of previous CAs retained. A node that was offline for more rotations has to rejoin,
/// unless a master that it knows is left.
pub const PREVIOUS_CAS_MAX: u32 = 8;
/// Maximum number of removed nodes that are remembered. A node that has dropped off the list still
/// cannot connect, because it is not a member, but it gets a less specific error.
pub const REMOVED_MAX: u32 = 1024;

/// A join token as commands carry it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealedToken {
    /// The id of the data key that encrypts the token.
    pub key_id: String,
    pub token: Sealed,
}

/// The cluster's new keys. They are replaced in one command, because data encrypted with the data
/// key is readable only with that key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewKeys {
    /// Id of the data key that is replaced.
    pub replaces: String,
    pub data_key: DataKey,
    /// Every secret, re-encrypted, with the version from which it was read.
    pub secrets: BTreeMap<String, (u64, Sealed)>,
    /// DER.
    pub ca_certificate: Vec<u8>,
    #[serde(rename = "authority")]
    pub ca_key: Sealed,
    pub join_secret_sha256: String,
    pub join_token: Sealed,
    /// The number of requests before the keys were generated.
    #[serde(default)]
    pub requests: u64,
    /// Includes the CA that is replaced. Empty below `replay::KEY_ROTATION`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub retired_cas: Vec<RetiredCa>,
}
