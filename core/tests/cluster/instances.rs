//! Instances and tasks: assignment, statuses, backoff, keeping the count.

use crate::bench::{TestCluster, agent, app};
use bramble_core::command::{AppChange, Command, InstancePlacement, Rejection};
use bramble_core::event::{Event, RefusedAssignment};
use bramble_core::model::*;

fn deployed(definition: App) -> TestCluster {
    let mut bench = TestCluster::with(vec![agent("n1", 1000, 1024)]);
    bench.create(definition);
    bench.settle();
    bench
}

fn only(bench: &TestCluster, id: &str) -> Instance {
    let instances = bench.instances(id);
    assert_eq!(instances.len(), 1, "one instance of {id}");
    instances[0].clone()
}

fn refusal(events: &[Event]) -> Option<RefusedAssignment> {
    events.iter().find_map(|e| match e {
        Event::AssignmentRefused { reason, .. } => Some(*reason),
        _ => None,
    })
}

#[test]
fn agents_must_be_admitted_and_known() {
    let mut bench = TestCluster::with(vec![agent("n1", 1000, 1024)]);
    let stranger = agent("n2", 1000, 1024);
    assert_eq!(
        bench.apply(Command::RegisterAgent { agent: stranger }),
        Err(Rejection::NotAdmitted(AgentId::new("n2")))
    );
    let set_reachable =
        |id: &str, reachable| Command::SetReachable { agent_id: AgentId::new(id), reachable };
    assert_eq!(
        bench.apply(set_reachable("n2", false)),
        Err(Rejection::AgentUnknown(AgentId::new("n2")))
    );
    assert_eq!(bench.must(set_reachable("n1", true)), []);
    assert_eq!(bench.must(set_reachable("n1", false)).len(), 1);
    bench.must(Command::RegisterAgent { agent: agent("n1", 1000, 1024) });
    assert!(bench.state.agents[&AgentId::new("n1")].reachable);
}

#[test]
fn a_cluster_is_bootstrapped_once() {
    let mut bench = TestCluster::empty();
    let rotate = Command::RotateToken { join_secret_sha256: "new".into(), sealed: None };
    assert_eq!(bench.apply(rotate.clone()), Err(Rejection::NotBootstrapped));
    let bootstrap_node = Node {
        id: NodeId::new("n1"),
        name: "n1".into(),
        role: NodeRole::Full,
        public_key: vec![],
        admitted_at: Time(1),
    };
    let cluster = Cluster {
        id: "c".into(),
        ca_certificate: vec![],
        join_secret_sha256: "old".into(),
        created_at: Time(1),
        ca_key: None,
        join_token: None,
        previous: vec![],
        rotation_due: false,
    };
    let bootstrap = Command::Bootstrap { cluster, bootstrap_node };
    bench.must(bootstrap.clone());
    assert_eq!(bench.apply(bootstrap), Err(Rejection::AlreadyBootstrapped));
    bench.must(rotate);
    let digest = bench.state.cluster.as_ref().map(|c| c.join_secret_sha256.as_str());
    assert_eq!(digest, Some("new"));
}

#[test]
fn an_assignment_is_checked_again() {
    let mut definition = app("/a", 3);
    definition.resources.cpus_milli = 400;
    definition.port_definitions = vec![PortDefinition {
        port: 0,
        protocol: Protocol::Tcp,
        name: None,
        labels: Default::default(),
    }];
    let mut bench = deployed(definition);
    let ids: Vec<InstanceId> = bench.instances("/a").iter().map(|i| i.id.clone()).collect();
    let mut assign = |nth: usize, agent: &str, ports: &[u16]| {
        let placed = InstancePlacement {
            instance_id: ids[nth].clone(),
            agent_id: AgentId::new(agent),
            ports: ports.to_vec(),
            devices: vec![],
        };
        refusal(&bench.must(Command::Assign { assignments: vec![placed] }))
    };
    assert_eq!(assign(0, "n9", &[31_000]), Some(RefusedAssignment::AgentUnknown));
    assert_eq!(assign(0, "n1", &[]), Some(RefusedAssignment::PortTaken));
    assert_eq!(assign(0, "n1", &[80]), Some(RefusedAssignment::PortTaken));
    assert_eq!(assign(0, "n1", &[31_000, 31_001]), Some(RefusedAssignment::PortTaken));
    assert_eq!(assign(0, "n1", &[31_000]), None);
    assert_eq!(assign(0, "n1", &[31_001]), Some(RefusedAssignment::AlreadyPlaced));
    assert_eq!(assign(1, "n1", &[31_000]), Some(RefusedAssignment::PortTaken));
    assert_eq!(assign(1, "n1", &[31_001]), None);
    assert_eq!(assign(2, "n1", &[31_002]), Some(RefusedAssignment::InsufficientResources));
    let set_unreachable = Command::SetReachable { agent_id: AgentId::new("n1"), reachable: false };
    bench.must(set_unreachable);
    let missing = InstanceId::new("gone");
    for (id, reason) in [
        (&missing, RefusedAssignment::InstanceGone),
        (&ids[2], RefusedAssignment::AgentUnreachable),
    ] {
        let placed = InstancePlacement {
            instance_id: id.clone(),
            agent_id: AgentId::new("n1"),
            ports: vec![31_002],
            devices: vec![],
        };
        let events = bench.must(Command::Assign { assignments: vec![placed] });
        assert_eq!(refusal(&events), Some(reason));
    }
}

