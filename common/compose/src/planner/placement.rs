//! Chooses a project's home node, and pins the services for which the host matters
//! (docs/guides/compose.md#home-node).

use super::{Plan, Request};
use crate::cluster::{Cluster, ExistingVolume};
use crate::definition::Definition;
use crate::error::Refusal;
use crate::translate::Input;
use bramble_core::model::{
    AppId, LABEL_AUTOSCALE_MAX, LABEL_GLOBAL, LABEL_NETWORK_OF, LABEL_PLACE_APART, LABEL_PLACE_WITH,
};
use std::collections::{BTreeMap, BTreeSet};

/// The labels with which a file places a service itself.
const PLACEMENT_LABELS: [&str; 4] =
    [LABEL_AUTOSCALE_MAX, LABEL_GLOBAL, LABEL_PLACE_APART, LABEL_PLACE_WITH];

struct Placer<'a> {
    plan: &'a Plan,
    request: Request<'a>,
    cluster: &'a Cluster,
}

struct Pin {
    node: String,
    /// False if the app has the constraint, or would restart only because of it.
    adds_constraint: bool,
}

pub(super) fn apply(
    plan: &mut Plan,
    request: Request<'_>,
    cluster: &Cluster,
) -> Result<(), Refusal> {
    let placer = Placer { plan, request, cluster };
    let home = placer.home().map(String::from);
    let pins: Vec<Option<Pin>> =
        plan.definitions().map(|app| placer.pin(app, home.as_deref())).collect::<Result<_, _>>()?;
    let mut newly_pinned: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (app, pin) in plan.apps.iter_mut().zip(pins) {
        let id = app.id().to_string();
        if let Some(Pin { node, adds_constraint: true }) = &pin {
            pin_to(app, node);
            if cluster.app(&id).is_none_or(|old| old.pinned_node() != Some(node)) {
                newly_pinned.entry(node.clone()).or_default().push(id.clone());
            }
        }
        if let Some(service) = plan.spec.services.get_mut(&AppId::new(id)) {
            service.pin = pin.map(|pin| pin.node);
        }
    }
    let is_as_in_docker =
        matches!(request.input, Input::OneOff(_)) && home == request.options.own_node;
    if cluster.has_several_nodes && !is_as_in_docker {
        let is_recorded = request.identity.is_some();
        let new_home = home.iter().filter(|_| is_recorded && home != plan.spec.home);
        plan.notes.extend(new_home.map(|home| format!("the project's home node is {home}")));
        plan.notes.extend(newly_pinned.into_iter().map(|(node, ids)| {
            format!(
                "{} pinned to {node}. The host paths and devices must be on that node",
                ids.join(", ")
            )
        }));
    }
    plan.spec.home = home;
    Ok(())
}

pub(super) fn pin_to(app: &mut Definition, node: &str) {
    app.constraints = vec![["hostname", "IS", node].map(String::from).into()];
}

fn most_common<'a>(nodes: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    nodes.for_each(|node| *counts.entry(node).or_default() += 1);
    counts.into_iter().rev().max_by_key(|(_, count)| *count).map(|(node, _)| node)
}

/// The owner of a network namespace must run wherever its members must.
fn host_uses<'a>(app: &'a Definition, all: &'a [Definition]) -> BTreeSet<&'a str> {
    let members = all.iter().filter(|other| other.label(LABEL_NETWORK_OF) == Some(app.id()));
    members.chain([app]).flat_map(Definition::host_uses).collect()
}

impl<'a> Placer<'a> {
    fn volumes_of(
        &self,
        app: &'a Definition,
    ) -> impl Iterator<Item = &'a ExistingVolume> + use<'a> {
        self.cluster.volumes().filter(move |volume| match &volume.name {
            Some(name) => app.mounts_volume(name),
            None => volume.app.as_deref() == Some(app.id()) && app.has_persistent_volumes(),
        })
    }

