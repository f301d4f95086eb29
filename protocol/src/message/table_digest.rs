//! Lets an agent that reconnects keep its service table.

use crate::codec;
use bramble_core::services::ServiceTable;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// The SHA-256 of the parts of a service table that do not change with the leader. Releases that
/// encode a table differently get different digests, and so exchange the whole table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableDigest([u8; 32]);

impl TableDigest {
    pub fn of(table: &ServiceTable) -> Option<Self> {
        let bytes = codec::to_bytes(&Self::covered(table)).ok()?;
        Some(Self(Sha256::digest(bytes).into()))
    }

    /// Returns the table without the parts that the digest leaves out.
    pub fn covered(table: &ServiceTable) -> ServiceTable {
        ServiceTable { nodes: <_>::default(), proof: None, ..table.clone() }
    }
}
