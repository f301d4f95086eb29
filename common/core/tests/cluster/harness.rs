//! A simulated cluster. A test applies log entries, runs the deployer and the scheduler until
//! nothing changes, and reports task statuses. Ids are sequential, and only the test advances the
//! clock.

use bramble_core::changes::Changes;
use bramble_core::command::{AppChange, Command, Entry, Rejection};
use bramble_core::deploy::{self, IdSource};
use bramble_core::event::Event;
use bramble_core::level::LEVEL;
use bramble_core::model::*;
use bramble_core::scheduler::{self, Policy};
use bramble_core::services::TableBuilder;
use bramble_core::state_machine::apply;
use proptest::prelude::ProptestConfig;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum number of rounds in which the loops must converge.
const ROUNDS_MAX: u32 = 200;

#[derive(Default)]
pub struct Counter(pub u64);

impl IdSource for Counter {
    fn uuid(&mut self) -> String {
        self.0 += 1;
        format!("{:08}", self.0)
    }
}

pub struct TestCluster {
    table: Option<TableBuilder>,
    pub state: State,
    pub ids: Counter,
    pub clock: u64,
    pub entries: Vec<Entry>,
    pub events: Vec<Event>,
    /// Whether the deployer rebalances tasks.
    pub rebalances: bool,
    /// The plugged-in devices of each agent.
    pub devices: BTreeMap<AgentId, Vec<OfferedDevice>>,
}

/// proptest's default number of cases without PROPTEST_CASES.
const DEFAULT_CASES: u32 = 256;

/// The number of random runs of a test, scaled by PROPTEST_CASES relative to the default.
pub fn cases(number: u32) -> ProptestConfig {
    let config = ProptestConfig::default();
    let cases = (number * config.cases).div_ceil(DEFAULT_CASES);
    ProptestConfig { cases, failure_persistence: None, ..config }
}

pub fn app(id: &str, instances: u32) -> App {
    let mut app = App::with_defaults(AppId::new(id));
    app.cmd = Some("sleep 1000".into());
    app.instances = instances;
    // Time advances only when a test advances it.
    app.labels.insert(LABEL_READY_AFTER.into(), "0s".into());
    app.resources =
        Resources { cpus_milli: 100, mem_bytes: 16 * BYTES_PER_MIB, disk_bytes: 0, gpus: 0 };
    app
}

/// An app with one volume of `size_mib` MiB.
pub fn resident(id: &str, instances: u32, size_mib: u64) -> App {
    let mut app = app(id, instances);
    app.upgrade = UpgradeStrategy { min_health_ppm: PPM / 2, max_over_ppm: 0 };
    app.container = Some(Container {
        kind: ContainerKind::Mesos,
        docker: None,
        port_mappings: None,
        volumes: vec![Volume::Persistent {
            container_path: "data".into(),
            mode: VolumeMode::ReadWrite,
            kind: "root".into(),
            size_mib,
            max_size_mib: None,
            profile_name: None,
            constraints: vec![],
        }],
        linux_info: None,
    });
    app
}

/// A pod of two containers with 0.1 CPUs each. `has_check` gives the first a health check.
pub fn pod(id: &str, instances: u32, shell_command: &str, has_check: bool) -> App {
    let base = app(id, instances);
    let check = PodHealthCheck {
        probe: PodProbe::Exec { command: PodCommand::Shell("true".into()) },
        grace_ms: 300_000,
        interval_ms: 60_000,
        timeout_ms: 20_000,
        delay_ms: 15_000,
        max_consecutive_failures: 3,
    };
    let container = |name: &str, health_check| PodContainer {
        name: name.into(),
        exec: Some(PodExec {
            command: PodCommand::Shell(shell_command.into()),
            override_entrypoint: None,
        }),
        resources: base.resources,
        resource_limits: None,
        endpoints: Vec::new(),
        image: None,
        environment: BTreeMap::new(),
        user: None,
        health_check,
        check: None,
        volume_mounts: Vec::new(),
        artifacts: Vec::new(),
        labels: BTreeMap::new(),
        kill_grace_ms: None,
        tty: None,
        linux_info: None,
    };
    let containers = vec![container("one", has_check.then_some(check)), container("two", None)];
    let pod = Pod { containers, volumes: Vec::new() };
    App { cmd: None, resources: pod.resources(), pod: Some(pod), ..base }
}

