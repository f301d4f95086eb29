//! Placement rules that name other apps: running with one, in its network namespace, or apart from
//! several.

use super::{AgentId, App, AppId, Goal, Ineligibility, State, Task, TaskState};
use crate::replay;
use std::collections::BTreeMap;

/// Why an agent does not meet a rule.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AffinityConflict {
    /// The agent runs no task of this app.
    Without(AppId),
    /// The agent runs a task of this app.
    Beside(AppId),
}

impl App {
    pub fn network_owner_id(&self) -> Option<AppId> {
        Some(AppId::new(self.absolute(self.policy().network_owner()?)))
    }

    fn absolute(&self, reference: &str) -> String {
        let group = self.id.as_str().rsplit_once('/').map_or("", |(group, _)| group);
        if reference.starts_with('/') { reference.into() } else { format!("{group}/{reference}") }
    }

    /// Returns the app whose network namespace the tasks join.
    pub fn network_owner(&self) -> Option<AppId> {
        Some(AppId::new(self.absolute(self.policy().network_owner()?)))
    }

    /// Returns the app that the tasks follow from node to node.
    pub fn followed_app(&self) -> Option<AppId> {
        self.network_owner()
            .or_else(|| Some(AppId::new(self.absolute(self.policy().placed_with()?))))
    }

    /// Returns the paths of the apps that this app's rules give it access to or power over.
    pub fn restricted_paths(&self) -> Vec<String> {
        let scope = |pattern: &str| match self.absolute(pattern) {
            path if path.ends_with('*') => {
                format!("{}/", path.rsplit_once('/').map_or("", |(group, _)| group))
            }
            path => path,
        };
        let policy = self.policy();
        policy.network_owner().into_iter().chain(policy.placed_apart()).map(scope).collect()
    }

    fn excludes(&self, other: &AppId) -> bool {
        let matches = |pattern: String| match pattern.strip_suffix('*') {
            Some(prefix) => other.as_str().starts_with(prefix),
            None => other.as_str() == pattern,
        };
        *other != self.id
            && self
                .policy()
                .placed_apart()
                .into_iter()
                .any(|pattern| matches(self.absolute(pattern)))
    }

    fn has_affinity(&self) -> bool {
        self.followed_app().is_some() || !self.policy().placed_apart().is_empty()
    }
}

/// The apps that have such rules. Most clusters have none.
pub struct Affinities<'a> {
    state: &'a State,
    apps: Vec<&'a App>,
}

impl State {
    pub fn affinities(&self) -> Affinities<'_> {
        if !self.follows(replay::DOCKER_LIFECYCLE) {
            return Affinities { state: self, apps: Vec::new() };
        }
        let apps = self.apps.values().map(|record| &*record.app);
        Affinities { state: self, apps: apps.filter(|app| app.has_affinity()).collect() }
    }

    /// Returns the tasks of an app that are meant to keep running where they are.
    fn staying_tasks<'a>(&'a self, id: &'a AppId) -> impl Iterator<Item = &'a Task> {
        let active =
            self.instances_of(id).filter(|i| i.goal == Goal::Running && !self.is_inactive(&i.id));
        active.filter_map(|instance| instance.task.as_ref())
    }

    /// Returns the running task on an agent whose network namespace a task of `app` would join.
    pub(crate) fn namespace_task(&self, app: &App, agent: &AgentId) -> Option<super::TaskId> {
        if !self.follows(replay::DOCKER_LIFECYCLE) {
            return None;
        }
        let owner = app.network_owner()?;
        let mut tasks = self.staying_tasks(&owner);
        let found = tasks.find(|task| {
            task.agent_id == *agent
                && task.state == TaskState::Running
                && task.containers.is_empty()
        });
        found.map(|task| task.id.clone())
    }

    /// Returns the app that `app` follows, if that app runs, but not on this agent.
    pub(crate) fn departed_app(&self, app: &App, agent: &AgentId) -> Option<AppId> {
        if !self.follows(replay::DOCKER_LIFECYCLE) {
            return None;
        }
        let followed = app.followed_app()?;
        let agents: Vec<&AgentId> =
            self.staying_tasks(&followed).map(|task| &task.agent_id).collect();
        let has_departed = !agents.is_empty() && !agents.contains(&agent);
        has_departed.then_some(followed)
    }
}

impl Affinities<'_> {
    pub(crate) fn is_empty(&self) -> bool {
        self.apps.is_empty()
    }

    /// Returns the agents that the rules of `app`, or those of other apps, rule out.
    pub fn conflicts(&self, app: &App) -> BTreeMap<AgentId, Ineligibility> {
        let state = self.state;
        let mut conflicts = BTreeMap::new();
        if !state.follows(replay::DOCKER_LIFECYCLE) {
            return conflicts;
        }
        let has_list = !app.policy().placed_apart().is_empty();
        let listed = has_list.then(|| state.apps.keys().filter(|id| app.excludes(id)));
        let listing =
            self.apps.iter().filter(|other| other.excludes(&app.id)).map(|other| &other.id);
        for other in listed.into_iter().flatten().chain(listing) {
            for task in state.staying_tasks(other) {
                conflicts.insert(
                    task.agent_id.clone(),
                    Ineligibility::Affinity(AffinityConflict::Beside(other.clone())),
                );
            }
        }
        let Some(followed) = app.followed_app() else { return conflicts };
        let joins_namespace = app.network_owner().is_some();
        for agent in state.agents.values() {
            let is_there = if joins_namespace {
                replay::DOCKER_LIFECYCLE.applies_at(agent.level)
                    && state.namespace_task(app, &agent.id).is_some()
            } else {
                state.staying_tasks(&followed).any(|task| task.agent_id == agent.id)
            };
            if !is_there {
                let conflict = AffinityConflict::Without(followed.clone());
                conflicts.insert(agent.id.clone(), Ineligibility::Affinity(conflict));
            }
        }
        conflicts
    }

    /// Returns the apps that follow other apps.
    pub(crate) fn followers(&self) -> impl Iterator<Item = &App> {
        self.apps.iter().copied().filter(|app| app.followed_app().is_some())
    }

    /// Returns the agent on which the followers of an app have their data, or else run.
    pub(crate) fn agent_of_followers(&self, id: &AppId) -> Option<AgentId> {
        let state = self.state;
        let followers = || self.followers().filter(|app| app.followed_app().as_ref() == Some(id));
        let of_data = |app: &App| {
            let named = state
                .named_volumes_of(app)
                .into_iter()
                .filter_map(|id| state.volumes.get(id)?.node.as_ref());
            let reserved =
                state.instances_of(&app.id).filter_map(|i| state.node_of(i.reservation.as_ref()?));
            named.chain(reserved).next().cloned()
        };
        let of_tasks = |app: &App| Some(state.staying_tasks(&app.id).next()?.agent_id.clone());
        followers().find_map(of_data).or_else(|| followers().find_map(of_tasks))
    }

    /// Returns whether an app follows another, or is followed.
    pub(crate) fn ties(&self, id: &AppId) -> bool {
        self.followers().any(|app| app.id == *id || app.followed_app().as_ref() == Some(id))
    }
}