#[test]
fn one_command_cannot_assign_the_same_resources_twice() {
    let mut definition = app("/a", 2);
    definition.resources.cpus_milli = 600;
    let mut bench = deployed(definition);
    let assignments: Vec<InstancePlacement> = bench
        .instances("/a")
        .iter()
        .map(|i| InstancePlacement {
            instance_id: i.id.clone(),
            agent_id: AgentId::new("n1"),
            ports: vec![],
            devices: vec![],
        })
        .collect();
    let events = bench.must(Command::Assign { assignments });
    assert!(matches!(events[0], Event::TaskAssigned { .. }));
    assert_eq!(refusal(&events), Some(RefusedAssignment::InsufficientResources));
}

#[test]
fn a_status_is_applied_once_and_never_goes_back() {
    let mut bench = deployed(app("/a", 1));
    bench.place();
    let task_id = only(&bench, "/a").task.expect("placed").id;
    let status = |sequence, state, healthy| TaskStatus {
        task_id: task_id.clone(),
        sequence,
        state,
        message: format!("report {sequence}"),
        healthy,
        ip: None,
        exit_code: None,
        probes: None,
        containers: Vec::new(),
        size: None,
        restarts: 0,
        last_output: String::new(),
        reason: None,
    };
    let mut report = |s: TaskStatus| {
        bench.clock += 10;
        let events = bench.must(Command::RecordStatus { statuses: vec![s] });
        let task = only(&bench, "/a").task;
        (events.len(), task.map(|t| (t.state, t.healthy, t.last_sequence)))
    };
    use TaskState::*;
    assert_eq!(report(status(1, Staging, None)), (1, Some((Staging, None, 1))));
    assert_eq!(report(status(3, Running, Some(true))), (1, Some((Running, Some(true), 3))));
    assert_eq!(report(status(2, Failed, None)), (0, Some((Running, Some(true), 3))));
    assert_eq!(report(status(4, Starting, None)), (1, Some((Running, None, 4))));
    assert_eq!(report(status(5, Failed, None)), (1, None));
    // The exit is committed, so later reports belong to no task.
    assert_eq!(report(status(6, Running, None)), (0, None));
    let instance = only(&bench, "/a");
    assert_eq!((instance.incarnation, instance.since), (2, Time(bench.clock - 10)));
    let failure = bench.stored("/a").last_failure.clone().expect("remembered");
    assert_eq!((failure.task_id, failure.message.as_str()), (task_id.clone(), "report 5"));
    let unknown = TaskStatus { task_id: TaskId::new("nonsense"), ..status(1, Running, None) };
    assert_eq!(bench.must(Command::RecordStatus { statuses: vec![unknown] }), []);
}

