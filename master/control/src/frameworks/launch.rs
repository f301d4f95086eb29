//! Checks the tasks of an ACCEPT call against its offers, and builds their definitions.

use bramble_core::command::{ExecutorLaunch, TaskLaunch};
use bramble_core::model::{
    App, BYTES_PER_MIB, ContainerKind, EnvValue, FRAMEWORK_TASKS_MAX, Framework, Ineligibility,
    Offer, Permission, PortDefinition, PortRange, Protocol, Resources, State, UnreachableStrategy,
    Volume, VolumeConflict, VolumeMode, without_ports,
};
use bramble_core::scheduler::{Reason, runtime_obstacle};
use bramble_core::sharing::OpenOffer;
use bramble_core::taskenv::SANDBOX;
use bramble_protocol::mesos::{Field, Invalid, OWN_ENDPOINT_VARIABLE, task};
use bramble_protocol::normalize::job::checked;
use std::collections::BTreeMap;
use std::sync::Arc;
use thiserror::Error;

/// Maximum size of a `TaskInfo`.
const TASK_BYTES_MAX: usize = 1024 * 1024;
/// How long the tasks on an unreachable agent are kept, unless the framework is partition-aware.
/// Mesos waits as long.
pub(super) const UNREACHABLE_MS: u64 = 75_000;
/// As with apps, a task beyond this size must request a multiple of its size as memory.
const LARGE_BYTES: usize = 64 * 1024;
const MEMORY_PER_BYTE: u64 = 16;
const EXECUTOR_GRACE_MS: u64 = 5000;

#[derive(Debug, Error)]
pub(super) enum TaskError {
    #[error(transparent)]
    Invalid(#[from] Invalid),
    #[error("{0}")]
    Definition(String),
    #[error("Task has duplicate ID: {0}")]
    Duplicate(String),
    #[error("The framework has the maximum of {FRAMEWORK_TASKS_MAX} active tasks")]
    TooMany,
    #[error("The task is larger than {} KiB", TASK_BYTES_MAX >> 10)]
    TooLarge,
    #[error("A task larger than 64 KiB must request {MEMORY_PER_BYTE} times its size as mem")]
    TooLittleMemory,
    #[error("The task's agent_id does not match the agent_id of its offers")]
    OtherAgent,
    #[error("Task should have either a command or an executor, but not both")]
    CommandAndExecutor,
    #[error("Task uses no resources")]
    NoResources,
    #[error("Total resources {} required by task and its executor is more than available {}", text(.0), text(.1))]
    ExceedsOffer(Resources, Resources),
    #[error("Port {0} is not available in the offers")]
    PortNotOffered(u16),
    #[error("Host port {0} is mapped, but is not among the task's resources")]
    PortNotClaimed(u16),
    #[error("The agent does not allow {}. Start it with --{}", .0.describe(), .0.setting())]
    Denied(Permission),
    #[error("The agent cannot run the task: {}", .0.describe())]
    Runtime(Box<Reason>),
    #[error(
        "A custom executor needs the host network, and an agent of this version whose API listens on 127.0.0.1"
    )]
    NoEndpoint,
    #[error("ExecutorInfo is not compatible with the existing one with the same executor_id")]
    OtherExecutor,
    #[error(
        "Volume {volume} is on node {host}. Launch the task there, or use one volume name for each node"
    )]
    VolumeElsewhere { volume: String, host: String },
}

fn text(resources: &Resources) -> String {
    let Resources { cpus_milli, mem_bytes, disk_bytes, gpus } = resources;
    let (cpus, mem, disk) =
        (*cpus_milli as f64 / 1000.0, mem_bytes / BYTES_PER_MIB, disk_bytes / BYTES_PER_MIB);
    format!("cpus:{cpus}; mem:{mem}; disk:{disk}; gpus:{gpus}")
}

pub(super) struct Launcher {
    /// The remaining resources of the offers.
    offer: OpenOffer,
    agent: Offer,
    /// The descriptions of the executors that this call starts, by id.
    executors: BTreeMap<String, String>,
    /// The resources of each valid task.
    pub used: Vec<Resources>,
}

impl Launcher {
    pub fn new(offer: &OpenOffer, agent: Offer) -> Self {
        Self { offer: offer.clone(), agent, executors: BTreeMap::new(), used: Vec::new() }
    }

