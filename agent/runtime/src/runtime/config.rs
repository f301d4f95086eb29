//! Builds the OCI runtime config for a launch. The result depends only on the launch and the host,
//! and building it has no side effects.

use super::devices;
use super::error::ConfigError;
use super::files::OVERLAY_ROOT;
use super::launch::{Host, Launch, LaunchImage};
use super::limits;
use super::mounts::{self, MountPlan, SANDBOX};
use bramble_core::docker::{self, DEFAULT_CAPABILITIES, ParameterError, Parameters, Ulimit};
use bramble_core::model::ExternalSource;
use bramble_core::model::{TaskCommand, TaskImage};
use oci_spec::runtime::Spec;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::str::FromStr;

/// Maximum number of processes and threads of one container: enough for a large JVM, too few for a
/// fork bomb to disable a Raspberry Pi.
pub const PIDS_MAX: i64 = 2048;
/// `umask` of a container's first process.
const UMASK: u32 = 0o022;
/// The subcommand that bind-mounts the host's `/dev` on a given directory.
pub const DEVICES_SUBCOMMAND: &str = "bind-dev";
/// Prefix of the numbered environment variables that hold each device's path.
const DEVICE_VARIABLE: &str = "BRAMBLE_DEVICE_";
const PATH: &str = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The OCI config for a launch, plus the other settings that the executor needs.
#[derive(Clone, Debug)]
pub struct Configured {
    pub spec: Spec,
    /// The unresolved user, which the executor looks up in the container's own account files.
    pub user: Option<String>,
    pub groups: Vec<String>,
    pub stop_signal: Option<i32>,
    /// The capabilities that select the seccomp profile, or `None` for an unconfined container.
    pub confined_with: Option<Vec<&'static str>>,
    /// Host directories to populate from the image, each with its path in the image.
    pub seeds: Vec<(PathBuf, String)>,
    pub parameters: Parameters,
}

/// Builds the config for a task with run directory `task_dir` and cgroup path `cgroup`.
///
/// # Errors
/// The app requests something that is unknown or not allowed on this node.
pub fn oci_config(
    launch: &Launch,
    host: &Host,
    task_dir: &Path,
    cgroup: &str,
) -> Result<Configured, ConfigError> {
    let task = &launch.assignment.spec;
    let raw_parameters = task.image.as_ref().map(|i| i.parameters.as_slice()).unwrap_or_default();
    let parameters = Parameters::parse(raw_parameters)?;
    let privileged = task.privileged || parameters.privileged;
    if privileged && !launch.allow_privileged {
        return Err(ConfigError::Privileged);
    }
    if parameters.unconfined && !launch.allow_privileged {
        let key = "security-opt=seccomp=unconfined".to_string();
        return Err(ParameterError::NotAllowed {
            key,
            flag: "privileged apps (--allow-privileged)",
        }
        .into());
    }
    let MountPlan { mounts, seeds, host_devices } = match &launch.image {
        Some(_) => mounts::of_image(launch, host, &parameters, task_dir, cgroup, privileged)?,
        None => mounts::of_command(launch, host, task_dir)?,
    };
    let granted = capabilities(&parameters, privileged, launch, host)?;
    let held = with_backup_capabilities(&granted, launch, host);
    let confined = !privileged && !parameters.unconfined;
    // As in Docker, programs may gain privileges through setuid bits or file capabilities (sudo,
    // ping). Command tasks may not, because they run the host's binaries and do not need to.
    let may_gain_privileges = launch.image.is_some() && !parameters.no_new_privileges;
    let (devices, device_rules) = devices::device_config(launch, &parameters, privileged)?;
    let hostname = parameters.hostname.as_deref().unwrap_or(&launch.hostname);
    let oom_score_adj = parameters
        .oom_score_adj
        .unwrap_or_else(|| super::node_memory::oom_score_adj(task, host.memory_bytes));
    let config = json!({
        "ociVersion": "1.0.2",
        "hostname": hostname,
        // The executor replaces this with the path of the mounted rootfs.
        "root": { "path": "/", "readonly": launch.image.is_none() || parameters.read_only },
        "annotations": annotations(launch, &parameters),
        "process": {
            "terminal": task.tty,
            "user": { "uid": 0, "gid": 0, "umask": UMASK },
            "args": command(launch, &parameters)?,
            "env": environment(launch, &parameters, hostname)?,
            "cwd": working_dir(launch, &parameters),
            "noNewPrivileges": !may_gain_privileges && !privileged,
            "capabilities": capability_sets(&held, confined && may_gain_privileges),
            "rlimits": parameters.ulimits.iter().map(rlimit).collect::<Vec<_>>(),
            "oomScoreAdj": oom_score_adj,
            "apparmorProfile": host.apparmor_profile,
        },
        "mounts": mounts,
        "linux": {
            "cgroupsPath": cgroup,
            "namespaces": namespaces(launch),
            "resources": resources(launch, host, &parameters, device_rules),
            "devices": devices,
            "sysctl": sysctls(launch, &parameters),
            "maskedPaths": mounts::masked(privileged),
            "readonlyPaths": mounts::read_only(privileged),
        },
    });
    let mut config = config;
    if host_devices {
        // Bind the host's `/dev` in a hook. libcontainer populates `/dev` after the regular mounts,
        // so it would otherwise modify the host's `/dev`.
        let target = task_dir.join(OVERLAY_ROOT).join("dev");
        config["hooks"] = json!({ "createContainer": [{
            "path": "/proc/self/exe",
            "args": ["bramble", DEVICES_SUBCOMMAND, target.to_string_lossy()],
        }] });
    }
    let spec = serde_json::from_value(config).map_err(ConfigError::Malformed)?;
    let image_user = launch.image.as_ref().and_then(|i| i.user.clone());
    let user = task.user.clone().or(parameters.user.clone()).or(image_user);
    Ok(Configured {
        spec,
        user: user.filter(|u| !u.is_empty()),
        groups: parameters.groups.clone(),
        stop_signal: stop_signal(launch, &parameters),
        confined_with: confined.then_some(granted),
        seeds,
        parameters,
    })
}

