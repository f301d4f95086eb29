//! Changing apps: conflicts, locks, versions, service ports, removal.

use crate::harness::{TestCluster, agent, app};
use bramble_core::command::{AppChange, Command, Rejection};
use bramble_core::event::Event;
use bramble_core::model::*;

fn one_agent() -> TestCluster {
    TestCluster::with(vec![agent("n1", 8000, 4096)])
}

fn id(text: &str) -> AppId {
    AppId::new(text)
}

fn actions(cluster: &TestCluster, deployment: &DeploymentId) -> Vec<Vec<String>> {
    let action = |a: &DeploymentAction| format!("{} {}", a.kind.as_str(), a.app_id);
    let plan = &cluster.state.deployments[deployment].plan;
    plan.steps.iter().map(|s| s.actions.iter().map(action).collect()).collect()
}

#[test]
fn conflicts_are_refused() {
    let mut cluster = one_agent();
    cluster.create(app("/a/b", 1));
    cluster.finish();
    let cases = [
        (AppChange::Create(app("/a/b", 1)), Rejection::AppExists(id("/a/b"))),
        (AppChange::Create(app("/a", 1)), Rejection::PathTaken(id("/a"), id("/a/b"))),
        (AppChange::Create(app("/a/b/c/d", 1)), Rejection::PathTaken(id("/a/b"), id("/a/b/c/d"))),
        (AppChange::Update(app("/x", 1)), Rejection::AppUnknown(id("/x"))),
        (AppChange::Restart(id("/x")), Rejection::AppUnknown(id("/x"))),
        (AppChange::Remove(id("/x")), Rejection::AppUnknown(id("/x"))),
    ];
    for (change, rejection) in cases {
        assert_eq!(cluster.change(vec![change], false), Err(rejection));
    }
    // Paths that only share a string prefix do not conflict.
    for neighbour in ["/a/bb", "/a/b-c", "/ab"] {
        cluster.create(app(neighbour, 0));
    }
    // Within one command later changes apply to the result of earlier ones.
    let swap = vec![AppChange::Remove(id("/a/b")), AppChange::Create(app("/a/b/c", 1))];
    assert!(cluster.change(swap, false).is_ok());
    let clash = vec![AppChange::Create(app("/z", 1)), AppChange::Create(app("/z/y", 1))];
    assert_eq!(cluster.change(clash, true), Err(Rejection::PathTaken(id("/z"), id("/z/y"))));
}

#[test]
fn a_lock_holds_until_forced() {
    let mut cluster = one_agent();
    let first = cluster.create(app("/a", 1));
    let update = AppChange::Update(app("/a", 3));
    assert_eq!(
        cluster.change(vec![update.clone()], false),
        Err(Rejection::Locked(vec![first.clone()]))
    );
    cluster.create(app("/b", 1));
    cluster.events.clear();
    let second = cluster.change(vec![update], true).expect("force overrides");
    assert!(
        matches!(&cluster.events[0], Event::DeploymentCancelled { id, deployment } if *id == first && deployment.id == first)
    );
    assert!(!cluster.state.deployments.contains_key(&first));
    assert_eq!(cluster.state.locked_by([&id("/a")]), vec![second]);
    cluster.finish();
    assert_eq!(cluster.instances("/a").len(), 3);
    assert_eq!(cluster.state.locked_by([&id("/a"), &id("/b")]), vec![]);
}

