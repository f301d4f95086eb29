//! Read-only emulation of the Mesos master and mesos-dns APIs, for tools that discover nodes and
//! tasks (dcos, mesos-dns clients, dashboards). Apps and jobs appear as the framework `marathon`.

use super::frameworks;
use super::scheduler::denied;
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::login::Principal;
use crate::native::LiveAgents;
use crate::transport::reply::{self, Reply};
use bramble_core::model::{
    Agent, App, AppRecord, BYTES_PER_MIB, FrameworkId, Instance, NodeId, NodeRole, Offer,
    PortRange, Resources, State, Task, TaskExit, TaskState, Time,
};
use bramble_core::services::{self, DnsRecords, NodeAddress, ServiceTable};
use bramble_master::frameworks::Connection;
use bramble_protocol::mesos::VERSION as MESOS_VERSION;
use bramble_protocol::operations as op;
use http::StatusCode;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const ROLE: &str = "*";

/// The emulated endpoints of a Mesos master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MasterEndpoint {
    State,
    Summary,
    Slaves,
    Frameworks,
    Tasks,
}

impl MasterEndpoint {
    /// Parses the last path segment. Older tools append `.json` to it.
    fn of(name: &str) -> Option<Self> {
        match name.trim_end_matches(".json") {
            "state" => Some(Self::State),
            "state-summary" => Some(Self::Summary),
            "slaves" => Some(Self::Slaves),
            "frameworks" => Some(Self::Frameworks),
            "tasks" => Some(Self::Tasks),
            _ => None,
        }
    }
}

/// A master's IP address and whether it is the leader.
struct Master {
    is_leader: bool,
    ip: String,
}

/// `GET /state`. An executor takes the node for its agent, and gets only the agent's description.
pub(crate) fn state(call: &RequestContext) -> Result<Reply, ApiError> {
    let Principal::Guest(task) = &call.principal else {
        return get(call, &op::MesosMaster::new("state"));
    };
    let agent = call.api().store.read(|state| {
        let (_, task) = state.task(task.as_ref()?).filter(|entry| entry.0.owner.framework().is_some())?;
        let attributes = state.attributes_of(&task.agent_id);
        Some(json!({ "id": task.agent_id, "hostname": task.advertised_host(), "attributes": attributes }))
    });
    Ok(reply::json(StatusCode::OK, &agent.ok_or_else(|| denied(call))?))
}

/// Serves a Mesos master endpoint.
pub(crate) fn get(call: &RequestContext, op: &op::MesosMaster) -> Result<Reply, ApiError> {
    let endpoint = MasterEndpoint::of(&op.what).ok_or(ApiError::NoRoute)?;
    let live = LiveAgents::of(call);
    let (masters, address) = (masters(call), call.shared.advertised_address());
    let connections = call.api().master()?.frameworks.connections();
    let select = |mut all: Vec<Value>, id: &Option<String>, field: &str| {
        all.retain(|item| id.as_ref().is_none_or(|id| item[field] == *id));
        all
    };
    let body = call.api().store.read(|state| {
        let view = View { call, state, offers: &live.offers, address: &address, connections };
        match endpoint {
            MasterEndpoint::State => view.state(&masters),
            MasterEndpoint::Summary => json!({
                "hostname": leader(&masters),
                "cluster": view.cluster(),
                "slaves": view.slaves(),
                "frameworks": view.frameworks(false),
            }),
            MasterEndpoint::Slaves => json!({
                "slaves": select(view.slaves(), &op.slave_id, "id"),
                "recovered_slaves": [],
            }),
            MasterEndpoint::Frameworks => json!({
                "frameworks": select(view.frameworks(true), &op.framework_id, "id"),
                "completed_frameworks": select(view.completed_frameworks(), &op.framework_id, "id"),
                "unregistered_frameworks": [],
            }),
            MasterEndpoint::Tasks => {
                let mut all = view.tasks();
                all.extend(view.completed_tasks());
                for (id, framework) in &state.frameworks {
                    all.extend(
                        frameworks::all_tasks(framework).map(|task| frameworks::task(id, task)),
                    );
                }
                let all = select(select(all, &op.framework_id, "framework_id"), &op.task_id, "id");
                let page = all.into_iter().skip(op.offset.unwrap_or(0) as usize);
                let page = page.take(op.limit.unwrap_or(u32::MAX) as usize);
                json!({ "tasks": page.collect::<Value>() })
            }
        }
    });
    Ok(reply::json(StatusCode::OK, &body))
}