    fn task_nodes(&self, app: &Definition) -> Vec<&'a str> {
        self.cluster.task_nodes.get(app.id()).into_iter().flatten().map(String::as_str).collect()
    }

    fn deployed(&self, app: &Definition) -> Option<&'a Definition> {
        match self.request.input {
            Input::OneOff(_) => None,
            _ => self.cluster.app(app.id()),
        }
    }

    fn is_own(&self, volume: &ExistingVolume) -> bool {
        self.request.identity.is_some_and(|identity| identity.owns(&volume.scope))
    }

    fn home(&self) -> Option<&'a str> {
        let cluster = self.cluster;
        let deployed = || self.plan.definitions().filter_map(|app| self.deployed(app));
        let mounted = || self.plan.definitions().flat_map(|app| self.volumes_of(app));
        let needs_paths = self.plan.definitions().any(|app| app.host_paths().next().is_some());
        let own_node = self.request.options.own_node.as_deref();
        let data_node = most_common(mounted().filter_map(|volume| volume.node.as_deref()));
        let task_node = most_common(deployed().flat_map(|app| self.task_nodes(app)));
        let best = cluster.nodes.iter().min_by_key(|node| {
            let name = Some(node.name.as_str());
            let projects = cluster
                .projects
                .projects
                .values()
                .filter(|project| project.spec.home.as_deref() == name);
            // The host paths of root's command are on its node, even while that is drained.
            let is_available = node.is_available || (needs_paths && name == own_node);
            (
                needs_paths && !node.allows_host_paths,
                !is_available,
                name != own_node,
                name != data_node,
                name != task_node,
                projects.count(),
                name,
            )
        });
        let candidates = [
            self.plan.spec.home.as_deref(),
            cluster.storage.local.binding.as_ref().map(|binding| binding.node.as_str()),
            most_common(
                deployed()
                    .filter(|app| app.host_uses().next().is_some())
                    .filter_map(Definition::pinned_node),
            ),
            most_common(
                mounted()
                    .filter(|volume| self.is_own(volume))
                    .filter_map(|volume| volume.node.as_deref()),
            ),
            best.map(|node| node.name.as_str()),
        ];
        candidates
            .into_iter()
            .flatten()
            .find(|name| cluster.nodes.iter().any(|node| node.name == *name))
    }

    /// Returns whether a service without data in host directories is tied to its host.
    fn depends_on_host(&self, app: &'a Definition) -> bool {
        let unpinned = self.deployed(app).filter(|old| old.pinned_node().is_none());
        let is_single = app.instances.or(unpinned.and_then(|old| old.instances)) <= Some(1);
        let uses_host = match self.request.identity {
            Some(_) => !host_uses(app, &self.plan.apps).is_empty(),
            None => app.host_paths().next().is_some(),
        };
        // A member of a network namespace follows its owner.
        uses_host
            && is_single
            && !app.has_constraints()
            && app.label(LABEL_NETWORK_OF).is_none()
            && PLACEMENT_LABELS.iter().all(|label| app.label(label).is_none())
    }

    fn pin(&self, app: &'a Definition, home: Option<&str>) -> Result<Option<Pin>, Refusal> {
        let recorded = self
            .plan
            .spec
            .services
            .get(&AppId::new(app.id()))
            .and_then(|service| service.pin.as_deref());
        if let Some(node) = app.pinned_node().filter(|_| app.bound_paths().next().is_some()) {
            if let Some(other) = recorded.filter(|recorded| *recorded != node) {
                return Err(Refusal::BoundElsewhere(other.into()));
            }
            return self.checked(app, node, false).map(Some);
        }
        let has_host_data = self.plan.resources.apps_with_host_data.iter().any(|id| id == app.id());
        if !has_host_data && !self.depends_on_host(app) {
            return Ok(None);
        }
        let deployed = self.deployed(app);
        let earlier_uses =
            deployed.map(|old| host_uses(old, &self.cluster.apps)).unwrap_or_default();
        let current = match self.task_nodes(app)[..] {
            _ if earlier_uses.is_empty() => None,
            [] => None,
            [node] => Some(node),
            // Its replicas already have data on several nodes.
            _ => return Ok(None),
        };
        // Before a project had a home, a service's host was the one with its volumes.
        let is_older =
            self.plan.spec.home.is_none() && (deployed.is_none() || !earlier_uses.is_empty());
        let data = self
            .volumes_of(app)
            .filter(|volume| is_older && self.is_own(volume))
            .find_map(|volume| volume.node.as_deref());
        let existing = deployed.and_then(Definition::pinned_node);
        let Some(node) = existing.or(recorded).or(current).or(data).or(home) else {
            return Ok(None);
        };
        if existing.is_none()
            && !has_host_data
            && host_uses(app, &self.plan.apps).is_subset(&earlier_uses)
        {
            return Ok(Some(Pin { node: node.into(), adds_constraint: false }));
        }
        self.checked(app, node, true).map(Some)
    }

    /// Refuses a pin that would separate a service from its data.
    fn checked(
        &self,
        app: &'a Definition,
        node: &str,
        adds_constraint: bool,
    ) -> Result<Pin, Refusal> {
        let is_here =
            |volume: &ExistingVolume| volume.node.as_deref().is_none_or(|owner| owner == node);
        // Other replicas may have left anonymous volumes elsewhere.
        let has_anonymous_here =
            self.volumes_of(app).any(|volume| volume.name.is_none() && is_here(volume));
        match self
            .volumes_of(app)
            .find(|volume| !is_here(volume) && (volume.name.is_some() || !has_anonymous_here))
        {
            None => Ok(Pin { node: node.into(), adds_constraint }),
            Some(volume) => Err(Refusal::DataElsewhere {
                app: app.id().into(),
                host_use: host_uses(app, &self.plan.apps)
                    .first()
                    .copied()
                    .unwrap_or("the paths")
                    .into(),
                node: node.into(),
                volume: volume.name.clone().unwrap_or(volume.id.clone()),
                owner: volume.node.clone().unwrap_or_default(),
            }),
        }
    }
}
