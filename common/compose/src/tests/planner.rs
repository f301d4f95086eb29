//! Tests of placement, writers and images in a project's plan.

use super::*;
use crate::cluster::NodeFacts;
use crate::{ExistingVolume, Identity, Options, Plan, Request, plan};
use bramble_protocol::native::{ProjectView, ResolvedImage};

const DATABASE: &str = "services: {db: {image: a, volumes: ['data:/d']}}\nvolumes: {data: {}}";

fn three_nodes() -> Cluster {
    let node =
        |name: &str| NodeFacts { name: name.into(), is_available: true, allows_host_paths: true };
    Cluster { nodes: ["n1", "n2", "n3"].map(node).into(), has_several_nodes: true, ..cluster() }
}

fn plan_on(node: &str, text: &str, cluster: &Cluster) -> Result<Plan, String> {
    let options = &Options { own_node: Some(node.into()), ..<_>::default() };
    let identity = Identity::named("shop", cluster);
    plan(Request { input: file(text, "shop"), identity: Some(&identity), options }, cluster)
        .map_err(|error| error.to_string())
}

/// Returns a cluster to which root on n2 has deployed `text`.
fn deployed(text: &str) -> Cluster {
    let mut cluster = three_nodes();
    let Plan { apps, spec, .. } = plan_on("n2", text, &cluster).unwrap();
    cluster.apps = apps;
    cluster.projects.projects.insert("shop".into(), ProjectView { spec, ..<_>::default() });
    cluster
}

fn add_data(cluster: &mut Cluster, node: &str) {
    let volume = ExistingVolume {
        name: Some("shop_data".into()),
        node: Some(node.into()),
        scope: "/shop".into(),
        ..<_>::default()
    };
    cluster.storage.volumes.push(volume);
}

#[test]
fn only_a_service_that_uses_its_host_is_pinned_to_the_home() {
    for (keys, pin) in [
        ("volumes: ['/srv/media:/media']", Some("n2")),
        ("volumes: ['/var/log:/logs:ro']", Some("n2")),
        ("devices: [/dev/ttyUSB0]", Some("n2")),
        ("network_mode: host", Some("n2")),
        ("extra_hosts: ['host.docker.internal:host-gateway']", Some("n2")),
        ("volumes: ['/srv/media:/media'], deploy: {replicas: 2}", Some("n2")),
        (
            "volumes: ['/srv:/srv'], deploy: {placement: {constraints: [node.hostname==n3]}}",
            Some("n3"),
        ),
        ("network_mode: host, deploy: {mode: global}", None),
        ("network_mode: host, deploy: {replicas: 2}", None),
        ("volumes: ['/etc/localtime:/etc/localtime:ro']", None),
        ("volumes: ['/var/run/docker.sock:/var/run/docker.sock']", None),
        ("ports: ['8000:80']", None),
    ] {
        let plan =
            plan_on("n2", &format!("services: {{web: {{image: a, {keys}}}}}"), &three_nodes())
                .unwrap();
        assert_eq!(plan.spec.home.as_deref(), Some("n2"));
        assert_eq!(plan.apps[0].pinned_node(), pin, "{keys}");
    }
}

#[test]
fn a_pin_survives_down_and_a_deployment_from_another_node() {
    let text = "services: {web: {image: a, volumes: ['/srv:/srv']}}";
    let mut cluster = deployed(text);
    let apps = std::mem::take(&mut cluster.apps);
    assert_eq!(plan_on("n1", text, &cluster).unwrap().apps, apps);
}

#[test]
fn a_project_without_a_record_has_its_home_with_its_data() {
    let mut cluster = deployed(DATABASE);
    cluster.projects.projects.clear();
    add_data(&mut cluster, "n3");
    let plan = plan_on("n1", DATABASE, &cluster).unwrap();
    assert_eq!((plan.spec.home.as_deref(), plan.apps), (Some("n3"), cluster.apps));
}

#[test]
fn a_host_path_cannot_separate_a_service_from_its_volume() {
    let mut cluster = deployed(DATABASE);
    add_data(&mut cluster, "n3");
    let error = plan_on("n2", &DATABASE.replace("'data:/d'", "'data:/d', '/srv:/srv'"), &cluster)
        .unwrap_err();
    assert!(error.contains("volume move shop_data n2"), "{error}");
}

#[test]
fn a_renamed_service_does_not_become_a_second_writer() {
    let mut cluster = deployed(DATABASE);
    add_data(&mut cluster, "n2");
    let renamed = DATABASE.replace("db:", "sql:");
    for instances in [1, 0] {
        cluster.apps[0].instances = Some(instances);
        assert!(plan_on("n2", &renamed, &cluster).unwrap_err().contains("--remove-orphans"));
    }
    cluster.removes_orphans = true;
    assert_eq!(plan_on("n2", &renamed, &cluster).unwrap().removed[0].as_str(), "/shop/db");
}

#[test]
fn a_failed_lookup_refuses_only_a_new_image() {
    let found =
        ResolvedImage { image: "a".into(), error: Some("offline".into()), ..<_>::default() };
    let mut cluster = deployed(DATABASE);
    cluster.images.insert("a".into(), found);
    assert_eq!(plan_on("n2", DATABASE, &cluster).unwrap().apps, cluster.apps);
    cluster.apps.clear();
    assert!(plan_on("n2", DATABASE, &cluster).unwrap_err().contains("volumes are unknown"));
}

#[test]
fn a_plan_warns_of_a_volume_that_it_detaches() {
    let mut cluster = deployed(DATABASE);
    add_data(&mut cluster, "n2");
    let warnings =
        plan_on("n2", &DATABASE.replace("data:/d", "typo:/d"), &cluster).unwrap().warnings;
    assert!(warnings.concat().contains("no longer mounts the volume shop_data"), "{warnings:?}");
}

#[test]
fn a_mistake_in_the_extension_names_its_key() {
    for (extension, place) in [
        ("{shedule: '0 3 * * *'}", "x-bramble.shedule: unknown key"),
        ("{constraints: hostname}", "x-bramble.constraints: invalid type"),
        (
            "{container: {volumes: [{mode: rw}]}}",
            "x-bramble.container.volumes[0].mode: unknown variant",
        ),
    ] {
        let text = format!("services: {{web: {{image: x, x-bramble: {extension}}}}}");
        let error = plan_on("n1", &text, &three_nodes()).unwrap_err().to_string();
        assert!(error.contains(&format!("services.web.{place}")), "{error}");
    }
}

#[test]
fn fields_that_planning_does_not_read_pass_through() {
    let text = "services: {web: {image: x, restart: 'on-failure:2', x-bramble: {backoffSeconds: 7, portDefinitions: []}}}";
    let app = json!(plan_on("n1", text, &three_nodes()).unwrap().apps[0]);
    assert_eq!((&app["backoffSeconds"], &app["portDefinitions"]), (&json!(7), &json!([])));
    assert_eq!(app["labels"]["BRAMBLE_RESTART_ATTEMPTS"], "2");
}