/// Serves a mesos-dns endpoint below `/v1`. As in mesos-dns, an unknown name yields an empty entry.
pub(crate) fn dns(call: &RequestContext, kind: &str, name: &str) -> Result<Reply, ApiError> {
    let name = name.trim_end_matches('.');
    let host = format!("{name}.");
    Ok(reply::json(
        StatusCode::OK,
        &match kind {
            "hosts" => {
                let records = addresses(call, name).into_iter();
                let records: Vec<Value> =
                    records.map(|ip| json!({ "host": host, "ip": ip })).collect();
                or_empty(records, json!({ "host": "", "ip": "" }))
            }
            "services" => {
                let records =
                    names(call).targets(name).unwrap_or_default().into_iter().map(|target| {
                        json!({
                            "service": name,
                            "host": format!("{}.", target.name),
                            "ip": target.ip,
                            "port": target.port.to_string(),
                        })
                    });
                or_empty(
                    records.collect(),
                    json!({ "service": "", "host": "", "ip": "", "port": "" }),
                )
            }
            "enumerate" => enumerate(&names(call)),
            "version" => {
                json!({ "Service": "bramble", "Version": env!("CARGO_PKG_VERSION"), "URL": "" })
            }
            _ => return Err(ApiError::NoRoute),
        },
    ))
}

fn or_empty(records: Vec<Value>, placeholder: Value) -> Value {
    if records.is_empty() { json!([placeholder]) } else { records.into() }
}

/// Resolves a name. The master that the client contacted is listed at the address that the client
/// used.
fn addresses(call: &RequestContext, name: &str) -> Vec<String> {
    match name {
        "master.mesos" => masters(call).into_iter().map(|master| master.ip).collect(),
        "leader.mesos" | "marathon.mesos" => vec![leader(&masters(call)).to_string()],
        _ => {
            let ips = names(call).addresses(name).unwrap_or_default();
            ips.iter().map(ToString::to_string).collect()
        }
    }
}

/// Returns the DNS names as the nodes' gateways resolve them.
fn names(call: &RequestContext) -> DnsRecords {
    let now = call.api().store.now();
    call.api().store.read(|state| {
        let agents = state.agents.values().filter_map(|agent| {
            let (name, ip) = (agent.name.clone(), services::address(state, &agent.id)?);
            Some(NodeAddress { name, ip, agent: true, master: false, is_leader: false })
        });
        let nodes = Arc::new(agents.collect());
        DnsRecords::of(ServiceTable {
            services: services::TableBuilder::of(state, now).services,
            nodes,
            ..ServiceTable::default()
        })
    })
}

fn enumerate(names: &DnsRecords) -> Value {
    let mut frameworks: BTreeMap<String, Vec<Value>> =
        BTreeMap::from([("marathon".into(), Vec::new())]);
    for (_, name, tasks) in names.all() {
        let mut labels = name.split('.');
        let (label, framework) = (labels.next(), labels.next().unwrap_or_default());
        frameworks.entry(framework.into()).or_default().extend(tasks.into_iter().map(|(backend, task_name)| {
            let record = |name: &str| json!({ "name": format!("{name}."), "host": backend.ip, "rtype": "A" });
            json!({ "name": label, "id": backend.task_id, "records": [record(&name), record(&task_name)] })
        }));
    }
    let frameworks =
        frameworks.into_iter().map(|(name, tasks)| json!({ "name": name, "tasks": tasks }));
    json!({ "frameworks": frameworks.collect::<Value>() })
}

fn leader(masters: &[Master]) -> &str {
    masters.iter().find(|master| master.is_leader).map_or("", |master| &master.ip)
}

/// Returns the masters and their addresses. A master that is also an agent is listed at its agent's
/// address. Other masters are listed at the address that the leader sees, and the leader itself at
/// the address that the client used.
fn masters(call: &RequestContext) -> Vec<Master> {
    let local_id = &call.api().node_id;
    let views = call.api().store.read(|state| {
        call.api().roster().map(|membership| membership.views(state)).unwrap_or_default()
    });
    let addresses: BTreeMap<&str, &String> =
        views.iter().filter_map(|view| Some((view.id.as_str(), view.addresses.first()?))).collect();
    call.api().store.read(|state| {
        let master_nodes = state.nodes.values().filter(|node| node.role != NodeRole::Agent);
        let is_leader = call.shared.is_leader();
        let all: BTreeSet<&NodeId> =
            master_nodes.map(|node| &node.id).chain(is_leader.then_some(local_id)).collect();
        let master = |id: &NodeId| {
            let agent_ip = state.agents.get(&id.agent()).map(|agent| agent.reach.ip.clone());
            let address = if id == local_id {
                call.host()
            } else {
                addresses.get(id.as_str()).map(|address| (*address).clone()).unwrap_or_default()
            };
            let ip = agent_ip.filter(|ip| !ip.is_empty()).unwrap_or_else(|| host_of(&address));
            Master { is_leader: is_leader && id == local_id, ip }
        };
        all.into_iter().map(master).filter(|master| !master.ip.is_empty()).collect()
    })
}