#[test]
fn versions_distinguish_scaling_from_configuration_changes() {
    let mut cluster = one_agent();
    cluster.create(app("/a", 1));
    cluster.finish();
    let stamps = |cluster: &TestCluster| {
        let app = &cluster.stored("/a").app;
        (app.version, app.last_scaling, app.last_config_change)
    };
    let (created, ..) = stamps(&cluster);
    assert_eq!(stamps(&cluster), (created, created, created));

    let scale = cluster.update(app("/a", 2));
    let (scaled, ..) = stamps(&cluster);
    assert!(scaled > created);
    assert_eq!(stamps(&cluster), (scaled, scaled, created));
    assert_eq!(actions(&cluster, &scale), [["ScaleApplication /a"]]);
    cluster.finish();

    let mut changed = app("/a", 2);
    changed.cmd = Some("sleep 7".into());
    let change = cluster.update(changed.clone());
    let (reconfigured, ..) = stamps(&cluster);
    assert_eq!(stamps(&cluster), (reconfigured, reconfigured, reconfigured));
    assert_eq!(actions(&cluster, &change), [["RestartApplication /a"]]);
    cluster.finish();

    let restart = cluster.change(vec![AppChange::Restart(id("/a"))], false).expect("restarts");
    let (restarted, ..) = stamps(&cluster);
    assert_eq!(stamps(&cluster), (restarted, reconfigured, restarted));
    assert_eq!(actions(&cluster, &restart), [["RestartApplication /a"]]);
    cluster.finish();
    assert!(cluster.instances("/a").iter().all(|i| i.version == restarted));

    // Resubmitting the same definition changes nothing, but still creates a successful deployment.
    cluster.events.clear();
    let noop_id = cluster.update(changed);
    assert_eq!(stamps(&cluster).0, restarted);
    assert!(matches!(
        &cluster.events[..],
        [Event::DeploymentStarted { .. }, Event::DeploymentFinished { id, .. }] if *id == noop_id
    ));
}

#[test]
fn versions_increase_even_when_the_clock_stops_or_goes_back() {
    let mut cluster = one_agent();
    cluster.create(app("/a", 0));
    cluster.finish();
    let before = cluster.stored("/a").app.version;
    cluster.clock = 5;
    for n in 1..=60 {
        cluster.update(app("/a", n % 2));
        cluster.finish();
        cluster.clock = 5;
    }
    let record = cluster.stored("/a");
    assert!(record.app.version > before);
    let times: Vec<Time> = record.versions.iter().map(|a| a.version).collect();
    assert!(times.is_sorted() && times.len() == APP_VERSIONS_MAX as usize);
    assert!(times.last() < Some(&record.app.version));
}

#[test]
fn a_version_in_use_outlives_the_history() {
    let mut cluster = one_agent();
    cluster.create(app("/a", 1));
    cluster.finish();
    let first = cluster.instances("/a")[0].version;
    for n in 0..70 {
        cluster.update(app("/a", 1 + (n % 2)));
        cluster.finish();
    }
    // Scaling keeps the oldest task (youngest are killed first), and so its definition.
    assert!(cluster.instances("/a").iter().any(|i| i.version == first));
    let record = cluster.stored("/a");
    assert!(record.at_version(first).is_some());
    assert!(record.versions.len() <= APP_VERSIONS_MAX as usize + 2);
}

#[test]
fn service_ports_are_allocated_stable_and_unique() {
    let definition = |port| PortDefinition {
        port,
        protocol: Protocol::Tcp,
        name: None,
        labels: Default::default(),
    };
    let host_app = |name: &str, ports: &[u16]| {
        let mut app = app(name, 0);
        app.port_definitions = ports.iter().map(|p| definition(*p)).collect();
        app
    };
    let mut cluster = one_agent();
    let ports = |cluster: &TestCluster, name: &str| cluster.stored(name).app.service_ports();
    cluster.create(host_app("/a", &[0, 10_001, 0]));
    cluster.create(host_app("/b", &[0]));
    assert_eq!(ports(&cluster, "/a"), [10_000, 10_001, 10_002]);
    assert_eq!(ports(&cluster, "/b"), [10_003]);
    cluster.finish();
    // Port 0 keeps the port at its index, or allocates one if there is none. An explicit port is
    // used as given.
    let version = cluster.stored("/a").app.version;
    cluster.update(host_app("/a", &[0, 0, 0]));
    assert_eq!(cluster.stored("/a").app.version, version, "same ports, so no new version");
    cluster.update(host_app("/a", &[0, 9000, 0, 0]));
    assert_eq!(ports(&cluster, "/a"), [10_000, 9000, 10_002, 10_001]);
    cluster.finish();

    let mapping = PortMapping {
        container_port: 80,
        host_port: Some(0),
        service_port: 0,
        protocol: Protocol::Tcp,
        name: None,
        labels: Default::default(),
        network_names: vec![],
    };
    let mut bridged = app("/c", 0);
    bridged.networks = vec![Network::Bridge];
    bridged.container = Some(Container {
        kind: ContainerKind::Docker,
        docker: None,
        port_mappings: Some(vec![mapping]),
        volumes: vec![],
        linux_info: None,
    });
    cluster.create(bridged);
    assert_eq!(ports(&cluster, "/c"), [10_004]);

    let too_many: Vec<u16> = vec![0; 10_000];
    cluster.finish();
    let before = cluster.state.apps.clone();
    assert!(matches!(
        cluster.change(vec![AppChange::Create(host_app("/full", &too_many))], false),
        Err(Rejection::ServicePortsExhausted { begin: 10_000, end: 20_000 })
    ));
    assert_eq!(cluster.state.apps, before);
}

