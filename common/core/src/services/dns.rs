//! DNS names of apps, tasks and nodes, as in mesos-dns: `web-prod.marathon.mesos` for the app
//! `/prod/web`.

mod lookup;
mod networks;

pub use lookup::{DnsAnswer, DnsClient, DnsQuery, NAME_SERVER};
pub use networks::NetworkTask;

use super::{Backend, NodeAddress, Service, ServiceTable};
use crate::fingerprint::fingerprint;
use crate::model::{AppId, Protocol, TaskId};
use ::core::net::IpAddr;
use lookup::VipNames;
use networks::NetworkNames;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

/// The DNS zone of the names of mesos-dns.
pub const ZONE: &str = "mesos";
/// The framework to which apps belong.
const FRAMEWORK: &str = "marathon";
/// Maximum length of a DNS label in bytes.
const LABEL_MAX: usize = 63;
/// The length of the hash that distinguishes a task's name from those of the app's other tasks.
const HASH_CHARS: usize = 5;

/// The target of an SRV record: a task's own name with its address and port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SrvTarget {
    pub name: String,
    pub ip: IpAddr,
    pub port: u16,
}

/// The DNS records of a service table.
#[derive(Debug, Default)]
pub struct DnsRecords {
    table: ServiceTable,
    /// Two apps may share a name (`/a/b` and `/b-a`), which then resolves to both.
    /// The keys of framework tasks are `NAME.FRAMEWORK`.
    apps: Arc<BTreeMap<String, Vec<AppId>>>,
    /// The indexes are built on first use, because tables can change more often than they are
    /// queried.
    networks: OnceLock<NetworkNames>,
    vips: OnceLock<VipNames>,
}

impl DnsRecords {
    pub fn of(table: ServiceTable) -> DnsRecords {
        let mut apps: BTreeMap<String, Vec<AppId>> = BTreeMap::new();
        for id in table.services.keys() {
            apps.entry(label_of(id)).or_default().push(id.clone());
        }
        DnsRecords { table, apps: apps.into(), ..Self::default() }
    }

    /// Like [`Self::of`], but reuses the index of app names if no app was added or removed.
    pub fn updated(&self, table: ServiceTable) -> DnsRecords {
        if self.table.services.keys().eq(table.services.keys()) {
            DnsRecords { table, apps: self.apps.clone(), ..Self::default() }
        } else {
            Self::of(table)
        }
    }

    /// Returns the underlying service table.
    pub fn table(&self) -> &ServiceTable {
        &self.table
    }

    /// Resolves a name to its distinct addresses. Returns `None` if the name does not exist.
    pub fn addresses(&self, name: &str) -> Option<Vec<IpAddr>> {
        let parts = parts(name);
        let parts: Vec<&str> = parts.iter().map(String::as_str).collect();
        let mut found = match parts[..] {
            [ZONE] => Vec::new(),
            ["leader" | FRAMEWORK, ZONE] => self.nodes(|node| node.is_leader),
            ["master", ZONE] => self.nodes(|node| node.master),
            ["slave", ZONE] => self.nodes(|node| node.agent),
            [framework, ZONE] if self.has_framework(framework) => Vec::new(),
            [master, ZONE] => vec![self.master(master)?],
            [framework, "slave", ZONE] | ["_tcp" | "_udp", framework, ZONE]
                if self.has_framework(framework) =>
            {
                Vec::new()
            }
            [label, framework, ZONE] | [label, framework, "slave", ZONE] => {
                let label = &key(label, framework);
                match self.backends(label) {
                    // A connection to the service port on any gateway wakes the app.
                    Some(_) if self.is_scaled_to_zero(label) => self.nodes(|node| node.agent),
                    Some(backends) => backends.map(|backend| backend.ip).collect(),
                    None => vec![self.task(label)?.ip],
                }
            }
            _ => return None,
        };
        found.sort_unstable();
        found.dedup();
        Some(found)
    }

    /// Resolves an SRV name: `_web._tcp.marathon.mesos`, or `_http._web._tcp.marathon.mesos` for a
    /// named port. Returns `None` if the name does not exist.
    pub fn targets(&self, name: &str) -> Option<Vec<SrvTarget>> {
        let parts = parts(name);
        let parts: Vec<&str> = parts.iter().map(String::as_str).collect();
        let (port, app, protocol, framework) = match parts[..] {
            [app, protocol, framework, ZONE] | [app, protocol, framework, "slave", ZONE] => {
                (None, app, protocol, framework)
            }
            [port, app, protocol, framework, ZONE] => {
                (Some(port.strip_prefix('_')?), app, protocol, framework)
            }
            _ => return None,
        };
        let (app, protocol) =
            (&key(app.strip_prefix('_')?, framework), protocol.strip_prefix('_')?);
        if !["tcp", "udp"].contains(&protocol) {
            return None;
        }
        let mut targets = Vec::new();
        let mut port_found = port.is_none();
        for service in self.services(app)? {
            let selected = service.ports.iter().enumerate().filter(|(_, at)| {
                let name_matches = port.is_none_or(|port| {
                    at.name.as_deref().is_some_and(|name| name.eq_ignore_ascii_case(port))
                });
                port_found |= name_matches;
                name_matches && supports_protocol(at.protocol, protocol)
            });
            let selected: Vec<usize> = selected.map(|(at, _)| at).collect();
            for backend in service.serving() {
                let ports = selected.iter().filter_map(|at| backend.ports.get(*at));
                let ports = ports.filter(|port| **port != 0);
                targets.extend(ports.map(|port| SrvTarget {
                    name: task_name(app, &backend.task_id),
                    ip: backend.ip,
                    port: *port,
                }));
            }
        }
        port_found.then_some(targets)
    }

