//! Builds an agent's assignment from an app and an instance: the environment and the task
//! specification.
//!
//! This module never uses an agent's local settings. The agent adds the values that only it knows,
//! such as `MESOS_SANDBOX`.

mod job;
mod pod;

use crate::model::{
    AgentId, App, AppId, Assignment, BYTES_PER_MIB, ContainerKind, DeviceRequest, DisconnectPolicy,
    EnvValue, ExitPolicy, FAILOVER_AFTER_MIN_MS, Goal, GroupId, HeldDevice, Instance, Limit,
    LinuxInfo, Owner, PortDefinition, PortMapping, Protocol, PublishedPort, ReadinessCheck,
    ReadinessProbe, Resources, State, Task, TaskCommand, TaskDevice, TaskId, TaskImage,
    TaskNetwork, TaskSpec,
};
use crate::services::restricted_host_ports;
use std::collections::BTreeMap;

/// Path of a task's sandbox in its container, as in Mesos.
pub const SANDBOX: &str = "/mnt/mesos/sandbox";
/// Time between SIGTERM and SIGKILL if an app sets none (Mesos' executor default).
pub const KILL_GRACE_DEFAULT_MS: u64 = 3000;
/// How long open connections can delay a stop if an app sets no time.
pub const DRAIN_DEFAULT_MS: u64 = 1000;
/// The variable that tells a task whether its group enforces its role.
const ENFORCES_ROLE: &str = "MARATHON_APP_ENFORCE_GROUP_ROLE";
/// Labels whose key has more characters than this are omitted from the environment, as in Marathon.
const LABEL_KEY_CHARS_MAX: usize = 492;
/// Labels whose value has more characters than this are omitted too.
const LABEL_VALUE_CHARS_MAX: usize = 511;
/// The variable that lists the names of an app's labels.
const LABEL_LIST: &str = "MARATHON_APP_LABELS";
/// The maximum length of an argument or a `NAME=value` string that Linux accepts with 4 KiB pages.
pub(crate) const EXEC_STRING_BYTES_MAX: usize = 128 * 1024 - 1;

/// Builds a task's environment, sorted by name. User variables override Marathon's (Marathon's
/// contract, section 6.1). Secrets are omitted because their values are not known here; see
/// [`App::task_secrets`].
pub fn environment(app: &App, instance: &Instance, task: &Task) -> Vec<(String, String)> {
    let mut env = match &instance.owner {
        Owner::App => app_environment(app, task),
        Owner::Job(run) => job::environment(run, instance, task),
        Owner::Framework(_) => plain_variables(app).collect(),
    };
    let omitted = app.policy().omitted_variables();
    env.retain(|(name, _)| !omitted.contains(&name.as_str()) || app.env.contains_key(name));
    env
}

fn app_environment(app: &App, task: &Task) -> Vec<(String, String)> {
    let mut env = common(app, task, &task.id);
    let mut set = |name: String, value: String| env.insert(name, value);
    for (name, value) in port_variables(app, task) {
        set(name, value);
    }
    if let Some(container) = &app.container
        && let (ContainerKind::Docker, Some(docker)) = (container.kind, &container.docker)
    {
        set("MARATHON_APP_DOCKER_IMAGE".into(), docker.image.clone());
    }
    for (name, value) in resource_variables("MARATHON_APP", &app.resources) {
        set(name, value);
    }
    env.extend(plain_variables(app));
    env.into_iter().collect()
}

/// The variables of a definition that are not secrets.
fn plain_variables(app: &App) -> impl Iterator<Item = (String, String)> {
    app.env.iter().filter_map(|(name, value)| match value {
        EnvValue::Plain(value) => Some((name.clone(), value.clone())),
        EnvValue::Secret(_) => None,
    })
}

