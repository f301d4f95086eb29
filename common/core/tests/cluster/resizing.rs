//! Tests of resource-only changes: running tasks are resized in place if possible, and replaced
//! otherwise.

use crate::harness::{TestCluster, agent, app};
use bramble_core::command::{AppChange, Command};
use bramble_core::model::*;
use bramble_core::taskenv;

const MIB: u64 = BYTES_PER_MIB;

fn sized(instances: u32, mem_mib: u64) -> App {
    let mut app = app("/a", instances);
    app.resources.mem_bytes = mem_mib * MIB;
    app
}

fn started(app: App, agents: Vec<Agent>) -> TestCluster {
    let mut cluster = TestCluster::with(agents);
    cluster.create(app);
    cluster.finish();
    cluster.clock += 1000;
    cluster
}

fn ids(cluster: &TestCluster) -> Vec<String> {
    let tasks = cluster.state.instances.values().filter_map(|i| i.task.as_ref());
    tasks.map(|t| t.id.to_string()).collect()
}

fn used_mib(cluster: &TestCluster, agent: &str) -> u64 {
    cluster.state.used_on(&AgentId::new(agent)).resources.mem_bytes / MIB
}

/// Reports the result of every pending resize. `refusal` is the reason for a failure.
fn report_resizes(cluster: &mut TestCluster, refusal: Option<&str>) {
    let instances: Vec<Instance> = cluster.state.instances.values().cloned().collect();
    for instance in instances {
        let Some(task) = instance.task.as_ref().filter(|t| t.resizing().is_some()) else {
            continue;
        };
        let status = TaskStatus {
            size: Some(SizeReport {
                version: instance.assigned_version(),
                refused: refusal.map(str::to_string),
            }),
            ..TaskStatus::new(task.id.clone(), task.last_sequence + 1, TaskState::Running)
        };
        cluster.must(Command::RecordStatus { statuses: vec![status] });
    }
}

#[test]
fn running_tasks_keep_their_ids_and_get_the_new_size() {
    let mut cluster = started(sized(2, 16), vec![agent("n1", 1000, 100)]);
    let before = ids(&cluster);
    let mut larger = sized(2, 32);
    larger.resource_limits = Some(ResourceLimits { cpus: None, mem: Some(Limit::At(64 * MIB)) });
    cluster.update(larger);
    cluster.settle();
    // During the resize, the resources are reserved and the agents have the new assignment, but no
    // task has its new size yet.
    assert_eq!((ids(&cluster), used_mib(&cluster, "n1")), (before.clone(), 64));
    let version = cluster.stored("/a").app.version;
    for assignment in taskenv::assignments_on(&cluster.state, &AgentId::new("n1")) {
        assert_eq!(
            (assignment.app_version, assignment.spec.mem_limit_bytes),
            (version, Some(64 * MIB))
        );
        assert_eq!(assignment.spec.resources.mem_bytes, 32 * MIB);
    }
    assert_eq!(cluster.state.deployments.len(), 1);
    assert!(cluster.deployer().is_empty());
    report_resizes(&mut cluster, None);
    cluster.settle();
    assert!(cluster.state.deployments.is_empty());
    assert_eq!(ids(&cluster), before);
    assert!(cluster.instances("/a").iter().all(|i| i.version == version));
    let app = &cluster.stored("/a").app;
    assert_eq!((app.last_config_change, app.last_scaling), (version, version));
}

#[test]
fn shrinking_tasks_hold_their_resources_until_the_agent_confirms() {
    let mut cluster = started(sized(1, 64), vec![agent("n1", 1000, 100)]);
    cluster.update(sized(1, 16));
    cluster.settle();
    assert_eq!(used_mib(&cluster, "n1"), 64);
    report_resizes(&mut cluster, None);
    assert_eq!(used_mib(&cluster, "n1"), 16);
}

#[test]
fn a_task_whose_resize_fails_is_replaced() {
    let mut cluster = started(sized(1, 64), vec![agent("n1", 1000, 100)]);
    let before = ids(&cluster);
    cluster.update(sized(1, 16));
    cluster.settle();
    report_resizes(&mut cluster, Some("in use"));
    assert_eq!(used_mib(&cluster, "n1"), 64, "the task keeps its old size");
    let assignment = taskenv::assignments_on(&cluster.state, &AgentId::new("n1")).remove(0);
    assert_eq!(assignment.spec.mem_limit_bytes, Some(64 * MIB), "the assignment has the old size");
    let results = cluster.state.resizable(&AppId::new("/a"));
    assert_eq!(results[0].1, Err(Unresizable::Refused("in use".into())));
    cluster.finish();
    assert_ne!(ids(&cluster), before);
    assert_eq!(used_mib(&cluster, "n1"), 16);
}