#[test]
fn a_removed_app_is_gone_at_once_and_its_tasks_stop() {
    let mut cluster = one_agent();
    cluster.create(app("/a", 2));
    cluster.finish();
    let remove = cluster.change(vec![AppChange::Remove(id("/a"))], false).expect("removes");
    assert_eq!(actions(&cluster, &remove), [["StopApplication /a"]]);
    assert!(cluster.state.apps.is_empty());
    // Its tasks can still be resolved, and its path is locked by the deployment.
    assert!(cluster.instances("/a").iter().all(|i| cluster.state.app_of(i).is_some()));
    let create = AppChange::Create(app("/a", 1));
    let result = cluster.change(vec![create.clone()], false);
    assert_eq!(result, Err(Rejection::Locked(vec![remove])));

    cluster.settle();
    assert!(cluster.instances("/a").iter().all(|i| i.goal == Goal::Decommissioned));
    // With force, a new app of the same name can be created; the old app's tasks do not belong to
    // it.
    cluster.change(vec![create], true).expect("force overrides");
    cluster.settle();
    assert_eq!(cluster.instances("/a").len(), 3);
    cluster.finish();
    assert_eq!(cluster.instances("/a").len(), 1);
    assert!(cluster.state.terminating.is_empty());

    cluster.change(vec![AppChange::Remove(id("/a"))], false).expect("removes");
    cluster.finish();
    assert!(cluster.state.instances.is_empty() && cluster.state.terminating.is_empty());
}

#[test]
fn a_cancelled_removal_still_leaves_nothing() {
    let mut cluster = one_agent();
    cluster.create(app("/a", 2));
    cluster.finish();
    let remove = cluster.change(vec![AppChange::Remove(id("/a"))], false).expect("removes");
    cluster.must(Command::CancelDeployment { id: remove });
    cluster.finish();
    assert!(cluster.state.instances.is_empty() && cluster.state.terminating.is_empty());
}

#[test]
fn a_change_after_a_cancelled_restart_finishes_it() {
    let mut cluster = one_agent();
    cluster.create(app("/a", 3));
    cluster.finish();
    let restart = cluster.change(vec![AppChange::Restart(id("/a"))], false).expect("restarts");
    cluster.settle();
    cluster.must(Command::CancelDeployment { id: restart });
    let config = cluster.stored("/a").app.last_config_change;
    let scale = cluster.change(vec![AppChange::Update(app("/a", 2))], false).expect("scales");
    assert_eq!(actions(&cluster, &scale), [["RestartApplication /a"]]);
    cluster.finish();
    assert_eq!(cluster.instances("/a").len(), 2);
    assert!(cluster.instances("/a").iter().all(|i| i.version >= config));
}

#[test]
fn steps_are_taken_in_order() {
    let mut cluster = one_agent();
    let deployment = cluster.create(app("/a", 1));
    let advance = |from_step| Command::AdvanceDeployment { id: deployment.clone(), from_step };
    let mismatch = Rejection::StepMismatch { id: deployment.clone(), at: 0, from: 1 };
    assert_eq!(cluster.apply(advance(1)), Err(mismatch));
    assert!(matches!(
        &cluster.must(advance(0))[..],
        [Event::DeploymentStep { id, step: 1, deployment: d }]
            if *id == deployment && d.current_step == 1
    ));
    assert!(matches!(
        &cluster.must(advance(1))[..],
        [Event::DeploymentFinished { id, deployment: d }]
            if *id == deployment && d.plan.steps.len() == 2
    ));
    let unknown = Err(Rejection::DeploymentUnknown(deployment.clone()));
    assert_eq!(cluster.apply(advance(1)), unknown);
    assert_eq!(cluster.apply(Command::CancelDeployment { id: deployment.clone() }), unknown);
}