/// Extracts the host from `HOST:PORT`, strips brackets, and maps `localhost` to `127.0.0.1`.
pub(super) fn host_of(address: &str) -> String {
    let host = match address.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|b| b.is_ascii_digit()) => host,
        _ => address,
    };
    match host.trim_start_matches('[').trim_end_matches(']') {
        "localhost" => "127.0.0.1".to_string(),
        host => host.to_string(),
    }
}

struct View<'a> {
    call: &'a RequestContext,
    state: &'a State,
    offers: &'a [Offer],
    /// `HOST:PORT` of this API.
    address: &'a str,
    connections: BTreeMap<FrameworkId, Connection>,
}

impl View<'_> {
    fn cluster(&self) -> &str {
        self.state.cluster.as_ref().map_or("", |cluster| &cluster.id)
    }

    fn state(&self, masters: &[Master]) -> Value {
        let (ip, port) = (leader(masters), self.call.shared.port);
        let pid = format!("master@{ip}:{port}");
        let created_at = self.state.cluster.as_ref().map(|cluster| cluster.created_at);
        let active = self.state.agents.values().filter(|agent| agent.reachable).count();
        json!({
            "id": self.call.api().node_id.as_str(),
            "version": MESOS_VERSION,
            "hostname": ip,
            "pid": pid,
            "leader": pid,
            "leader_info": {
                "id": self.call.api().node_id.as_str(),
                "pid": pid,
                "hostname": ip,
                "port": port,
            },
            "cluster": self.cluster(),
            "start_time": created_at.map(seconds),
            "elected_time": created_at.map(seconds),
            "activated_slaves": active,
            "deactivated_slaves": 0,
            "unreachable_slaves": self.state.agents.len() - active,
            "flags": {},
            "slaves": self.slaves(),
            "recovered_slaves": [],
            "frameworks": self.frameworks(true),
            "completed_frameworks": self.completed_frameworks(),
            "unregistered_frameworks": [],
            "orphan_tasks": [],
        })
    }

    fn slaves(&self) -> Vec<Value> {
        self.state.agents.values().map(|agent| self.slave(agent)).collect()
    }

    fn slave(&self, agent: &Agent) -> Value {
        let used = self.state.used_on(&agent.id);
        let offer = self.offers.iter().find(|offer| offer.agent_id == agent.id);
        let total = resources(&agent.total, &ranges(&agent.ports));
        let attributes = self.state.attributes_of(&agent.id);
        let member = self.state.nodes.values().find(|node| node.id.agent() == agent.id);
        let (host, ip) = if agent.reach.ip.is_empty() {
            (&agent.name, &agent.name)
        } else {
            (&agent.reach.host, &agent.reach.ip)
        };
        let runs = self.state.tasks_on(&agent.id).filter_map(|entry| entry.0.owner.framework());
        let frameworks: BTreeSet<&str> = runs.map(|run| run.framework.as_str()).collect();
        let mut slave = json!({
            "id": agent.id.as_str(),
            "hostname": host,
            "port": self.call.shared.port,
            "pid": format!("slave(1)@{ip}:{}", self.call.shared.port),
            "registered_time": member.map(|node| seconds(node.admitted_at)),
            "active": agent.reachable && !self.state.is_draining(&agent.id),
            "version": MESOS_VERSION,
            "capabilities": [],
            "resources": total,
            "unreserved_resources": total,
            "reserved_resources": {},
            "used_resources": resources(&used.resources, &single_port_ranges(used.ports.iter().copied())),
            "offered_resources":
                resources(&offer.map(|offer| offer.free).unwrap_or_default(), ""),
            "attributes": attributes,
            "framework_ids": std::iter::once(self.cluster()).chain(frameworks).collect::<Value>(),
        });
        let tasks = self.state.tasks_on(&agent.id).map(|(_, task)| task.state);
        add(&mut slave, counts(tasks));
        // bramble stores a Mesos fault domain as two attributes with Marathon's names.
        let field =
            |name: &str| attributes.get(&format!("@{name}")).or_else(|| attributes.get(name));
        if let (Some(region), Some(zone)) = (field("region"), field("zone")) {
            let domain = json!({ "region": { "name": region }, "zone": { "name": zone } });
            slave["domain"] = json!({ "fault_domain": domain });
        }
        slave
    }

    fn frameworks(&self, with_tasks: bool) -> Vec<Value> {
        let active = self.state.active_frameworks();
        let active = active.map(|entry| {
            frameworks::framework(self.state, entry, self.connections.get(entry.0), with_tasks)
        });
        [self.marathon(with_tasks)].into_iter().chain(active).collect()
    }

    fn completed_frameworks(&self) -> Vec<Value> {
        let removed = self.state.frameworks.iter().filter(|entry| entry.1.removed_at.is_some());
        removed.map(|entry| frameworks::framework(self.state, entry, None, true)).collect()
    }

    /// Returns the tasks of apps and jobs.
    fn own_tasks(&self) -> impl Iterator<Item = (&Instance, &Task)> {
        let own =
            self.state.instances.values().filter(|instance| instance.owner.framework().is_none());
        own.filter_map(|instance| Some((instance, instance.task.as_ref()?)))
    }

    fn marathon(&self, with_tasks: bool) -> Value {
        let tasks = || self.own_tasks().map(|entry| entry.1);
        let running = || tasks().filter(|task| !task.state.is_terminal());
        let used = running().fold(Resources::default(), |sum, task| sum.plus(&task.resources));
        let ports = single_port_ranges(running().flat_map(|task| task.ports.iter().copied()));
        let mut framework = json!({
            "id": self.cluster(),
            "name": "marathon",
            "user": "root",
            "hostname": host_of(self.address),
            "webui_url": format!("http://{}", self.address),
            "pid": format!("scheduler@{}", self.address),
            "active": true,
            "connected": true,
            "role": ROLE,
            "capabilities": [],
            "checkpoint": true,
            "resources": resources(&used, &ports),
            "used_resources": resources(&used, &ports),
            "offered_resources": resources(&Resources::default(), ""),
        });
        if with_tasks {
            let task_fields = json!({
                "tasks": self.tasks(),
                "completed_tasks": self.completed_tasks(),
                "unreachable_tasks": [],
                "executors": [],
                "offers": [],
            });
            add(&mut framework, task_fields);
        } else {
            add(&mut framework, counts(tasks().map(|task| task.state)));
            let slaves: Vec<&str> = self.state.agents.keys().map(|id| id.as_str()).collect();
            framework["slave_ids"] = json!(slaves);
        }
        framework
    }

    fn tasks(&self) -> Vec<Value> {
        self.own_tasks()
            .filter(|(_, task)| !task.state.is_terminal())
            .filter_map(|(instance, task)| self.task(instance, task))
            .collect()
    }

    fn task(&self, instance: &Instance, task: &Task) -> Option<Value> {
        let app = self.state.app_of(instance)?;
        let since = task.started_at.unwrap_or(task.staged_at);
        let allocated = instance.address.map(|task| task.address.to_string());
        let address = allocated.as_ref().or(task.ip.as_ref()).unwrap_or(&task.reach.ip);
        let protocol = if address.contains(':') { "IPv6" } else { "IPv4" };
        let network = json!({ "ip_addresses": [{ "ip_address": address, "protocol": protocol }] });
        let named = |name: String| json!({ "name": name, "ip_addresses": network["ip_addresses"] });
        let networks: Vec<Value> = if allocated.is_some() {
            app.attachments().into_iter().map(|attachment| named(attachment.network)).collect()
        } else {
            vec![network]
        };
        let closed = services::closed_host_ports(self.state, instance);
        let mut status = json!({
            "state": self.state.state_name(task),
            "timestamp": seconds(since),
            "container_status": { "network_infos": networks },
        });
        if let Some(healthy) = task.healthy {
            status["healthy"] = healthy.into();
        }
        let labels: Vec<Value> =
            app.labels.iter().map(|(key, value)| json!({ "key": key, "value": value })).collect();
        Some(json!({
            "id": task.id.as_str(),
            "name": app.id.task_name(),
            "framework_id": self.cluster(),
            "executor_id": "",
            "slave_id": task.agent_id.as_str(),
            "state": self.state.state_name(task),
            "role": ROLE,
            "resources": resources(&task.resources, &single_port_ranges(task.ports.iter().copied())),
            "labels": labels,
            "discovery": {
                "visibility": "FRAMEWORK",
                "name": app.id.task_name(),
                "ports": { "ports": ports(app, task, &closed) },
            },
            "statuses": [status],
        }))
    }

    fn completed_tasks(&self) -> Vec<Value> {
        let all = self
            .state
            .apps
            .values()
            .flat_map(|record| record.exits.iter().map(move |exit| (record, exit)));
        all.map(|(record, exit)| self.completed_task(record, exit)).collect()
    }

    fn completed_task(&self, record: &AppRecord, exit: &TaskExit) -> Value {
        json!({
            "id": exit.task_id.as_str(),
            "name": record.app.id.task_name(),
            "framework_id": self.cluster(),
            "executor_id": "",
            "slave_id": exit.agent_id.as_str(),
            "state": exit.state.as_str(),
            "role": ROLE,
            "resources": resources(&record.app.resources, ""),
            "labels": [],
            "statuses": [{ "state": exit.state.as_str(), "timestamp": seconds(exit.at) }],
        })
    }
}