pub fn health_check() -> HealthCheck {
    HealthCheck {
        kind: HealthCheckKind::Http,
        path: None,
        port_index: None,
        port: None,
        command: None,
        grace_ms: 300_000,
        interval_ms: 60_000,
        timeout_ms: 20_000,
        max_consecutive_failures: 3,
        delay_ms: 15_000,
        ignore_http_1xx: false,
        ip_protocol: None,
    }
}

pub fn agent(name: &str, cpus_milli: u64, mem_mib: u64) -> Agent {
    Agent {
        registry_logins: Vec::new(),
        storage: None,
        level: bramble_core::level::LEVEL,
        id: AgentId::new(name),
        name: name.to_string(),
        total: Resources {
            cpus_milli,
            mem_bytes: mem_mib * BYTES_PER_MIB,
            disk_bytes: 1 << 40,
            gpus: 0,
        },
        ports: vec![PortRange { begin: 31_000, end: 31_099 }],
        attributes: BTreeMap::new(),
        reachable: true,
        reach: <_>::default(),
        tunnel: None,
    }
}

/// The node that an agent of this name runs on.
pub fn node(name: &str) -> Node {
    Node {
        id: NodeId::new(name),
        name: name.to_string(),
        role: NodeRole::Full,
        public_key: vec![1],
        admitted_at: Time(1),
    }
}

impl TestCluster {
    /// A cluster without agents.
    pub fn empty() -> Self {
        Self {
            table: None,
            state: State::default(),
            ids: Counter::default(),
            clock: 1_000_000,
            entries: Vec::new(),
            events: Vec::new(),
            rebalances: false,
            devices: BTreeMap::new(),
        }
    }

    /// A cluster with these agents.
    pub fn with(agents: Vec<Agent>) -> Self {
        let mut cluster = Self::empty();
        cluster.must(Command::RaiseLevel { level: LEVEL });
        for agent in agents {
            cluster.must(Command::AdmitNode { node: node(agent.id.as_str()) });
            cluster.must(Command::RegisterAgent { agent });
        }
        cluster
    }

    pub fn remove_node(&mut self, name: &str) {
        self.state.cluster = Some(Cluster {
            id: "id".into(),
            ca_certificate: vec![1],
            join_secret_sha256: "first".into(),
            created_at: Time(0),
            ca_key: None,
            join_token: None,
            previous: Vec::new(),
            rotation_due: false,
        });
        let (node_id, join_secret_sha256) = (NodeId::new(name), "next".into());
        self.must(Command::RemoveNode {
            node_id,
            join_secret_sha256,
            sealed: None,
            awaits_volumes: true,
        });
    }

    pub fn apply(&mut self, command: Command) -> Result<Vec<Event>, Rejection> {
        let entry = Entry {
            index: self.entries.len() as u64 + 1,
            now: Time(self.clock),
            command: command.into(),
            requester: None,
        };
        self.entries.push(entry.clone());
        let mut changes = Changes::default();
        changes.record_command(&self.state, &entry.command);
        // A test may have edited the state directly.
        changes.record_instances(&mut self.state);
        let was_targeted = !changes.apps.is_all();
        let result = apply(&mut self.state, &entry);
        changes.record_instances(&mut self.state);
        assert!(!was_targeted || !changes.apps.is_all(), "{entry:?} has visited all instances");
        self.check_service_table(&changes);
        if let Ok(events) = &result {
            self.events.extend(events.iter().cloned());
        }
        result
    }

    /// Checks that the recorded changes suffice to update the table. Skipped in large clusters.
    fn check_service_table(&mut self, changes: &Changes) {
        let (state, now) = (&self.state, self.state.now);
        if state.instances.len() + state.apps.len() > 40 {
            self.table = None;
            return;
        }
        let fresh = TableBuilder::of(state, now);
        let Some(table) = &mut self.table else { return self.table = Some(fresh) };
        table.update(state, &changes.apps, now);
        assert_eq!((&table.services, &table.members), (&fresh.services, &fresh.members));
    }

