//! Intermediate representation of an app between Docker options and Marathon JSON.

use crate::draft::build::Build;
use crate::draft::declaration::{PendingMount, SecretUpload};
use crate::draft::health::Health;
use crate::draft::membership::{Alias, Membership, NetworkMode};
use crate::notes::Notes;
use crate::syntax::ids;
use crate::syntax::ports::Port;
use bramble_core::model::{
    LABEL_BIND, LABEL_GLOBAL, LABEL_OMIT_ENV, LABEL_SERVICE, Label, LabelTopic, ReadyWhen,
};
use bramble_core::remedy::Operation;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// Default reservation for an app without resource settings, in cores and MiB.
const CPUS: f64 = 0.1;
const MEM: u64 = 128;
/// The same with Docker's lifecycle, under which idle services must not fill a node.
const SMALL_CPUS: f64 = 0.01;
const SMALL_MEM: u64 = 16;
/// Reserved size of a persistent volume in MiB. An app may write more.
const VOLUME_SIZE: u64 = 1024;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Volume {
    /// A volume that belongs to the app and outlives its tasks.
    Persistent,
    /// A host directory or file.
    Host { path: String, read_only: bool },
    /// A file that contains the secret with this key.
    Secret(String),
    /// A named volume, a network share or uploaded files.
    External { provider: String, name: String, read_only: bool, options: BTreeMap<String, String> },
    /// A mount whose translation depends on the cluster and on the other apps.
    Pending(Box<PendingMount>),
}

/// An entry of `portMappings`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PortMapping {
    pub container_port: u16,
    pub protocol: &'static str,
    pub host: Option<u16>,
    pub service: Option<u16>,
    /// Whether the service port is closed to clients outside the cluster.
    pub cluster: bool,
    /// Whether the input publishes the port.
    pub published: bool,
    /// The only addresses at which nodes serve the port, if there are any.
    pub addresses: BTreeSet<IpAddr>,
}