/// Returns a task's open host ports with their names from the definition.
fn ports(app: &App, task: &Task, closed: &[u16]) -> Vec<Value> {
    let defined: Vec<_> = if app.is_host_network() {
        app.port_definitions.iter().map(|p| (p.protocol, &p.name)).collect()
    } else {
        let mapped = app.port_mappings().iter().filter(|m| m.host_port.is_some());
        mapped.map(|m| (m.protocol, &m.name)).collect()
    };
    let pairs = task.ports.iter().zip(defined).filter(|(number, _)| !closed.contains(number));
    pairs
        .map(|(number, (protocol, name))| {
            let mut port = json!({ "number": number, "protocol": protocol.as_str() });
            if let Some(name) = name {
                port["name"] = name.as_str().into();
            }
            port
        })
        .collect()
}

/// Counts the tasks in each Mesos state.
fn counts(states: impl Iterator<Item = TaskState>) -> Value {
    const COUNTED: [TaskState; 7] = [
        TaskState::Staging,
        TaskState::Starting,
        TaskState::Running,
        TaskState::Finished,
        TaskState::Killed,
        TaskState::Failed,
        TaskState::Lost,
    ];
    let mut counts: BTreeMap<&str, u64> = COUNTED.iter().map(|state| (state.as_str(), 0)).collect();
    for state in states {
        *counts.entry(state.as_str()).or_default() += 1;
    }
    json!(counts)
}

