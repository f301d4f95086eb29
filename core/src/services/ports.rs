//! Service ports, and the labels that configure them.

use super::{HttpRoute, ServicePort, http};
use crate::labels::{
    BadLabel, LABEL_AUTOSCALE_IDLE, LABEL_BALANCE, LABEL_PROXY_PROTOCOL, LABEL_SERVICE,
};
use crate::model::{App, AppId, Endpoint, PortDefinition, PortMapping, Protocol, State, Time};
use ::core::str::FromStr;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The prefix of DC/OS port labels such as `VIP_0`.
const VIP_PREFIX: &str = "VIP_";

type Labels = BTreeMap<String, String>;

/// How every node serves a service port.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PortOptions {
    pub open_to: PortExposure,
    pub balance: Balance,
    /// Send the client's address to the task (PROXY protocol, version 1).
    #[serde(rename = "tells_client")]
    pub proxy_protocol: bool,
    /// If no task is running, connections and requests start a task and wait for it.
    #[serde(skip_serializing_if = "is_false")]
    pub wakes: bool,
    /// Clients also wait until that task is ready, because the app has checks.
    #[serde(skip_serializing_if = "is_false")]
    pub awaits_checks: bool,
    /// Clients outside the cluster can use only the HTTP route, not the service port.
    #[serde(skip_serializing_if = "is_false")]
    pub route_only: bool,
}

fn is_false(value: &bool) -> bool {
    !value
}

/// Which clients a service port accepts, from most to least permissive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum PortExposure {
    #[default]
    Network,
    /// The nodes and their containers.
    Cluster,
    Nobody,
}

impl FromStr for PortExposure {
    type Err = ();

    fn from_str(text: &str) -> Result<PortExposure, ()> {
        match text {
            "network" => Ok(PortExposure::Network),
            "cluster" => Ok(PortExposure::Cluster),
            "off" => Ok(PortExposure::Nobody),
            _ => Err(()),
        }
    }
}

/// The load-balancing algorithm.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Balance {
    #[default]
    Random,
    LeastConnections,
    /// Source affinity: a client always gets the same task.
    Client,
}

/// A virtual address from a DC/OS label such as `VIP_0`: `/name:port` or `address:port`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Vip {
    pub name: String,
    pub port: u16,
}

impl Vip {
    fn parse(text: &str) -> Option<Vip> {
        let (name, port) = text.trim().rsplit_once(':')?;
        let name: String = name.chars().filter(|c| *c != '/').collect();
        let port = port.parse().ok().filter(|port| *port != 0)?;
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
        let is_valid = !name.is_empty() && name.chars().all(is_allowed);
        is_valid.then(|| Vip { name: name.to_ascii_lowercase(), port })
    }
}

impl ServicePort {
    /// A port without options.
    pub fn new(name: Option<&str>, protocol: Protocol, number: u16) -> ServicePort {
        ServicePort {
            name: name.map(str::to_string),
            protocol,
            number,
            vips: Vec::new(),
            options: PortOptions::default(),
            http: None,
            clients: Vec::new(),
            conflicts: BTreeMap::new(),
        }
    }

    /// Applies the app's labels and the port's own labels to the port with this index.
    fn with_labels(self, index: usize, app: &Labels, port_labels: &Labels) -> ServicePort {
        let vips = port_labels.iter().filter(|(label, _)| label.starts_with(VIP_PREFIX));
        let (mut options, route) = (options(app, port_labels).0, HttpRoute::of(app, index));
        // A plain TCP port would bypass the route's password, so it must be exposed explicitly.
        let explicit = port_labels.contains_key(LABEL_SERVICE) || app.contains_key(LABEL_SERVICE);
        let has_auth = route.as_ref().is_some_and(|route| route.user.is_some());
        options.route_only |= (has_auth && !explicit) || http::is_disabled(app, index);
        ServicePort {
            vips: vips.filter_map(|(_, value)| Vip::parse(value)).collect(),
            options,
            http: route.map(Arc::new),
            clients: http::allowed_networks(app, index),
            ..self
        }
    }

    /// Returns the distinct port numbers on which nodes serve this port.
    pub fn numbers(&self) -> impl Iterator<Item = u16> {
        let vips = self.vips.iter().map(|vip| vip.port).filter(|port| *port != self.number);
        (self.number != 0).then_some(self.number).into_iter().chain(vips)
    }
}

/// Parses the port options from labels. Port labels override app labels, and invalid values are
/// ignored.
pub(crate) fn options(app: &Labels, port: &Labels) -> (PortOptions, Vec<BadLabel>) {
    let wakes = app.contains_key(LABEL_AUTOSCALE_IDLE);
    let (mut options, mut errors) = (PortOptions { wakes, ..PortOptions::default() }, Vec::new());
    let mut parse_label =
        |label: &'static str, expected: &str, apply: &mut dyn FnMut(&str) -> bool| {
            let value = port.get(label).or_else(|| app.get(label));
            let value = value.map(|value| value.trim().to_ascii_lowercase());
            if value.is_some_and(|value| !apply(&value)) {
                errors.push(BadLabel { label, message: format!("must be {expected}") });
            }
        };
    parse_label(LABEL_SERVICE, "network, route, cluster or off", &mut |value| {
        options.route_only = value == "route";
        options.route_only || value.parse().map(|open_to| options.open_to = open_to).is_ok()
    });
    parse_label(LABEL_BALANCE, "random, leastconn or source", &mut |value| {
        options.balance = match value {
            "random" => Balance::Random,
            "leastconn" => Balance::LeastConnections,
            "source" => Balance::Client,
            _ => return false,
        };
        true
    });
    parse_label(LABEL_PROXY_PROTOCOL, "true or false", &mut |value| {
        options.proxy_protocol = value == "true";
        ["true", "false"].contains(&value)
    });
    (options, errors)
}

