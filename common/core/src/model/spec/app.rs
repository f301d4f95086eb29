//! The app: Marathon's definition, normalised to its 1.5+ form and to integers.

use crate::model::{
    AppId, Check, Container, HealthCheck, Pod, ReadinessCheck, Resources, Time, Volume,
    VolumeSource,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// An app's desired state (the v2 `AppDefinition` in Marathon's contract, section 3).
///
/// Every field is stored, even those without an effect yet, so that responses contain everything
/// from the request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct App {
    pub id: AppId,
    /// Run by `/bin/sh -c`. `None` together with `args: None` runs the image's own command.
    pub cmd: Option<String>,
    pub args: Option<Vec<String>>,
    pub user: Option<String>,
    pub env: BTreeMap<String, EnvValue>,
    pub instances: u32,
    pub resources: Resources,
    pub resource_limits: Option<ResourceLimits>,
    pub executor: String,
    pub executor_resources: Option<Resources>,
    pub constraints: Vec<Constraint>,
    pub fetch: Vec<Fetch>,
    pub store_urls: Vec<String>,
    pub container: Option<Container>,
    /// Never empty after normalising; `[Host]` by default.
    pub networks: Vec<Network>,
    /// Ports of an app on the host network; port mappings live in the container.
    pub port_definitions: Vec<PortDefinition>,
    pub require_ports: bool,
    pub health_checks: Vec<HealthCheck>,
    pub check: Option<Check>,
    pub readiness_checks: Vec<ReadinessCheck>,
    pub dependencies: Vec<AppId>,
    pub backoff: BackoffStrategy,
    pub upgrade: UpgradeStrategy,
    pub labels: BTreeMap<String, String>,
    pub accepted_resource_roles: Option<Vec<String>>,
    pub role: Option<String>,
    pub kill_selection: KillSelection,
    pub unreachable: UnreachableStrategy,
    /// `None`: the agent's default applies.
    pub kill_grace_ms: Option<u64>,
    /// Secret name -> source.
    pub secrets: BTreeMap<String, String>,
    pub residency: Option<Residency>,
    pub tty: Option<bool>,
    /// Time of the last change of any kind.
    pub version: Time,
    pub last_scaling: Time,
    pub last_config_change: Time,
    /// Pod-specific fields. A pod's containers and ports are stored here, not in the app's own
    /// fields.
    #[serde(default)]
    pub pod: Option<Pod>,
    /// Time of the last restart, or of the last change that needs new tasks (more than a resize). 0
    /// in apps that were stored before this field existed.
    #[serde(default)]
    pub last_restart: Time,
    /// The digests that this version runs, by qualified image name. An image without an entry has the
    /// digest in [`crate::model::AppRecord::first_pulls`]. Not part of Marathon's JSON.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub image_digests: BTreeMap<String, String>,
}

/// A value of `env`: text, or the name of an entry in `secrets`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EnvValue {
    Plain(String),
    Secret(String),
}

/// Limits above the requested resources (Marathon 1.10). `None` = not given.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourceLimits {
    pub cpus: Option<Limit>,
    pub mem: Option<Limit>,
}

/// A limit in the resource's base unit (millicpu or bytes), or none at all.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Limit {
    Unlimited,
    At(u64),
}

/// A placement rule: `[field, operator, value?]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Constraint {
    pub field: String,
    pub operator: Operator,
    pub value: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operator {
    Unique,
    Cluster,
    GroupBy,
    Like,
    Unlike,
    MaxPer,
    Is,
}

impl Operator {
    /// Returns whether the operator caps the number of tasks per attribute value.
    pub(crate) fn limits_task_count(self) -> bool {
        matches!(self, Operator::Unique | Operator::MaxPer)
    }
}

/// A file to fetch into the sandbox before the task starts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fetch {
    pub uri: String,
    pub extract: bool,
    pub executable: bool,
    pub cache: bool,
    pub dest_path: Option<String>,
}

/// The network a task joins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Network {
    Host,
    Bridge,
    Container { name: Option<String>, labels: BTreeMap<String, String> },
}

/// A port on the host network. `port` 0 = any from the agent's range.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortDefinition {
    pub port: u16,
    pub protocol: Protocol,
    pub name: Option<String>,
    pub labels: BTreeMap<String, String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Protocol {
    Tcp,
    Udp,
    /// Both, written `udp,tcp`.
    UdpTcp,
}

impl Protocol {
    /// Returns the name used in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Protocol::Tcp => "tcp",
            Protocol::Udp => "udp",
            Protocol::UdpTcp => "udp,tcp",
        }
    }
}

/// The delay before an app is relaunched after its tasks exit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackoffStrategy {
    pub initial_ms: u64,
    /// Parts per million, >= 1,000,000.
    pub factor_ppm: u64,
    pub max_ms: u64,
}

