//! A simulated agent's responses. A task runs as soon as it is assigned.

use crate::shared_table::SharedTable;
use bramble_core::model::{
    AdvertisedAddress, Agent, AgentId, Offer, PortRange, Resources, TaskId, TaskState, TaskStatus,
    without_ports,
};
use bramble_protocol::message::{AssignmentSet, ToAgent, ToMaster};
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;

const TOTAL: Resources =
    Resources { cpus_milli: 4000, mem_bytes: 8 << 30, disk_bytes: 32 << 30, gpus: 0 };
/// The start of the range that is reserved for benchmarks (RFC 2544).
const FIRST_ADDRESS: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 1);
const ATTRIBUTES: [(&str, &str); 4] =
    [("arch", "arm64"), ("board", "simulated"), ("os", "linux"), ("rack", "r1")];

/// Totals of all agents.
#[derive(Default)]
pub struct Counters {
    /// Agents that have received their assignments in the current session.
    connected: AtomicU32,
    /// Gateways that have received a complete service table in the current session.
    synced: AtomicU32,
    /// Sessions, service tables and tasks since the start.
    sessions: AtomicU32,
    tables: AtomicU32,
    started: AtomicU32,
    stopped: AtomicU32,
}

impl Counters {
    pub fn to_json(&self) -> String {
        let counters = serde_json::json!({
            "connected": self.connected.load(Relaxed),
            "synced": self.synced.load(Relaxed),
            "sessions": self.sessions.load(Relaxed),
            "tables": self.tables.load(Relaxed),
            "started": self.started.load(Relaxed),
            "stopped": self.stopped.load(Relaxed),
        });
        counters.to_string()
    }
}

struct Task {
    resources: Resources,
    ports: Vec<u16>,
}

pub struct SimulatedAgent {
    record: Agent,
    has_gateway: bool,
    running: BTreeMap<TaskId, Task>,
    unacknowledged: Vec<TaskStatus>,
    is_connected: bool,
    is_synced: bool,
    table: SharedTable,
    counters: Arc<Counters>,
}

pub fn name(number: u32) -> String {
    format!("simulated-{number}")
}

impl SimulatedAgent {
    pub fn new(id: AgentId, number: u32, has_gateway: bool, counters: Arc<Counters>) -> Self {
        let ip = Ipv4Addr::from(u32::from(FIRST_ADDRESS) + number).to_string();
        let record = Agent {
            id,
            name: name(number),
            total: TOTAL,
            ports: vec![PortRange { begin: 31_000, end: 32_000 }],
            attributes: ATTRIBUTES.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect(),
            reachable: true,
            reach: AdvertisedAddress { host: ip.clone(), ip },
            tunnel: None,
            registry_logins: Vec::new(),
            storage: None,
            level: bramble_core::level::LEVEL,
        };
        let (running, unacknowledged, is_connected, is_synced, table) = <_>::default();
        Self {
            record,
            has_gateway,
            running,
            unacknowledged,
            is_connected,
            is_synced,
            table,
            counters,
        }
    }

    pub fn hello(&self, incarnation: u64) -> ToMaster {
        let (services, serves) = (self.has_gateway, self.has_gateway);
        let table = self.table.digest();
        ToMaster::Hello {
            start: None,
            disk: None,
            agent: self.record.clone(),
            incarnation,
            services,
            serves,
            table,
            generation: 0,
        }
    }

    pub fn disconnect(&mut self) {
        self.table.disconnect();
        self.counters.connected.fetch_sub(std::mem::take(&mut self.is_connected).into(), Relaxed);
        self.counters.synced.fetch_sub(std::mem::take(&mut self.is_synced).into(), Relaxed);
    }

    /// Returns the responses to a message.
    pub fn handle(&mut self, message: &ToAgent) -> Vec<ToMaster> {
        match message {
            ToAgent::Welcome => {
                self.counters.sessions.fetch_add(1, Relaxed);
                statuses(self.unacknowledged.clone()).collect()
            }
            ToAgent::Assignments(set) => {
                let is_first = !std::mem::replace(&mut self.is_connected, true);
                self.counters.connected.fetch_add(is_first.into(), Relaxed);
                let updates = self.assign(set);
                self.unacknowledged.extend_from_slice(&updates);
                statuses(updates).chain([ToMaster::Offer(self.offer(set.generation))]).collect()
            }
            ToAgent::Acknowledge(keys) => {
                self.unacknowledged.retain(|update| {
                    !keys
                        .iter()
                        .any(|key| key.task_id == update.task_id && key.sequence == update.sequence)
                });
                Vec::new()
            }
            ToAgent::Services(update) => {
                self.table.apply(update);
                if update.more {
                    return Vec::new();
                }
                let is_first = !std::mem::replace(&mut self.is_synced, true);
                self.counters.synced.fetch_add(is_first.into(), Relaxed);
                self.counters.tables.fetch_add(1, Relaxed);
                vec![ToMaster::TableApplied(update.number)]
            }
            _ => Vec::new(),
        }
    }

    fn assign(&mut self, set: &AssignmentSet) -> Vec<TaskStatus> {
        let mut updates = Vec::new();
        for assignment in &set.put {
            let id = &assignment.task_id;
            let status = |sequence, state| TaskStatus::new(id.clone(), sequence, state);
            if !assignment.run {
                updates.push(status(3, TaskState::Killed));
            } else if !self.running.contains_key(id) {
                let (resources, ports) =
                    (assignment.spec.resources, assignment.spec.host_ports.clone());
                self.running.insert(id.clone(), Task { resources, ports });
                self.counters.started.fetch_add(1, Relaxed);
                updates.extend([status(1, TaskState::Starting), status(2, TaskState::Running)]);
            }
        }
        self.running.retain(|id, _| {
            let put = set.put.iter().find(|assignment| assignment.task_id == *id);
            let stays = put.map_or(set.base.is_some() && !set.remove.contains(id), |assignment| {
                assignment.run
            });
            self.counters.stopped.fetch_add((!stays).into(), Relaxed);
            stays
        });
        updates
    }

    fn offer(&self, generation: u64) -> Offer {
        let ports: Vec<u16> = self.running.values().flat_map(|task| &task.ports).copied().collect();
        Offer {
            id: format!("{}-{generation}", self.record.name),
            agent_id: self.record.id.clone(),
            hostname: self.record.name.clone(),
            free: self.running.values().fold(TOTAL, |free, task| free.minus(&task.resources)),
            ports: without_ports(&self.record.ports, &ports),
            attributes: self.record.attributes.clone(),
            roles: <_>::default(),
            generation,
            devices: Vec::new(),
            vitals: <_>::default(),
            own_ports: Vec::new(),
            occupied_ports: Vec::new(),
            denied: <_>::default(),
            knows_jobs: true,
            kv: <_>::default(),
            api_port: None,
            tunnels: <_>::default(),
        }
    }
}

fn statuses(all: Vec<TaskStatus>) -> impl Iterator<Item = ToMaster> {
    (!all.is_empty()).then_some(ToMaster::Statuses(all)).into_iter()
}
