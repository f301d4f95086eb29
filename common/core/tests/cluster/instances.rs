//! Instances and tasks: assignment, statuses, backoff and maintaining the instance count.

use crate::harness::{TestCluster, agent, app};
use bramble_core::command::{AppChange, Command, InstancePlacement, Rejection};
use bramble_core::event::{Event, RefusedAssignment};
use bramble_core::model::*;

fn deployed(definition: App) -> TestCluster {
    let mut cluster = TestCluster::with(vec![agent("n1", 1000, 1024)]);
    cluster.create(definition);
    cluster.settle();
    cluster
}

fn only_instance(cluster: &TestCluster, id: &str) -> Instance {
    let instances = cluster.instances(id);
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
    let mut cluster = TestCluster::with(vec![agent("n1", 1000, 1024)]);
    let unadmitted = agent("n2", 1000, 1024);
    assert_eq!(
        cluster.apply(Command::RegisterAgent { agent: unadmitted }),
        Err(Rejection::NotAdmitted(AgentId::new("n2")))
    );
    let set_reachable =
        |id: &str, reachable| Command::SetReachable { agent_id: AgentId::new(id), reachable };
    assert_eq!(
        cluster.apply(set_reachable("n2", false)),
        Err(Rejection::AgentUnknown(AgentId::new("n2")))
    );
    assert_eq!(cluster.must(set_reachable("n1", true)), []);
    assert_eq!(cluster.must(set_reachable("n1", false)).len(), 1);
    cluster.must(Command::RegisterAgent { agent: agent("n1", 1000, 1024) });
    assert!(cluster.state.agents[&AgentId::new("n1")].reachable);
}

