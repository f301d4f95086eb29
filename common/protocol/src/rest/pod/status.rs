//! Pod status: the responses to `::status` and `::instances` (Marathon's contract, section 9).

use super::super::app::UnreachableJson;
use super::super::task::{LocalVolumeJson, local_volumes};
use super::container::{ResourcesJson, resources};
use super::{PodJson, pod, unreachable};
use crate::timestamp;
use bramble_core::model::{
    Agent, App, Goal, Instance, Network, Pod, PodContainer, PodInstanceState, PodProbe, State,
    Task, TaskContainer, TaskExit, TaskState, Time,
};
use serde::Serialize;
use std::collections::BTreeMap;

/// The bridge's name in responses (Marathon's `mesos_bridge_name`).
const BRIDGE_NAME: &str = "mesos-bridge";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PodStatus {
    Stable,
    Degraded,
    /// The pod was deleted, and its last instances are still stopping.
    Terminal,
}

impl PodStatus {
    /// Returns Marathon's name for the status.
    pub fn as_str(self) -> &'static str {
        match self {
            PodStatus::Stable => "STABLE",
            PodStatus::Degraded => "DEGRADED",
            PodStatus::Terminal => "TERMINAL",
        }
    }
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PodStatusJson {
    pub id: String,
    pub spec: PodJson,
    pub status: &'static str,
    pub status_since: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    pub instances: Vec<InstanceStatusJson>,
    /// Instances that exited on their own, oldest first.
    pub termination_history: Vec<TerminatedInstanceJson>,
    pub last_updated: String,
    pub last_changed: String,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct InstanceStatusJson {
    pub id: String,
    pub status: &'static str,
    pub status_since: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub agent_hostname: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub agent_id: Option<String>,
    pub resources: ResourcesJson,
    pub networks: Vec<NetworkStatusJson>,
    pub containers: Vec<ContainerStatusJson>,
    pub spec_reference: String,
    pub local_volumes: Vec<LocalVolumeJson>,
    pub last_updated: String,
    pub last_changed: String,
    pub role: String,
}

#[derive(Clone, Debug, Serialize)]
pub struct NetworkStatusJson {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    pub addresses: Vec<String>,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ContainerStatusJson {
    pub name: String,
    pub status: &'static str,
    pub status_since: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    pub conditions: Vec<ConditionJson>,
    pub container_id: String,
    pub endpoints: Vec<EndpointStatusJson>,
    pub resources: ResourcesJson,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub termination: Option<TerminationJson>,
    pub last_updated: String,
    pub last_changed: String,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ConditionJson {
    pub name: &'static str,
    pub value: &'static str,
    pub reason: &'static str,
    pub last_updated: String,
    pub last_changed: String,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct EndpointStatusJson {
    pub name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allocated_host_port: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub healthy: Option<bool>,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct TerminationJson {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exit_code: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}

/// A terminated task in a pod's termination history.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct TerminatedInstanceJson {
    #[serde(rename = "instanceID")]
    pub instance_id: String,
    pub started_at: String,
    pub terminated_at: String,
    pub message: String,
    /// Always empty. `message` describes how each container exited.
    pub containers: [(); 0],
}

fn terminated_instance(exit: &TaskExit) -> TerminatedInstanceJson {
    TerminatedInstanceJson {
        instance_id: exit
            .task_id
            .instance()
            .map_or_else(|| exit.task_id.to_string(), |id| id.to_string()),
        started_at: timestamp::format(exit.started_at.unwrap_or(exit.at)),
        terminated_at: timestamp::format(exit.at),
        message: exit.message.clone(),
        containers: [],
    }
}

/// Builds the status of a pod, or returns `None` if `app` is not a pod. `message` is the last
/// error, shown while the pod is not in its desired state.
pub fn pod_status(
    state: &State,
    app: &App,
    removed: bool,
    message: Option<&str>,
    exits: &[TaskExit],
) -> Option<PodStatusJson> {
    let spec = pod(app)?;
    let instances: Vec<&Instance> = state.instances_of(&app.id).collect();
    let stable = instances.iter().filter(|i| {
        let definition = state.app_of(i).unwrap_or(app);
        i.pod_state(state, definition) == PodInstanceState::Stable
    });
    let status = match usize::try_from(app.instances) {
        _ if removed => PodStatus::Terminal,
        Ok(desired) if stable.count() >= desired => PodStatus::Stable,
        _ => PodStatus::Degraded,
    };
    let since = instances.iter().map(|i| i.pod_state_since()).fold(app.version, Time::max);
    let changed = instances.iter().map(|i| changed(i)).fold(since, Time::max);
    let message = message.filter(|text| !text.is_empty() && status == PodStatus::Degraded);
    Some(PodStatusJson {
        id: app.id.to_string(),
        spec,
        status: status.as_str(),
        status_since: timestamp::format(since),
        message: message.map(str::to_string),
        instances: instances.iter().filter_map(|i| instance_status(state, app, i)).collect(),
        termination_history: exits.iter().map(terminated_instance).collect(),
        last_updated: timestamp::format(changed),
        last_changed: timestamp::format(changed),
    })
}

fn changed(instance: &Instance) -> Time {
    instance.task.as_ref().map_or(instance.since, Task::changed_at)
}

/// Builds an instance's status from the definition that the instance is running.
fn instance_status(
    state: &State,
    current: &App,
    instance: &Instance,
) -> Option<InstanceStatusJson> {
    let app = state.app_of(instance).unwrap_or(current);
    let pod = app.pod.as_ref()?;
    let task = instance.task.as_ref();
    let message = task.map(|t| t.message.clone()).filter(|text| !text.is_empty());
    let changed = timestamp::format(changed(instance));
    Some(InstanceStatusJson {
        id: instance.id.to_string(),
        status: instance.pod_state(state, app).as_str(),
        status_since: timestamp::format(instance.pod_state_since()),
        message,
        agent_hostname: task.map(|t| t.advertised_host().to_string()),
        agent_id: task.map(|t| t.agent_id.to_string()),
        resources: resources(&app.resources),
        networks: task.map(|t| networks(app, t)).unwrap_or_default(),
        containers: task.map(|t| containers(pod, t)).unwrap_or_default(),
        spec_reference: format!("/v2/pods{}::versions/{}", app.id, timestamp::format(app.version)),
        local_volumes: local_volumes(instance),
        last_updated: changed.clone(),
        last_changed: changed,
        role: app.role.clone().unwrap_or_else(|| "*".into()),
    })
}

/// The networks in which an instance has its own address.
fn networks(app: &App, task: &Task) -> Vec<NetworkStatusJson> {
    let name = |network: &Network| match network {
        Network::Host => None,
        Network::Bridge => Some(Some(BRIDGE_NAME.to_string())),
        Network::Container { name, .. } => Some(name.clone()),
    };
    let addresses: Vec<String> = task.ip.iter().cloned().collect();
    let with_address = |name| NetworkStatusJson { name, addresses: addresses.clone() };
    app.networks.iter().filter_map(name).map(with_address).collect()
}

fn containers(pod: &Pod, task: &Task) -> Vec<ContainerStatusJson> {
    let observed = |name: &str| task.containers.iter().find(|c| c.status.name == name);
    let pairs = pod.containers.iter().filter_map(|c| Some((c, observed(&c.name)?)));
    pairs.map(|(definition, observed)| container(pod, task, definition, observed)).collect()
}

fn container(
    pod: &Pod,
    task: &Task,
    definition: &PodContainer,
    observed: &TaskContainer,
) -> ContainerStatusJson {
    let status = &observed.status;
    let changed = timestamp::format(observed.changed);
    let message = Some(status.message.clone()).filter(|text| !text.is_empty());
    let allocated = pod.allocated(&task.ports).filter(|(c, ..)| c.name == definition.name);
    let endpoints = allocated.map(|(_, endpoint, host_port)| EndpointStatusJson {
        name: endpoint.name.clone(),
        allocated_host_port: host_port,
        healthy: status.healthy.filter(|_| probes_endpoint(definition, &endpoint.name)),
    });
    ContainerStatusJson {
        name: definition.name.clone(),
        status: status.state.as_str(),
        status_since: timestamp::format(observed.since),
        conditions: conditions(definition, status.healthy, &changed),
        // The cluster generates all task IDs, so a container ID can always be derived from them.
        container_id: task
            .id
            .of_container(&definition.name)
            .map(|id| id.to_string())
            .unwrap_or_default(),
        endpoints: endpoints.collect(),
        resources: resources(&definition.resources),
        termination: status
            .state
            .is_terminal()
            .then(|| TerminationJson { exit_code: status.exit_code, message: message.clone() }),
        message,
        last_updated: changed.clone(),
        last_changed: changed,
    }
}

/// Whether the health check of a container probes this endpoint.
fn probes_endpoint(container: &PodContainer, name: &str) -> bool {
    match container.health_check.as_ref().map(|check| &check.probe) {
        Some(PodProbe::Http { endpoint, .. } | PodProbe::Tcp { endpoint }) => endpoint == name,
        Some(PodProbe::Exec { .. }) | None => false,
    }
}

fn conditions(
    container: &PodContainer,
    healthy: Option<bool>,
    changed: &str,
) -> Vec<ConditionJson> {
    let condition = |_| ConditionJson {
        name: "healthy",
        value: if healthy == Some(true) { "true" } else { "false" },
        reason: if healthy.is_some() {
            "health-reported-by-mesos"
        } else {
            "health-unreported-by-mesos"
        },
        last_updated: changed.to_string(),
        last_changed: changed.to_string(),
    };
    container.health_check.iter().map(condition).collect()
}

/// An instance in the response to a `DELETE` request.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct InstanceJson {
    pub instance_id: String,
    pub state: InstanceStateJson,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub agent_info: Option<AgentInfoJson>,
    pub run_spec_version: String,
    pub unreachable_strategy: UnreachableJson,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct InstanceStateJson {
    pub condition: String,
    pub since: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub active_since: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub healthy: Option<bool>,
    pub goal: &'static str,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct AgentInfoJson {
    pub host: String,
    pub agent_id: String,
    pub attributes: Vec<BTreeMap<&'static str, String>>,
}

/// Converts an instance of the pod `app` to JSON.
pub fn instance(state: &State, app: &App, instance: &Instance) -> InstanceJson {
    let task = instance.task.as_ref();
    let attribute = |(name, text): (&String, &String)| {
        BTreeMap::from([("name", name.clone()), ("text", text.clone())])
    };
    let attributes = |agent: &Agent| agent.attributes.iter().map(attribute).collect();
    InstanceJson {
        instance_id: instance.id.to_string(),
        state: InstanceStateJson {
            condition: task.map_or_else(|| "Scheduled".into(), |t| condition(t.state)),
            since: timestamp::format(instance.pod_state_since()),
            active_since: task.and_then(|t| t.started_at).map(timestamp::format),
            healthy: task.and_then(|t| t.healthy),
            goal: match instance.goal {
                Goal::Running => "Running",
                Goal::Stopped => "Stopped",
                Goal::Decommissioned => "Decommissioned",
            },
        },
        agent_info: task.map(|t| AgentInfoJson {
            host: t.advertised_host().to_string(),
            agent_id: t.agent_id.to_string(),
            attributes: state.agents.get(&t.agent_id).map(attributes).unwrap_or_default(),
        }),
        run_spec_version: timestamp::format(instance.version),
        unreachable_strategy: unreachable(app.unreachable),
    }
}

/// Marathon's name for the condition of an instance whose task is in this state: `Running` for
/// `TASK_RUNNING`.
pub fn condition(state: TaskState) -> String {
    let name = match state {
        // Marathon has no condition "lost" for instances: it shows them as gone.
        TaskState::Lost => "TASK_GONE",
        other => other.as_str(),
    };
    let lowercase = name.trim_start_matches("TASK_").to_ascii_lowercase();
    let (first, rest) = lowercase.split_at(1);
    first.to_ascii_uppercase() + rest
}
