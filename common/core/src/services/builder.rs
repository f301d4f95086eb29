//! Keeps the services and network members up to date by recomputing only the apps that changed.

use super::members::{self, Members};
use super::ports::{Claim, PortOwners, oldest_version};
use super::{Service, ServicePort, backends, frameworks};
use crate::model::{AppId, FrameworkId, Ipv4Cidr, NetworkRecord, OwnerId, Scope, State, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// An entry keeps its allocation while it is unchanged, so that tables compare quickly.
#[derive(Debug, Default)]
pub struct TableBuilder {
    pub services: BTreeMap<AppId, Arc<Service>>,
    pub members: Members,
    /// The inputs of port conflicts.
    ports: BTreeMap<AppId, Vec<ServicePort>>,
    claims: BTreeMap<AppId, Claim>,
    /// The ports of the apps that have lost a conflict.
    conflicts: BTreeMap<AppId, Vec<ServicePort>>,
    /// When an app's entry changes without a state change.
    due: BTreeMap<AppId, Time>,
    /// The apps with a rollout, whose traffic split a status update may change.
    rolling: BTreeSet<AppId>,
    /// A deployment may create a network or change one that other apps use.
    networks: (Option<Ipv4Cidr>, BTreeMap<String, NetworkRecord>),
    /// A new feature level may change how every port is served.
    level: u32,
}

/// Sets or removes an entry, and returns whether that changed the map.
fn put<V: PartialEq>(map: &mut BTreeMap<AppId, V>, id: &AppId, value: Option<V>) -> bool {
    let differs = map.get(id) != value.as_ref();
    match value {
        Some(value) if differs => drop(map.insert(id.clone(), value)),
        Some(_) => {}
        None => drop(map.remove(id)),
    }
    differs
}

impl TableBuilder {
    pub fn of(state: &State, now: Time) -> Self {
        let mut builder = Self::default();
        builder.update(state, &Scope::All, now);
        builder
    }

    /// Returns when the table changes even if the state does not.
    pub fn next_change(&self) -> Option<Time> {
        self.due.values().min().copied()
    }

    /// Applies the changes since the previous update, and returns whether the table has changed.
    pub fn update(&mut self, state: &State, changed: &Scope<AppId>, now: Time) -> bool {
        let mut apps = self.affected(state, changed, now);
        apps.extend(self.update_ports(state, &apps));
        let mut has_changed = false;
        for id in &apps {
            let (backends, due) = backends(state, id, now);
            put(&mut self.due, id, due);
            let ports = self.conflicts.get(id).or_else(|| self.ports.get(id)).cloned();
            let service = ports.map(|ports| Arc::new(Service { ports, backends }));
            let groups = Some(members::groups(state, id, now)).filter(|all| !all.is_empty());
            has_changed |= put(&mut self.services, id, service);
            has_changed |= put(&mut self.members, id, groups.map(Arc::new));
            if let OwnerId::Framework(framework) = id.owner() {
                has_changed |= self.update_framework(state, &FrameworkId::new(framework), now);
            }
        }
        has_changed
    }

    fn update_framework(&mut self, state: &State, id: &FrameworkId, now: Time) -> bool {
        let (mut current, prefix) =
            (frameworks::services(state, id, now), format!("{}/", id.path()));
        let listed = self.services.range(AppId::new(prefix.as_str())..).map(|entry| entry.0);
        let keys: BTreeSet<AppId> = listed
            .take_while(|key| key.as_str().starts_with(&prefix))
            .chain(current.keys())
            .cloned()
            .collect();
        let mut has_changed = false;
        for key in &keys {
            has_changed |= put(&mut self.services, key, current.remove(key).map(Arc::new));
        }
        has_changed
    }

    fn affected(&mut self, state: &State, changed: &Scope<AppId>, now: Time) -> BTreeSet<AppId> {
        let mut scope = changed;
        if (self.networks.0, &self.networks.1) != (state.overlay.range, &state.overlay.networks) {
            self.networks = (state.overlay.range, state.overlay.networks.clone());
            scope = &Scope::All;
        }
        if std::mem::replace(&mut self.level, state.level) != self.level {
            scope = &Scope::All;
        }
        let rolling =
            state.deployments.values().flat_map(|deployment| deployment.rollouts.keys()).cloned();
        let was_rolling = std::mem::replace(&mut self.rolling, rolling.collect());
        let listed = self.services.keys().chain(self.members.keys()).chain(self.due.keys());
        let existing =
            state.apps.keys().chain(state.instances.values().map(|instance| &instance.app_id));
        let due = self.due.iter().filter(|(_, at)| **at <= now).map(|(id, _)| id);
        let apps = scope.keys(listed.chain(existing)).into_iter().chain(due).chain(&self.rolling);
        let owner = |id: &AppId| frameworks::split(id).map_or_else(|| id.clone(), |entry| entry.0);
        apps.map(owner).chain(was_rolling).collect()
    }

    /// Returns the apps whose conflicts may have changed.
    fn update_ports(&mut self, state: &State, apps: &BTreeSet<AppId>) -> Vec<AppId> {
        let mut has_changed = false;
        for id in apps {
            let app = state.apps.get(id).map(|record| &record.app);
            let mut ports = app.map(|app| super::exposure::served_ports(state, app));
            for route in ports.iter_mut().flatten().filter_map(|port| port.http.as_mut()) {
                Arc::make_mut(route).since = oldest_version(state, id);
            }
            has_changed |= put(&mut self.ports, id, ports);
            has_changed |= put(&mut self.claims, id, Claim::of(state, id));
        }
        if !has_changed {
            return Vec::new();
        }
        let previous = std::mem::take(&mut self.conflicts);
        let owners = PortOwners::of(state, &self.ports);
        for (id, ports) in &self.ports {
            if ports.iter().any(|port| !owners.taken(id, port).is_empty()) {
                let mut ports = ports.clone();
                ports.iter_mut().for_each(|port| port.conflicts = owners.taken(id, port));
                self.conflicts.insert(id.clone(), ports);
            }
        }
        previous.into_keys().chain(self.conflicts.keys().cloned()).collect()
    }
}
