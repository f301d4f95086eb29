//! `bramble uninstall` removes nothing without confirmation, and everything with it.

use bramble_tests::{BusyboxImage, Node, cgroup_processes, e2e, eventually, require_btrfs};
use std::path::Path;
use std::process::Output;

fn text(output: &Output) -> String {
    let (out, err) = (&output.stdout, &output.stderr);
    String::from_utf8_lossy(out).into_owned() + &String::from_utf8_lossy(err)
}

/// Returns the network state that a node could change: interfaces, routes, nftables rules and
/// sysctls.
fn network(node: &Node) -> String {
    let run = |program: &str, arguments: &[&str]| {
        let output = node.inside(program).args(arguments).output().expect("it runs");
        text(&output)
    };
    let settings = "grep -rs . /proc/sys/net/ipv4/ip_forward /proc/sys/net/ipv?/conf | sort";
    run("ip", &["-o", "link"])
        + &run("ip", &["route"])
        + &run("nft", &["list", "ruleset"])
        + &run("sh", &["-c", settings])
}

/// Starts a node with a bridged app and a host-network app. Also returns the network state from
/// before the start.
fn busy_node(image: &str) -> (Node, String) {
    let mut node = Node::builder().prepare();
    let before = network(&node);
    node.up();
    node.load(&BusyboxImage::new(image, &["sh"]));
    let bridged = format!(
        r#"{{"id":"bridged","cmd":"sleep 100000","cpus":0.1,"mem":16,"container":{{"type":"DOCKER",
        "docker":{{"image":"{image}","network":"BRIDGE","portMappings":[{{"containerPort":80}}]}}}}}}"#
    );
    node.api("POST", "/v2/apps", Some(&bridged)).expect(201);
    let command_app = r#"{"id":"plain","cmd":"sleep 100000","cpus":0.1,"mem":16}"#;
    node.api("POST", "/v2/apps", Some(command_app)).expect(201);
    node.running("bridged", 1);
    node.running("plain", 1);
    eventually("service ports", || network(&node).contains("bramble_services").then_some(()));
    (node, before)
}

fn assert_gone(node: &Node, before: &str) {
    node.wait_clean();
    assert!(node.cgroups().is_empty(), "{:?}", node.cgroups());
    assert!(!node.run_dir().exists());
    assert_eq!(network(node), before);
}

#[e2e]
fn uninstall_asks_and_then_leaves_nothing() {
    let (mut node, before) = busy_node("uninstalled:1");
    let unconfirmed = node.uninstall(&[]);
    assert!(!unconfirmed.status.success());
    assert!(text(&unconfirmed).contains("Rerun with --yes to confirm"), "{}", text(&unconfirmed));
    assert!(text(&unconfirmed).contains("all volume data"), "{}", text(&unconfirmed));
    assert!(node.is_up() && node.data_dir().join("identity").exists());
    assert!(!cgroup_processes(&node.cgroup_parent).is_empty());

    let done = node.uninstall(&["--yes"]);
    assert!(done.status.success(), "{}", text(&done));
    assert_gone(&node, &before);
    assert!(!node.data_dir().exists());
    let output = text(&done);
    for removed in [&node.data_dir(), &node.run_dir(), Path::new(&node.cgroup_parent)] {
        let removed = removed.display().to_string();
        let reports_removal = |line: &str| line.starts_with("removed") && line.ends_with(&removed);
        assert!(output.lines().any(reports_removal), "{removed} in {output}");
    }
    assert!(output.contains("left    "), "the binary is not removed: {output}");
    // A second uninstall succeeds, although there is nothing to remove.
    let repeated = node.uninstall(&["--yes"]);
    assert!(repeated.status.success(), "{}", text(&repeated));
}

#[e2e]
fn keep_data_preserves_the_node_identity() {
    let (mut node, before) = busy_node("kept:1");
    let id = node.get("/v1/bramble/agents")[0]["id"].clone();
    let done = node.uninstall(&["--yes", "--keep-data"]);
    assert!(done.status.success(), "{}", text(&done));
    assert_gone(&node, &before);
    node.up();
    assert_eq!(node.get("/v1/bramble/agents")[0]["id"], id);
    node.running("plain", 1);
}

#[e2e]
fn a_mounted_replicated_volume_does_not_prevent_an_uninstall() {
    require_btrfs();
    let mut node = Node::builder().name("owner").start();
    eventually("the agent", || node.get("/v1/bramble/agents").get(0).map(drop));
    node.succeeds(&["volume", "create", "db", "--size", "32M", "--copies", "1", "--node", "owner"]);
    let snapshot = node.succeeds(&["volume", "snapshot", "db"]);
    node.stop(nix::sys::signal::Signal::SIGTERM);
    let prompt = text(&node.uninstall(&["--yes"]));
    assert!(prompt.contains("a replica or a backup: db."), "{prompt}");
    let done = node.uninstall(&["--yes", "--keep-data"]);
    assert!(done.status.success() && !node.run_dir().exists(), "{}", text(&done));
    node.up();
    eventually("the snapshot", || {
        node.succeeds(&["volume", "snapshots", "db"]).find(snapshot.trim())
    });
}

#[e2e]
fn somebody_elses_files_are_left_alone() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (data, run) = (directory.path().join("data"), directory.path().join("run"));
    std::fs::create_dir_all(&data).expect("made");
    std::fs::write(data.join("thesis"), "work of years").expect("written");
    let output = std::process::Command::new(bramble_tests::bramble())
        .args(["uninstall", "--yes", "--data-dir"])
        .arg(&data)
        .arg("--run-dir")
        .arg(&run)
        .output()
        .expect("it runs");
    assert!(!output.status.success());
    assert!(text(&output).contains("is not a bramble directory"), "{}", text(&output));
    assert!(data.join("thesis").exists());
}
