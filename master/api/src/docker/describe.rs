//! The JSON of a container, in a list and in detail. It has no environment variables and no arguments, because
//! both often hold credentials.

use super::container::{Container, Status, hash, id_of};
use super::labels;
use bramble_core::model::{
    ExitReason, ExternalSource, PodCommand, RestartPolicy, ServiceAccess, Time, Volume, VolumeMode,
};
use bramble_protocol::native::{ContainerPort, ContainerView};
use serde::Serialize;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::net::Ipv4Addr;

/// The zero value of Go's time.
pub(super) const NEVER: &str = "0001-01-01T00:00:00Z";

/// An entry of the list. Unlike the details it is typed, because a `Value` for each container is slow to build.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Summary {
    id: String,
    names: [String; 1],
    image: String,
    #[serde(rename = "ImageID")]
    image_id: String,
    command: String,
    created: u64,
    state: &'static str,
    status: String,
    ports: Vec<Value>,
    labels: BTreeMap<String, String>,
    mounts: Vec<Value>,
    host_config: HostConfig,
    network_settings: NetworkSettings,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct HostConfig {
    network_mode: String,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct NetworkSettings {
    networks: BTreeMap<String, Endpoint>,
}

#[derive(Serialize)]
struct Endpoint {
    #[serde(rename = "NetworkID")]
    network_id: String,
    #[serde(rename = "IPAddress")]
    address: String,
    #[serde(rename = "Aliases")]
    aliases: Vec<String>,
}

pub(super) fn summary(container: &Container<'_>, now: Time) -> Summary {
    let ports = ports(container).into_iter().map(
        |ContainerPort { port, protocol, published, address }| match published {
            Some(public) => {
                json!({"PrivatePort": port, "Type": protocol, "IP": address, "PublicPort": public})
            }
            None => json!({"PrivatePort": port, "Type": protocol}),
        },
    );
    Summary {
        id: container.id(),
        names: [format!("/{}", container.name())],
        image: container.image().into(),
        image_id: container.image_id(),
        command: program(container),
        created: container.created_at().0 / 1000,
        state: container.status().as_str(),
        status: status_text(container, now),
        ports: ports.collect(),
        labels: labels::of(container),
        mounts: mounts(container),
        host_config: HostConfig { network_mode: network_mode(container) },
        network_settings: NetworkSettings { networks: networks(container) },
    }
}

pub(super) fn details(container: &Container<'_>) -> Value {
    let (mut bindings, mut exposed) = (Map::new(), Map::new());
    for ContainerPort { port: private, protocol, published: public, address } in ports(container) {
        let key = format!("{private}/{protocol}");
        let binding = bindings.entry(&key).or_insert(Value::Null);
        if let Some(public) = public.filter(|_| binding.is_null()) {
            *binding = json!([{"HostIp": address, "HostPort": public.to_string()}]);
        }
        exposed.insert(key, json!({}));
    }
    let ((cpus_milli, mem_bytes), app) = (container.limits(), container.app);
    let restarts = container.instance.incarnation.saturating_sub(1)
        + container.task().map_or(0, |task| task.restarts);
    let restart_policy = match app.policy().restart() {
        RestartPolicy::Never => "no",
        _ if app.policy().runs_to_completion() => "on-failure",
        _ => "always",
    };
    let on_host = container.task().filter(|_| app.is_host_network()).map(|task| task.host.clone());
    let hostname = app
        .docker_parameters()
        .hostname
        .or(on_host)
        .unwrap_or_else(|| container.instance.id.hostname());
    json!({
        "Id": container.id(), "Name": format!("/{}", container.name()), "Image": container.image_id(),
        "Created": container.created_at().to_timestamp(), "Path": program(container), "Args": [],
        "RestartCount": restarts, "Platform": "linux", "State": state(container), "Mounts": mounts(container),
        // Logs are always multiplexed, which clients expect only without a terminal.
        "Config": {
            "Hostname": hostname, "Image": container.image(), "Labels": labels::of(container), "Tty": false,
            "Cmd": [program(container)], "Env": [], "ExposedPorts": exposed,
        },
        "HostConfig": {
            "NetworkMode": network_mode(container), "Memory": mem_bytes.unwrap_or(0),
            "NanoCpus": cpus_milli.unwrap_or(0).saturating_mul(1_000_000), "PortBindings": bindings,
            "LogConfig": {"Type": "local", "Config": {}},
            "RestartPolicy": {"Name": restart_policy, "MaximumRetryCount": app.policy().restarts_max().unwrap_or(0)},
        },
        "NetworkSettings": {"Ports": bindings, "Networks": networks(container)},
    })
}

pub(super) fn view(container: &Container<'_>, now: Time) -> ContainerView {
    let mut labels = labels::of(container);
    let mut label = |name: &str| labels.remove(name).unwrap_or_default();
    ContainerView {
        id: container.id(),
        name: container.name(),
        app: container.app.id.to_string(),
        project: label(bramble_core::model::LABEL_PROJECT),
        service: label("com.docker.compose.service"),
        image: container.image().into(),
        image_id: container.image_id(),
        state: container.status().as_str().into(),
        status: status_text(container, now),
        health: container.health().unwrap_or_default().into(),
        node: label("bramble.node"),
        exit_code: if container.status() == Status::Running { 0 } else { container.exit_code() },
        ports: ports(container),
    }
}

fn state(container: &Container<'_>) -> Value {
    let status = container.status();
    let exit = container.last_exit().filter(|_| status != Status::Running);
    let time = |time: Option<Time>| time.map_or(NEVER.into(), Time::to_timestamp);
    let started_at =
        container.task().and_then(|task| task.started_at).or(exit.and_then(|exit| exit.started_at));
    let mut state = json!({
        "Status": status.as_str(), "Running": status == Status::Running, "Paused": false,
        "Restarting": status == Status::Restarting, "Dead": status == Status::Dead, "Pid": 0, "Error": "",
        "OOMKilled": exit.is_some_and(|exit| exit.reason == Some(ExitReason::OutOfMemory)),
        "ExitCode": if status == Status::Running { 0 } else { container.exit_code() },
        "StartedAt": time(started_at), "FinishedAt": time(exit.map(|exit| exit.at)),
    });
    if let Some(health) = container.health() {
        state["Health"] = json!({"Status": health, "Log": []});
    }
    state
}

fn status_text(container: &Container<'_>, now: Time) -> String {
    let since = |time: Time| duration(now.since_ms(time) / 1000);
    let ended = |word: &str| {
        format!("{word} ({}) {} ago", container.exit_code(), since(container.instance.since))
    };
    match container.status() {
        Status::Created => "Created".into(),
        Status::Dead => "Dead".into(),
        Status::Exited => ended("Exited"),
        Status::Restarting => ended("Restarting"),
        Status::Running => {
            let up = since(container.task().and_then(|task| task.started_at).unwrap_or(now));
            match container.health() {
                None => format!("Up {up}"),
                Some("starting") => format!("Up {up} (health: starting)"),
                Some(health) => format!("Up {up} ({health})"),
            }
        }
    }
}

/// Words a duration as `docker ps` does.
fn duration(seconds: u64) -> String {
    let hours = (seconds + 1800) / 3600;
    match (seconds, hours) {
        (0, _) => "Less than a second".into(),
        (1, _) => "1 second".into(),
        (..60, _) => format!("{seconds} seconds"),
        (..120, _) => "About a minute".into(),
        (..3600, _) => format!("{} minutes", seconds / 60),
        (_, 1) => "About an hour".into(),
        (_, ..48) => format!("{hours} hours"),
        (_, ..336) => format!("{} days", hours / 24),
        (_, ..1440) => format!("{} weeks", hours / 168),
        _ => format!("{} months", hours / 720),
    }
}

/// Returns the executable, if the definition names it.
fn program(container: &Container<'_>) -> String {
    let (is_shell, arguments) =
        match container.member.map(|member| member.exec.as_ref().map(|exec| &exec.command)) {
            None => (container.app.cmd.is_some(), container.app.args.as_ref()),
            Some(Some(PodCommand::Argv(arguments))) => (false, Some(arguments)),
            Some(command) => (command.is_some(), None),
        };
    let is_program = |word: &&String| {
        !word.starts_with('-')
            && word.chars().all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c))
    };
    let first = arguments.and_then(|arguments| arguments.first()).filter(is_program);
    if is_shell { "/bin/sh".into() } else { first.cloned().unwrap_or_default() }
}