pub(super) fn resources(resources: &Resources, ports: &str) -> Value {
    let mib = |bytes: u64| bytes as f64 / BYTES_PER_MIB as f64;
    let mut all = json!({
        "cpus": resources.cpus_milli as f64 / 1000.0,
        "mem": mib(resources.mem_bytes),
        "disk": mib(resources.disk_bytes),
        "gpus": resources.gpus,
    });
    if !ports.is_empty() {
        all["ports"] = ports.into();
    }
    all
}

/// Formats port ranges as `[31000-31009, 31020-31020]`, the only format that Mesos tools accept.
fn ranges(ranges: &[PortRange]) -> String {
    let texts: Vec<String> = ranges.iter().map(|r| format!("{}-{}", r.begin, r.end)).collect();
    if texts.is_empty() { String::new() } else { format!("[{}]", texts.join(", ")) }
}

pub(super) fn single_port_ranges(ports: impl Iterator<Item = u16>) -> String {
    ranges(&ports.map(|port| PortRange { begin: port, end: port }).collect::<Vec<_>>())
}

pub(super) fn add(object: &mut Value, extra: Value) {
    if let (Value::Object(object), Value::Object(extra)) = (object, extra) {
        object.extend(extra);
    }
}

pub(super) fn seconds(time: Time) -> f64 {
    time.0 as f64 / 1000.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_of_strips_the_port() {
        let rows = [
            ("10.0.0.1:8080", "10.0.0.1"),
            ("[fd00::1]:8080", "fd00::1"),
            ("[fd00::1]", "fd00::1"),
            ("pi.lan", "pi.lan"),
        ];
        for (address, expected) in rows {
            assert_eq!(host_of(address), expected);
        }
    }

    #[test]
    fn ports_are_ranges_in_text() {
        assert_eq!(single_port_ranges([31000, 31005].into_iter()), "[31000-31000, 31005-31005]");
        assert_eq!(ranges(&[]), "");
    }
}