/// The variables that every task gets, for an app or for a container of a pod.
fn common(app: &App, task: &Task, id: &TaskId) -> BTreeMap<String, String> {
    let mut env = BTreeMap::from([
        ("HOST".into(), task.advertised_host().to_string()),
        ("MESOS_TASK_ID".into(), id.to_string()),
        ("MARATHON_APP_ID".into(), app.id.to_string()),
        ("MARATHON_APP_VERSION".into(), app.version.to_timestamp()),
        (ENFORCES_ROLE.into(), "FALSE".into()),
    ]);
    let labels = label_variables(&app.labels);
    // Truncate the list at the length beyond which the task could not start.
    let mut bytes = LABEL_LIST.len();
    let names = labels.iter().map(|(name, _)| name.as_str()).take_while(|name| {
        bytes += name.len() + 1;
        bytes <= EXEC_STRING_BYTES_MAX
    });
    env.insert(LABEL_LIST.into(), names.collect::<Vec<_>>().join(" "));
    env.extend(labels.into_iter().map(|(k, v)| (format!("MARATHON_APP_LABEL_{k}"), v)));
    env
}

/// The bytes that an app's labels add to the environment of its tasks.
pub(crate) fn label_bytes(app: &App) -> usize {
    let variables = label_variables(&app.labels).into_iter();
    variables.map(|(name, value)| "MARATHON_APP_LABEL_= ".len() + name.len() + value.len()).sum()
}

fn resource_variables(prefix: &str, resources: &Resources) -> [(String, String); 4] {
    [
        ("CPUS", decimal(resources.cpus_milli, 1000)),
        ("MEM", decimal(resources.mem_bytes, BYTES_PER_MIB)),
        ("DISK", decimal(resources.disk_bytes, BYTES_PER_MIB)),
        ("GPUS", resources.gpus.to_string()),
    ]
    .map(|(name, value)| (format!("{prefix}_RESOURCE_{name}"), value))
}

/// `PORT`, `PORTS`, and each port by index, requested number and name.
fn port_variables(app: &App, task: &Task) -> Vec<(String, String)> {
    let mut variables = Vec::new();
    let mut set = |name: String, value: u16| variables.push((name, value.to_string()));
    let ports = ports(app, task);
    for (index, port) in ports.iter().enumerate() {
        set(format!("PORT{index}"), port.visible_port());
    }
    for port in &ports {
        let requested = if port.requested == 0 { port.visible_port() } else { port.requested };
        set(format!("PORT_{requested}"), port.visible_port());
        if let Some(name) = port.name {
            set(format!("PORT_{}", name.to_uppercase()), port.visible_port());
        }
    }
    if let Some(first) = ports.first() {
        let all: Vec<String> = ports.iter().map(|port| port.visible_port().to_string()).collect();
        variables.push(("PORT".into(), first.visible_port().to_string()));
        variables.push(("PORTS".into(), all.join(",")));
    }
    variables
}

/// An app's port as allocated to one of its tasks.
struct TaskPort<'a> {
    name: Option<&'a str>,
    /// The number in the definition: a host port, or the container's own port; 0 = any.
    requested: u16,
    host: Option<u16>,
    /// The port on which the task listens.
    listen_port: u16,
}

impl TaskPort<'_> {
    /// The number that the task sees: the host port, if there is one.
    fn visible_port(&self) -> u16 {
        self.host.unwrap_or(self.listen_port)
    }
}

/// The ports of a task in the order of the definition.
fn ports<'a>(app: &'a App, task: &Task) -> Vec<TaskPort<'a>> {
    let mut host_ports = task.ports.iter().copied();
    if app.is_host_network() {
        let to_port = |(definition, host): (&'a PortDefinition, u16)| TaskPort {
            name: definition.name.as_deref(),
            requested: definition.port,
            host: Some(host),
            listen_port: host,
        };
        return app.port_definitions.iter().zip(host_ports).map(to_port).collect();
    }
    let to_port = |(listen_port, mapping): (u16, &'a PortMapping)| {
        let host = mapping.host_port.and_then(|_| host_ports.next());
        let (name, requested) = (mapping.name.as_deref(), mapping.container_port);
        TaskPort { name, requested, host, listen_port }
    };
    app.listen_ports(&task.ports).into_iter().zip(app.port_mappings()).map(to_port).collect()
}

