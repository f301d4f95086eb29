//! Assignments: the tasks that an agent must run, with everything needed to start them.

use crate::docker::Parameters;
use crate::model::{
    AppId, BACKOFF_DEFAULT, BackoffStrategy, Check, Fetch, FileAccess, HealthCheck, InstanceId,
    LocalVolume, OverlayAddress, ReadinessCheck, Resources, SubnetAssignment, TaskDevice, TaskId,
    TaskSecret, Time, Volume, VolumeId, VolumeMode,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assignment {
    pub task_id: TaskId,
    pub instance_id: InstanceId,
    pub app_id: AppId,
    pub app_version: Time,
    pub spec: TaskSpec,
    /// False once the task must stop.
    pub run: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskSpec {
    pub command: TaskCommand,
    /// `None` runs the command with the host's binaries.
    pub image: Option<TaskImage>,
    pub user: Option<String>,
    /// The complete environment, except `MESOS_SANDBOX`, in order.
    pub env: Vec<(String, String)>,
    pub resources: Resources,
    /// Hard CPU ceiling in millicpu; `None` = no ceiling.
    pub cpu_limit_milli: Option<u64>,
    /// Hard memory ceiling in bytes; `None` = no ceiling.
    pub mem_limit_bytes: Option<u64>,
    pub network: TaskNetwork,
    pub volumes: Vec<Volume>,
    pub kill_grace_ms: u64,
    pub privileged: bool,
    pub health_checks: Vec<HealthCheck>,
    /// Host ports in definition order, for checks by index.
    pub host_ports: Vec<u16>,
    pub tty: bool,
    /// Files to fetch into the sandbox before the task starts, in order.
    #[serde(default)]
    pub fetch: Vec<Fetch>,
    #[serde(default)]
    pub readiness: Vec<ReadinessProbe>,
    /// The generic check, whose result is only informational.
    #[serde(default)]
    pub check: Option<Check>,
    /// The persistent volumes in `volumes`, each with its directory on the agent.
    #[serde(default)]
    pub local_volumes: Vec<LocalVolume>,
    /// Containers of a pod, in definition order; empty for an app. If there are any, this
    /// specification holds what they share (network, ports, sum of resources, grace time), and each
    /// container holds the rest.
    #[serde(default)]
    pub pod: Vec<PodTask>,
    /// Secrets that the task gets besides `env` and `volumes`.
    #[serde(default)]
    pub secrets: Vec<TaskSecret>,
    /// How the agent treats the task while disconnected.
    #[serde(default)]
    #[serde(rename = "alone")]
    pub disconnect: DisconnectPolicy,
    /// Devices of the agent that the task gets.
    #[serde(default)]
    pub devices: Vec<TaskDevice>,
    /// The ports that the task listens on, in the host's network or its own, for checks by index.
    /// Older masters leave this empty, in which case checks use `host_ports`.
    #[serde(default)]
    pub check_ports: Vec<u16>,
    /// Whether checks run more often than their interval until they first pass, because clients are
    /// waiting for the task.
    #[serde(default)]
    pub probe_early: bool,
    /// The address range of the containers on the agent.
    #[serde(default)]
    pub subnet: Option<SubnetAssignment>,
    /// Set if the task joins networks. It then gets this address instead of one on the bridge.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overlay: Option<OverlayAddress>,
    /// How long open connections may delay the stop signal; `None` = the agent's default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drain_ms: Option<u64>,
    /// The key space that is served in the task's network namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_space: Option<crate::model::SpaceId>,
    /// Whether the task gets its grace period without a stop signal, as a framework's executor does
    /// after its SHUTDOWN event.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub omit_stop_signal: bool,
    /// The named volumes in `volumes`, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub named_volumes: BTreeMap<String, VolumeId>,
    /// See [`crate::model::LABEL_LIFECYCLE`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub docker_lifecycle: bool,
    /// See [`crate::model::LABEL_ON_UNHEALTHY`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub only_reports_health: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub secret_files: Vec<FileAccess>,
    /// The host paths of `volumes` that the task waits for. See [`crate::model::LABEL_REQUIRED_PATHS`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub required_paths: Vec<String>,
    /// The files that named volumes get before the task starts, by volume name.
    #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub pending_files: std::collections::BTreeMap<String, crate::model::PendingFiles>,
    /// The task on the same agent whose network namespace this task joins. `network` then has no ports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network_of: Option<TaskId>,
    /// The ID of the [`crate::model::WritableLayer`], if it outlasts the task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub layer: Option<TaskId>,
}

impl Assignment {
    /// Whether both tasks use the same data and therefore must not overlap. Tasks of different
    /// instances may share a named volume.
    pub fn conflicts_with(&self, other: &Assignment) -> bool {
        self.spec.shares_volume_with(&other.spec)
            || (self.instance_id == other.instance_id && !self.spec.named_volumes.is_empty())
            || (self.spec.layer.is_some() && self.spec.layer == other.spec.layer)
    }
}

impl TaskSpec {
    /// Returns a task on the host network that has nothing but its command.
    pub fn of_command(command: TaskCommand) -> Self {
        Self {
            named_volumes: <_>::default(),
            docker_lifecycle: false,
            only_reports_health: false,
            secret_files: Vec::new(),
            required_paths: Vec::new(),
            pending_files: <_>::default(),
            network_of: None,
            layer: None,
            command,
            image: None,
            user: None,
            env: Vec::new(),
            resources: Resources::default(),
            cpu_limit_milli: None,
            mem_limit_bytes: None,
            network: TaskNetwork::Host,
            volumes: Vec::new(),
            kill_grace_ms: 0,
            privileged: false,
            health_checks: Vec::new(),
            host_ports: Vec::new(),
            tty: false,
            fetch: Vec::new(),
            readiness: Vec::new(),
            check: None,
            local_volumes: Vec::new(),
            pod: Vec::new(),
            secrets: Vec::new(),
            disconnect: <_>::default(),
            devices: Vec::new(),
            check_ports: Vec::new(),
            probe_early: false,
            subnet: None,
            drain_ms: None,
            key_space: None,
            omit_stop_signal: false,
            overlay: None,
        }
    }

    /// Whether the task is the custom executor of a framework.
    pub fn is_mesos_executor(&self) -> bool {
        self.omit_stop_signal
    }

    pub fn docker_parameters(&self) -> Parameters {
        Parameters::of(self.image.as_ref().map_or(&[], |image| &image.parameters))
    }

    /// The persistent volumes of the task, including those of a pod's containers.
    pub fn volume_ids(&self) -> impl Iterator<Item = &VolumeId> {
        let pod_volumes = self.pod.iter().flat_map(|container| &container.spec.local_volumes);
        self.local_volumes.iter().chain(pod_volumes).map(|volume| &volume.id)
    }

    /// The persistent and named volumes of the task.
    pub fn mounted_volumes(&self) -> impl Iterator<Item = &VolumeId> {
        self.volume_ids().chain(self.named_volumes.values())
    }

    /// Whether both tasks mount the same persistent volume.
    fn shares_volume_with(&self, other: &TaskSpec) -> bool {
        self.volume_ids().any(|volume_id| other.volume_ids().any(|id| id == volume_id))
    }

    /// Lets the task and its containers run without a lease.
    pub fn waive_lease(&mut self) {
        self.disconnect.leased = false;
        self.pod.iter_mut().for_each(|container| container.spec.waive_lease());
    }
}

/// How an agent treats a task while it cannot reach a master.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DisconnectPolicy {
    /// Delays between restarts by the agent itself.
    pub backoff: BackoffStrategy,
    /// The task must not run twice: it runs only while its agent holds a lease.
    pub leased: bool,
    /// Only an operator can replace the task, so the agent waives the lease. `leased` stays set for
    /// older agents, which do not prevent two tasks from sharing a volume.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub irreplaceable: bool,
    /// Stop the task after this long; `None` = keep it running.
    pub stop_after_ms: Option<u64>,
    /// Whether the task is restarted when it exits.
    #[serde(default)]
    pub after_end: ExitPolicy,
    /// The executor also enforces `stop_after_ms`, through an extended lease, so that the task
    /// stops even if its agent is down.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fenced: bool,
    /// How long a `leased` task may outlast its agent's lease.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease_extension_ms: Option<u64>,
}

impl DisconnectPolicy {
    pub fn needs_lease(&self) -> bool {
        self.leased || self.fenced
    }

    /// Like [`Self::needs_lease`], once the agent has waived the lease of an irreplaceable task.
    pub fn stops_without_lease(&self) -> bool {
        (self.leased && !self.irreplaceable) || self.fenced
    }

    /// Returns the task's deadline when its agent's lease expires at `until_ms`; 0 means no lease.
    pub fn deadline(&self, until_ms: u64) -> u64 {
        let extension_ms = if self.leased { self.lease_extension_ms } else { self.stop_after_ms };
        until_ms.saturating_add(extension_ms.filter(|_| until_ms != 0).unwrap_or_default())
    }
}

/// Whether a task is restarted when it exits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExitPolicy {
    /// Always restart (apps).
    #[default]
    #[serde(rename = "Again")]
    Always,
    /// Retry up to this many times on failure (jobs).
    Retry { times: u32 },
}