#[test]
fn a_cluster_is_bootstrapped_once() {
    let mut cluster = TestCluster::empty();
    let rotate = Command::RotateToken { join_secret_sha256: "new".into(), sealed: None };
    assert_eq!(cluster.apply(rotate.clone()), Err(Rejection::NotBootstrapped));
    let bootstrap_node = Node {
        id: NodeId::new("n1"),
        name: "n1".into(),
        role: NodeRole::Full,
        public_key: vec![],
        admitted_at: Time(1),
    };
    let identity = Cluster {
        id: "c".into(),
        ca_certificate: vec![],
        join_secret_sha256: "old".into(),
        created_at: Time(1),
        ca_key: None,
        join_token: None,
        previous: vec![],
        rotation_due: false,
    };
    let bootstrap = Command::Bootstrap { cluster: identity, bootstrap_node };
    cluster.must(bootstrap.clone());
    assert_eq!(cluster.apply(bootstrap), Err(Rejection::AlreadyBootstrapped));
    cluster.must(rotate);
    let digest = cluster.state.cluster.as_ref().map(|c| c.join_secret_sha256.as_str());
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
    let mut cluster = deployed(definition);
    let ids: Vec<InstanceId> = cluster.instances("/a").iter().map(|i| i.id.clone()).collect();
    let mut assign = |nth: usize, agent: &str, ports: &[u16]| {
        let placed = InstancePlacement {
            retains_layer: false,
            instance_id: ids[nth].clone(),
            agent_id: AgentId::new(agent),
            ports: ports.to_vec(),
            devices: vec![],
        };
        refusal(&cluster.must(Command::Assign { assignments: vec![placed] }))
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
    cluster.must(set_unreachable);
    let missing = InstanceId::new("gone");
    for (id, reason) in [
        (&missing, RefusedAssignment::InstanceGone),
        (&ids[2], RefusedAssignment::AgentUnreachable),
    ] {
        let placed = InstancePlacement {
            retains_layer: false,
            instance_id: id.clone(),
            agent_id: AgentId::new("n1"),
            ports: vec![31_002],
            devices: vec![],
        };
        let events = cluster.must(Command::Assign { assignments: vec![placed] });
        assert_eq!(refusal(&events), Some(reason));
    }
}

#[test]
fn one_command_cannot_assign_the_same_resources_twice() {
    let mut definition = app("/a", 2);
    definition.resources.cpus_milli = 600;
    let mut cluster = deployed(definition);
    let assignments: Vec<InstancePlacement> = cluster
        .instances("/a")
        .iter()
        .map(|i| InstancePlacement {
            retains_layer: false,
            instance_id: i.id.clone(),
            agent_id: AgentId::new("n1"),
            ports: vec![],
            devices: vec![],
        })
        .collect();
    let events = cluster.must(Command::Assign { assignments });
    assert!(matches!(events[0], Event::TaskAssigned { .. }));
    assert_eq!(refusal(&events), Some(RefusedAssignment::InsufficientResources));
}

#[test]
fn a_status_is_applied_once_and_never_regresses() {
    let mut cluster = deployed(app("/a", 1));
    cluster.place();
    let task_id = only_instance(&cluster, "/a").task.expect("placed").id;
    let status = |sequence, state, healthy| TaskStatus {
        message: format!("report {sequence}"),
        healthy,
        ..TaskStatus::new(task_id.clone(), sequence, state)
    };
    let mut report = |s: TaskStatus| {
        cluster.clock += 10;
        let events = cluster.must(Command::RecordStatus { statuses: vec![s] });
        let task = only_instance(&cluster, "/a").task;
        (events.len(), task.map(|t| (t.state, t.healthy, t.last_sequence)))
    };
    use TaskState::*;
    assert_eq!(report(status(1, Staging, None)), (1, Some((Staging, None, 1))));
    assert_eq!(report(status(3, Running, Some(true))), (1, Some((Running, Some(true), 3))));
    assert_eq!(report(status(2, Failed, None)), (0, Some((Running, Some(true), 3))));
    assert_eq!(report(status(4, Starting, None)), (1, Some((Running, None, 4))));
    assert_eq!(report(status(5, Failed, None)), (2, None), "the update and the exit");
    // The exit is committed, so later reports belong to no task.
    assert_eq!(report(status(6, Running, None)), (0, None));
    let instance = only_instance(&cluster, "/a");
    assert_eq!((instance.incarnation, instance.since), (2, Time(cluster.clock - 10)));
    let failure = cluster.stored("/a").last_failure.clone().expect("the failure is recorded");
    assert_eq!((failure.task_id, failure.message.as_str()), (task_id.clone(), "report 5"));
    let unknown = TaskStatus { task_id: TaskId::new("nonsense"), ..status(1, Running, None) };
    assert_eq!(cluster.must(Command::RecordStatus { statuses: vec![unknown] }), []);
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
    for (exit_state, delay_ms, is_failure) in cases {
        let mut cluster = deployed(app("/a", 1));
        cluster.place();
        let id = only_instance(&cluster, "/a").id;
        cluster.report(&id, exit_state, None);
        let record = cluster.stored("/a");
        assert_eq!(record.delay.delay_ms, delay_ms, "{exit_state:?}");
        assert_eq!(record.last_failure.is_some(), is_failure, "{exit_state:?}");
        let now = Time(cluster.clock);
        let wake = (delay_ms > 0).then(|| now.plus_ms(delay_ms));
        assert_eq!(cluster.state.next_wake(now), wake);
        assert_eq!(cluster.state.demands(now).len(), usize::from(delay_ms == 0));
        assert_eq!(cluster.state.demands(now.plus_ms(1000)).len(), 1);
        assert_eq!(cluster.state.next_wake(now.plus_ms(1000)), None);
        let placed = InstancePlacement {
            retains_layer: false,
            instance_id: id.clone(),
            agent_id: AgentId::new("n1"),
            ports: vec![],
            devices: vec![],
        };
        let events = cluster.must(Command::Assign { assignments: vec![placed.clone()] });
        let expected = (delay_ms > 0).then_some(RefusedAssignment::Delayed);
        assert_eq!(refusal(&events), expected);
        if expected.is_some() {
            cluster.must(Command::ResetDelay { app_id: AppId::new("/a") });
            let events = cluster.must(Command::Assign { assignments: vec![placed] });
            assert_eq!(refusal(&events), None);
            assert_eq!(only_instance(&cluster, "/a").task.expect("placed").id, id.task(2));
        }
    }
}

#[test]
fn a_new_configuration_starts_without_delay() {
    let mut cluster = deployed(app("/a", 1));
    cluster.place();
    let id = only_instance(&cluster, "/a").id;
    cluster.report(&id, TaskState::Failed, None);
    let mut fixed = app("/a", 1);
    fixed.cmd = Some("true".into());
    cluster.change(vec![AppChange::Update(fixed)], true).expect("updates");
    assert_eq!(cluster.stored("/a").delay, LaunchDelay::default());
    cluster.settle();
    // The old pending instance is no longer launched.
    assert_ne!(only_instance(&cluster, "/a").id, id);
}

#[test]
fn an_outdated_task_that_exits_is_not_relaunched() {
    let mut cluster = deployed(app("/a", 1));
    cluster.finish();
    let id = only_instance(&cluster, "/a").id;
    cluster.change(vec![AppChange::Restart(AppId::new("/a"))], false).expect("restarts");
    cluster.report(&id, TaskState::Failed, None);
    assert!(cluster.instances("/a").is_empty());
    assert_eq!(cluster.stored("/a").delay.delay_ms, 0, "the new configuration did not fail");
    cluster.finish();
    assert_ne!(only_instance(&cluster, "/a").id, id);
}

#[test]
fn before_its_step_an_outdated_task_is_launched_again() {
    let mut cluster = TestCluster::with(vec![agent("n1", 1000, 1024)]);
    cluster.create(app("/db", 1));
    cluster.finish();
    let mut web = app("/web", 1);
    web.dependencies = vec![AppId::new("/db")];
    cluster.create(web);
    cluster.finish();
    let restart = |id: &str| AppChange::Restart(AppId::new(id));
    cluster.change(vec![restart("/db"), restart("/web")], false).expect("restarts");
    let before = only_instance(&cluster, "/web");
    cluster.report(&before.id, TaskState::Failed, None);
    let after = only_instance(&cluster, "/web");
    assert_eq!((after.id, after.version, after.incarnation), (before.id, before.version, 2));
    assert_eq!(cluster.stored("/web").delay.delay_ms, 1000);
    cluster.finish();
    assert!(only_instance(&cluster, "/web").version > before.version);
}

#[test]
fn decommissioning_removes_instances() {
    let mut cluster = deployed(app("/a", 1));
    let waiting = only_instance(&cluster, "/a").id;
    let events = cluster.must(Command::Decommission { ids: vec![waiting.clone()] });
    assert_eq!(events.len(), 2);
    assert!(cluster.state.instances.is_empty());
    assert_eq!(cluster.must(Command::Decommission { ids: vec![waiting] }), []);
    cluster.finish();
    let running = only_instance(&cluster, "/a").id;
    cluster.must(Command::Decommission { ids: vec![running.clone()] });
    assert_eq!(cluster.must(Command::Decommission { ids: vec![running.clone()] }), []);
    // A replacement is added, because a stopping instance does not count.
    cluster.settle();
    assert_eq!(cluster.instances("/a").len(), 2);
    cluster.report(&running, TaskState::Killed, None);
    assert_ne!(only_instance(&cluster, "/a").id, running);
}

#[test]
fn a_singleton_waits_for_its_predecessor_to_exit() {
    let mut singleton = app("/a", 1);
    singleton.labels.insert(LABEL_SINGLE_INSTANCE.into(), "true".into());
    let mut cluster = deployed(singleton);
    cluster.finish();
    let running = only_instance(&cluster, "/a").id;
    cluster.must(Command::Decommission { ids: vec![running.clone()] });
    cluster.settle();
    assert_eq!(cluster.instances("/a").len(), 1);
    cluster.report(&running, TaskState::Killed, None);
    cluster.finish();
    cluster.change(vec![AppChange::Restart(AppId::new("/a"))], false).expect("restarts");
    cluster.settle();
    assert_eq!(only_instance(&cluster, "/a").goal, Goal::Decommissioned);
    cluster.finish();
    assert_eq!(only_instance(&cluster, "/a").goal, Goal::Running);
}

#[test]
fn instances_are_never_added_beyond_the_count() {
    let mut cluster = deployed(app("/a", 2));
    let id = |name: &str| InstanceId::compose(&AppId::new("/a"), name);
    let ids = |names: &[&str]| names.iter().map(|n| id(n)).collect::<Vec<_>>();
    let add = |ids| Command::AddInstances { app_id: AppId::new("/a"), ids };
    assert_eq!(cluster.must(add(ids(&["x", "y"]))), []);
    let duplicate = cluster.instances("/a")[0].id.clone();
    assert_eq!(
        cluster.apply(add(vec![duplicate.clone()])),
        Err(Rejection::InstanceExists(duplicate))
    );
    let twice = cluster.apply(add(ids(&["x", "x"])));
    assert_eq!(twice, Err(Rejection::InstanceExists(id("x"))));
    // Instances are found by the path in their ids, so the ids of `/a` cannot contain `/a/b` or no
    // path.
    for stray in [InstanceId::new("x"), InstanceId::compose(&AppId::new("/a/b"), "x")] {
        let misnamed = Rejection::InstanceMisnamed(stray.clone(), AppId::new("/a"));
        assert_eq!(cluster.apply(add(vec![stray])), Err(misnamed));
    }
    let unknown = Command::AddInstances { app_id: AppId::new("/b"), ids: ids(&["x"]) };
    assert_eq!(cluster.apply(unknown), Err(Rejection::AppUnknown(AppId::new("/b"))));
}

#[test]
fn counts_follow_tasks() {
    let mut cluster = deployed(app("/a", 3));
    cluster.place();
    let ids: Vec<InstanceId> = cluster.instances("/a").iter().map(|i| i.id.clone()).collect();
    cluster.report(&ids[0], TaskState::Running, Some(true));
    cluster.report(&ids[1], TaskState::Running, Some(false));
    let counts = cluster.state.counts(&AppId::new("/a"));
    assert_eq!(
        counts,
        TaskCounts { staged: 1, running: 2, healthy: 1, unhealthy: 1, completed: 0 }
    );
}

#[test]
fn a_huge_count_is_approached_in_bounded_batches() {
    let mut cluster = TestCluster::with(vec![agent("n1", 1000, 1024)]);
    cluster.create(app("/a", u32::MAX));
    for pass in 1..=3u32 {
        let commands = cluster.deployer();
        for command in commands {
            cluster.must(command);
        }
        let max = pass * bramble_core::deploy::INSTANCES_ADDED_MAX;
        assert!(cluster.instances("/a").len() <= max as usize);
    }
}

#[test]
fn an_agent_with_overcommitted_disk_accepts_tasks_that_need_no_disk() {
    let mut cluster = TestCluster::with(vec![agent("n1", 1000, 1024)]);
    let mut large = app("/large", 1);
    large.resources.disk_bytes = 1 << 39;
    cluster.create(large);
    cluster.finish();
    let mut shrunk = agent("n1", 1000, 1024);
    shrunk.total.disk_bytes = 1 << 30;
    cluster.must(Command::RegisterAgent { agent: shrunk });
    cluster.create(app("/none", 1));
    cluster.finish();
    assert!(cluster.instances("/none")[0].task.is_some());
    let mut with_disk = app("/some", 1);
    with_disk.resources.disk_bytes = 1;
    cluster.create(with_disk);
    cluster.settle();
    assert_eq!(cluster.place().decisions, []);
}