/// Resolves each readiness check's port name. A check with an unknown name (which validation
/// rejects) could never succeed and is omitted.
fn readiness(app: &App, task: &Task) -> Vec<ReadinessProbe> {
    let ports = ports(app, task);
    let probe = |check: &ReadinessCheck| {
        let port = ports.iter().find(|port| port.name == Some(check.port_name.as_str()))?;
        Some(ReadinessProbe { check: check.clone(), port: port.visible_port() })
    };
    app.readiness_checks.iter().filter_map(probe).collect()
}

/// Converts labels to environment variable names and values.
fn label_variables(labels: &BTreeMap<String, String>) -> Vec<(String, String)> {
    labels
        .iter()
        .filter(|(key, value)| {
            key.chars().count() <= LABEL_KEY_CHARS_MAX
                && value.chars().count() <= LABEL_VALUE_CHARS_MAX
        })
        .map(|(key, value)| (variable_name(key), value.clone()))
        .collect()
}

/// Converts a key to upper case and replaces each run of invalid characters with one `_`.
fn variable_name(key: &str) -> String {
    let mut name = String::new();
    let mut replaced = false;
    for c in key.chars() {
        let is_allowed = c.is_ascii_alphanumeric() || c == '_';
        if is_allowed {
            name.push(c.to_ascii_uppercase());
        } else if !replaced {
            name.push('_');
        }
        replaced = !is_allowed;
    }
    name
}

/// Formats `value / unit` as Marathon does: `0.1`, `128.0`. Uses up to six decimals, which is more
/// precise than any requested amount.
fn decimal(value: u64, unit: u64) -> String {
    let millionths = (u128::from(value) * 1_000_000 + u128::from(unit) / 2) / u128::from(unit);
    let fraction = format!("{:06}", millionths % 1_000_000);
    let trimmed = fraction.trim_end_matches('0');
    format!("{}.{}", millionths / 1_000_000, if trimmed.is_empty() { "0" } else { trimmed })
}

/// Builds an instance's assignment, or returns `None` if it has no task. `app` is the definition
/// from [`State::assigned_app`].
pub fn assignment(app: &App, instance: &Instance) -> Option<Assignment> {
    let task = instance.task.as_ref()?;
    // Clients of a service address may use any port. If there is no other task, draining only delays it.
    let has_clients = app.policy().has_service_address() && !app.restarts_in_place();
    let drain_ms = app.policy().drain_timeout_ms().or(has_clients.then_some(DRAIN_DEFAULT_MS));
    let key_space = crate::kv::task_space(app, instance.address.is_some());
    let mut spec =
        TaskSpec { overlay: instance.address, drain_ms, key_space, ..spec(app, instance, task) };
    if let (Some(_), TaskNetwork::Bridge(published)) = (instance.address, &mut spec.network) {
        // An open host port would bypass the restriction. Gateways use the overlay instead.
        for (port, _) in
            published.iter_mut().zip(restricted_host_ports(app)).filter(|entry| entry.1)
        {
            (port.tcp, port.udp) = (false, false);
        }
    }
    Some(Assignment {
        task_id: task.id.clone(),
        instance_id: instance.id.clone(),
        app_id: instance.app_id.clone(),
        app_version: instance.assigned_version(),
        spec,
        run: instance.goal == Goal::Running,
    })
}

/// The assignments of one agent, in instance order.
pub fn assignments_on(state: &State, agent_id: &AgentId) -> Vec<Assignment> {
    state
        .tasks_on(agent_id)
        .filter_map(|(instance, _)| {
            let mut task_assignment = assignment(state.assigned_app(instance)?, instance)?;
            if enforces_role(state, &instance.app_id) {
                let containers =
                    task_assignment.spec.pod.iter_mut().map(|container| &mut container.spec.env);
                for env in containers.chain([&mut task_assignment.spec.env]) {
                    let entries = env.iter_mut().filter(|(name, _)| name == ENFORCES_ROLE);
                    entries.for_each(|(_, value)| *value = "TRUE".into());
                }
            }
            Some(task_assignment)
        })
        .collect()
}

