//! The tokens with which nodes join.

use crate::model::{NodeId, State, Time};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The limit for each role. A new token displaces the one of its role that expires first.
pub const JOIN_TOKENS_MAX: usize = 100;

/// The most trusted kind of node that a token admits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum TokenRole {
    Master,
    Agent,
    /// One restricted agent.
    #[default]
    Restricted,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IssuedToken {
    /// A date, or `None` for a lasting token.
    pub expires_at: Option<Time>,
    /// Where the leader contacts a restricted agent.
    pub address: Option<String>,
    /// The restricted agent that has joined. It may repeat its request, because the response can be lost.
    pub used_by: Option<NodeId>,
    #[serde(default, skip_serializing_if = "TokenRole::is_restricted")]
    pub role: TokenRole,
}

impl TokenRole {
    pub fn is_restricted(&self) -> bool {
        *self == Self::Restricted
    }
}

impl IssuedToken {
    pub fn is_valid_at(&self, date: Time) -> bool {
        self.expires_at.is_none_or(|expiry| date < expiry)
    }
}

impl State {
    /// Returns whether the cluster's own secret admits nodes. It does if it has been handed out: in the files of
    /// `cluster new`, or by a release before 0.5.0.
    pub fn has_bootstrap_token(&self) -> bool {
        self.cluster.as_ref().is_some_and(|cluster| !cluster.join_secret_sha256.is_empty())
    }

    /// Returns the number of issued tokens of a role that never expire.
    pub fn lasting_tokens(&self, role: TokenRole) -> usize {
        let tokens = self.join_tokens.values();
        tokens.filter(|token| token.role == role && token.expires_at.is_none()).count()
    }
}
