//! The record of key rotations.

use crate::model::{NodeId, Sealed, State};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rotations {
    /// Counts the reasons to rotate. Keys that were generated before the last one may have leaked too.
    pub requests: u64,
    /// Oldest first.
    pub retired_cas: Vec<RetiredCa>,
    /// The members that have not stored the current CA yet.
    pub outdated: BTreeSet<NodeId>,
    /// The secrets with ACME certificates, or the ACME account, whose keys a lost node had.
    pub exposed: BTreeSet<String>,
}

/// A CA that is no longer trusted. Masters use it only to identify themselves to members that still trust it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetiredCa {
    /// DER.
    pub certificate: Vec<u8>,
    pub key: Sealed,
}

impl Rotations {
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

impl State {
    /// Prepares the state of a stopped master, so that it admits no node until it has rotated the keys.
    pub fn distrust_keys(&mut self) {
        self.join_tokens.clear();
        if let Some(cluster) = &mut self.cluster {
            cluster.rotation_due = true;
            cluster.join_secret_sha256.clear();
        }
    }

    pub fn is_rotation_due(&self) -> bool {
        self.cluster.as_ref().is_some_and(|cluster| cluster.rotation_due)
    }
}
