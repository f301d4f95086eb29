//! Frameworks share a cluster with each other and with apps.

use crate::harness::{TestCluster, agent, app, cases};
use bramble_core::command::{Command, ExecutorLaunch, FrameworkChange, TaskLaunch};
use bramble_core::model::*;
use bramble_core::scheduler::{self, Policy};
use bramble_core::sharing::{Allocator, Holdings, OpenOffer, WHOLE, dominant_share};
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};

const GIB: u64 = 1024 * BYTES_PER_MIB;

struct World {
    cluster: TestCluster,
    allocator: Allocator,
    /// The task size of each framework that uses its offers.
    shapes: BTreeMap<FrameworkId, Resources>,
    launched: u64,
}

fn size(cpus_milli: u64, mem_bytes: u64) -> Resources {
    Resources { cpus_milli, mem_bytes, ..Resources::default() }
}

impl World {
    fn new(agents: usize) -> Self {
        let cluster = TestCluster::with(
            (0..agents).map(|n| agent(&format!("n{n}"), 36_000, 72 * 1024)).collect(),
        );
        Self { cluster, allocator: Allocator::default(), shapes: BTreeMap::new(), launched: 0 }
    }

    fn now(&self) -> Time {
        Time(self.cluster.clock)
    }

    fn change(&mut self, id: &FrameworkId, change: FrameworkChange) {
        self.cluster.must(Command::ChangeFramework { id: id.clone(), change });
    }

    /// Adds a framework with a role of its own. Without a shape, it ignores its offers.
    fn subscribe(&mut self, name: &str, shape: Option<Resources>) -> FrameworkId {
        let (id, roles) = (FrameworkId::new(name), BTreeSet::from([name.to_string()]));
        self.allocator.subscribe(&id, &roles, self.now());
        self.change(&id, FrameworkChange::Subscribe(FrameworkInfo { roles, ..<_>::default() }));
        self.shapes.extend(shape.map(|shape| (id.clone(), shape)));
        id
    }

    fn task(&mut self, role: &str, resources: Resources) -> TaskLaunch {
        self.launched += 1;
        let (id, app) = (format!("{:06}", self.launched), App { resources, ..app("/a", 1) }.into());
        TaskLaunch {
            name: id.clone(),
            id,
            role: role.into(),
            labels: Vec::new(),
            resources,
            ports: Vec::new(),
            app,
            executor: None,
            discovery: None,
            max_completion_ms: None,
        }
    }

    fn add_app(&mut self, id: &str, instances: u32, edit: fn(&mut App)) {
        let (mut app, app_id) =
            (App { resources: size(1000, GIB), ..app(id, instances) }, AppId::new(id));
        edit(&mut app);
        self.cluster.create(app);
        let ids = (0..instances).map(|n| InstanceId::compose(&app_id, &n.to_string())).collect();
        self.cluster.must(Command::AddInstances { app_id, ids });
    }

    /// Runs the scheduler's loop once, and returns the new offers.
    fn pass(&mut self) -> Vec<(String, OpenOffer)> {
        let (state, offers, now) = (&self.cluster.state, self.cluster.offers(), self.now());
        let mut demands = state.demands(now);
        self.allocator.restrict(state, &offers, &mut demands, now);
        let placement = scheduler::place(&offers, &demands, &Policy::default());
        let round = self.allocator.allocate(state, &offers, (&demands, &placement), now);
        self.cluster.must(Command::Assign { assignments: placement.decisions });
        round.offered
    }

    /// Fills an offer with tasks.
    fn accept(&mut self, id: String, offer: OpenOffer) {
        let Some(shape) = self.shapes.get(&offer.framework).copied() else { return };
        let pool = self
            .allocator
            .take(&offer.framework, std::slice::from_ref(&id))
            .expect("an open offer");
        assert!(self.allocator.take(&offer.framework, &[id]).is_err(), "an offer was used twice");
        let count = (offer.resources.cpus_milli / shape.cpus_milli)
            .min(offer.resources.mem_bytes / shape.mem_bytes);
        let tasks = (0..count).map(|_| self.task(&offer.role, shape)).collect();
        self.change(&offer.framework, FrameworkChange::Launch { agent_id: offer.agent_id, tasks });
        self.allocator.settle(pool, &vec![shape; count as usize], 5000, self.now());
    }