/// Bounds of a rolling update, in parts per million of the desired instances.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpgradeStrategy {
    pub min_health_ppm: u64,
    pub max_over_ppm: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KillSelection {
    YoungestFirst,
    OldestFirst,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UnreachableStrategy {
    Disabled,
    After { inactive_ms: u64, expunge_ms: u64 },
}

/// Stored only for API responses. An app is resident if it has persistent volumes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Residency {
    pub relaunch_escalation_ms: u64,
    pub task_lost_behavior: String,
}

impl App {
    /// Whether the app keeps data on its agents (has a persistent volume).
    pub fn is_resident(&self) -> bool {
        let pod_volumes = self.pod.iter().flat_map(|pod| &pod.volumes);
        self.container
            .iter()
            .flat_map(|c| &c.volumes)
            .any(|v| matches!(v, Volume::Persistent { .. }))
            || pod_volumes.into_iter().any(|v| matches!(v.source, VolumeSource::Persistent { .. }))
    }

    /// Whether at most one task of this app may exist at a time.
    pub fn is_single_instance(&self) -> bool {
        self.is_singleton() || self.is_resident()
    }

    /// Whether the app's only instance is stopped and then started again, like a Docker container,
    /// instead of being replaced by a new one. It then keeps its hostname and address.
    pub fn restarts_in_place(&self) -> bool {
        self.instances <= 1
            && self.upgrade.max_over_ppm == 0
            && self.policy().has_docker_lifecycle()
    }

    /// Whether the app is labelled `MARATHON_SINGLE_INSTANCE_APP`.
    pub fn is_singleton(&self) -> bool {
        self.policy().is_singleton()
    }

    /// Whether tasks share the host's network.
    pub fn is_host_network(&self) -> bool {
        self.networks.iter().all(|n| matches!(n, Network::Host))
    }

    /// The port mappings, empty on the host network.
    pub fn port_mappings(&self) -> &[crate::model::PortMapping] {
        self.container.as_ref().and_then(|c| c.port_mappings.as_deref()).unwrap_or(&[])
    }

    /// Service ports in definition order (Marathon's legacy `ports`).
    pub fn service_ports(&self) -> Vec<u16> {
        if self.is_host_network() {
            self.port_definitions.iter().map(|p| p.port).collect()
        } else {
            self.port_mappings().iter().map(|m| m.service_port).collect()
        }
    }

    /// Returns whether the definitions are equal apart from the instance count and timestamps, in
    /// which case no new tasks are needed.
    pub fn has_config_of(&self, other: &App) -> bool {
        // The pattern is exhaustive, so that a new field cannot be missed.
        let App {
            id,
            cmd,
            args,
            user,
            env,
            instances: _,
            resources,
            resource_limits,
            executor,
            executor_resources,
            constraints,
            fetch,
            store_urls,
            container,
            networks,
            port_definitions,
            require_ports,
            health_checks,
            check,
            readiness_checks,
            dependencies,
            backoff,
            upgrade,
            labels,
            accepted_resource_roles,
            role,
            kill_selection,
            unreachable,
            kill_grace_ms,
            secrets,
            residency,
            tty,
            version: _,
            last_scaling: _,
            last_config_change: _,
            pod,
            last_restart: _,
            image_digests,
        } = self;
        // The fields that change most often are compared first.
        *env == other.env
            && *container == other.container
            && *cmd == other.cmd
            && *resources == other.resources
            && *labels == other.labels
            && *id == other.id
            && *args == other.args
            && *user == other.user
            && *resource_limits == other.resource_limits
            && *executor == other.executor
            && *executor_resources == other.executor_resources
            && *constraints == other.constraints
            && *fetch == other.fetch
            && *store_urls == other.store_urls
            && *networks == other.networks
            && *port_definitions == other.port_definitions
            && *require_ports == other.require_ports
            && *health_checks == other.health_checks
            && *check == other.check
            && *readiness_checks == other.readiness_checks
            && *dependencies == other.dependencies
            && *backoff == other.backoff
            && *upgrade == other.upgrade
            && *accepted_resource_roles == other.accepted_resource_roles
            && *role == other.role
            && *kill_selection == other.kill_selection
            && *unreachable == other.unreachable
            && *kill_grace_ms == other.kill_grace_ms
            && *secrets == other.secrets
            && *residency == other.residency
            && *tty == other.tty
            && *pod == other.pod
            && *image_digests == other.image_digests
    }

    /// Returns the definition with the instance count and timestamps cleared. If two results are
    /// equal, no new tasks are needed.
    pub fn config(&self) -> App {
        App {
            instances: 0,
            version: Time(0),
            last_scaling: Time(0),
            last_config_change: Time(0),
            last_restart: Time(0),
            ..self.clone()
        }
    }
}
