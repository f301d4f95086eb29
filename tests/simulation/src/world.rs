//! The simulated world: its nodes, its time, and the order in which everything happens.

use crate::agent::AgentNode;
use crate::client::Client;
use crate::determinism;
use crate::disk::{DiskSpeed, FAST_SYNC_MS};
use crate::faults::Fault;
use crate::framework::Schedulers;
use crate::host::Process;
use crate::host_data::DataDisk;
use crate::master::{MasterHandles, MasterNode};
use crate::net::{LinkQuality, Net, NodeIndex, Uplink};
use crate::planted::Planted;
use crate::reader::Reads;
use crate::volumes::{Storage, VolumeDisk};
use bramble_agent::ledger::simulated::MemoryStorage;
use bramble_core::autopilot::RaftRole;
use bramble_core::command::Command;
use bramble_core::level::LEVEL;
use bramble_core::model::{
    self, Agent, Cluster, NodeId, NodeRole, Resources, StorageSupport, TaskId, Time,
};
use bramble_master::consensus::Members;
use bramble_master::consensus::simulated::FakeDisk;
use bramble_master::membership::bootstrap::BootstrapKeys;
use bramble_master::propose::Propose;
use bramble_master::raft_members::Membership;
use bramble_net::{ClusterCa, JoinToken, NodeKey};
use parking_lot::Mutex;
use rand::RngExt;
use rand::rngs::StdRng;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};
use tokio::time::Instant;

pub const MASTERS: usize = 3;
pub const AGENTS: usize = 3;
pub const NODES: usize = MASTERS + AGENTS;
/// Simulated time that each node runs before the next one does. A heartbeat interval is ten ticks.
pub const TICK: Duration = Duration::from_millis(5);
/// CPU capacity of each agent. The two agents in the rack of `Racked` have 1,800 in total, and the
/// other kinds use at most 1,600, so `Racked` always gets its 200. At most one agent fills up
/// before `Spread` has found two.
const CPUS_MILLI: u64 = 900;
const MEMORY_BYTES: u64 = 256 << 20;

/// Returns the same share of an agent's memory as `resources` has of its CPUs.
pub fn as_memory(resources: Resources) -> Resources {
    let mem_bytes = resources.cpus_milli * MEMORY_BYTES / CPUS_MILLI;
    Resources { mem_bytes, ..Resources::default() }
}

/// What the cluster runs.
#[derive(Clone, Copy, PartialEq)]
pub enum Workload {
    Apps,
    /// Apps and frameworks.
    Frameworks,
    /// Apps with volumes, a job and keys.
    Volumes,
    /// Apps and secrets, in a cluster with a CA.
    Keys,
    /// Apps with host paths and a plain volume, on disks with an identity.
    HostData,
}

/// A node of the simulation, up or down.
pub struct Node {
    runtime: Option<Runtime>,
    /// When the runtime started, in world time and on its own clock.
    started: Duration,
    epoch: Instant,
    /// The number of times the node has been started.
    pub incarnation: u64,
    wall_offset_ms: i64,
}

pub struct World {
    pub now: Duration,
    pub net: Net,
    pub nodes: Vec<Node>,
    pub masters: Vec<MasterNode>,
    pub agents: Vec<AgentNode>,
    pub client: Client,
    pub schedulers: Schedulers,
    pub reads: Reads,
    /// `None` in a run without volumes.
    pub storage: Option<Storage>,
    disks: Vec<DiskSpeed>,
    /// The present identity of each node.
    ids: Arc<Mutex<Vec<NodeId>>>,
    rng: StdRng,
    pub planted: Option<Planted>,
    votes: [Option<(u64, u64)>; MASTERS],
}

/// The id of the node at `node_index`; its first 16 digits are its Raft id.
pub fn node_id(node_index: NodeIndex) -> NodeId {
    NodeId::new(format!("{:016x}{}", node_index + 1, "0".repeat(48)))
}

fn record(node_index: NodeIndex, has_volumes: bool) -> Agent {
    Agent {
        id: node_id(node_index).agent(),
        name: format!("agent-{node_index}"),
        total: Resources {
            cpus_milli: CPUS_MILLI,
            mem_bytes: MEMORY_BYTES,
            disk_bytes: if has_volumes { VolumeDisk::BYTES } else { 0 },
            ..Resources::default()
        },
        ports: Vec::new(),
        attributes: BTreeMap::from([("rack".into(), format!("r{}", node_index % 2))]),
        reachable: true,
        reach: <_>::default(),
        tunnel: None,
        registry_logins: Vec::new(),
        storage: has_volumes.then(StorageSupport::default),
        level: bramble_core::level::LEVEL,
    }
}