    /// Ends the oldest task in each step, and returns each role's mean share in the second half.
    fn turn_over(&mut self, steps: u64, roles: &[&str]) -> Vec<f64> {
        let mut sums = vec![0.0; roles.len()];
        for step in 0..steps {
            self.cluster.clock += 200;
            let placed = self
                .cluster
                .state
                .instances
                .values()
                .filter_map(|instance| Some((instance.task.as_ref()?.staged_at, &instance.id)));
            if let Some((_, oldest)) = placed.min() {
                self.cluster.report(&oldest.clone(), TaskState::Killed, None);
            }
            while let Some(offers) = Some(self.pass()).filter(|offers| !offers.is_empty()) {
                offers.into_iter().for_each(|(id, offer)| self.accept(id, offer));
            }
            let holdings = Holdings::of(&self.cluster.state);
            for (sum, role) in sums.iter_mut().zip(roles).filter(|_| step >= steps / 2) {
                *sum +=
                    dominant_share(&holdings.of_role(role), &holdings.total) as f64 / WHOLE as f64;
            }
        }
        sums.into_iter().map(|sum| sum / (steps / 2) as f64).collect()
    }

    fn expect_shares(&mut self, expected: &[(&str, f64)]) {
        let shares = self.turn_over(300, &expected.iter().map(|entry| entry.0).collect::<Vec<_>>());
        let is_close =
            |(share, (_, fair)): (&f64, &(&str, f64))| (share / fair - 1.0).abs() <= 0.05;
        assert!(shares.iter().zip(expected).all(is_close), "{shares:?}, expected {expected:?}");
    }
}

#[test]
fn greedy_frameworks_converge_to_their_drf_shares() {
    let mut world = World::new(2);
    world.subscribe("memory", Some(size(1000, 4 * GIB)));
    world.expect_shares(&[("memory", 1.0)]);
    world.subscribe("cpu", Some(size(3000, GIB)));
    world.expect_shares(&[("memory", 2.0 / 3.0), ("cpu", 2.0 / 3.0)]);
}

#[test]
fn weights_and_quotas_hold_for_frameworks_and_apps() {
    let mut world = World::new(2);
    let heavy = RoleSettings { weight_milli: 2000, ..<_>::default() };
    let limited = RoleSettings {
        quota: Resources { cpus_milli: 18_000, ..RoleSettings::NO_QUOTA },
        ..heavy.clone()
    };
    for (name, settings) in [("heavy", heavy), ("limited", limited)] {
        world.cluster.must(Command::PutRole { name: name.into(), settings });
        world.subscribe(name, Some(size(1000, GIB)));
    }
    world.add_app("/greedy", 100, |_| {});
    world.expect_shares(&[("heavy", 0.5), ("limited", 0.25), ("*", 0.25)]);
}

#[test]
fn frameworks_that_ignore_offers_starve_nobody() {
    let mut world = World::new(1);
    for name in ["a", "b", "c"] {
        world.subscribe(name, None);
    }
    world.pass();
    world.subscribe("worker", Some(size(1000, GIB)));
    world.expect_shares(&[("worker", 1.0)]);
}

#[test]
fn a_framework_that_hoards_after_a_launch_does_not_block_apps() {
    let mut world = World::new(1);
    let id = world.subscribe("hoarder", Some(size(36_000, GIB)));
    world.turn_over(2, &[]);
    world.shapes.clear();
    world.add_app("/large", 30, |_| {});
    for _ in 0..3 {
        world.allocator.revive(&id, &[], world.now());
        world.turn_over(2, &[]);
    }
    world.cluster.clock += 1000;
    world.pass();
    assert_eq!(world.cluster.state.counts(&AppId::new("/large")).staged, 30);
}

#[test]
fn refused_resources_are_not_withheld_from_apps() {
    let mut world = World::new(1);
    let (id, shape) = (world.subscribe("modest", None), size(100, GIB / 8));
    let (offer_id, offer) = world.pass().remove(0);
    let (pool, tasks) =
        (world.allocator.take(&id, &[offer_id]).unwrap(), vec![world.task("modest", shape)]);
    world.change(&id, FrameworkChange::Launch { agent_id: offer.agent_id, tasks });
    world.allocator.settle(pool, &[shape], 120_000, world.now());
    world.add_app("/large", 30, |_| {});
    world.pass();
    assert_eq!(world.cluster.state.counts(&AppId::new("/large")).staged, 30);
}

#[test]
fn instances_that_cannot_run_use_no_quota() {
    let mut world = World::new(1);
    let settings = RoleSettings { quota: size(4000, u64::MAX), ..<_>::default() };
    world.cluster.must(Command::PutRole { name: "*".into(), settings });
    world.add_app("/a", 4, |app| app.resources.mem_bytes = 1000 * GIB);
    world.add_app("/b", 5, |_| {});
    world.pass();
    assert_eq!(world.cluster.state.counts(&AppId::new("/b")).staged, 4);
}

