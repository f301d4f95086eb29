//! Tests of Docker's lifecycle, of rules that name other apps, and of image digests.

use crate::harness::{TestCluster, app};
use crate::networks::{cluster_of, deploy, on};
use bramble_core::command::{AppChange, Command};
use bramble_core::condition::{self, Condition};
use bramble_core::deploy::conclude_updates;
use bramble_core::model::*;
use bramble_core::scheduler::forecast_pending;

fn labelled(id: &str, instances: u32, label: (&str, &str)) -> App {
    let mut app = on("net", app(id, instances));
    app.labels.insert(label.0.into(), label.1.into());
    app
}

fn nodes(cluster: &TestCluster, id: &str) -> Vec<AgentId> {
    cluster
        .instances(id)
        .iter()
        .filter_map(|instance| Some(instance.task.as_ref()?.agent_id.clone()))
        .collect()
}

#[test]
fn a_single_instance_keeps_its_identity_and_never_runs_twice() {
    let mut cluster = cluster_of(3);
    let mut web = labelled("/web", 1, (LABEL_LIFECYCLE, "docker"));
    web.upgrade.max_over_ppm = 0;
    deploy(&mut cluster, web.clone());
    let identity = |cluster: &TestCluster| {
        let [instance] = cluster.instances("/web")[..] else { panic!("one instance") };
        (instance.id.clone(), instance.task_address().expect("an address"))
    };
    let before = identity(&cluster);
    cluster.change(vec![AppChange::Restart(web.id.clone())], false).unwrap();
    cluster.settle();
    assert_eq!(cluster.instances("/web").len(), 1);
    cluster.finish();
    assert_eq!(identity(&cluster), before);
    for instances in [0, 1] {
        deploy(&mut cluster, App { instances, cmd: Some("new".into()), ..web.clone() });
    }
    assert_eq!(identity(&cluster), before);
}

fn container() -> App {
    let mut web = app("/web", 1);
    web.labels.insert(LABEL_LIFECYCLE.into(), "docker".into());
    web.upgrade.max_over_ppm = 0;
    web
}

fn layer(cluster: &TestCluster) -> WritableLayer {
    cluster.instances("/web")[0].layer.clone().expect("a layer")
}

#[test]
fn a_layer_lasts_until_the_definition_changes() {
    let mut cluster = cluster_of(3);
    deploy(&mut cluster, container());
    let first = layer(&cluster);
    cluster.change(vec![AppChange::Restart(container().id)], false).unwrap();
    cluster.finish();
    deploy(&mut cluster, App { instances: 0, ..container() });
    assert_eq!(cluster.state.instances.layers_on(&first.agent_id), [first.id.clone()].into());
    deploy(&mut cluster, container());
    assert_eq!(layer(&cluster), first);

    deploy(&mut cluster, App { cmd: Some("new".into()), ..container() });
    assert_ne!(layer(&cluster).id, first.id);
    assert!(!cluster.state.instances.layers_on(&first.agent_id).contains(&first.id));
    deploy(&mut cluster, app("/web", 1));
    assert_eq!(cluster.instances("/web")[0].layer, None);
}

#[test]
fn a_container_moves_after_failed_starts_but_not_after_crashes() {
    for (exit_code, stays) in [(Some(1), true), (None, false)] {
        let mut cluster = cluster_of(3);
        deploy(&mut cluster, container());
        let first = layer(&cluster);
        for _ in 0..FAILURES_TO_AVOID {
            let task = cluster.instances("/web")[0].task.clone().expect("a task");
            let status = TaskStatus::new(task.id, task.last_sequence + 1, TaskState::Failed);
            cluster
                .must(Command::RecordStatus { statuses: vec![TaskStatus { exit_code, ..status }] });
            cluster.clock += 10_000;
            cluster.settle();
            cluster.place();
        }
        assert_eq!(nodes(&cluster, "/web") == [first.agent_id.clone()], stays);
        assert_eq!(layer(&cluster).id == first.id, stays);
    }
}

#[test]
fn apps_follow_and_avoid_each_other() {
    let mut cluster = cluster_of(3);
    deploy(&mut cluster, on("net", app("/shop/db", 1)));
    deploy(&mut cluster, labelled("/shop/with", 2, (LABEL_PLACE_WITH, "db")));
    deploy(&mut cluster, labelled("/shop/member", 1, (LABEL_NETWORK_OF, "db")));
    deploy(&mut cluster, labelled("/apart", 1, (LABEL_PLACE_APART, "/shop/d*")));
    let first = nodes(&cluster, "/shop/db").remove(0);
    let value = Some(first.to_string());
    let constraints =
        vec![Constraint { field: "hostname".into(), operator: Operator::Unlike, value }];
    for moves in [false, true] {
        if moves {
            deploy(
                &mut cluster,
                App { constraints: constraints.clone(), ..on("net", app("/shop/db", 1)) },
            );
            cluster.finish();
        }
        let db = nodes(&cluster, "/shop/db").remove(0);
        assert_eq!(db != first, moves);
        assert_eq!(
            [nodes(&cluster, "/shop/with"), nodes(&cluster, "/shop/member")].concat(),
            vec![db.clone(); 3]
        );
        assert_ne!(nodes(&cluster, "/apart"), [db]);
    }
}

