//! A Compose project on three nodes.

use crate::netns::cluster::Cluster;
use crate::scenarios::compose_files::project;
use bramble_tests::{BusyboxImage, e2e, eventually};

const PROJECT: &str =
    "x-app: &app {image: app, stop_signal: KILL, x-bramble: {labels: {BRAMBLE_READY_AFTER: 0s}}}
services:
  web: {<<: *app}
  db: {<<: *app, volumes: ['data:/d']}
  probe: {<<: *app, network_mode: host}
volumes: {data: {}}";

#[e2e(slots = 3, seconds = 40)]
fn a_project_stays_on_its_home_node_until_it_is_moved() {
    let mut cluster = Cluster::form(1, 2);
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

    let agent = format!("/v1/bramble/agents/{}", other.name);
    cluster.lab.power_off(2);
    let master = cluster.lab.node(0);
    eventually("an unreachable node", || (master.get(&agent)["reachable"] == false).then_some(()));
    let refusal = master.fails(&["compose", "-p", "shop", "down", "--volumes"]);
    assert!(refusal.contains("nothing was removed"), "{refusal}");
    let down = master.bramble(&["compose", "-p", "shop", "down"]);
    let warning = String::from_utf8_lossy(&down.stderr);
    assert!(down.status.success() && warning.contains("which is unreachable"), "{down:?}");
}