fn node(node_index: NodeIndex) -> model::Node {
    model::Node {
        id: node_id(node_index),
        name: format!("node-{node_index}"),
        role: if node_index < MASTERS { NodeRole::Master } else { NodeRole::Agent },
        public_key: vec![u8::try_from(node_index).expect("the node index fits in a byte")],
        admitted_at: Time(0),
    }
}

/// Returns the commands that bootstrap the cluster and admit its nodes.
fn bootstrap_commands(keys: Option<&BootstrapKeys>) -> Vec<Command> {
    let cluster = Cluster {
        id: "simulation".into(),
        ca_certificate: Vec::new(),
        join_secret_sha256: String::new(),
        created_at: Time(0),
        ca_key: None,
        join_token: None,
        previous: Vec::new(),
        rotation_due: false,
    };
    let cluster = keys.map_or(cluster, |keys| keys.cluster("simulation"));
    let raise = Command::RaiseLevel { level: LEVEL };
    let mut commands = vec![Command::Bootstrap { cluster, bootstrap_node: node(0) }, raise];
    commands.extend((1..NODES).map(|node_index| Command::AdmitNode { node: node(node_index) }));
    commands
}

impl World {
    pub fn new(
        net: Net,
        dir: &Path,
        mut rng: StdRng,
        client: StdRng,
        planted: Option<Planted>,
        workload: Workload,
    ) -> Self {
        let (has_frameworks, has_volumes) =
            (workload == Workload::Frameworks, workload == Workload::Volumes);
        let storage =
            has_volumes.then(|| Storage::new((MASTERS..NODES).map(|index| node_id(index).agent())));
        let schedulers = Schedulers::default();
        let ids: Vec<NodeId> = (0..NODES).map(node_id).collect();
        let key = NodeKey::generate().expect("a key");
        let cluster_keys = (workload == Workload::Keys).then(|| {
            let ca = ClusterCa::generate("simulation").expect("a CA");
            BootstrapKeys { token: JoinToken::generate(ca.certificate()).expect("a token"), ca }
        });
        let reads = Reads::default();
        let disks: Vec<DiskSpeed> = (0..NODES).map(|_| DiskSpeed::fast()).collect();
        let votes_unsynced = planted == Some(Planted::UnsyncedVote);
        let (has_data, observations) = (workload == Workload::HostData, Arc::default());
        let agents = (MASTERS..NODES).map(|index| {
            let data = has_data.then(|| DataDisk::new(index, &observations));
            AgentNode::new(record(index, has_volumes || has_data), &disks[index], data, planted)
        });
        let masters = (0..MASTERS).map(|node_index| MasterNode {
            id: ids[node_index].clone(),
            dir: dir.join(format!("master-{node_index}")),
            disk: Arc::new(FakeDisk::new(disks[node_index].sync_time(), votes_unsynced)),
            key: key.clone(),
            cluster_keys: cluster_keys.clone(),
            schedulers: has_frameworks.then(|| schedulers.clone()),
            reads: reads.clone(),
            storage: storage.clone(),
            handles: Arc::new(Mutex::new(None)),
        });
        let nodes = (0..NODES).map(|_| Node {
            runtime: None,
            started: Duration::ZERO,
            epoch: Instant::now(),
            incarnation: 0,
            wall_offset_ms: rng.random_range(-60_000..60_000),
        });
        let mut world = Self {
            now: Duration::ZERO,
            client: Client::new(
                net.clone(),
                NODES,
                MASTERS,
                client,
                bootstrap_commands(cluster_keys.as_ref()),
            ),
            net,
            nodes: nodes.collect(),
            masters: masters.collect(),
            schedulers,
            agents: agents.collect(),
            reads,
            storage,
            disks,
            ids: Arc::new(Mutex::new(ids)),
            rng,
            planted,
            votes: [None; MASTERS],
        };
        world.schedulers.record().hosts =
            world.agents.iter().map(|agent| agent.host.clone()).collect();
        world.client.changes_apps = !has_volumes && !has_data;
        for node_index in 0..NODES {
            world.start(node_index);
        }
        world
    }

    /// Runs all nodes for one tick.
    pub fn tick(&mut self) {
        self.now += TICK;
        determinism::set_now(self.now);
        self.net.deliver(self.now);
        self.client.act(self.now);
        // The order varies from tick to tick.
        let first = self.rng.random_range(0..NODES);
        for node_index in (0..NODES).map(|offset| (first + offset) % NODES) {
            let node = &self.nodes[node_index];
            determinism::set_wall_offset(node.wall_offset_ms);
            if let Some(runtime) = &node.runtime {
                let uptime = self.now - node.started;
                runtime.block_on(async { tokio::time::sleep_until(node.epoch + uptime).await });
            }
        }
        for agent in &self.agents {
            agent.host.advance(self.now);
        }
        for handles in self.masters.iter().filter_map(MasterNode::running) {
            let mut reads = self.reads.record();
            let applied = handles.store.read(|state| state.applied_index);
            reads.visible_index = reads.visible_index.max(applied);
        }
        if let Some(storage) = self.storage.clone() {
            storage.advance(self);
            self.replace_removed_agents(&storage);
        }
    }

