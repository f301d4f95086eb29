//! The inputs and the output of a view.

use crate::links;
use crate::texts::Language;
use bramble_core::alerts::Alert;
use bramble_core::alerts::AlertKind;
use bramble_core::condition::{self, Health};
use bramble_core::model::{
    Agent, AgentId, AppId, InstanceId, NodeId, Offer, Permissions, Role, State, Time, Vitals,
    role_at,
};
use bramble_protocol::journal::JournalEntry;
use bramble_protocol::native::{FrameworkView, NetworkView, RoleView, VolumeView};
use maud::Markup;
use std::collections::BTreeMap;

/// The cluster data that a page is rendered from.
#[derive(Clone, Copy)]
pub struct ClusterSnapshot<'a> {
    /// The state, with only the objects that the user may see.
    pub state: &'a State,
    /// The whole state, for the resources that are reserved on each node.
    pub unfiltered: &'a State,
    /// The leader, if it serves the request.
    pub leader: Option<&'a NodeId>,
    /// The offers of the connected nodes.
    pub offers: &'a [Offer],
    /// The active alerts that the user may see.
    pub alerts: &'a [Alert],
    pub usage: &'a Usage,
    /// The result of [`crate::events_query`], newest first.
    pub events: &'a [JournalEntry],
    /// Required only for the Networks view.
    pub networks: &'a [NetworkView],
    /// Required only for the views of volumes.
    pub volumes: &'a [VolumeView],
    /// Required only for the views of frameworks.
    pub frameworks: &'a [FrameworkView],
    pub roles: &'a [RoleView],
    pub now: Time,
}

/// The latest measurements of nodes and tasks.
#[derive(Clone, Debug, Default)]
pub struct Usage {
    pub nodes: BTreeMap<AgentId, Used>,
    pub tasks: BTreeMap<AgentId, BTreeMap<InstanceId, Used>>,
    pub disks: BTreeMap<AgentId, DiskUsage>,
}

/// The file system of a node's data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskUsage {
    /// Includes the blocks that the file system reserves, so the rest is available.
    pub used_bytes: u64,
    pub total_bytes: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Used {
    pub cpus_milli: u64,
    pub mem_bytes: u64,
}

/// The parameters of a page's URL.
pub type Query = BTreeMap<String, String>;

/// A request for a page, and the user who made it.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    /// The path after `/ui/`.
    pub path: &'a str,
    pub query: &'a Query,
    /// The host name that the browser used to reach the cluster, without the port.
    pub host: &'a str,
    pub language: Language,
    /// `None` for a local user on the node, who has all permissions.
    pub user: Option<(&'a str, &'a Permissions)>,
    /// Whether that local user can only manage apps, because no administrator has been created.
    pub needs_setup: bool,
    /// The name of the browser's session.
    pub session: Option<&'a str>,
}

impl<'a> Request<'a> {
    /// Splits the path into its section, such as `apps`, and the rest.
    pub fn segments(&self) -> (&'a str, &'a str) {
        let path = self.path.trim_matches('/');
        path.split_once('/').unwrap_or((path, ""))
    }

    /// Whether the user has at least this role at `path`.
    pub fn may(&self, role: Role, path: &str) -> bool {
        match self.user {
            Some((_, permissions)) => role_at(permissions, path) >= Some(role),
            None => role < Role::Admin || !self.needs_setup,
        }
    }

    /// Whether the user may change apps in any group.
    pub(crate) fn is_operator(&self) -> bool {
        self.user.is_none_or(|(_, permissions)| permissions.values().max() >= Some(&Role::Deploy))
    }

    /// Returns a query parameter, or an empty string.
    pub(crate) fn get(&self, key: &str) -> &'a str {
        self.query.get(key).map_or("", String::as_str)
    }

    /// Returns the URL of this page with one parameter changed, at the first page of its list.
    pub(crate) fn url_with(&self, key: &str, value: &str) -> String {
        let others = self.query.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        let others = others.filter(|(other, _)| *other != key && *other != "page");
        let path = format!("/ui/{}", links::encode(self.path));
        links::with_query(path, others.chain([(key, value)]))
    }
}

/// A request, the cluster data, and the facts that several parts of a page derive from it.
pub(crate) struct Context<'a> {
    pub snapshot: ClusterSnapshot<'a>,
    pub request: Request<'a>,
    pub state: &'a State,
    pub t: Language,
    /// The health of every app, ordered by ID.
    pub apps: Vec<Health<'a>>,
}

impl<'a> Context<'a> {
    pub fn new(snapshot: ClusterSnapshot<'a>, request: Request<'a>) -> Self {
        let apps = condition::of_all(snapshot.state, snapshot.now);
        Self { snapshot, request, state: snapshot.state, t: request.language, apps }
    }

    /// Only a leader notices that a node or a task is gone.
    pub fn has_leader(&self) -> bool {
        self.snapshot.alerts.iter().all(|alert| alert.kind != AlertKind::NoQuorum)
    }

    pub fn health(&self, id: &AppId) -> Option<&Health<'a>> {
        let index = self.apps.binary_search_by(|health| health.record.app.id.cmp(id)).ok()?;
        self.apps.get(index)
    }

    /// Returns all nodes that run an agent, sorted by name with numbers in numeric order.
    pub fn nodes(&self) -> Vec<&'a Agent> {
        let mut agents: Vec<&Agent> = self.state.agents.values().collect();
        agents.sort_by_key(|agent| {
            let stem = agent.name.trim_end_matches(|c: char| c.is_ascii_digit());
            (stem, agent.name.len(), &agent.name)
        });
        agents
    }

    pub fn offer(&self, id: &AgentId) -> Option<&'a Offer> {
        self.snapshot.offers.iter().find(|offer| offer.agent_id == *id)
    }

    pub fn vitals(&self, id: &AgentId) -> Option<&'a Vitals> {
        self.offer(id).map(|offer| &offer.vitals)
    }
}

/// The main content of a page.
pub(crate) struct View {
    pub title: String,
    pub content: Markup,
    /// The script of a view that manages its own content, which is therefore not updated.
    pub script: Option<&'static str>,
}

impl View {
    pub fn new(title: impl Into<String>, content: Markup) -> Self {
        Self { title: title.into(), content, script: None }
    }
}