/// Returns the ports of an app or a pod, in the order of its tasks' ports.
pub(super) fn ports(app: &App) -> Vec<ServicePort> {
    let mut ports = labelled_ports(app);
    for port in &mut ports {
        port.options.awaits_checks = port.options.wakes && app.is_checked();
    }
    ports
}

/// Returns whether any traffic to the app passes through a gateway, which can wake it.
pub(crate) fn can_be_woken(app: &App) -> bool {
    ports(app).iter().any(|port| {
        // An app gets its service ports after validation; a pod has none.
        let is_proxied = app.pod.is_none() || port.http.is_some() || !port.vips.is_empty();
        is_proxied && port.protocol != Protocol::Udp && port.options.open_to != PortExposure::Nobody
    })
}

fn labelled_ports(app: &App) -> Vec<ServicePort> {
    // marathon-lb indexes all ports of an app, including those without a host port.
    if let Some(pod) = &app.pod {
        let endpoints = pod.containers.iter().flat_map(|container| &container.endpoints);
        let on_host = endpoints.enumerate().filter(|(_, endpoint)| endpoint.host_port.is_some());
        let port =
            |endpoint: &Endpoint| ServicePort::new(Some(&endpoint.name), endpoint.protocol, 0);
        return on_host
            .map(|(n, definition)| port(definition).with_labels(n, &app.labels, &definition.labels))
            .collect();
    }
    if app.is_host_network() {
        let ports = app.port_definitions.iter().enumerate();
        let port = |definition: &PortDefinition| {
            ServicePort::new(definition.name.as_deref(), definition.protocol, definition.port)
        };
        return ports
            .map(|(n, definition)| port(definition).with_labels(n, &app.labels, &definition.labels))
            .collect();
    }
    let mappings = app.port_mappings().iter().enumerate();
    let published = mappings.filter(|(_, mapping)| mapping.host_port.is_some());
    let port = |definition: &PortMapping| {
        ServicePort::new(definition.name.as_deref(), definition.protocol, definition.service_port)
    };
    published
        .map(|(n, definition)| port(definition).with_labels(n, &app.labels, &definition.labels))
        .collect()
}

/// The owner of each service port, for resolving conflicts.
#[derive(Default)]
pub(super) struct PortOwners<'a>(BTreeMap<(bool, u16), PortOwner<'a>>);

struct PortOwner<'a> {
    since: Time,
    app: &'a AppId,
    vip: Option<&'a Vip>,
}

impl<'a> PortOwners<'a> {
    /// Assigns each port to the oldest app that uses it. Apps with the same virtual address share
    /// the port.
    pub fn of(state: &State, ports: &'a BTreeMap<&'a AppId, Vec<ServicePort>>) -> PortOwners<'a> {
        let mut owners = PortOwners::default();
        for (app, ports) in ports {
            let Some(record) = state.apps.get(*app) else { continue };
            let since = record.versions.first().unwrap_or(&record.app).version;
            for (port, number) in
                ports.iter().flat_map(|port| port.numbers().map(move |n| (port, n)))
            {
                if port.options.open_to == PortExposure::Nobody {
                    continue;
                }
                let vip = port.vips.iter().find(|vip| vip.port == number);
                for udp in transports(port.protocol) {
                    let owner = owners.0.entry((udp, number));
                    let owner = owner.or_insert(PortOwner { since, app, vip });
                    if since < owner.since {
                        *owner = PortOwner { since, app, vip };
                    }
                }
            }
        }
        owners
    }

    /// Returns the numbers of `port` that another app owns, each with its owner.
    pub fn taken(&self, app: &AppId, port: &ServicePort) -> BTreeMap<u16, AppId> {
        let mut conflicts = BTreeMap::new();
        for number in port.numbers() {
            let vip = port.vips.iter().find(|vip| vip.port == number);
            for udp in transports(port.protocol) {
                let Some(owner) = self.0.get(&(udp, number)) else { continue };
                if owner.app != app && (vip.is_none() || owner.vip != vip) {
                    conflicts.insert(number, owner.app.clone());
                }
            }
        }
        conflicts
    }
}

/// Returns, for each transport of a protocol, whether it is UDP.
fn transports(protocol: Protocol) -> impl Iterator<Item = bool> {
    let all: &[bool] = match protocol {
        Protocol::Tcp => &[false],
        Protocol::Udp => &[true],
        Protocol::UdpTcp => &[false, true],
    };
    all.iter().copied()
}