    pub fn must(&mut self, command: Command) -> Vec<Event> {
        let description = format!("{command:?}");
        match self.apply(command) {
            Ok(events) => events,
            Err(rejection) => panic!("{description} is refused: {rejection}"),
        }
    }

    pub fn change(
        &mut self,
        changes: Vec<AppChange>,
        force: bool,
    ) -> Result<DeploymentId, Rejection> {
        let deployment_id = DeploymentId::new(self.ids.uuid());
        self.apply(Command::ChangeApps { deployment_id: deployment_id.clone(), changes, force })?;
        Ok(deployment_id)
    }

    pub fn create(&mut self, app: App) -> DeploymentId {
        self.change(vec![AppChange::Create(app)], false).expect("the app is created")
    }

    pub fn update(&mut self, app: App) -> DeploymentId {
        self.change(vec![AppChange::Update(app)], false).expect("the app is updated")
    }

    /// Rolls back a deployment.
    pub fn roll_back(
        &mut self,
        id: &DeploymentId,
        reason: RollbackReason,
    ) -> Result<DeploymentId, Rejection> {
        let (id, deployment_id) = (id.clone(), DeploymentId::new(self.ids.uuid()));
        self.apply(Command::RollBack { id, deployment_id: deployment_id.clone(), reason })?;
        Ok(deployment_id)
    }

    /// Promote all versions that wait for promotion.
    pub fn promote_all(&mut self) {
        let is_waiting =
            |d: &&Arc<Deployment>| d.rollouts.values().any(|r| r.phase == RolloutPhase::Waiting);
        let waiting: Vec<DeploymentId> =
            self.state.deployments.values().filter(is_waiting).map(|d| d.id.clone()).collect();
        for id in waiting {
            let _ = self.apply(Command::Promote { id });
        }
    }

    /// The commands that the deployer proposes now.
    pub fn deployer(&mut self) -> Vec<Command> {
        let mut commands = Vec::new();
        let now = Time(self.clock);
        for deployment in self.state.deployments.values() {
            if let Some(rollback) =
                deploy::roll_back_overdue(deployment, &self.state, now, &mut self.ids)
            {
                commands.push(rollback);
                continue;
            }
            let advance = deploy::advance(deployment, &self.state, now, &mut self.ids);
            commands.extend(advance.commands);
        }
        commands.extend(deploy::stuck(&self.state, now));
        commands.extend(deploy::unreachable_commands(
            &self.state,
            self.state.now.max(Time(self.clock)),
            &|_| true,
        ));
        commands.extend(deploy::expired(&self.state, now));
        commands.extend(deploy::cancel_rebalance(&self.state, now));
        if self.rebalances {
            commands.extend(deploy::rebalance(&self.state, now));
        }
        commands.extend(deploy::reconcile(&self.state, &mut self.ids));
        commands
    }

    /// Run the deployer until it proposes nothing more; `observe` gets each command with the state
    /// before and after.
    pub fn settle_with(&mut self, mut observe: impl FnMut(&State, &Command, &State)) {
        for _ in 0..ROUNDS_MAX {
            let commands = self.deployer();
            if commands.is_empty() {
                return;
            }
            for command in commands {
                let before = self.state.clone();
                self.must(command.clone());
                observe(&before, &command, &self.state);
            }
        }
        panic!("the deployer does not converge");
    }

    pub fn settle(&mut self) {
        self.settle_with(|_, _, _| {});
    }