    /// Sets removed agents up again, with or without the data on their disks.
    fn replace_removed_agents(&mut self, storage: &Storage) {
        let removed = std::mem::take(&mut storage.ledger().removed);
        for node_index in removed.iter().map(|id| storage.index_of(&id.agent())) {
            let wipes = self.rng.random_bool(0.5);
            self.inject(if wipes {
                Fault::WipeDisk(node_index)
            } else {
                Fault::LoseLedger(node_index)
            });
            storage.disturb(self.now + Duration::from_secs(5));
        }
        self.readmit_removed();
    }

    /// Returns the only master that considers itself the leader.
    pub fn leader(&self) -> Option<MasterHandles> {
        let [index] = self.leaders().collect::<Vec<_>>()[..] else { return None };
        self.masters[index].running()
    }

    /// The masters that consider themselves the leader.
    pub fn leaders(&self) -> impl Iterator<Item = NodeIndex> {
        let is_leader = |handles: MasterHandles| handles.consensus.is_leader();
        (0..MASTERS).filter(move |index| self.masters[*index].running().is_some_and(is_leader))
    }

    /// The tasks that run under a lease.
    pub fn lease_holders(&self) -> impl Iterator<Item = (TaskId, Process)> {
        let running = self.agents.iter().flat_map(|agent| agent.host.running_containers());
        running.filter(|(_, process)| process.holds_lease())
    }

    /// Returns whether the cluster is bootstrapped and all masters are voters.
    pub fn is_formed(&self) -> bool {
        let voters = |master: &MasterNode| {
            let members = master.running().map(|handles| Members(handles.consensus).members());
            let members = members.unwrap_or_default();
            members.iter().filter(|member| member.raft_role == RaftRole::Voter).count()
        };
        self.client.is_bootstrapped() && self.masters.iter().any(|m| voters(m) == MASTERS)
    }

    /// Masters that have voted since the last call, and their candidates.
    pub fn voted(&mut self) -> Vec<(NodeIndex, NodeIndex)> {
        let mut voted = Vec::new();
        for (node_index, master) in self.masters.iter().enumerate() {
            let vote = master.disk.vote();
            if let Some((_, raft_id)) = vote.filter(|_| vote > self.votes[node_index]) {
                let candidate = usize::try_from(raft_id - 1).expect("few masters");
                voted.push((node_index, candidate));
            }
            self.votes[node_index] = vote;
        }
        voted
    }

    pub fn inject(&mut self, fault: Fault) {
        match fault {
            Fault::Crash(node_index) => self.stop(node_index),
            Fault::Reboot(node_index) => {
                self.stop(node_index);
                if let Some(agent) = node_index.checked_sub(MASTERS) {
                    self.agents[agent].host.reboot();
                    self.storage.iter().for_each(|storage| storage.disks[agent].1.reboot());
                }
            }
            Fault::Restart(node_index) => self.start(node_index),
            Fault::Partition(from, to) => self.net.set_partitioned(from, to, true),
            Fault::Heal(from, to) => self.net.set_partitioned(from, to, false),
            Fault::LinkQuality(quality) => self.net.set_link_quality(quality),
            Fault::Uplink(node_index, uplink) => self.net.set_uplink(node_index, uplink),
            Fault::SyncTime(node_index, ms) => self.disks[node_index].set_sync_ms_max(ms),
            Fault::PauseDisk(node_index, pause) => self.disks[node_index].pause(self.now + pause),
            Fault::Clock(node_index, offset) => self.nodes[node_index].wall_offset_ms = offset,
            Fault::DiskFull(node_index, full) => self.masters[node_index].disk.set_full(full),
            Fault::CorruptLog { master, position, tail } => {
                self.stop(master);
                self.masters[master].disk.corrupt(position, tail);
                self.start(master);
            }
            Fault::LoseLedger(node_index) => {
                self.inject(Fault::Reboot(node_index));
                self.agents[node_index - MASTERS].ledger_disk =
                    MemoryStorage::new(self.disks[node_index].sync_time());
                // The ledger may have held the only copy of an executor's last updates.
                self.agents[node_index - MASTERS].host.executors().finished.clear();
                self.start(node_index);
            }
            Fault::Volumes(node_index, fault, until) => {
                self.storage.iter().for_each(|storage| {
                    storage.disks[node_index - MASTERS].1.set_fault(fault, until)
                });
            }
            Fault::WipeDisk(node_index) => {
                self.stop(node_index);
                if let Some(storage) = &self.storage {
                    let disk = &storage.disks[node_index - MASTERS].1;
                    storage.ledger().lose_disk(disk);
                    disk.wipe();
                }
                self.inject(Fault::LoseLedger(node_index));
            }
            Fault::RemoveMaster(node_index) => {
                self.stop(node_index);
                let (node_id, join_secret_sha256) = (node_id(node_index), String::new());
                self.propose(Command::RemoveNode {
                    node_id,
                    join_secret_sha256,
                    sealed: None,
                    awaits_volumes: true,
                });
            }
        }
        self.net.note(&[7], || format!("{fault:?}"));
    }

