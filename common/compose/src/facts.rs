//! Derives the facts about a cluster from the API's views, which a client fetches and a master has at hand.

use crate::cluster::{Cluster, ExistingVolume, NodeFacts, Storage};
use crate::definition::Definition;
use bramble_core::model::{Permission, ROLE_ANY};
use bramble_protocol::native::{AgentView, Projects, Tunnels, VolumeState, VolumeView};
use std::collections::{BTreeMap, BTreeSet};

pub struct Facts {
    pub apps: Vec<Definition>,
    /// The IDs of each task's app and agent.
    pub tasks: Vec<(String, String)>,
    pub agents: Vec<AgentView>,
    pub api_port: Option<u16>,
    pub tunnels: Tunnels,
    /// The networks, and whether each is internal.
    pub networks: BTreeMap<String, bool>,
    pub volumes: Vec<VolumeView>,
    pub projects: Projects,
}

impl From<Facts> for Cluster {
    fn from(facts: Facts) -> Self {
        let agents = &facts.agents;
        let volumes =
            facts.volumes.into_iter().filter(|volume| volume.state != VolumeState::GivenUp);
        let have_reported =
            !agents.is_empty() && agents.iter().all(|agent| agent.hardware.is_some());
        let granted = agents.iter().flat_map(|agent| {
            [
                agent.host_volumes.then_some(Permission::HostVolumes),
                agent.privileged.then_some(Permission::Privileged),
            ]
        });
        let names = BTreeMap::from_iter(agents.iter().map(|agent| (&agent.id, &agent.name)));
        let mut task_nodes: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for (app, agent) in facts.tasks {
            task_nodes.entry(app).or_default().extend(names.get(&agent).copied().cloned());
        }
        Cluster {
            apps: facts.apps,
            api_port: facts.api_port,
            networks: facts.networks,
            tunnel_problems: problems(&facts.tunnels),
            storage: Storage { volumes: volumes.map(volume).collect(), ..Storage::default() },
            has_several_nodes: agents.len() > 1,
            permissions: have_reported.then(|| granted.flatten().collect()),
            nodes: agents.iter().map(node).collect(),
            task_nodes,
            projects: facts.projects,
            ..Cluster::default()
        }
    }
}

fn node(agent: &AgentView) -> NodeFacts {
    let is_shared = agent.roles.is_empty() || agent.roles.iter().any(|role| role == ROLE_ANY);
    NodeFacts {
        name: agent.name.clone(),
        is_available: agent.reachable
            && agent.drain.is_none()
            && is_shared
            && agent.restriction.is_none(),
        allows_host_paths: agent.host_volumes,
    }
}

fn volume(view: VolumeView) -> ExistingVolume {
    let state = if view.state == VolumeState::Used { "in use" } else { "retained" };
    let app = view.app.clone().filter(|_| !view.named);
    ExistingVolume {
        copies_local_path: view.named && view.copies_local_path(),
        description: format!("{} on {}, {state}", app.as_deref().unwrap_or_default(), view.host),
        id: view.id,
        name: view.name.filter(|_| view.named),
        node: Some(view.host).filter(|host| !host.is_empty()),
        scope: view.scope,
        users: view.users.into_iter().chain(view.app).collect(),
        app,
    }
}

fn problems(tunnels: &Tunnels) -> Vec<String> {
    tunnels
        .problems
        .iter()
        .map(|problem| format!("{}: {} ({})", problem.node, problem.message, problem.fix))
        .collect()
}