impl Default for DisconnectPolicy {
    fn default() -> Self {
        Self {
            backoff: BACKOFF_DEFAULT,
            leased: false,
            irreplaceable: false,
            stop_after_ms: None,
            after_end: ExitPolicy::Always,
            fenced: false,
            lease_extension_ms: None,
        }
    }
}

/// A container of a pod, which runs as a separate task on the pod's network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodTask {
    /// Name in the pod's definition.
    pub name: String,
    /// `<instance>.<name>.<incarnation>`, which identifies the container's sandbox, logs and
    /// status.
    pub task_id: TaskId,
    /// The `network`, `host_ports` and `pod` fields are unused; the pod's values apply.
    pub spec: TaskSpec,
    /// The pod's shared directories that the container mounts.
    pub shared: Vec<SharedMount>,
}

/// A container's mount of an ephemeral pod volume, which starts empty and is removed with the pod.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedMount {
    /// Name of the volume: containers with the same name here share the directory.
    pub volume: String,
    pub container_path: String,
    pub mode: VolumeMode,
}

/// A readiness check and the port to which its port name resolves for this task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadinessProbe {
    pub check: ReadinessCheck,
    /// The host port, or the container's port if it has no host port.
    pub port: u16,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TaskCommand {
    /// `/bin/sh -c LINE`.
    Shell(String),
    /// Arguments: to the image's entrypoint, or the whole command line without an image.
    Args(Vec<String>),
    /// The image's own command.
    ImageDefault,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskImage {
    pub reference: String,
    pub force_pull: bool,
    /// `docker run` options the app gave, in order.
    pub parameters: Vec<(String, String)>,
    /// Start in the sandbox if the image sets no working directory, as the Mesos containerizer
    /// does. Docker starts in the root directory.
    #[serde(default)]
    pub in_sandbox: bool,
    /// The digests that the name resolves to in this cluster, one per platform. If empty, any image
    /// with that name is accepted.
    #[serde(default)]
    pub digests: Vec<String>,
    /// Whether the digest at the end of `reference` is the one that the app's version has recorded for
    /// its tag.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_pinned: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TaskNetwork {
    Host,
    /// The task's own network namespace, with these ports published.
    Bridge(Vec<PublishedPort>),
}

/// A host port. With neither protocol, the port is reserved but stays closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublishedPort {
    pub host_port: u16,
    pub container_port: u16,
    pub tcp: bool,
    pub udp: bool,
}