    /// `is_new` is false if another task with this id is being launched.
    pub fn add(
        &mut self,
        state: &State,
        (id, info): (&str, &Field<'_>),
        is_new: bool,
    ) -> Result<TaskLaunch, TaskError> {
        let removed = Framework::default();
        let framework = state.framework(&self.offer.framework).unwrap_or(&removed);
        let (json, executor) = (info.value.to_string(), info.get("executor"));
        let agent_id = [info.get("agent_id"), info.get("slave_id")].into_iter().find(Field::is_set);
        let (resources, ports) = task::resources(&info.get("resources"))?;
        let problem = match () {
            () if !is_new || framework.tasks.contains_key(id) => {
                Some(TaskError::Duplicate(id.into()))
            }
            () if framework.tasks.len() + self.used.len() >= FRAMEWORK_TASKS_MAX as usize => {
                Some(TaskError::TooMany)
            }
            () if json.len() > TASK_BYTES_MAX => Some(TaskError::TooLarge),
            () if json.len() > LARGE_BYTES
                && resources.mem_bytes < json.len() as u64 * MEMORY_PER_BYTE =>
            {
                Some(TaskError::TooLittleMemory)
            }
            () if agent_id.unwrap_or(info.get("agent_id")).id()?
                != self.offer.agent_id.as_str() =>
            {
                Some(TaskError::OtherAgent)
            }
            () if executor.has_content() && info.get("command").has_content()
                || !executor.has_content() && !info.get("command").is_set() =>
            {
                Some(TaskError::CommandAndExecutor)
            }
            () if resources == Resources::default() && ports.is_empty() => {
                Some(TaskError::NoResources)
            }
            () => None,
        };
        problem.map_or(Ok(()), Err)?;
        let (mut needed, mut needed_ports) = (resources, ports.clone());
        let mut max_completion_ms = None;
        let (app, executor) = if !executor.has_content() {
            max_completion_ms = task::duration_ms(&info.get("max_completion_time"))?;
            let app = self.definition(state, framework, info, (resources, &ports))?;
            (App { resource_limits: task::limits(info, &resources)?, ..app }, None)
        } else {
            let (executor_id, description) =
                (executor.get("executor_id").id()?, executor.value.to_string());
            let (own, own_ports) = task::resources(&executor.get("resources"))?;
            let existing =
                framework.executor(&self.offer.agent_id, &executor_id).map(|entry| &entry.1.info);
            match existing.or(self.executors.get(&executor_id)) {
                Some(known)
                    if serde_json::from_str(known).ok().as_ref() != Some(executor.value) =>
                {
                    return Err(TaskError::OtherExecutor);
                }
                Some(_) => {}
                None => {
                    needed = needed.plus(&own);
                    needed_ports.extend(&own_ports);
                }
            }
            let app = self.definition(state, framework, &executor, (own, &own_ports))?;
            let launch = ExecutorLaunch { id: executor_id, info: description, task: json };
            let grace_ms = task::duration_ms(&executor.get("shutdown_grace_period"))?;
            let mut app =
                self.as_executor(app, &launch.id, grace_ms.unwrap_or(EXECUTOR_GRACE_MS))?;
            app.env.insert(OWN_ENDPOINT_VARIABLE.into(), EnvValue::Plain("own".into()));
            (app, Some(launch))
        };
        let (name, labels) = (info.get("name").name()?, task::labels(info)?);
        let discovery = task::discovery(info, &framework.info.name, &ports)?.map(Arc::new);
        self.take(needed, &needed_ports)?;
        self.executors
            .extend(executor.as_ref().map(|executor| (executor.id.clone(), executor.info.clone())));
        let (id, role, app) = (id.into(), self.offer.role.clone(), Arc::new(app));
        Ok(TaskLaunch {
            id,
            name,
            role,
            labels,
            resources,
            ports,
            app,
            executor,
            discovery,
            max_completion_ms,
        })
    }

    fn take(&mut self, resources: Resources, ports: &[u16]) -> Result<(), TaskError> {
        if !self.offer.resources.holds(&resources) {
            return Err(TaskError::ExceedsOffer(resources, self.offer.resources));
        }
        let is_offered =
            |port: &&u16| self.offer.ports.iter().any(|range: &PortRange| range.contains(**port));
        if let Some(port) = ports.iter().find(|port| !is_offered(port)) {
            return Err(TaskError::PortNotOffered(*port));
        }
        self.offer.resources = self.offer.resources.minus(&resources);
        self.offer.ports = without_ports(&self.offer.ports, ports);
        self.used.push(resources);
        Ok(())
    }

    fn definition(
        &self,
        state: &State,
        framework: &Framework,
        info: &Field<'_>,
        (resources, ports): (Resources, &[u16]),
    ) -> Result<App, TaskError> {
        let (mut app, errors) = checked(&task::app(info, &framework.info.user)?, state.now);
        if let Some(error) = errors.first() {
            return Err(TaskError::Definition(format!(
                "{}: {}",
                error.path,
                error.errors.join("; ")
            )));
        }
        if let Some(container) =
            app.container.as_mut().filter(|container| container.docker.is_none())
        {
            let mount = |(path, is_read_only): (String, bool)| {
                let mode = if is_read_only { VolumeMode::ReadOnly } else { VolumeMode::ReadWrite };
                Volume::Host { container_path: path.clone(), host_path: path, mode }
            };
            container
                .volumes
                .splice(..0, state.role(&self.offer.role).host_paths.into_iter().map(mount));
        }
        if let Some(permission) = self
            .agent
            .denied
            .iter()
            .copied()
            .find(|permission| app.permissions().contains(permission))
        {
            return Err(TaskError::Denied(permission));
        }
        if let Some(reason) = runtime_obstacle(&app, &self.agent.vitals) {
            return Err(TaskError::Runtime(Box::new(reason)));
        }
        let mut mapped = app.port_mappings().iter().filter_map(|mapping| mapping.host_port);
        if let Some(port) = mapped.find(|port| !ports.contains(port)) {
            return Err(TaskError::PortNotClaimed(port));
        }
        if app.is_host_network() {
            let define = |port: &u16| PortDefinition {
                port: *port,
                protocol: Protocol::Tcp,
                name: None,
                labels: BTreeMap::new(),
            };
            (app.port_definitions, app.require_ports) = (ports.iter().map(define).collect(), true);
        }
        if let Some(container) =
            app.container.as_mut().filter(|_| info.value["container"]["type"] != "DOCKER")
        {
            container.kind = ContainerKind::Mesos;
        }
        (app.resources, app.role) = (resources, Some(self.offer.role.clone()));
        (app.id, app.accepted_resource_roles) = (self.offer.framework.path(), None);
        if let Some(Ineligibility::Volume(VolumeConflict::Elsewhere { volume, host })) =
            state.volume_conflicts(&app, None).remove(&self.offer.agent_id)
        {
            return Err(TaskError::VolumeElsewhere { volume, host });
        }
        app.unreachable = if framework.info.is_partition_aware() {
            UnreachableStrategy::Disabled
        } else {
            UnreachableStrategy::After { inactive_ms: UNREACHABLE_MS, expunge_ms: UNREACHABLE_MS }
        };
        Ok(app)
    }

    fn as_executor(&self, mut app: App, id: &str, grace_ms: u64) -> Result<App, TaskError> {
        let port = self.agent.api_port.filter(|_| app.is_host_network());
        let variables = [
            // The agent replaces it if the executor gets an endpoint of its own.
            ("MESOS_AGENT_ENDPOINT", format!("127.0.0.1:{}", port.ok_or(TaskError::NoEndpoint)?)),
            ("MESOS_FRAMEWORK_ID", self.offer.framework.to_string()),
            ("MESOS_EXECUTOR_ID", id.into()),
            ("MESOS_DIRECTORY", SANDBOX.into()),
            ("MESOS_SLAVE_ID", self.offer.agent_id.to_string()),
            ("MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD", format!("{}secs", grace_ms as f64 / 1000.0)),
            // An executor outlasts any outage of the masters, as apps do.
            ("MESOS_CHECKPOINT", "1".into()),
            ("MESOS_RECOVERY_TIMEOUT", "52weeks".into()),
            ("MESOS_SUBSCRIPTION_BACKOFF_MAX", "2secs".into()),
        ];
        app.env.extend(variables.map(|(name, value)| (name.into(), EnvValue::Plain(value))));
        app.kill_grace_ms = Some(grace_ms);
        Ok(app)
    }
}

#[cfg(test)]
mod tests;
