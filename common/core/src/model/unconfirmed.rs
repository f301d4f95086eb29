//! The access that a restored backup would grant. A backup cannot know what was revoked after it was taken, so that
//! access waits for an administrator's confirmation.

use super::{AgentId, NodeRole, State, User, UserToken};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unconfirmed {
    /// These agents keep their tasks and leases, and get nothing else.
    pub agents: BTreeSet<AgentId>,
    /// By user. Authentication never reads them.
    pub credentials: BTreeMap<String, HeldCredentials>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldCredentials {
    pub password: Option<String>,
    pub tokens: BTreeMap<String, UserToken>,
}

impl HeldCredentials {
    pub(crate) fn take_from(user: &mut User) -> Self {
        Self { password: user.password.take(), tokens: std::mem::take(&mut user.tokens) }
    }

    fn is_empty(&self) -> bool {
        self.password.is_none() && self.tokens.is_empty()
    }
}

impl Unconfirmed {
    pub fn is_empty(&self) -> bool {
        self.agents.is_empty() && self.credentials.is_empty()
    }

    pub(crate) fn prune(&mut self) {
        self.credentials.retain(|_, held| !held.is_empty());
    }
}

impl State {
    pub fn is_unconfirmed(&self, agent_id: &AgentId) -> bool {
        self.unconfirmed.agents.contains(agent_id)
    }

    /// Makes the agents and credentials of a restored state wait, and invalidates its join tokens.
    pub fn hold_access(&mut self) {
        let agents = self.nodes.values().filter(|node| node.role == NodeRole::Agent);
        self.unconfirmed.agents.extend(agents.map(|node| node.id.agent()));
        for (name, user) in &mut self.users {
            let HeldCredentials { password, tokens } = HeldCredentials::take_from(user);
            let held = self.unconfirmed.credentials.entry(name.clone()).or_default();
            held.password = password.or(held.password.take());
            held.tokens.extend(tokens);
        }
        self.unconfirmed.prune();
        self.distrust_keys();
    }
}
