//! A Compose project on three nodes.

use crate::netns::cluster::Cluster;
use crate::scenarios::compose_files::project;
use bramble_tests::{BusyboxImage, e2e};

const PROJECT: &str =
    "x-app: &app {image: app, stop_signal: KILL, x-bramble: {labels: {BRAMBLE_READY_AFTER: 0s}}}
services:
  web: {<<: *app}
  db: {<<: *app, volumes: ['data:/d']}
  probe: {<<: *app, network_mode: host}
volumes: {data: {}}";

#[e2e(slots = 3, seconds = 40)]
fn a_project_stays_on_its_home_node_until_it_is_moved() {
    let cluster = Cluster::form(1, 2);
    let [master, home, other] = [0, 1, 2].map(|host| cluster.lab.node(host));
    master.load(&BusyboxImage::new("app", &["sleep", "1000"]));
    let nodes = || {
        master.deployed();
        ["web", "db", "probe"].map(|name| {
            master.get(&format!("/v1/bramble/containers?name=shop-{name}-1"))[0]["node"].take()
        })
    };
    let file = project(home, &[("compose.yaml", PROJECT)]).join("compose.yaml");
    home.succeeds(&["compose", "-f", file.to_str().unwrap(), "up", "-d"]);
    assert_eq!(nodes(), [&*home.name; 3]);
    master.shell("shop/db", "printf kept > /d/file");

    other.succeeds(&["compose", "-p", "shop", "down"]);
    other.succeeds(&["compose", "-p", "shop", "up", "-d"]);
    assert_eq!(nodes(), [&*home.name; 3]);

    master.succeeds(&["compose", "-p", "shop", "move", &other.name]);
    assert_eq!(nodes(), [&*other.name, &other.name, &home.name]);
    assert_eq!(master.shell("shop/db", "cat /d/file"), "kept");
}

#[e2e(slots = 2, seconds = 30)]
fn commands_that_stop_a_project_name_its_lost_node_and_return() {
    let mut cluster = Cluster::form(1, 1);
    let node = cluster.lab.node(1);
    let home = node.name.clone();
    node.load(&BusyboxImage::new("app", &["sleep", "1000"]));
    let file = "services:
      db: {image: app, stop_signal: KILL, volumes: ['data:/d']}
      web: {image: app, stop_signal: KILL, volumes: ['pages:/d'], depends_on: [db]}
volumes: {data: {}, pages: {}}";
    let file = project(node, &[("compose.yaml", file)]).join("compose.yaml");
    for name in ["first", "second", "third", "fourth"] {
        node.succeeds(&["compose", "-p", name, "-f", file.to_str().unwrap(), "up", "-d"]);
    }
    cluster.lab.power_off(1);
    let master = cluster.lab.node(0);
    let expect = |command: &str, code: i32, text: &str| {
        let output = master.bramble(&Vec::from_iter(command.split(' ')));
        let errors = String::from_utf8_lossy(&output.stderr);
        let warning = format!("/web is on {home}, which is unreachable. ");
        assert_eq!(output.status.code(), Some(code), "{command}: {errors}");
        assert_eq!(errors.matches(&warning).count(), 1, "{command}: {errors}");
        assert!(errors.contains(text), "{command}: {errors}");
    };
    // The first command normally starts before the cluster has noticed the loss.
    expect("compose -p first down --volumes", 1, "when that node returns");
    expect("compose -p first down --volumes", 1, "the volumes are deleted");

    expect("compose -p second stop", 0, "/second/db is on");
    expect("compose -p second rm --force --stop", 0, "removed /second/db");

    expect("compose -p third down", 0, "/third/db is on");
    expect("compose -p third down", 0, "/third/db is on");
    assert_eq!(master.get("/v2/apps?id=/third")["apps"], serde_json::json!([]));
    let removals = master.get("/v2/deployments");
    let locks = removals.as_array().unwrap().iter().map(|removal| &removal["affectedApps"]);
    assert!(Vec::from_iter(locks).contains(&&serde_json::json!(["/third/db"])), "{removals}");

    expect("stop fourth", 0, "/fourth/db is on");
    let repeated = master.fails(&["stop", "fourth/web", "--wait", "--timeout", "1s"]);
    assert!(repeated.contains("after 1 s: /fourth/web is on"), "{repeated}");
    expect("rm fourth/web --wait --timeout 3s", 4, "after 3 s: /fourth/web is on");

    cluster.lab.power_on(1);
    cluster.wait_for("the end of the interrupted removal", || {
        let names = cluster.lab.node(0).succeeds(&["volume", "ls", "-q"]);
        (!names.contains("first_") && names.contains("third_data")).then_some(())
    });
}