#[test]
fn exits_delay_the_next_launch_but_kills_do_not() {
    use TaskState::*;
    // (terminal state, delay afterwards, recorded as a failure)
    let cases = [
        (Finished, 1000, false),
        (Failed, 1000, true),
        (Error, 1000, true),
        (Lost, 1000, true),
        (Killed, 0, false),
    ];
    for (exit_state, delay_ms, remembered) in cases {
        let mut bench = deployed(app("/a", 1));
        bench.place();
        let id = only(&bench, "/a").id;
        bench.report(&id, exit_state, None);
        let record = bench.stored("/a");
        assert_eq!(record.delay.delay_ms, delay_ms, "{exit_state:?}");
        assert_eq!(record.last_failure.is_some(), remembered, "{exit_state:?}");
        let now = Time(bench.clock);
        let wake = (delay_ms > 0).then(|| now.plus_ms(delay_ms));
        assert_eq!(bench.state.next_wake(now), wake);
        assert_eq!(bench.state.demands(now).len(), usize::from(delay_ms == 0));
        assert_eq!(bench.state.demands(now.plus_ms(1000)).len(), 1);
        assert_eq!(bench.state.next_wake(now.plus_ms(1000)), None);
        let placed = InstancePlacement {
            instance_id: id.clone(),
            agent_id: AgentId::new("n1"),
            ports: vec![],
            devices: vec![],
        };
        let events = bench.must(Command::Assign { assignments: vec![placed.clone()] });
        let expected = (delay_ms > 0).then_some(RefusedAssignment::Delayed);
        assert_eq!(refusal(&events), expected);
        if expected.is_some() {
            bench.must(Command::ResetDelay { app_id: AppId::new("/a") });
            let events = bench.must(Command::Assign { assignments: vec![placed] });
            assert_eq!(refusal(&events), None);
            assert_eq!(only(&bench, "/a").task.expect("placed").id, id.task(2));
        }
    }
}

#[test]
fn a_new_configuration_starts_without_delay() {
    let mut bench = deployed(app("/a", 1));
    bench.place();
    let id = only(&bench, "/a").id;
    bench.report(&id, TaskState::Failed, None);
    let mut fixed = app("/a", 1);
    fixed.cmd = Some("true".into());
    bench.change(vec![AppChange::Update(fixed)], true).expect("updates");
    assert_eq!(bench.stored("/a").delay, LaunchDelay::default());
    bench.settle();
    // The old instance, which waited, is not launched any more.
    assert_ne!(only(&bench, "/a").id, id);
}

#[test]
fn an_outdated_task_that_ends_is_not_launched_again() {
    let mut bench = deployed(app("/a", 1));
    bench.finish();
    let id = only(&bench, "/a").id;
    bench.change(vec![AppChange::Restart(AppId::new("/a"))], false).expect("restarts");
    bench.report(&id, TaskState::Failed, None);
    assert!(bench.instances("/a").is_empty());
    assert_eq!(bench.stored("/a").delay.delay_ms, 0, "the new configuration did not fail");
    bench.finish();
    assert_ne!(only(&bench, "/a").id, id);
}

#[test]
fn before_its_step_an_outdated_task_is_launched_again() {
    let mut bench = TestCluster::with(vec![agent("n1", 1000, 1024)]);
    bench.create(app("/db", 1));
    bench.finish();
    let mut web = app("/web", 1);
    web.dependencies = vec![AppId::new("/db")];
    bench.create(web);
    bench.finish();
    let restart = |id: &str| AppChange::Restart(AppId::new(id));
    bench.change(vec![restart("/db"), restart("/web")], false).expect("restarts");
    let before = only(&bench, "/web");
    bench.report(&before.id, TaskState::Failed, None);
    let after = only(&bench, "/web");
    assert_eq!((after.id, after.version, after.incarnation), (before.id, before.version, 2));
    assert_eq!(bench.stored("/web").delay.delay_ms, 1000);
    bench.finish();
    assert!(only(&bench, "/web").version > before.version);
}

#[test]
fn decommissioning_ends_instances() {
    let mut bench = deployed(app("/a", 1));
    let waiting = only(&bench, "/a").id;
    let events = bench.must(Command::Decommission { ids: vec![waiting.clone()] });
    assert_eq!(events.len(), 2);
    assert!(bench.state.instances.is_empty());
    assert_eq!(bench.must(Command::Decommission { ids: vec![waiting] }), []);
    bench.finish();
    let running = only(&bench, "/a").id;
    bench.must(Command::Decommission { ids: vec![running.clone()] });
    assert_eq!(bench.must(Command::Decommission { ids: vec![running.clone()] }), []);
    // Meanwhile the count is kept: the stopping instance does not count.
    bench.settle();
    assert_eq!(bench.instances("/a").len(), 2);
    bench.report(&running, TaskState::Killed, None);
    assert_ne!(only(&bench, "/a").id, running);
}