fn command(launch: &Launch, parameters: &Parameters) -> Result<Vec<String>, ConfigError> {
    let default_image = LaunchImage::default();
    let image = launch.image.as_ref().unwrap_or(&default_image);
    let entrypoint = parameters.entrypoint.as_ref().unwrap_or(&image.entrypoint);
    let args: Vec<String> = match &launch.assignment.spec.command {
        // As in Mesos, a shell command replaces the entrypoint too.
        TaskCommand::Shell(line) => vec!["/bin/sh".into(), "-c".into(), line.clone()],
        TaskCommand::Args(args) => entrypoint.iter().chain(args).cloned().collect(),
        // As in Docker, an entrypoint set by a parameter also replaces the image's command.
        TaskCommand::ImageDefault if parameters.entrypoint.is_some() => entrypoint.clone(),
        TaskCommand::ImageDefault => entrypoint.iter().chain(&image.cmd).cloned().collect(),
    };
    if args.first().is_none_or(|a| a.is_empty()) || args.iter().any(|a| a.contains('\0')) {
        return Err(ConfigError::NoCommand);
    }
    Ok(args)
}

/// Builds the environment. In increasing precedence: the image, `--env` parameters, the app, the
/// sandbox.
fn environment(
    launch: &Launch,
    parameters: &Parameters,
    hostname: &str,
) -> Result<Vec<String>, ConfigError> {
    let image = launch.image.as_ref().map(|i| i.env.as_slice()).unwrap_or_default();
    let task_env = parameters.env.iter().chain(&launch.assignment.spec.env);
    let mut env: Vec<String> = vec![PATH.into(), format!("HOSTNAME={hostname}")];
    if launch.assignment.spec.tty {
        env.push("TERM=xterm".into());
    }
    if launch.image.is_none() {
        env.push(format!("HOME={SANDBOX}"));
    }
    let entries =
        image.iter().cloned().chain(task_env.map(|(name, value)| format!("{name}={value}")));
    let primary_paths = launch.devices.iter().filter_map(|device| device.container_paths().next());
    let devices =
        primary_paths.enumerate().map(|(at, (path, _))| format!("{DEVICE_VARIABLE}{at}={path}"));
    for entry in entries.chain([format!("MESOS_SANDBOX={SANDBOX}")]).chain(devices) {
        let name = entry.split_once('=').map(|(name, _)| name).unwrap_or_default();
        if name.is_empty() || entry.contains('\0') {
            return Err(ConfigError::Environment(entry));
        }
        let prefix = format!("{name}=");
        env.retain(|e| !e.starts_with(&prefix));
        env.push(entry);
    }
    Ok(env)
}