    /// Gives an agent that is off a new identity, and returns the node to admit.
    pub fn change_identity(&mut self, node_index: NodeIndex) -> model::Node {
        let id = NodeId::new(format!("{:016x}{:048x}", node_index + 1, self.now.as_millis()));
        self.ids.lock()[node_index] = id.clone();
        self.agents[node_index - MASTERS].record.id = id.agent();
        model::Node { id, ..node(node_index) }
    }

    /// Admits removed nodes again, as an operator would. Runs only every 500 ms of simulated
    /// time.
    pub fn readmit_removed(&self) {
        let removed = |id: &NodeId| {
            let mut running_masters = self.masters.iter().filter_map(MasterNode::running);
            running_masters
                .any(|handles| handles.store.read(|state| state.removed.contains_key(id)))
        };
        if self.now.as_millis().is_multiple_of(500) {
            let node_indexes = (0..NODES).filter(|node_index| removed(&node_id(*node_index)));
            node_indexes
                .for_each(|node_index| self.propose(Command::AdmitNode { node: node(node_index) }));
        }
    }

    /// Proposes a command on each master that considers itself the leader, without waiting.
    pub fn propose(&self, command: Command) {
        for (master, node) in self.masters.iter().zip(&self.nodes) {
            let leader = master.running().filter(|handles| handles.consensus.is_leader());
            if let (Some(leader), Some(runtime)) = (leader, &node.runtime) {
                let command = command.clone();
                runtime.spawn(async move { leader.consensus.propose(command).await });
            }
        }
    }

    /// Ends all faults except clock skew.
    pub fn heal(&mut self) {
        self.net.set_link_quality(LinkQuality::HEALTHY);
        self.masters.iter().for_each(|master| master.disk.set_full(false));
        for from in 0..=NODES {
            for to in 0..=NODES {
                self.net.set_partitioned(from, to, false);
            }
        }
        for node_index in 0..NODES {
            self.net.set_uplink(node_index, Uplink::FAST);
            self.disks[node_index].set_sync_ms_max(FAST_SYNC_MS);
            self.disks[node_index].pause(self.now);
            self.start(node_index);
        }
        self.net.note(&[8], || "all faults healed".into());
    }

    fn start(&mut self, node_index: NodeIndex) {
        if self.nodes[node_index].runtime.is_some() {
            return;
        }
        self.net.reset(node_index);
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
        let runtime = runtime.expect("a runtime");
        let (net, planted) = (self.net.clone(), self.planted);
        let masters = Arc::new(self.ids.lock()[..MASTERS].to_vec());
        match node_index.checked_sub(MASTERS) {
            None => {
                let master = self.masters[node_index].clone();
                let bootstraps = node_index == 0 && self.nodes[node_index].incarnation == 0;
                let ids = self.ids.clone();
                runtime.spawn(master.run(
                    net,
                    node_index,
                    ids,
                    self.masters.clone(),
                    bootstraps,
                    planted,
                ));
            }
            Some(agent) => {
                let agent = self.agents[agent].clone();
                runtime.spawn(agent.run(net, node_index, masters, self.storage.clone(), planted));
            }
        }
        let node = &mut self.nodes[node_index];
        node.incarnation += 1;
        node.started = self.now;
        node.epoch = runtime.block_on(async { Instant::now() });
        node.runtime = Some(runtime);
    }

    fn stop(&mut self, node_index: NodeIndex) {
        let Some(runtime) = self.nodes[node_index].runtime.take() else { return };
        self.net.disconnect(node_index);
        match node_index.checked_sub(MASTERS) {
            None => {
                let handles = &self.masters[node_index].handles;
                handles.lock().take();
            }
            Some(agent) => {
                self.agents[agent].handles.lock().take();
                self.agents[agent].host.set_volumes(None);
            }
        }
        drop(runtime);
        if node_index < MASTERS {
            let retained = self.rng.random_range(0..4);
            self.masters[node_index].disk.crash(retained);
        }
    }
}