    pub fn offers(&self) -> Vec<Offer> {
        self.state
            .agents
            .values()
            .filter(|a| a.reachable)
            .map(|a| {
                // Like a real agent, count tasks but not reservations.
                let tasks = || self.state.tasks_on(&a.id).map(|(_, task)| task);
                let used = tasks().fold(Resources::default(), |sum, t| sum.plus(&t.resources));
                let used_ports: Vec<u16> = tasks().flat_map(|t| t.ports.clone()).collect();
                let allocated: Vec<HeldDevice> = tasks().flat_map(|t| t.devices.clone()).collect();
                let mut offer = Offer {
                    id: format!("offer-{}", a.name),
                    agent_id: a.id.clone(),
                    hostname: a.name.clone(),
                    free: a.total.minus(&used),
                    ports: without_ports(&a.ports, &used_ports),
                    attributes: a.attributes.clone(),
                    roles: <_>::default(),
                    generation: self.state.applied_index,
                    devices: self.devices.get(&a.id).cloned().unwrap_or_default(),
                    vitals: <_>::default(),
                    own_ports: vec![],
                    occupied_ports: vec![],
                    denied: <_>::default(),
                    knows_jobs: true,
                    kv: <_>::default(),
                    api_port: None,
                    tunnels: <_>::default(),
                };
                offer.mark_devices(&allocated, true);
                offer
            })
            .collect()
    }

    /// Runs the scheduler once.
    pub fn place(&mut self) -> scheduler::Placement {
        let demands = self.state.demands(Time(self.clock));
        let offers = scheduler::without_reserved(&self.state, self.offers());
        let offers = scheduler::enrich_offers(&self.state, offers, &demands);
        let placement = scheduler::place(&offers, &demands, &Policy { port_seed: self.clock });
        if !placement.decisions.is_empty() {
            let assignments = placement.decisions.clone();
            for event in self.must(Command::Assign { assignments }) {
                assert!(matches!(event, Event::TaskAssigned { .. }), "placed, then {event:?}");
            }
        }
        placement
    }

    /// Reports a new state for an instance's task, with the resources from its assignment.
    pub fn report(&mut self, id: &InstanceId, state: TaskState, healthy: Option<bool>) {
        self.report_with(id, state, healthy, None);
    }

    /// Report that a task could not be resized.
    pub fn refuse_size(&mut self, id: &InstanceId) {
        let healthy = self.state.instances[id].task.as_ref().and_then(|t| t.healthy);
        self.report_with(id, TaskState::Running, healthy, Some("in use".into()));
    }

    fn report_with(
        &mut self,
        id: &InstanceId,
        state: TaskState,
        healthy: Option<bool>,
        refusal: Option<String>,
    ) {
        let instance = &self.state.instances[id];
        let task = instance.task.as_ref().expect("the instance has a task");
        let status = TaskStatus {
            healthy,
            size: Some(SizeReport { version: instance.assigned_version(), refused: refusal }),
            ..TaskStatus::new(task.id.clone(), task.last_sequence + 1, state)
        };
        self.must(Command::RecordStatus { statuses: vec![status] });
    }

    /// Makes every task follow its assignment: it becomes running and healthy, or is killed.
    pub fn obey(&mut self) {
        let instances: Vec<Instance> = self.state.instances.values().cloned().collect();
        for instance in instances {
            let Some(task) = &instance.task else { continue };
            if instance.goal != Goal::Running {
                self.report(&instance.id, TaskState::Killed, None);
            } else if task.state != TaskState::Running
                || task.healthy != Some(true)
                || task.resizing().is_some()
            {
                self.report(&instance.id, TaskState::Running, Some(true));
            }
        }
    }

    /// Run all loops, with tasks that follow their assignments, until no deployment is left and
    /// nothing changes.
    pub fn finish(&mut self) {
        for _ in 0..ROUNDS_MAX {
            self.settle();
            self.place();
            self.obey();
            // Longer than any backoff.
            self.clock += 400_000;
            let all_placed =
                self.state.instances.values().all(|i| i.task.is_some() || i.is_parked());
            if self.state.deployments.is_empty() && self.deployer().is_empty() && all_placed {
                return;
            }
        }
        panic!("deployments do not finish: {:#?}", self.state.deployments);
    }

    pub fn instances(&self, id: &str) -> Vec<&Instance> {
        let id = AppId::new(id);
        self.state.instances.values().filter(|i| i.app_id == id).collect()
    }

    pub fn stored(&self, id: &str) -> &AppRecord {
        &self.state.apps[&AppId::new(id)]
    }
}