#[test]
fn a_singleton_waits_for_its_predecessor_to_exit() {
    let mut singleton = app("/a", 1);
    singleton.labels.insert(LABEL_SINGLE_INSTANCE.into(), "true".into());
    let mut bench = deployed(singleton);
    bench.finish();
    let running = only(&bench, "/a").id;
    bench.must(Command::Decommission { ids: vec![running.clone()] });
    bench.settle();
    assert_eq!(bench.instances("/a").len(), 1);
    bench.report(&running, TaskState::Killed, None);
    bench.finish();
    bench.change(vec![AppChange::Restart(AppId::new("/a"))], false).expect("restarts");
    bench.settle();
    assert_eq!(only(&bench, "/a").goal, Goal::Decommissioned);
    bench.finish();
    assert_eq!(only(&bench, "/a").goal, Goal::Running);
}

#[test]
fn instances_are_never_added_beyond_the_count() {
    let mut bench = deployed(app("/a", 2));
    let id = |name: &str| InstanceId::compose(&AppId::new("/a"), name);
    let ids = |names: &[&str]| names.iter().map(|n| id(n)).collect::<Vec<_>>();
    let add = |ids| Command::AddInstances { app_id: AppId::new("/a"), ids };
    assert_eq!(bench.must(add(ids(&["x", "y"]))), []);
    let duplicate = bench.instances("/a")[0].id.clone();
    assert_eq!(
        bench.apply(add(vec![duplicate.clone()])),
        Err(Rejection::InstanceExists(duplicate))
    );
    let twice = bench.apply(add(ids(&["x", "x"])));
    assert_eq!(twice, Err(Rejection::InstanceExists(id("x"))));
    // Instances are found by the path in their ids, so the ids of `/a` cannot contain `/a/b` or no
    // path.
    for stray in [InstanceId::new("x"), InstanceId::compose(&AppId::new("/a/b"), "x")] {
        let misnamed = Rejection::InstanceMisnamed(stray.clone(), AppId::new("/a"));
        assert_eq!(bench.apply(add(vec![stray])), Err(misnamed));
    }
    let unknown = Command::AddInstances { app_id: AppId::new("/b"), ids: ids(&["x"]) };
    assert_eq!(bench.apply(unknown), Err(Rejection::AppUnknown(AppId::new("/b"))));
}

#[test]
fn counts_follow_tasks() {
    let mut bench = deployed(app("/a", 3));
    bench.place();
    let ids: Vec<InstanceId> = bench.instances("/a").iter().map(|i| i.id.clone()).collect();
    bench.report(&ids[0], TaskState::Running, Some(true));
    bench.report(&ids[1], TaskState::Running, Some(false));
    let counts = bench.state.counts(&AppId::new("/a"));
    assert_eq!(counts, TaskCounts { staged: 1, running: 2, healthy: 1, unhealthy: 1 });
}

#[test]
fn a_huge_count_is_approached_in_bounded_batches() {
    let mut bench = TestCluster::with(vec![agent("n1", 1000, 1024)]);
    bench.create(app("/a", u32::MAX));
    for pass in 1..=3u32 {
        let commands = bench.deployer();
        for command in commands {
            bench.must(command);
        }
        let max = pass * bramble_core::deploy::INSTANCES_ADDED_MAX;
        assert!(bench.instances("/a").len() <= max as usize);
    }
}

#[test]
fn an_agent_with_overcommitted_disk_accepts_tasks_that_need_no_disk() {
    let mut bench = TestCluster::with(vec![agent("n1", 1000, 1024)]);
    let mut large = app("/large", 1);
    large.resources.disk_bytes = 1 << 39;
    bench.create(large);
    bench.finish();
    let mut shrunk = agent("n1", 1000, 1024);
    shrunk.total.disk_bytes = 1 << 30;
    bench.must(Command::RegisterAgent { agent: shrunk });
    bench.create(app("/none", 1));
    bench.finish();
    assert!(bench.instances("/none")[0].task.is_some());
    let mut with_disk = app("/some", 1);
    with_disk.resources.disk_bytes = 1;
    bench.create(with_disk);
    bench.settle();
    assert_eq!(bench.place().decisions, []);
}