/// Returns each container port with its protocol and its host port. On the host network, Docker has none.
fn ports(container: &Container<'_>) -> Vec<ContainerPort> {
    let (app, allocated) = (container.app, container.task().map_or(&[][..], |task| &task.ports));
    if app.is_host_network() {
        return Vec::new();
    }
    let definitions: Vec<_> = match &app.pod {
        Some(pod) => pod
            .endpoints()
            .map(|(owner, port)| (Some(&owner.name), port.protocol, port.host_port))
            .collect(),
        None => {
            app.port_mappings().iter().map(|port| (None, port.protocol, port.host_port)).collect()
        }
    };
    let (mut host_ports, mut ports) = (allocated.iter().copied(), Vec::new());
    for (index, ((owner, protocol, host_port), port)) in
        definitions.into_iter().zip(app.listen_ports(allocated)).enumerate()
    {
        let bound = app.port_mappings().get(index).and_then(|mapping| {
            let policy = app.policy().for_port(index, &mapping.labels);
            let loopback = (host_port.is_none()
                && policy.service() == Some(ServiceAccess::Cluster))
            .then_some(Ipv4Addr::LOCALHOST);
            Some((policy.bind_addresses().first().copied().or(loopback)?, mapping.service_port))
        });
        let published = bound.map(|(_, port)| port).or(host_port.and_then(|_| host_ports.next()));
        let address = bound.map_or(Ipv4Addr::UNSPECIFIED, |(address, _)| address);
        if owner == container.member.map(|member| &member.name) {
            ports.extend(protocol.as_str().split(',').map(|protocol| ContainerPort {
                port,
                protocol: protocol.into(),
                published,
                address: address.to_string(),
            }));
        }
    }
    let service =
        container.state.project_of(&app.id).and_then(|record| record.spec.services.get(&app.id));
    for &port in service.iter().flat_map(|service| &service.exposed) {
        if ports.iter().all(|listed| listed.port != port) {
            let address = Ipv4Addr::UNSPECIFIED.to_string();
            ports.push(ContainerPort { port, protocol: "tcp".into(), published: None, address });
        }
    }
    ports
}