#[test]
fn only_the_task_that_no_longer_fits_moves() {
    let agents = vec![agent("n1", 1000, 50), agent("n2", 1000, 100)];
    let mut app = sized(2, 40);
    app.constraints = vec![Constraint {
        field: "hostname".into(),
        operator: Operator::MaxPer,
        value: Some("2".into()),
    }];
    let mut cluster = started(app.clone(), agents);
    let before = ids(&cluster);
    let task_on = |cluster: &TestCluster, host: &str| {
        let tasks = cluster.state.instances.values().filter_map(|i| i.task.as_ref());
        let id = tasks.filter(|t| t.host == host).map(|t| t.id.to_string());
        id.collect::<Vec<_>>()
    };
    let (first, second) = (task_on(&cluster, "n1"), task_on(&cluster, "n2"));
    assert_eq!((first.len(), second.len()), (1, 1), "{before:?}");
    app.resources.mem_bytes = 50 * MIB;
    app.resources.cpus_milli = 200;
    cluster.update(app.clone());
    cluster.finish();
    assert_eq!(ids(&cluster), before, "both fit as they are");
    app.resources.mem_bytes = 50 * MIB - 1;
    app.resources.cpus_milli = 500;
    let resizable = |cluster: &TestCluster| cluster.state.resizable(&AppId::new("/a"));
    cluster.must(Command::RegisterAgent { agent: agent("n1", 400, 50) });
    cluster.update(app);
    let results: Vec<_> = resizable(&cluster).into_iter().map(|(_, result)| result).collect();
    assert_eq!(
        results.iter().filter(|v| **v == Err(Unresizable::NoCapacity)).count(),
        1,
        "{results:?}"
    );
    cluster.finish();
    assert_eq!(task_on(&cluster, "n1"), Vec::<String>::new());
    let now = task_on(&cluster, "n2");
    assert!(now.len() == 2 && now.contains(&second[0]), "{now:?}");
}

#[test]
fn other_changes_restarts_and_the_resize_label_replace_tasks() {
    let label = |mut app: App| {
        app.labels.insert(LABEL_RESIZE.into(), "restart".into());
        app
    };
    let command = |mut app: App| {
        app.cmd = Some("sleep 2".into());
        app
    };
    let with_health_check = |mut app: App| {
        app.resources.gpus = 0;
        app.health_checks = vec![crate::harness::health_check()];
        app
    };
    let rows: [(&str, App, App); 4] = [
        ("the label", label(sized(1, 16)), label(sized(1, 32))),
        ("its removal with a change", label(sized(1, 16)), sized(1, 32)),
        ("a command too", sized(1, 16), command(sized(1, 32))),
        ("a check too", sized(1, 16), with_health_check(sized(1, 32))),
    ];
    for (name, first, second) in rows {
        let mut cluster = started(first, vec![agent("n1", 1000, 100)]);
        let before = ids(&cluster);
        cluster.update(second);
        cluster.finish();
        assert_ne!(ids(&cluster), before, "{name}");
    }
    let mut cluster = started(sized(1, 16), vec![agent("n1", 1000, 100)]);
    let before = ids(&cluster);
    // A restart that is requested during the resize is still carried out.
    cluster.update(sized(1, 32));
    cluster.settle();
    cluster.change(vec![AppChange::Restart(AppId::new("/a"))], true).expect("forced");
    cluster.finish();
    assert_ne!(ids(&cluster), before, "a restart");
}

#[test]
fn a_later_resize_overrides_one_in_progress() {
    let mut cluster = started(sized(1, 16), vec![agent("n1", 1000, 100)]);
    let before = ids(&cluster);
    cluster.update(sized(1, 64));
    cluster.settle();
    let stale = cluster.state.instances.values().next().expect("one").clone();
    cluster.change(vec![AppChange::Update(sized(1, 32))], true).expect("forced");
    cluster.settle();
    assert_eq!(used_mib(&cluster, "n1"), 64, "the larger size may already be applied");
    let task = stale.task.as_ref().expect("runs");
    let stale_report = SizeReport { version: stale.assigned_version(), refused: None };
    let status = TaskStatus {
        size: Some(stale_report),
        ..TaskStatus::new(task.id.clone(), task.last_sequence + 1, TaskState::Running)
    };
    cluster.must(Command::RecordStatus { statuses: vec![status] });
    assert_eq!(cluster.state.deployments.len(), 1, "the report was for the earlier resize");
    cluster.finish();
    assert_eq!((ids(&cluster), used_mib(&cluster, "n1")), (before, 32));
}

#[test]
fn a_size_and_a_count_change_together() {
    for count in [1, 5] {
        let mut cluster = started(sized(3, 16), vec![agent("n1", 1000, 500)]);
        let before = ids(&cluster);
        cluster.update(sized(count, 32));
        cluster.finish();
        let retained = ids(&cluster).iter().filter(|id| before.contains(id)).count();
        assert_eq!((ids(&cluster).len(), retained), (count as usize, count.min(3) as usize));
        assert_eq!(used_mib(&cluster, "n1"), 32 * u64::from(count));
    }
}