    /// Every app with its name, and the names of its tasks.
    pub fn all(&self) -> impl Iterator<Item = (&AppId, String, Vec<(&Backend, String)>)> {
        self.table.services.iter().map(|(id, service)| {
            let label = label_of(id);
            let tasks = service.backends.iter();
            let tasks =
                tasks.map(|backend| (backend, task_name(&label, &backend.task_id))).collect();
            (id, name_of(id), tasks)
        })
    }

    /// Returns whether a name has those of tasks below it, so that it exists (RFC 8020).
    fn has_framework(&self, name: &str) -> bool {
        self.apps.keys().any(|key| split(key).1 == name && name != FRAMEWORK)
    }

    fn nodes(&self, predicate: impl Fn(&NodeAddress) -> bool) -> Vec<IpAddr> {
        self.table.nodes.iter().filter(|node| predicate(node)).map(|node| node.ip).collect()
    }

    /// Resolves `master0`, `master1` and so on.
    fn master(&self, name: &str) -> Option<IpAddr> {
        let number: usize = name.strip_prefix("master")?.parse().ok()?;
        self.nodes(|node| node.master).get(number).copied()
    }

    fn services(&self, label: &str) -> Option<impl Iterator<Item = &Service>> {
        let ids = self.apps.get(label)?;
        Some(ids.iter().filter_map(|id| self.table.services.get(id)).map(AsRef::as_ref))
    }

    fn backends(&self, label: &str) -> Option<impl Iterator<Item = &Backend>> {
        Some(self.services(label)?.flat_map(Service::serving))
    }

    fn is_scaled_to_zero(&self, label: &str) -> bool {
        let is_idle = |service: &Service| service.wakes() && service.serving().next().is_none();
        self.services(label).is_some_and(|mut services| services.all(is_idle))
    }

    /// Finds a task by its DNS label, whether or not it is ready.
    fn task(&self, label: &str) -> Option<&Backend> {
        let (label, framework) = split(label);
        let (app, _) = label.strip_suffix("-s0")?.rsplit_once('-')?;
        // The app's label may be truncated within a task's label.
        let apps = self.apps.range(app.to_string()..);
        let apps = apps.take_while(|(name, _)| name.starts_with(app)).flat_map(|(name, ids)| {
            let services = ids.iter().filter_map(|id| self.table.services.get(id));
            services.map(move |service| (name, service))
        });
        let mut tasks = apps.flat_map(|(name, service)| {
            service.backends.iter().map(move |backend| (name, backend))
        });
        tasks
            .find(|(name, backend)| {
                split(name).1 == framework && task_label(split(name).0, &backend.task_id) == label
            })
            .map(|(_, matched)| matched)
    }
}

fn supports_protocol(port: Protocol, protocol: &str) -> bool {
    port == Protocol::UdpTcp || port.as_str() == protocol
}

/// Splits a name into lowercase labels, ignoring a trailing dot.
fn parts(name: &str) -> Vec<String> {
    let name = name.strip_suffix('.').unwrap_or(name);
    name.split('.').map(str::to_ascii_lowercase).collect()
}

/// Returns the key of a name in [`DnsRecords::apps`].
fn key(label: &str, framework: &str) -> String {
    if framework == FRAMEWORK { label.into() } else { format!("{label}.{framework}") }
}

/// Splits such a key into its label and its framework.
fn split(key: &str) -> (&str, &str) {
    key.split_once('.').unwrap_or((key, FRAMEWORK))
}

/// Makes a DNS label of a name that a framework has chosen, as Mesos-DNS does.
pub fn dns_label(name: &str) -> Option<String> {
    let valid = name.chars().filter(|c| c.is_ascii_alphanumeric() || "-._".contains(*c));
    let label: String = valid
        .map(|c| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' })
        .take(LABEL_MAX)
        .collect();
    Some(label.trim_matches('-').to_string()).filter(|label| !label.is_empty())
}

/// Returns an app's DNS label: its path segments in reverse order, joined with `-`.
pub fn label_of(id: &AppId) -> String {
    if let Some((_, host)) = super::frameworks::split(id) {
        return host.into();
    }
    let mut parts: Vec<&str> = id.as_str().split('/').filter(|part| !part.is_empty()).collect();
    parts.reverse();
    let mut label = parts.join("-").replace('.', "-").to_ascii_lowercase();
    label.truncate(LABEL_MAX);
    // A DNS label must not end with a hyphen.
    label.truncate(label.trim_end_matches('-').len());
    label
}

/// Returns the fully qualified DNS name of an app.
pub fn name_of(id: &AppId) -> String {
    let key = label_of(id);
    let (label, framework) = split(&key);
    format!("{label}.{framework}.{ZONE}")
}

/// The name of a single task.
fn task_name(key: &str, id: &TaskId) -> String {
    let (label, framework) = split(key);
    format!("{}.{framework}.{ZONE}", task_label(label, id))
}

/// Returns a task's DNS label. mesos-dns ends it with the agent's number, which is always 0 here.
fn task_label(label: &str, id: &TaskId) -> String {
    const DIGITS: &[u8; 32] = b"abcdefghijkmnopqrstuwxyz13456789";
    let mut hash = fingerprint(id.as_str());
    let mut text = String::new();
    for _ in 0..HASH_CHARS {
        text.push(char::from(DIGITS[(hash % 32) as usize]));
        hash /= 32;
    }
    // The result must fit into one DNS label.
    let max_len = LABEL_MAX - HASH_CHARS - "--s0".len();
    format!("{}-{text}-s0", &label[..label.len().min(max_len)])
}

#[cfg(test)]
mod tests;