/// Whether the app's top-level group enforces its role.
fn enforces_role(state: &State, app_id: &AppId) -> bool {
    let top = app_id.as_str().trim_start_matches('/').split_once('/').map(|(top, _)| top);
    let record = top.and_then(|top| state.groups.get(&GroupId::new(format!("/{top}"))));
    record.and_then(|group| group.enforce_role).unwrap_or(false)
}

/// Returns the Docker option that sets `/dev/shm` to the size in `linuxInfo`.
fn shared_memory(info: Option<&LinuxInfo>) -> Option<(String, String)> {
    let mib = info?.ipc.as_ref()?.shm_size_mib?;
    Some(("shm-size".into(), format!("{mib}m")))
}

/// Returns an app's Docker options plus the `/dev/shm` size from `linuxInfo`.
fn with_shared_memory(parameters: &[(String, String)], app: &App) -> Vec<(String, String)> {
    let info = app.container.as_ref().and_then(|container| container.linux_info.as_ref());
    let size = shared_memory(info);
    // The app's own options come later, so they override this size.
    size.into_iter().chain(parameters.iter().cloned()).collect()
}

fn spec(app: &App, instance: &Instance, task: &Task) -> TaskSpec {
    let local_volumes = instance.reservation.as_ref().map_or(&[][..], |r| &r.volumes);
    if let Some(pod) = &app.pod {
        return pod::spec(app, pod, local_volumes, task);
    }
    let docker = app.container.as_ref().and_then(|c| c.docker.as_ref());
    let limits = app.resource_limits.unwrap_or_default();
    let resources = task.resizing().map_or(task.resources, |resize| resize.resources);
    TaskSpec {
        command: match (&app.cmd, &app.args) {
            (Some(line), _) => TaskCommand::Shell(line.clone()),
            (None, Some(args)) => TaskCommand::Args(args.clone()),
            (None, None) => TaskCommand::ImageDefault,
        },
        image: docker.map(|d| TaskImage {
            reference: d.image.clone(),
            force_pull: d.force_pull,
            parameters: with_shared_memory(&d.parameters, app),
            in_sandbox: app.container.as_ref().is_some_and(|c| c.kind == ContainerKind::Mesos),
            digests: Vec::new(),
            is_pinned: false,
        }),
        user: app.user.clone(),
        env: environment(app, instance, task),
        resources,
        cpu_limit_milli: limit(limits.cpus, resources.cpus_milli),
        mem_limit_bytes: limit(limits.mem, resources.mem_bytes),
        network: network(app, task),
        volumes: app.container.as_ref().map(|c| c.volumes.clone()).unwrap_or_default(),
        kill_grace_ms: app.kill_grace_ms.unwrap_or(KILL_GRACE_DEFAULT_MS),
        privileged: docker.is_some_and(|d| d.privileged),
        health_checks: app.health_checks.clone(),
        host_ports: task.ports.clone(),
        tty: app.tty.unwrap_or(false),
        fetch: app.fetch.clone(),
        readiness: readiness(app, task),
        check: app.check.clone(),
        local_volumes: local_volumes.to_vec(),
        pod: Vec::new(),
        secrets: app.task_secrets(),
        disconnect: DisconnectPolicy {
            after_end: exit_policy(app, instance),
            ..disconnect_policy(app, &instance.owner, task)
        },
        devices: devices(app, task),
        check_ports: ports(app, task).into_iter().map(|port| port.listen_port).collect(),
        probe_early: crate::scaling::policy(app).is_some(),
        subnet: None,
        overlay: None,
        drain_ms: None,
        key_space: None,
        omit_stop_signal: instance.owner.framework().is_some_and(|run| run.task.is_none()),
        named_volumes: task.volumes.clone(),
        docker_lifecycle: app.policy().has_docker_lifecycle(),
        only_reports_health: app.policy().only_reports_health(),
        secret_files: app.policy().secret_files(),
        required_paths: required_paths(app),
        pending_files: <_>::default(),
        network_of: task.network_of.clone(),
        layer: instance.layer.as_ref().map(|layer| layer.id.clone()),
    }
}

