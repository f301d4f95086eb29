//! Rules for pods: those for pods only, and those shared with apps, reported under the names of the
//! pod's fields (Marathon's contract, section 9).

use super::{
    Violation, Violations, all_unique, command, constraints, container, is_name, network, strategy,
    volume,
};
use crate::model::{
    App, Endpoint, Limit, Pod, PodCommand, PodContainer, PodImage, PodProbe, PodVolume, Protocol,
    Volume, VolumeMode, VolumeSource,
};

/// Maximum length of a container name, which is part of task ids and directory names.
const NAME_CHARS_MAX: usize = 63;
/// Maximum combined length of a container name and the pod id in bytes, because file systems limit
/// names to 255 bytes.
const NAMES_BYTES_MAX: usize = super::APP_ID_BYTES_MAX;
/// Maximum number of containers per pod. Each container needs its own process in addition to the
/// agent.
const CONTAINERS_MAX: usize = 64;

/// Paths where nothing can be mounted: the root of the container, and the files its output goes to.
const RESERVED_PATHS: [&str; 4] = ["", ".", "stdout", "stderr"];

const NAME_FORM: &str = "must fully match regular expression '^[a-z0-9]([-a-z0-9]*[a-z0-9])?$'";
const UNKNOWN_SECRET_MESSAGE: &str = "must refer to an existing secret";

/// Maps the paths of app fields to the equivalent pod fields.
const POD_FIELD_PATHS: [(&str, &str); 6] = [
    ("/instances", "/scaling/instances"),
    ("/upgradeStrategy", "/scheduling/upgrade"),
    ("/backoffFactor", "/scheduling/backoff/backoffFactor"),
    ("/unreachableStrategy", "/scheduling/unreachableStrategy"),
    ("/constraints", "/scheduling/placement/constraints"),
    ("/acceptedResourceRoles", "/scheduling/placement/acceptedResourceRoles"),
];

pub(super) fn check(app: &App, pod: &Pod, violations: &mut Violations) {
    let mut common = Violations::default();
    constraints::check(app, &mut common);
    strategy::check(app, &mut common);
    network::check(app, &mut common);
    command::roles(app, &mut common);
    violations.0.extend(common.0.into_iter().map(|mut violation| {
        let mapping =
            POD_FIELD_PATHS.iter().find(|(app_path, _)| violation.path.starts_with(app_path));
        if let Some((app_path, pod_path)) = mapping {
            violation.path = format!("{pod_path}{}", &violation.path[app_path.len()..]);
        }
        violation
    }));
    command::user(app.user.as_ref(), "/user", violations);
    command::environment(&app.env, &app.secrets, "/environment", violations);
    command::secrets(app, violations);
    unique(pod, violations);
    violations.require(!pod.containers.is_empty(), "/containers", "must not be empty");
    violations.require(
        pod.containers.len() <= CONTAINERS_MAX,
        "/containers",
        format!("must be at most {CONTAINERS_MAX}"),
    );
    for (i, volume) in pod.volumes.iter().enumerate() {
        check_volume(app, volume, &format!("/volumes({i})"), violations);
    }
    for (i, container) in pod.containers.iter().enumerate() {
        check_container(app, pod, container, &format!("/containers({i})"), violations);
    }
}

fn unique(pod: &Pod, violations: &mut Violations) {
    let mut require = |condition, path, subject: &str| {
        violations.require(condition, path, format!("{subject} must be unique"));
    };
    let containers = pod.containers.iter().map(|c| c.name.as_str());
    require(all_unique(containers), "/containers", "container names");
    require(all_unique(pod.volumes.iter().map(|v| v.name.as_str())), "/volumes", "volume names");
    let endpoints = || pod.endpoints().map(|(_, endpoint)| endpoint);
    require(all_unique(endpoints().map(|e| e.name.as_str())), "/", "endpoint names");
    require(all_unique(endpoints().flat_map(fixed)), "/", "host ports");
}

/// The fixed host ports that an endpoint takes, once for each transport.
fn fixed(endpoint: &Endpoint) -> impl Iterator<Item = (u16, bool)> {
    let port = endpoint.host_port.filter(|port| *port != 0);
    let tcp = port.filter(|_| endpoint.protocol != Protocol::Udp).map(|port| (port, false));
    let udp = port.filter(|_| endpoint.protocol != Protocol::Tcp).map(|port| (port, true));
    tcp.into_iter().chain(udp)
}