fn working_dir(launch: &Launch, parameters: &Parameters) -> String {
    let image = match &launch.image {
        None => return SANDBOX.to_string(),
        Some(image) => image.working_dir.as_deref().filter(|d| !d.is_empty()),
    };
    let default = match &launch.assignment.spec.image {
        Some(TaskImage { in_sandbox: true, .. }) => SANDBOX,
        _ => "/",
    };
    let dir = parameters.workdir.as_deref().or(image).unwrap_or(default);
    // Old images use relative directories, which resolve against the root as in Docker.
    if dir.starts_with('/') { dir.to_string() } else { format!("/{dir}") }
}

/// The first and last real-time signals, from which `RTMIN+n` and `RTMAX-n` are counted.
const RT_MIN: i32 = 34;
const RT_MAX: i32 = 64;

fn signal_number(text: &str) -> Option<i32> {
    let name = text.strip_prefix("SIG").unwrap_or(text);
    let offset = |rest: &str| match rest {
        "" => Some(0),
        rest => rest.trim_start_matches(['+', '-']).parse::<i32>().ok(),
    };
    if let Some(rest) = name.strip_prefix("RTMIN") {
        return Some(RT_MIN + offset(rest)?);
    }
    if let Some(rest) = name.strip_prefix("RTMAX") {
        return Some(RT_MAX - offset(rest)?);
    }
    let number = nix::sys::signal::Signal::from_str(&format!("SIG{name}")).map(|s| s as i32).ok();
    number.or_else(|| text.parse().ok())
}

fn stop_signal(launch: &Launch, parameters: &Parameters) -> Option<i32> {
    if launch.assignment.spec.omit_stop_signal {
        return Some(0);
    }
    let image = launch.image.as_ref().and_then(|i| i.stop_signal.as_deref());
    let text = parameters.stop_signal.as_deref().or(image)?.to_ascii_uppercase();
    signal_number(&text).filter(|number| (1..=RT_MAX).contains(number))
}

fn capabilities(
    parameters: &Parameters,
    privileged: bool,
    launch: &Launch,
    host: &Host,
) -> Result<Vec<&'static str>, ConfigError> {
    let adds_all = parameters.cap_add.iter().any(|c| c == "ALL");
    let mut set: Vec<&'static str> = if privileged || adds_all {
        docker::CAPABILITIES.to_vec()
    } else {
        DEFAULT_CAPABILITIES.to_vec()
    };
    let drop_all = !adds_all && parameters.cap_drop.iter().any(|c| c == "ALL");
    set.retain(|c| !drop_all && !parameters.cap_drop.iter().any(|d| d == c));
    for added in &parameters.cap_add {
        let capability = docker::CAPABILITIES.iter().find(|c| *c == added).copied();
        let is_default = DEFAULT_CAPABILITIES.iter().any(|c| c == added);
        if !is_default && !launch.allow_privileged {
            let key = format!("cap-add={added}");
            return Err(ParameterError::NotAllowed {
                key,
                flag: "privileged apps (--allow-privileged)",
            }
            .into());
        }
        set.extend(capability.filter(|c| !set.contains(c)));
    }
    set.retain(|name| in_bounding_set(host, name));
    Ok(set)
}

fn in_bounding_set(host: &Host, name: &str) -> bool {
    let bit = docker::CAPABILITIES.iter().position(|known| *known == name);
    bit.is_some_and(|bit| host.capability_bound & (1 << bit) != 0)
}

