//! Restricted agents, which get only what an administrator has given them.

use crate::model::{AgentId, AppId, GroupId, IssuedToken, Node, State};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restriction {
    /// The apps and groups whose tasks the node may run.
    pub run: BTreeSet<GroupId>,
    pub published: Published,
    /// `HOST:PORT`, at which a leader behind NAT contacts the node.
    pub address: Option<String>,
}

/// The routes and service ports that a restricted agent serves.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Published {
    pub hosts: BTreeSet<String>,
    pub ports: BTreeSet<u16>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestrictionChange {
    CreateToken { sha256: String, token: IssuedToken },
    Admit { node: Node, token_sha256: String },
    Set { agent_id: AgentId, restriction: Restriction },
}

impl Restriction {
    pub fn may_run(&self, id: &AppId) -> bool {
        let mut paths = GroupId::ancestors(id.as_str()).chain([id.as_str()]);
        id.owner().is_app() && paths.any(|path| self.run.contains(&GroupId::new(path)))
    }
}

impl State {
    pub fn is_restricted(&self, id: &AgentId) -> bool {
        self.restricted.contains_key(id)
    }

    /// Whether a node may run an app or serves it. Only then does the app's load on that node count.
    pub fn is_concerned(&self, agent: &AgentId, id: &AppId) -> bool {
        self.restricted.get(agent).is_none_or(|restriction| {
            restriction.may_run(id)
                || self
                    .apps
                    .get(id)
                    .is_some_and(|record| restriction.published.includes(&record.app))
        })
    }
}