fn check_volume(app: &App, volume: &PodVolume, path: &str, violations: &mut Violations) {
    violations.require(is_name(&volume.name), format!("{path}/name"), NAME_FORM);
    match &volume.source {
        VolumeSource::Ephemeral => {}
        VolumeSource::Host(host) => {
            violations.require(!host.is_empty(), format!("{path}/host"), "must not be empty");
        }
        VolumeSource::Secret(secret) => {
            let is_declared = app.secrets.contains_key(secret);
            violations.require(is_declared, format!("{path}/secret"), UNKNOWN_SECRET_MESSAGE);
        }
        VolumeSource::Persistent { .. } => persistent(app, volume, path, violations),
    }
}

/// An app's persistent volume is identified by its path, a pod's by its name.
fn persistent(app: &App, pod_volume: &PodVolume, path: &str, violations: &mut Violations) {
    let VolumeSource::Persistent { kind, size_mib, max_size_mib, profile_name, constraints } =
        pod_volume.source.clone()
    else {
        return;
    };
    let (container_path, mode) = (pod_volume.name.clone(), VolumeMode::ReadWrite);
    let app_volume = Volume::Persistent {
        container_path,
        mode,
        kind,
        size_mib,
        max_size_mib,
        profile_name,
        constraints,
    };
    let mut volume_violations = Violations::default();
    volume::persistent(app, &app_volume, path, &mut volume_violations);
    let field_path = format!("{path}/containerPath");
    violations.0.extend(volume_violations.0.into_iter().map(|violation| {
        if violation.path == field_path {
            Violation { path: format!("{path}/name"), ..violation }
        } else {
            violation
        }
    }));
}

fn check_container(
    app: &App,
    pod: &Pod,
    container: &PodContainer,
    path: &str,
    violations: &mut Violations,
) {
    let name = format!("{path}/name");
    violations.require(is_name(&container.name), &name, NAME_FORM);
    violations.require(
        container.name.len() <= NAME_CHARS_MAX,
        &name,
        format!("must be at most {NAME_CHARS_MAX} characters long"),
    );
    violations.require(
        container.name.len() + app.id.as_str().len() <= NAMES_BYTES_MAX,
        &name,
        format!("must be, with the pod's id, at most {NAMES_BYTES_MAX} characters long"),
    );
    exec_or_image(container, path, violations);
    check_resources(container, path, violations);
    command::user(container.user.as_ref(), &format!("{path}/user"), violations);
    let env = format!("{path}/environment");
    command::environment(&container.environment, &app.secrets, &env, violations);
    command::fetch(&container.artifacts, &format!("{path}/artifacts"), violations);
    container::linux_info(container.linux_info.as_ref(), &format!("{path}/linuxInfo"), violations);
    if let Some(image) = &container.image {
        check_image(app, image, &format!("{path}/image"), violations);
    }
    for (i, endpoint) in container.endpoints.iter().enumerate() {
        check_endpoint(app, endpoint, &format!("{path}/endpoints({i})"), violations);
    }
    mounts(pod, container, path, violations);
    if let Some(check) = &container.health_check {
        probe(container, &check.probe, &format!("{path}/healthCheck"), violations);
    }
    if let Some(check) = &container.check {
        probe(container, &check.probe, &format!("{path}/check"), violations);
    }
}

fn exec_or_image(container: &PodContainer, path: &str, violations: &mut Violations) {
    violations.require(
        container.exec.is_some() || container.image.is_some(),
        path,
        "must have an exec, an image, or both",
    );
    if let Some(exec) = &container.exec {
        check_command(&exec.command, &format!("{path}/exec/command"), violations);
    }
}

fn check_command(command: &PodCommand, path: &str, violations: &mut Violations) {
    match command {
        PodCommand::Shell(line) => {
            let at = format!("{path}/shell");
            violations.require(!line.is_empty(), &at, "must not be empty");
            command::reject_nul(line, at, violations);
        }
        PodCommand::Argv(args) => {
            let has_program = args.first().is_some_and(|arg| !arg.is_empty());
            violations.require(has_program, format!("{path}/argv"), "must not be empty");
            for (i, arg) in args.iter().enumerate() {
                command::reject_nul(arg, format!("{path}/argv({i})"), violations);
            }
        }
    }
}

