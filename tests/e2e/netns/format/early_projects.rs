//! Compose projects from before networks and named volumes keep their IDs and data, and gain no access.
//!
//! `2-projects.tar.xz` has the data directory of one node of commit 73be8eb, and the directories from which
//! it deployed the projects. Each service has written its own name to `/d/file`.

use super::fourth::{HOST, HostFiles};
use crate::scenarios::local_paths::compose;
use bramble_tests::{Node, e2e, eventually, succeed};
use serde_json::{Value, json};
use std::path::Path;

fn with_node(check: impl FnOnce(&Node)) {
    if !cfg!(target_arch = "x86_64") {
        bramble_tests::skip("the image in the archive is for x86_64");
    }
    let files = super::unpack("2-projects");
    let _host_files = HostFiles::mount(files.path());
    let mut node = Node::builder().prepare();
    super::copy(&files.path().join("data"), &node.data_dir());
    node.set_env("BRAMBLE_UPDATE_GRACE", "1s");
    node.up();
    super::wait_for_level(&node);
    check(&node);
}

fn up(node: &Node, directory: &str) {
    succeed(compose(node, &Path::new(HOST).join(directory), &["up", "-d", "--wait"]));
}

fn app(node: &Node, id: &str) -> Value {
    node.get(&format!("/v2/apps/{id}"))["app"].take()
}

#[e2e(slots = 2, seconds = 30)]
fn persistent_volumes_become_named_volumes_in_place() {
    with_node(|node| {
        let id_of = |app| {
            let task = node.running(&format!("shop/{app}"), 1).remove(0);
            task["localVolumes"][0]["persistenceId"].as_str().unwrap().to_string()
        };
        let [db, a, b] = ["db", "a", "b"].map(id_of);
        let question = node.fails(&["deploy", &format!("{HOST}/shop")]);
        assert!(
            question.contains(&format!("bramble volume create shop_common --from '{b}'")),
            "{question}"
        );
        assert!(node.volume("shop_data").is_null(), "nothing is changed before the choice");
        node.succeeds(&["volume", "create", "shop_common", "--from", &b]);
        up(node, "shop");
        assert_eq!(node.volume("shop_data")["id"], db);
        let contents =
            ["db", "a", "b"].map(|app| node.shell(&format!("shop/{app}"), "cat /d/file"));
        assert_eq!(contents, ["db\n", "b\n", "b\n"]);
        assert!(node.succeeds(&["volume", "ls"]).contains(&a), "the other volume is kept");
    });
}

#[e2e(slots = 2, seconds = 30)]
fn a_project_keeps_its_group_and_moves_to_its_network_once() {
    with_node(|node| {
        let tasks = || ["docker/web", "docker/db"].map(|app| node.running(app, 1)[0]["id"].clone());
        let reaches_db = || {
            let fetch = ["exec", "docker/web", "--", "wget", "-qO-", "http://db:5432/file"];
            eventually("db", || (node.bramble(&fetch).stdout == b"db\n").then_some(()));
        };
        reaches_db();
        up(node, "photos/docker");
        reaches_db();
        assert_eq!(app(node, "docker/db")["networks"][0]["mode"], "container");
        assert_eq!(node.running("docker/db", 1)[0]["ports"], json!([]));
        let moved = tasks();
        up(node, "photos/docker");
        assert_eq!(tasks(), moved, "an unchanged file restarts nothing");
    });
}

#[e2e(slots = 2, seconds = 30)]
fn a_service_gains_neither_the_socket_nor_a_host_path() {
    with_node(|node| {
        for _ in 0..2 {
            up(node, "monitor");
            let seen = node.shell("monitor/agent", "cat /d/file; ls /docker.sock || echo none");
            assert_eq!(seen, "agent\nnone\n");
            let mounts = app(node, "monitor/agent")["container"]["volumes"].to_string();
            assert!(!mounts.contains(HOST), "{mounts}");
        }
    });
}