/// Lets a backup task copy device nodes and `trusted.*` attributes. The device cgroup still keeps it
/// from opening devices, and its seccomp profile has none of the system calls of `CAP_SYS_ADMIN`.
fn with_backup_capabilities(
    granted: &[&'static str],
    launch: &Launch,
    host: &Host,
) -> Vec<&'static str> {
    let mut sources = launch.assignment.spec.volumes.iter().filter_map(|it| it.external_source());
    let mut held = granted.to_vec();
    if sources.any(|source| matches!(source, Ok(ExternalSource::Loan(_)))) {
        let is_added = |name: &&str| !granted.contains(name) && in_bounding_set(host, name);
        held.extend(["CAP_MKNOD", "CAP_SYS_ADMIN"].into_iter().filter(is_added));
    }
    held
}

/// Builds capability sets with no inheritable or ambient capabilities, so a task that changes its
/// user retains none. A task that may gain privileges needs CAP_SYS_ADMIN to load the seccomp
/// filter; execve then drops it, because it is not in the bounding set.
fn capability_sets(granted: &[&str], loads_filter: bool) -> Value {
    const SECCOMP_CAPABILITY: &str = "CAP_SYS_ADMIN";
    let mut before_exec = granted.to_vec();
    if loads_filter && !before_exec.contains(&SECCOMP_CAPABILITY) {
        before_exec.push(SECCOMP_CAPABILITY);
    }
    json!({ "bounding": granted, "effective": before_exec, "permitted": before_exec })
}

fn rlimit(limit: &Ulimit) -> Value {
    json!({ "type": limit.kind, "soft": limit.soft, "hard": limit.hard })
}

fn annotations(launch: &Launch, parameters: &Parameters) -> Value {
    let mut all = serde_json::Map::new();
    for (name, value) in &parameters.labels {
        all.insert(name.clone(), value.clone().into());
    }
    all.insert("bramble.task".into(), launch.assignment.task_id.as_str().into());
    Value::Object(all)
}

fn namespaces(launch: &Launch) -> Vec<Value> {
    let mut kinds = vec!["pid", "mount", "ipc", "uts", "cgroup"];
    if mounts::own_network(launch) {
        kinds.push("network");
    }
    kinds.into_iter().map(|kind| json!({ "type": kind })).collect()
}

fn sysctls(launch: &Launch, parameters: &Parameters) -> Value {
    let mut all = serde_json::Map::new();
    if mounts::own_network(launch) && launch.pod.owner_dir.is_none() {
        // As in Docker, any user may bind port 80 and use ping in a private network namespace.
        all.insert("net.ipv4.ip_unprivileged_port_start".into(), "0".into());
        all.insert("net.ipv4.ping_group_range".into(), "0 2147483647".into());
    }
    for (name, value) in &parameters.sysctls {
        all.insert(name.clone(), value.clone().into());
    }
    Value::Object(all)
}

/// Returns the limits that apply from the first instruction. Omits the CPU quota, which would slow
/// down startup; the executor sets it afterwards.
fn resources(
    launch: &Launch,
    host: &Host,
    parameters: &Parameters,
    device_rules: Vec<Value>,
) -> Value {
    let task = &launch.assignment.spec;
    let mut all = json!({ "devices": device_rules });
    if host.hierarchies.has("cpu") && host.hierarchies.is_unified() {
        all["unified"] =
            json!({ "cpu.weight": limits::weight(task.resources.cpus_milli).to_string() });
    } else if host.hierarchies.has("cpu") {
        all["cpu"] = json!({ "shares": limits::shares(task.resources.cpus_milli) });
    }
    if host.hierarchies.has("pids") {
        let limit = parameters.pids_limit.filter(|l| (1..PIDS_MAX).contains(l));
        all["pids"] = json!({ "limit": limit.unwrap_or(PIDS_MAX) });
    }
    if let (true, Some(bytes)) = (host.hierarchies.has("memory"), task.mem_limit_bytes) {
        let limit = i64::try_from(bytes).unwrap_or(i64::MAX);
        all["memory"] = json!({ "limit": limit });
        // The combined memory and swap limit, which defaults to the memory limit.
        let total = limits::memory_and_swap(bytes, parameters);
        let memory_and_swap = total.map_or(-1, |total| i64::try_from(total).unwrap_or(i64::MAX));
        if host.swap_accounting_v1 || (host.hierarchies.is_unified() && memory_and_swap != limit) {
            all["memory"]["swap"] = memory_and_swap.into();
        }
    }
    all
}

#[cfg(test)]
mod tests;