#[test]
fn the_forecast_names_the_app_that_must_be_kept_apart() {
    let mut cluster = cluster_of(1);
    deploy(&mut cluster, on("net", app("/db", 1)));
    cluster.create(labelled("/apart", 1, (LABEL_PLACE_APART, "/db")));
    cluster.settle();
    let forecast =
        forecast_pending(&cluster.state, cluster.offers(), &cluster.stored("/apart").app);
    assert_eq!(
        forecast.blockers[0].1[0].describe(),
        "/db runs on this node, and must be kept apart"
    );
}

#[test]
fn only_an_update_changes_the_digest_and_it_can_be_rolled_back() {
    let (mut cluster, name) = (cluster_of(1), qualified_name("web"));
    let record = |cluster: &mut TestCluster, digest: &str| {
        cluster.must(Command::RecordTags { digests: [(name.clone(), digest.to_string())].into() });
    };
    let digest = |cluster: &TestCluster| {
        cluster.state.recorded_digest(&cluster.stored("/web").app, "web").map(str::to_string)
    };
    let docker = Some(DockerImage {
        image: "web".into(),
        privileged: false,
        force_pull: false,
        parameters: vec![],
        pull_config_secret: None,
    });
    let container = Container {
        kind: ContainerKind::Docker,
        docker,
        port_mappings: None,
        volumes: vec![],
        linux_info: None,
    };
    let web = App { container: Some(container), ..app("/web", 1) };
    record(&mut cluster, "one");
    deploy(&mut cluster, web.clone());
    record(&mut cluster, "two");
    deploy(&mut cluster, App { instances: 2, ..web });
    assert_eq!(digest(&cluster).as_deref(), Some("one"));

    let updated =
        cluster.state.updated_app(&cluster.stored("/web").app).expect("the tag has moved");
    let previous = cluster.stored("/web").app.version;
    let digests = updated.image_digests.clone();
    let id = cluster.update(updated);
    let started_at = cluster.stored("/web").app.version;
    let watch = Some(UpdateWatch {
        deployment_id: id.clone(),
        started_at,
        timeout_ms: UPDATE_ROLLBACK_MS,
        always_rolls_back: false,
        outcome: None,
    });
    let last = Some(ImageUpdate { previous, digests, snapshots: <_>::default(), watch });
    cluster.must(Command::RecordUpdates {
        app_id: AppId::new("/web"),
        updates: ImageUpdates { last, ..<_>::default() },
    });
    assert_eq!(digest(&cluster).as_deref(), Some("two"));
    // The new tasks never start.
    cluster.settle();
    assert!(
        conclude_updates(&cluster.state, started_at.plus_ms(UPDATE_ROLLBACK_MS), &mut cluster.ids)
            .is_empty()
    );
    for command in conclude_updates(
        &cluster.state,
        started_at.plus_ms(UPDATE_ROLLBACK_MS + 1),
        &mut cluster.ids,
    ) {
        cluster.must(command);
    }
    cluster.settle();
    assert!(!cluster.state.deployments.contains_key(&id));
    assert_eq!(digest(&cluster).as_deref(), Some("one"));
}

#[test]
fn failures_of_the_previous_configuration_end_with_its_instances() {
    let mut cluster = cluster_of(1);
    // Too short for a failure to be the first after a stable run.
    let run_briefly = |cluster: &mut TestCluster| {
        for _ in 0..5 {
            cluster.settle();
            cluster.place();
            cluster.obey();
            cluster.clock += 500;
        }
    };
    cluster.create(app("/web", 4));
    run_briefly(&mut cluster);
    let old = Vec::from_iter(cluster.instances("/web").iter().map(|instance| instance.id.clone()));
    let changed = App { cmd: Some("sleep 2000".into()), ..app("/web", 4) };
    cluster.update(changed);
    cluster.settle();
    for id in &old {
        cluster.report(id, TaskState::Failed, None);
    }
    cluster.clock += 3_000;
    run_briefly(&mut cluster);
    let failures = cluster.state.apps[&AppId::new("/web")].failures.values();
    assert!(failures.map(|failures| failures.count).sum::<u32>() > 1, "they were counted");
    assert_eq!(
        condition::of_all(&cluster.state, Time(cluster.clock))[0].condition,
        Condition::Running
    );
}