#[test]
fn a_framework_alone_gets_the_rest_but_not_what_it_just_declined() {
    let mut world = World::new(1);
    let id = world.subscribe("f", None);
    let resources = Resources { disk_bytes: 1 << 40, ..size(1000, GIB) };
    let (agent_id, tasks) = (AgentId::new("n0"), vec![world.task("f", resources)]);
    world.change(&id, FrameworkChange::Launch { agent_id, tasks });
    let (offer, _) = world.pass().remove(0);
    let pool = world.allocator.take(&id, &[offer]).unwrap();
    world.allocator.settle(pool, &[], 60_000, world.now());
    world.allocator.revive(&id, &[], world.now());
    assert!(world.pass().is_empty());
    world.cluster.clock += 1000;
    assert_eq!(world.pass().len(), 1);
}

#[derive(Clone, Debug)]
enum Step {
    Launch { cpus: u64, executor: Option<u8> },
    Exit(prop::sample::Index),
    Report(prop::sample::Index),
    Kill(prop::sample::Index),
    Acknowledge(prop::sample::Index),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let launch = (1..20_000u64, prop::option::of(0..2u8))
        .prop_map(|(cpus, executor)| Step::Launch { cpus, executor });
    let other = (
        prop::sample::select(
            &[Step::Exit as fn(_) -> _, Step::Report, Step::Kill, Step::Acknowledge][..],
        ),
        any::<prop::sample::Index>(),
    );
    prop::collection::vec(prop_oneof![launch, other.prop_map(|(step, index)| step(index))], 1..80)
}

proptest! {
    #![proptest_config(cases(64))]

    /// Launches ignore offers here, as they may after a leader change.
    #[test]
    fn no_node_is_overcommitted_and_every_task_ends_exactly_once(steps in steps()) {
        let (mut world, agent_id) = (World::new(1), AgentId::new("n0"));
        let (id, mut ended) = (world.subscribe("f", None), Vec::new());
        for step in steps {
            let framework = world.cluster.state.frameworks[&id].clone();
            let tasks: Vec<_> = framework.tasks.clone().into_iter().collect();
            match step {
                Step::Launch { cpus, executor } => {
                    let mut task = world.task("f", size(cpus, GIB));
                    if let Some(number) = executor {
                        task.app = App { resources: size(100, 0), ..app("/a", 1) }.into();
                        task.executor = Some(ExecutorLaunch { id: number.to_string(), info: "{}".into(), task: "{}".into() });
                    }
                    world.change(&id, FrameworkChange::Launch { agent_id: agent_id.clone(), tasks: vec![task] });
                }
                Step::Acknowledge(index) if !framework.unacknowledged.is_empty() => {
                    let (task_id, updates) = *index.get(&Vec::from_iter(&framework.unacknowledged));
                    ended.extend(updates[0].status.state.is_terminal().then(|| task_id.clone()));
                    world.change(&id, FrameworkChange::Acknowledge { task_id: task_id.clone(), number: updates[0].number });
                }
                _ if tasks.is_empty() => {}
                Step::Exit(index) => world.cluster.report(&index.get(&tasks).1.instance_id, TaskState::Failed, None),
                Step::Kill(index) => world.change(&id, FrameworkChange::Kill { task_id: index.get(&tasks).0.clone() }),
                Step::Report(index) if index.get(&tasks).1.executor_id.is_some() => {
                    let (task_id, task) = index.get(&tasks).clone();
                    let status = MesosStatus::new(MesosState::Finished, None, "", world.now());
                    world.change(&id, FrameworkChange::Report { executor: task.instance_id, uuid: task_id.clone(), task_id, status });
                }
                Step::Report(_) | Step::Acknowledge(_) => {}
            }
            let (state, framework) = (&world.cluster.state, &world.cluster.state.frameworks[&id]);
            let expected: u64 = framework.tasks.values().map(|task| task.resources.cpus_milli).sum();
            let used = state.used_on(&agent_id).resources.cpus_milli;
            prop_assert_eq!(used, expected + 100 * framework.executors.len() as u64);
            prop_assert!(used <= 36_000);
        }
        world.cluster.must(Command::AdmitNode { node: crate::harness::node("master") });
        world.cluster.remove_node("n0");
        for (task_id, updates) in &world.cluster.state.frameworks[&id].unacknowledged {
            ended.extend(updates.iter().filter(|update| update.status.state.is_terminal()).map(|_| task_id.clone()));
        }
        ended.sort();
        prop_assert_eq!(ended, (1..=world.launched).map(|n| format!("{n:06}")).collect::<Vec<_>>());
        prop_assert!(world.cluster.state.instances.is_empty());
    }
}