fn network_mode(container: &Container<'_>) -> String {
    match container.task().and_then(|task| task.network_of.as_ref()?.instance()) {
        Some(owner) => format!("container:{}", id_of(&owner, None)),
        None => {
            container.networks().into_iter().next().map_or("none".into(), |first| first.network)
        }
    }
}

fn networks(container: &Container<'_>) -> BTreeMap<String, Endpoint> {
    let has_address = container.status() == Status::Running && !container.app.is_host_network();
    let address = container
        .task()
        .and_then(|task| task.ip.as_deref())
        .filter(|_| has_address)
        .unwrap_or_default();
    let networks = container.networks().into_iter().map(|joined| {
        let settings = Endpoint {
            network_id: hash(&joined.network),
            address: address.into(),
            aliases: joined.names.into_iter().collect(),
        };
        (joined.network, settings)
    });
    networks.collect()
}

/// Omits the sources of network shares, whose options may hold a password.
fn mounts(container: &Container<'_>) -> Vec<Value> {
    let volumes = container.app.container.iter().flat_map(|container| &container.volumes);
    let mounts = volumes.filter_map(|volume| {
        let (kind, name, source, destination, mode) = match volume {
            Volume::Host { container_path, host_path, mode } => ("bind", "", host_path.as_str(), container_path, mode),
            Volume::Persistent { container_path, mode, .. } => ("volume", "", "", container_path, mode),
            Volume::External { container_path, mode, .. } => match volume.external_source()?.ok()? {
                ExternalSource::Named(named) => ("volume", named.name, "", container_path, mode),
                ExternalSource::Bind(path) => ("bind", "", path, container_path, mode),
                _ => ("volume", "", "", container_path, mode),
            },
            Volume::Secret { .. } => return None,
        };
        let is_writable = *mode == VolumeMode::ReadWrite;
        Some(json!({"Type": kind, "Name": name, "Source": source, "Destination": destination, "RW": is_writable}))
    });
    mounts.collect()
}
