//! Response types of Marathon's endpoints, limited to the fields that the CLI reads. Every field
//! may be absent or null, so that the CLI works with older and newer servers.

use bramble_core::model::LABEL_LIFECYCLE;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Number;
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct AppList {
    #[serde(alias = "*")]
    pub apps: Vec<App>,
}

/// `app` is absent if the ID selects another resource below `/v2/apps`, such as `web/tasks`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct AppEnvelope {
    pub app: Option<App>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct App {
    pub id: String,
    pub cmd: String,
    pub instances: u64,
    pub cpus: Option<Number>,
    pub mem: Option<Number>,
    pub container: Container,
    pub port_definitions: Vec<PortDefinition>,
    pub health_checks: Vec<IgnoredAny>,
    pub labels: BTreeMap<String, String>,
    pub constraints: Vec<IgnoredAny>,
    pub dependencies: Vec<String>,
    pub networks: Vec<Network>,
    pub version: String,
    pub version_info: VersionInfo,
    pub tasks_running: u64,
    pub tasks_healthy: u64,
    pub tasks_unhealthy: u64,
    pub deployments: Vec<Deployment>,
    pub tasks: Vec<Task>,
    pub last_task_failure: Option<TaskFailure>,
}

impl App {
    pub fn has_docker_lifecycle(&self) -> bool {
        self.labels.get(LABEL_LIFECYCLE).is_some_and(|lifecycle| lifecycle == "docker")
    }

    /// Returns the service ports of the app's port mappings and port definitions.
    pub fn service_ports(&self) -> impl Iterator<Item = u16> {
        let mapped = self.container.port_mappings.iter().filter_map(|mapping| mapping.service_port);
        mapped.chain(self.port_definitions.iter().filter_map(|definition| definition.port))
    }
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Container {
    pub docker: Docker,
    pub port_mappings: Vec<PortMapping>,
    pub volumes: Vec<Volume>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Docker {
    pub image: Option<String>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PortMapping {
    pub service_port: Option<u16>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct PortDefinition {
    pub port: Option<u16>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Volume {
    pub persistent: Option<IgnoredAny>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct VersionInfo {
    pub last_config_change_at: String,
    pub last_scaling_at: String,
}

/// An app's versions, newest first.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct VersionList {
    pub versions: Vec<String>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Group {
    pub apps: Vec<App>,
    pub groups: Vec<Group>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Deployment {
    pub id: String,
    pub version: String,
    pub affected_apps: Vec<String>,
    pub steps: Vec<Step>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Step {
    pub actions: Vec<StepAction>,
}

#[derive(Clone, Debug, Deserialize)]
pub struct StepAction {
    pub action: StepKind,
}

#[derive(Clone, Debug, Deserialize)]
pub enum StepKind {
    StartApplication,
    ScaleApplication,
    #[serde(other)]
    Other,
}

/// The response to a change. A new app lists its `deployments` instead of a `deployment_id`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DeploymentResult {
    pub version: String,
    pub deployment_id: String,
    pub deployments: Vec<Deployment>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct TaskList {
    pub tasks: Vec<Task>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Task {
    pub id: String,
    pub app_id: String,
    pub slave_id: String,
    pub host: String,
    pub ports: Vec<u16>,
    pub service_ports: Vec<u16>,
    pub state: String,
    pub started_at: String,
    pub version: String,
    pub health_check_results: Vec<HealthCheckResult>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct HealthCheckResult {
    pub alive: bool,
    pub last_failure_cause: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Network {
    pub labels: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TaskFailure {
    pub task_id: String,
    pub slave_id: String,
    pub version: String,
    pub state: String,
    pub host: String,
    pub message: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Pod {
    pub id: String,
    pub scaling: PodScaling,
    pub containers: Vec<PodContainer>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct PodScaling {
    pub instances: u64,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PodContainer {
    pub name: String,
    pub health_check: Option<IgnoredAny>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct PodStatus {
    pub id: String,
    pub spec: Pod,
    pub status: String,
    pub message: String,
    pub instances: Vec<PodInstanceStatus>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PodInstanceStatus {
    pub status: String,
    pub agent_id: String,
    pub agent_hostname: String,
    pub containers: Vec<ContainerStatus>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ContainerStatus {
    pub container_id: String,
    pub status: String,
    pub status_since: String,
    pub conditions: Vec<ContainerCondition>,
    pub endpoints: Vec<EndpointStatus>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct ContainerCondition {
    pub value: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct EndpointStatus {
    pub allocated_host_port: Option<u16>,
}