fn check_resources(container: &PodContainer, path: &str, violations: &mut Violations) {
    let limits = container.resource_limits.unwrap_or_default();
    let rows = [
        ("cpus", limits.cpus, container.resources.cpus_milli),
        ("mem", limits.mem, container.resources.mem_bytes),
    ];
    for (key, limit, request) in rows {
        violations.require(
            !matches!(limit, Some(Limit::At(limit)) if limit < request),
            format!("{path}/resourceLimits/{key}"),
            format!("must be greater than or equal to {key}"),
        );
    }
}

fn check_image(app: &App, image: &PodImage, path: &str, violations: &mut Violations) {
    violations.require(!image.id.is_empty(), format!("{path}/id"), "must not be empty");
    let has_whitespace = image.id.chars().any(|c| c.is_whitespace() || c.is_control());
    violations.require(!has_whitespace, format!("{path}/id"), "must not contain spaces");
    let is_declared = image.pull_config_secret.as_ref().is_none_or(|s| app.secrets.contains_key(s));
    violations.require(is_declared, format!("{path}/pullConfig"), UNKNOWN_SECRET_MESSAGE);
}

fn check_endpoint(app: &App, endpoint: &Endpoint, path: &str, violations: &mut Violations) {
    let name = format!("{path}/name");
    violations.require(is_name(&endpoint.name), &name, NAME_FORM);
    violations.require(
        endpoint.name.len() <= NAME_CHARS_MAX,
        name,
        format!("must be at most {NAME_CHARS_MAX} characters long"),
    );
    let (container_port_path, host_port_path) =
        (format!("{path}/containerPort"), format!("{path}/hostPort"));
    if app.is_host_network() {
        violations.require(
            endpoint.container_port.is_none(),
            container_port_path,
            "is not allowed when using host-mode networking",
        );
        violations.require(
            endpoint.host_port.is_some(),
            host_port_path,
            "is required when using host-mode networking",
        );
        return;
    }
    violations.require(
        endpoint.container_port.is_some(),
        container_port_path,
        "is required when using container-mode networking",
    );
    violations.require(
        endpoint.container_port != Some(0) || endpoint.host_port.is_some(),
        host_port_path,
        "is required when containerPort is 0",
    );
    network::named(app, &endpoint.network_names, endpoint.host_port, path, violations);
}

/// Strips a leading `./` and trailing slashes.
fn normalized_mount_path(mount_path: &str) -> &str {
    let path = mount_path.trim_end_matches('/');
    path.strip_prefix("./").unwrap_or(path)
}

fn mounts(pod: &Pod, container: &PodContainer, path: &str, violations: &mut Violations) {
    let paths =
        container.volume_mounts.iter().map(|mount| normalized_mount_path(&mount.mount_path));
    violations.require(
        all_unique(paths),
        format!("{path}/volumeMounts"),
        "mount paths must be unique in a container",
    );
    for (i, mount) in container.volume_mounts.iter().enumerate() {
        let path = format!("{path}/volumeMounts({i})");
        violations.require(
            !mount.mount_path.is_empty(),
            format!("{path}/mountPath"),
            "must not be empty",
        );
        violations.require(
            mount.mount_path.is_empty()
                || !RESERVED_PATHS.contains(&normalized_mount_path(&mount.mount_path)),
            format!("{path}/mountPath"),
            "must not be the root directory, stdout or stderr",
        );
        let Some(volume) = pod.volume(&mount.name) else {
            let message = format!("references an undefined volume '{}'", mount.name);
            violations.add(format!("{path}/name"), message);
            continue;
        };
        if matches!(volume.source, VolumeSource::Persistent { .. }) {
            violations.require(
                !mount.mount_path.contains('/')
                    || (container.image.is_some() && mount.mount_path.starts_with('/')),
                format!("{path}/mountPath"),
                "value must not contain \"/\" for a persistent volume, except at the beginning of a \
                 path in an image",
            );
            let writable = mount.mode() == VolumeMode::ReadWrite;
            violations.require(
                writable,
                format!("{path}/readOnly"),
                "must be false for a persistent volume",
            );
        }
    }
}

fn probe(container: &PodContainer, probe: &PodProbe, path: &str, violations: &mut Violations) {
    let (key, endpoint) = match probe {
        PodProbe::Exec { command } => {
            return check_command(command, &format!("{path}/exec/command"), violations);
        }
        PodProbe::Http { endpoint, .. } => ("http", endpoint),
        PodProbe::Tcp { endpoint } => ("tcp", endpoint),
    };
    violations.require(
        container.endpoints.iter().any(|e| e.name == *endpoint),
        format!("{path}/{key}/endpoint"),
        format!("'{endpoint}' must be an endpoint of this container"),
    );
}