/// A resource's limit and reservation.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Size<T> {
    pub limit: Option<T>,
    pub reserved: Option<T>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct AppDraft {
    /// The container or service name.
    pub name: String,
    /// The path of the app's group, such as `/shop`. Empty for the root group.
    pub group: String,
    /// Additional hostnames by which other containers reach the app.
    pub aliases: Vec<Alias>,
    /// Linked containers and their aliases.
    pub links: Vec<(String, String)>,
    pub image: String,
    pub pull: bool,
    /// The entrypoint's arguments. Its executable is stored in `parameters`.
    pub entrypoint: Vec<String>,
    pub args: Vec<String>,
    pub env: BTreeMap<String, String>,
    /// Maps the app's secret keys to the names of the secrets in the cluster.
    pub secrets: BTreeMap<String, String>,
    pub labels: BTreeMap<String, String>,
    pub parameters: Vec<(String, String)>,
    pub privileged: bool,
    pub tty: bool,
    pub interactive: bool,
    /// The owner and mode that the input gives each secret file, and the local file, by container path.
    pub secret_files: BTreeMap<String, SecretFile>,
    /// The container whose network namespace the app joins, as written.
    pub network_of: Option<String>,
    /// Volumes, keyed by their path in the container.
    pub volumes: BTreeMap<String, Volume>,
    /// The container paths at which the input mounts Docker's socket, each with its location in the input.
    pub docker_sockets: Vec<(String, String)>,
    pub container_name: Option<String>,
    /// The Docker volume names and local directories that the volumes replace, used to detect
    /// sharing between apps.
    pub shared: Vec<String>,
    /// A port that this translation cannot keep at its address, and the reason.
    pub unbound_port: Option<(String, &'static str)>,
    /// Why the routes cannot be translated. It stops a deployment, but not commands such as `down`.
    pub route_error: Option<crate::TranslateError>,
    pub network_mode: NetworkMode,
    /// The networks from `--network` or `network_mode`, as written.
    pub named_networks: Vec<String>,
    /// The networks that the app joins, in the order in which its DNS queries search them.
    pub memberships: Vec<Membership>,
    pub published: Vec<Port>,
    /// Ports that only other containers use.
    pub exposed: Vec<Port>,
    /// The port for routes that name none, if the image or an earlier deployment tells.
    pub image_port: Option<u16>,
    pub port_mappings: Vec<PortMapping>,
    pub cpus: Size<f64>,
    pub mem: Size<u64>,
    /// CPU time per period, in microseconds.
    pub quota: Option<f64>,
    pub period: Option<f64>,
    pub health: Health,
    pub instances: Option<u32>,
    pub kill_grace: Option<u64>,
    pub dependencies: Vec<String>,
    pub lifecycle: Lifecycle,
    /// The secrets whose values the input provides, with the note to print if they are not sent.
    pub secret_uploads: Vec<(SecretUpload, String)>,
    pub constraints: Vec<Vec<String>>,
    pub build: Option<Build>,
    pub schedule: Option<crate::Schedule>,
    pub is_protected: bool,
    /// The fields from `x-bramble`, as a JSON merge patch for the app.
    pub overrides: Map<String, Value>,
    pub notes: Notes,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Lifecycle {
    /// The location of the setting that keeps a container from restarting after it has succeeded.
    pub finishes: Option<String>,
    pub always_restarts: bool,
    pub never_restarts: bool,
    /// The count of `on-failure:N`. As in Docker, 0 is no limit.
    pub restart_attempts: u32,
    /// The location of `mode: global`.
    pub global: Option<String>,
    /// The `depends_on` conditions, by the id of each dependency.
    pub conditions: Vec<(String, ReadyWhen)>,
    /// From `endpoint_mode`.
    pub has_service_address: Option<bool>,
    /// Whether a new task starts before the old one stops.
    pub starts_first: bool,
    /// Whether the only task stops before its replacement starts.
    pub stops_first: bool,
    /// Whether the app reserves almost nothing by default.
    pub is_small: bool,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct SecretFile {
    pub source: Option<String>,
    pub uid: Option<u64>,
    pub gid: Option<u64>,
    pub mode: Option<u32>,
}

impl AppDraft {
    pub(crate) fn id(&self) -> String {
        id(&self.group, &self.name)
    }

    pub(crate) fn is_host_network(&self) -> bool {
        self.network_mode == NetworkMode::Host
    }

    /// Returns the hostnames by which other containers reach this app.
    pub(crate) fn names(&self) -> impl Iterator<Item = &String> {
        std::iter::once(&self.name).chain(self.aliases.iter().map(|alias| &alias.name))
    }

    /// Registers a secret for the value or file `name`, and returns its key and its name in the
    /// cluster. The key includes a file's directories, because other files may have the same base
    /// name.
    pub(crate) fn secret(&mut self, name: &str) -> (String, String) {
        let sanitize =
            |c: char| if c.is_ascii_alphanumeric() || "._-".contains(c) { c } else { '-' };
        let parts =
            name.split(['/', '\\']).filter(|part| !part.contains(['$', '%', '~', '<', ':']));
        let parts = parts.map(|part| part.trim_start_matches('.').chars().map(sanitize).collect());
        let parts: Vec<String> = parts.filter(|part: &String| !part.is_empty()).collect();
        let key = if parts.is_empty() { "file".into() } else { parts.join("/") };
        let group = if self.group.is_empty() { self.id() } else { self.group.clone() };
        let stored = format!("{}/{key}", group.trim_start_matches('/'));
        self.secrets.insert(key.clone(), stored.clone());
        (key, stored)
    }

    pub(crate) fn json(&self) -> Value {
        let mut app = Map::new();
        app.insert("id".into(), self.id().into());
        let args: Vec<&String> = self.entrypoint.iter().chain(&self.args).collect();
        set(&mut app, "args", json!(args));
        app.insert("container".into(), self.container());
        self.network(&mut app);
        self.sizes(&mut app);
        set(&mut app, "env", json!(self.env));
        let secrets = self.secrets.iter();
        let secrets = secrets.map(|(key, name)| (key.clone(), json!({ "source": name })));
        set(&mut app, "secrets", Value::Object(secrets.collect()));
        let mut labels = self.labels.clone();
        // Many images listen on `PORT` and bind to `HOST`, which Docker does not set.
        labels.entry(LABEL_OMIT_ENV.into()).or_insert("HOST,PORT".into());
        set(&mut app, "labels", json!(labels));
        set(&mut app, "constraints", json!(self.constraints));
        set(&mut app, "dependencies", json!(self.dependencies));
        set(&mut app, "healthChecks", json!(Vec::from_iter(self.health.json())));
        if let Some(instances) = self.instances {
            app.insert("instances".into(), instances.into());
        }
        if let Some(seconds) = self.kill_grace {
            app.insert("taskKillGracePeriodSeconds".into(), seconds.into());
        }
        if self.tty {
            app.insert("tty".into(), true.into());
        }
        if self.needs_stop_before_start() {
            let stop_before_start = json!({ "minimumHealthCapacity": 0, "maximumOverCapacity": 0 });
            app.insert("upgradeStrategy".into(), stop_before_start);
        } else if self.lifecycle.stops_first {
            // After `scale`, this replaces the tasks without a gap.
            app.insert(
                "upgradeStrategy".into(),
                json!({ "minimumHealthCapacity": 1, "maximumOverCapacity": 0 }),
            );
        }
        patch(&mut app, &self.overrides);
        Value::Object(app)
    }

    /// Returns a note if the app keeps the instance count of its `deployed` version.
    pub(crate) fn note_kept_instances(&self, deployed: &crate::Definition) -> Option<String> {
        let count = deployed.instances.filter(|count| *count != 1)?;
        // Deploying a project starts its stopped services.
        if count == 0 && self.id().matches('/').count() > 1 {
            return None;
        }
        let is_autoscaled = self.labels.keys().any(|name| {
            name == LABEL_GLOBAL
                || Label::named(name).is_some_and(|label| label.topic == LabelTopic::Autoscaling)
        });
        (self.instances.is_none() && !is_autoscaled).then(|| {
            let id = self.id();
            format!(
                "{id} keeps its {count} instances, because the input sets no number. Change it with `{}`",
                Operation::Scale { app: id.clone(), instances: 1 }
            )
        })
    }

    /// Returns whether two tasks would conflict over a host port, a device or writable files, so
    /// that the old task must stop before a new one starts.
    fn needs_stop_before_start(&self) -> bool {
        let has_fixed_port =
            self.port_mappings.iter().any(|mapping| mapping.host.is_some_and(|port| port != 0));
        let is_writable_host_path =
            |volume: &Volume| matches!(volume, Volume::Host { read_only: false, .. });
        let device = self.parameters.iter().any(|(name, _)| name == "device");
        self.is_host_network()
            || has_fixed_port
            || device
            || self.volumes.values().any(is_writable_host_path)
    }

    fn container(&self) -> Value {
        let mut docker = Map::new();
        docker.insert("image".into(), self.image.clone().into());
        let parameter = |(key, value): &(String, String)| json!({ "key": key, "value": value });
        let parameters: Vec<Value> = self.parameters.iter().map(parameter).collect();
        set(&mut docker, "parameters", parameters.into());
        if self.privileged {
            docker.insert("privileged".into(), true.into());
        }
        let mut container = Map::new();
        container.insert("type".into(), "DOCKER".into());
        container.insert("docker".into(), docker.into());
        if !self.is_host_network() {
            let mappings = self.port_mappings.iter().enumerate();
            let mappings: Vec<Value> =
                mappings.map(|(at, mapping)| self.mapping_json(at, mapping)).collect();
            container.insert("portMappings".into(), mappings.into());
        }
        let volumes: Vec<Value> = self.volumes.iter().map(|(path, v)| v.json(path)).collect();
        set(&mut container, "volumes", volumes.into());
        container.into()
    }

    fn mapping_json(&self, index: usize, mapping: &PortMapping) -> Value {
        let mut json = mapping.json();
        let Some(network) = self.memberships.iter().find(|network| !network.internal) else {
            return json;
        };
        if mapping.host.is_some() && self.memberships.len() > 1 {
            json["networkNames"] = json!([network.name]);
        }
        // On a network, only a label publishes a port that has no host port.
        let needs_label = mapping.published && mapping.host.is_none() && !mapping.cluster;
        if needs_label && !self.labels.contains_key(LABEL_SERVICE) {
            // An open service port would bypass the password of the port's route.
            let has_password = self.labels.contains_key(&format!("HAPROXY_{index}_AUTH"));
            json["labels"][LABEL_SERVICE] = if has_password { "route" } else { "network" }.into();
        }
        json
    }

    fn network(&self, app: &mut Map<String, Value>) {
        let mode = if self.is_host_network() { "host" } else { "container/bridge" };
        let networks = match self.memberships.as_slice() {
            [] => json!([{ "mode": mode }]),
            memberships => memberships.iter().map(Membership::json).collect(),
        };
        app.insert("networks".into(), networks);
        if self.is_host_network() {
            let ports = Vec::from_iter(
                self.host_ports().into_iter().map(|port| self.definition_json(port)),
            );
            if !ports.is_empty() {
                app.insert("requirePorts".into(), true.into());
            }
            app.insert("portDefinitions".into(), ports.into());
        }
    }

    /// Returns the ports of an app on the host's network. Each has one definition, for all of its mappings.
    fn host_ports(&self) -> BTreeSet<u16> {
        self.port_mappings.iter().map(|mapping| mapping.container_port).collect()
    }

    /// Returns the index by which labels refer to the mapping at `at`.
    pub(crate) fn port_index(&self, at: usize) -> usize {
        if self.is_host_network() {
            self.host_ports().range(..self.port_mappings[at].container_port).count()
        } else {
            at
        }
    }

    fn definition_json(&self, port: u16) -> Value {
        let mappings =
            || self.port_mappings.iter().filter(|mapping| mapping.container_port == port);
        let protocols = BTreeSet::from_iter(mappings().map(|mapping| mapping.protocol));
        let protocol = Vec::from_iter(protocols.into_iter().rev()).join(",");
        let mut json = json!({ "port": port, "protocol": protocol });
        // Otherwise a route would also open the port on all other nodes.
        if !mappings().any(|mapping| mapping.published) && !self.labels.contains_key(LABEL_SERVICE)
        {
            json["labels"][LABEL_SERVICE] = "route".into();
        }
        json
    }

    fn sizes(&self, app: &mut Map<String, Value>) {
        let (cpus, mem) =
            if self.lifecycle.is_small { (SMALL_CPUS, SMALL_MEM) } else { (CPUS, MEM) };
        let (cpus, cpus_limit) = self.cpus.split(cpus);
        let (mem, mem_limit) = self.mem.split(mem);
        app.insert("cpus".into(), cpus.into());
        app.insert("mem".into(), mem.into());
        let limits = [("cpus", cpus_limit), ("mem", mem_limit)];
        let limits = limits.into_iter().filter_map(|(key, limit)| Some((key.into(), limit?)));
        set(app, "resourceLimits", Value::Object(limits.collect()));
    }
}

impl<T: PartialOrd + Copy + Into<Value>> Size<T> {
    /// Returns the reservation, and the limit if it differs. Docker has no limits by default, so an
    /// app without one is unlimited; otherwise it would be killed for exceeding its reservation.
    fn split(self, default: T) -> (T, Option<Value>) {
        match (self.limit, self.reserved) {
            (None, reserved) => (reserved.unwrap_or(default), Some("unlimited".into())),
            (Some(limit), reserved) => match reserved.unwrap_or(default) {
                reserved if reserved < limit => (reserved, Some(limit.into())),
                _ => (limit, None),
            },
        }
    }
}

impl Volume {
    fn json(&self, path: &str) -> Value {
        match self {
            Volume::External { provider, name, read_only, options } => {
                let mut external = json!({ "provider": provider, "name": name });
                if !options.is_empty() {
                    external["options"] = json!(options);
                }
                let mode = if *read_only { "RO" } else { "RW" };
                json!({ "containerPath": path, "mode": mode, "external": external })
            }
            Volume::Persistent | Volume::Pending(_) => {
                json!({ "containerPath": path, "persistent": { "size": VOLUME_SIZE } })
            }
            Volume::Host { path: host, read_only } => {
                let mode = if *read_only { "RO" } else { "RW" };
                json!({ "containerPath": path, "hostPath": host, "mode": mode })
            }
            Volume::Secret(key) => json!({ "containerPath": path, "secret": key }),
        }
    }
}

impl PortMapping {
    /// Returns a mapping that the input does not publish.
    pub(crate) fn unpublished(container_port: u16, protocol: &'static str) -> Self {
        Self {
            container_port,
            protocol,
            host: None,
            service: None,
            cluster: false,
            published: false,
            addresses: BTreeSet::new(),
        }
    }

    fn json(&self) -> Value {
        let mut mapping = Map::new();
        mapping.insert("containerPort".into(), self.container_port.into());
        if let Some(port) = self.host {
            mapping.insert("hostPort".into(), port.into());
        }
        if let Some(port) = self.service {
            mapping.insert("servicePort".into(), port.into());
        }
        if self.protocol != "tcp" {
            mapping.insert("protocol".into(), self.protocol.into());
        }
        if self.cluster {
            mapping.insert("labels".into(), json!({ LABEL_SERVICE: "cluster" }));
        }
        if !self.addresses.is_empty() {
            let addresses: Vec<String> = self.addresses.iter().map(ToString::to_string).collect();
            mapping["labels"][LABEL_BIND] = addresses.join(",").into();
        }
        mapping.into()
    }
}

pub(crate) fn id(group: &str, name: &str) -> String {
    format!("{group}/{}", ids::part(name))
}

/// Applies a JSON merge patch (RFC 7396).
fn patch(object: &mut Map<String, Value>, changes: &Map<String, Value>) {
    for (key, change) in changes {
        match (object.get_mut(key), change) {
            (_, Value::Null) => _ = object.remove(key),
            (Some(Value::Object(inner)), Value::Object(changes)) => patch(inner, changes),
            _ => _ = object.insert(key.clone(), change.clone()),
        }
    }
}

/// Inserts a list or object unless it is empty.
fn set(object: &mut Map<String, Value>, key: &str, value: Value) {
    let empty = match &value {
        Value::Array(items) => items.is_empty(),
        Value::Object(entries) => entries.is_empty(),
        _ => false,
    };
    if !empty {
        object.insert(key.into(), value);
    }
}