/// Only the app's own host paths count, so that the label reveals nothing else about the host.
fn required_paths(app: &App) -> Vec<String> {
    let required = app.policy().required_paths();
    let volumes = app.container.iter().flat_map(|container| &container.volumes);
    let host_paths = volumes.filter_map(|volume| match volume {
        crate::model::Volume::Host { host_path, .. } => Some(host_path),
        _ => None,
    });
    host_paths.filter(|path| required.contains(&path.as_str())).cloned().collect()
}

/// Pairs each device that the app requests with the device allocated to the task.
fn devices(app: &App, task: &Task) -> Vec<TaskDevice> {
    let to_task_device = |(request, allocated): (DeviceRequest, &HeldDevice)| TaskDevice {
        id: request.id,
        held: allocated.clone(),
        path: request.path,
    };
    app.policy().devices().into_iter().zip(&task.devices).map(to_task_device).collect()
}

/// Returns how a disconnected agent treats a task of `app`. An invalid label, which validation
/// rejects, is ignored.
fn disconnect_policy(app: &App, owner: &Owner, task: &Task) -> DisconnectPolicy {
    let stop_after_ms = app.policy().stop_on_partition_ms();
    let extension_ms = task.fenced_after_ms.map(|ms| ms.saturating_sub(FAILOVER_AFTER_MIN_MS));
    let fenced = owner.run().is_some() && app.policy().has(crate::model::LABEL_ON_PARTITION);
    // The cluster waits that long before it replaces a fenced run.
    let extension_ms =
        extension_ms.or(stop_after_ms.filter(|_| fenced && !app.is_singleton() && app.is_fenced()));
    let may_be_replaced = app.is_fenced() || extension_ms.is_some();
    DisconnectPolicy {
        backoff: app.backoff,
        leased: app.is_resident() || may_be_replaced,
        irreplaceable: app.has_local_data() && !may_be_replaced && owner.run().is_none(),
        stop_after_ms,
        after_end: ExitPolicy::Always,
        fenced,
        lease_extension_ms: extension_ms.map(|ms| ms.min(stop_after_ms.unwrap_or(u64::MAX))),
    }
}

/// Returns the restart policy for an instance's task.
fn exit_policy(app: &App, instance: &Instance) -> ExitPolicy {
    match instance.owner.run() {
        Some(run) => ExitPolicy::Retry {
            times: run.retries.saturating_add(1).saturating_sub(instance.incarnation),
        },
        None if !instance.owner.is_app() => ExitPolicy::Retry { times: 0 },
        None if let Some(max) = app.policy().restarts_max() => ExitPolicy::Retry {
            times: max.saturating_add(1).saturating_sub(instance.incarnation.max(1)),
        },
        None if app.policy().runs_to_completion() => ExitPolicy::Retry { times: u32::MAX },
        None => ExitPolicy::Always,
    }
}

/// The upper limit of a resource: the requested amount if no limit is given.
fn limit(configured: Option<Limit>, request: u64) -> Option<u64> {
    match configured {
        Some(Limit::Unlimited) => None,
        Some(Limit::At(max)) => Some(max),
        None => Some(request),
    }
}

fn network(app: &App, task: &Task) -> TaskNetwork {
    if app.is_host_network() {
        return TaskNetwork::Host;
    }
    let published = app.port_mappings().iter().filter(|m| m.host_port.is_some());
    TaskNetwork::Bridge(
        published
            .zip(&task.ports)
            .map(|(mapping, &host_port)| PublishedPort {
                host_port,
                container_port: match mapping.container_port {
                    0 => host_port,
                    port => port,
                },
                tcp: mapping.protocol != Protocol::Udp,
                udp: mapping.protocol != Protocol::Tcp,
            })
            .collect(),
    )
}

#[cfg(test)]
mod tests;
