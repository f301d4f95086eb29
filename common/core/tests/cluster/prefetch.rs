//! Tests of the image pulls that precede an update.

use crate::harness::{TestCluster, agent, app};
use crate::node_loss::{host_of, loss};
use bramble_core::command::{AppChange, Command};
use bramble_core::deploy::{Holdings, missing_copies, needs_prefetch, prefetch_agents};
use bramble_core::model::*;
use bramble_core::what_if::Risk;

fn version(image: &str, force_pull: bool, min_health_ppm: u64) -> App {
    let mut app = app("/a", 1);
    app.upgrade = UpgradeStrategy { min_health_ppm, max_over_ppm: 0 };
    let docker = DockerImage {
        image: image.into(),
        privileged: false,
        force_pull,
        parameters: Vec::new(),
        pull_config_secret: None,
    };
    app.container = Some(Container {
        kind: ContainerKind::Docker,
        docker: Some(docker),
        port_mappings: None,
        volumes: Vec::new(),
        linux_info: None,
    });
    app
}

fn updating_to(mut app: App) -> TestCluster {
    let mut cluster = TestCluster::with(vec![agent("n1", 1000, 512), agent("n2", 1000, 512)]);
    cluster.create(version("web:1", false, 0));
    cluster.finish();
    app.cmd = Some("changed".into());
    cluster.update(app);
    cluster
}

#[test]
fn only_an_update_that_may_change_the_image_needs_a_prefetch() {
    for (app, expected) in [
        (version("web:2", false, 0), 1),
        (version("web:1", true, 0), 1),
        (version("docker.io/library/web:1", false, 0), 0),
        (version("web:2", false, PPM), 1),
        (version("web:1", true, PPM), 0),
    ] {
        let state = updating_to(app.clone()).state;
        let needed =
            state.deployments.values().flat_map(|deployment| needs_prefetch(deployment, &state));
        assert_eq!(needed.count(), expected, "{:?} {:?}", app.container, app.upgrade);
    }
}

#[test]
fn failures_delay_the_next_attempt_and_move_it_to_another_agent() {
    let mut cluster = updating_to(version("web:2", false, 0));
    let target = |cluster: &TestCluster| {
        prefetch_agents(&cluster.state, cluster.offers(), cluster.stored("/a"), cluster.state.now)
    };
    let fail = |cluster: &mut TestCluster, agent_id: &AgentId, version: Time| {
        let (app_id, task_id, agent_id) = (AppId::new("/a"), TaskId::new("t"), agent_id.clone());
        cluster.must(Command::FailPrefetch {
            app_id,
            version,
            task_id,
            agent_id,
            message: "404".into(),
        });
    };
    let (current, first) = (cluster.stored("/a").app.version, target(&cluster).remove(0));
    fail(&mut cluster, &first, Time(1));
    assert_eq!(cluster.stored("/a").last_failure, None, "the failure of an earlier version counts");

    (0..5).for_each(|_| fail(&mut cluster, &first, current));
    let record = cluster.stored("/a");
    assert_eq!(record.last_failure.as_ref().map(|failure| failure.version), Some(current));
    assert!(record.delay.until > cluster.state.now);
    let second = target(&cluster).remove(0);
    assert_ne!(second, first);
    (0..5).for_each(|_| fail(&mut cluster, &second, current));
    assert_eq!(target(&cluster).len(), 1, "an image that no agent can pull must keep the old task");
}

/// Records a wait of the only deployment, as the leader does.
fn record_wait(cluster: &mut TestCluster, wait: fn(StableVersion) -> ImageWait) {
    let deployment = cluster.state.deployments.values().next().expect("a deployment").clone();
    let stable = needs_prefetch(&deployment, &cluster.state).next().expect("a pull").stable;
    let (id, app_id) = (deployment.id.clone(), AppId::new("/a"));
    cluster.must(Command::AwaitImages { id, app_id, wait: wait(stable) });
}

/// Forces a change of the app, and returns the images of its tasks once they have settled.
fn images_after(cluster: &mut TestCluster, change: impl FnOnce(&mut App)) -> Vec<String> {
    let mut app = App::clone(&cluster.stored("/a").app);
    change(&mut app);
    cluster.change(vec![AppChange::Update(app)], true).expect("a valid change");
    images(cluster)
}

fn images(cluster: &mut TestCluster) -> Vec<String> {
    for _ in 0..8 {
        cluster.settle();
        cluster.place();
        cluster.obey();
    }
    let running = cluster.instances("/a").into_iter().filter(|instance| instance.task.is_some());
    let images =
        running.flat_map(|instance| cluster.state.app_of(instance).expect("its app").images());
    images.map(|image| image.replace("docker.io/library/", "")).collect()
}

fn use_image(app: &mut App, image: &str) {
    app.container = version(image, false, 0).container;
}

#[test]
fn forced_changes_keep_the_previous_version_until_the_new_image_has_arrived() {
    let mut cluster = updating_to(version("web:2", false, 0));
    record_wait(&mut cluster, ImageWait::Pulling);
    assert_eq!(images_after(&mut cluster, |_| {}), ["web:1"]);
    assert_eq!(images_after(&mut cluster, |app| app.instances = 2), ["web:1", "web:1"]);
    assert_eq!(images_after(&mut cluster, |app| app.instances = 1), ["web:1"]);
    assert_eq!(images_after(&mut cluster, |app| use_image(app, "web:3")), ["web:1"]);
    assert!(images_after(&mut cluster, |app| app.instances = 0).is_empty());
    assert_eq!(images_after(&mut cluster, |app| app.instances = 1), ["web:1"]);

    record_wait(&mut cluster, |_| ImageWait::Done);
    assert_eq!(images(&mut cluster), ["web:3"]);
    assert!(images_after(&mut cluster, |app| app.instances = 0).is_empty());
    assert_eq!(images_after(&mut cluster, |app| app.instances = 1), ["web:3"]);
}

#[test]
fn an_app_that_is_changed_while_it_is_stopped_starts_with_that_change() {
    let mut cluster = updating_to(version("web:2", false, 0));
    record_wait(&mut cluster, ImageWait::Pulling);
    images_after(&mut cluster, |app| app.instances = 0);
    images_after(&mut cluster, |app| use_image(app, "web:3"));
    assert_eq!(images_after(&mut cluster, |app| app.instances = 1), ["web:3"]);
}

#[test]
fn forecasts_and_spare_copies_use_the_previous_image_until_the_new_one_has_arrived() {
    let mut cluster = crate::backups::cluster(&["a", "b", "c"]);
    cluster.create(version("web:1", false, 0));
    cluster.finish();
    cluster.update(version("web:2", false, 0));
    record_wait(&mut cluster, ImageWait::Pulling);
    let (node, previous) = (host_of(&cluster, "/a"), qualified_name("web:1"));
    let risk = |holdings: &Holdings| loss(&cluster, &node, holdings).apps.pop_first()?.1.risk;

    let mut holdings = Holdings::default();
    holdings.add(&AgentId::new(&node), &previous, &[], 1);
    assert_eq!(risk(&holdings), Some(Risk::NeedsRegistry { image: previous.clone() }));
    let spare = missing_copies(&cluster.state, &holdings, true).remove(0);
    assert_eq!(spare.image.name(), previous);

    holdings.add(&spare.candidates[0], &previous, &[], 1);
    assert_eq!(risk(&holdings), None);
}
