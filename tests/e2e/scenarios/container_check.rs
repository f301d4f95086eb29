//! A node takes only the tasks that it can run, and every command gives the same reason.

use crate::scenarios::volumes::sh;
use bramble_tests::{BusyboxImage, Node, bramble, e2e, eventually};
use serde_json::json;
use std::process::Output;

fn all_output(output: Output) -> String {
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into()
}

/// Starts a node through a program that drops privileges.
fn start_with(wrapper: &str) -> Node {
    start_restricted(Node::builder().prepare(), wrapper)
}

fn start_restricted(mut node: Node, wrapper: &str) -> Node {
    let script = node.root().join("restricted");
    std::fs::write(&script, format!("#!/bin/sh\nexec {wrapper} {:?} \"$@\"\n", bramble())).unwrap();
    sh(node.root(), "chmod +x restricted");
    node.set_program(&script);
    node.up();
    node
}

fn deploy(node: &Node, id: &str, network: Option<&str>) {
    let mut app = json!({"id": id, "cmd": "sleep 1000", "cpus": 0.1, "mem": 16});
    if let Some(network) = network {
        app["container"] =
            json!({"type": "DOCKER", "docker": {"image": "app", "network": network}});
    }
    node.api("POST", "/v2/apps", Some(&app.to_string())).expect(201);
}

fn assert_waits(node: &Node, app: &str, cause: &str) {
    eventually(cause, || all_output(node.bramble(&["why", app])).contains(cause).then_some(()));
    assert!(node.tasks(app).is_empty());
}

fn assert_reported(node: &Node, cause: &str) {
    let banner = eventually("the banner", || Some(node.banner()).filter(|text| !text.is_empty()));
    let doctor = node.doctor_reports(cause);
    let nodes = all_output(node.bramble(&["node", "ls"]));
    assert!(nodes.contains("not-ready"), "{nodes}");
    let check = node.check_kernel().output().unwrap();
    assert_eq!(check.status.code(), Some(1), "{check:?}");
    for report in [banner, doctor, nodes, all_output(check)] {
        assert!(report.contains(cause) && report.contains("privileged container"), "{report}");
        assert!(!report.contains("module"), "{report}");
    }
}

#[e2e]
fn a_node_without_the_privileges_for_containers_takes_no_tasks() {
    for (wrapper, cause) in [
        (
            "setpriv --bounding-set=-sys_admin,-net_admin --inh-caps=-all",
            "lacks the capability CAP_SYS_ADMIN",
        ),
        ("unshare --map-root-user", "root only in a user namespace"),
    ] {
        let node = start_with(wrapper);
        deploy(&node, "hello", None);
        assert_waits(&node, "hello", cause);
        assert_reported(&node, cause);
    }
}

#[e2e]
fn a_node_that_cannot_create_links_takes_only_tasks_on_the_host_network() {
    let node = start_with("setpriv --bounding-set=-net_admin --inh-caps=-all");
    node.load(&BusyboxImage::new("app", &["sh"]));
    deploy(&node, "bridged", Some("BRIDGE"));
    deploy(&node, "host", Some("HOST"));
    node.running("host", 1);
    assert_waits(&node, "bridged", "CAP_NET_ADMIN");
    assert_reported(&node, "CAP_NET_ADMIN");
}

#[e2e]
fn a_node_becomes_ready_once_its_cgroups_are_writable() {
    let mut node = Node::builder().own_boot().prepare();
    let remount = |node: &Node, mode: &str| {
        let script = format!(
            "findmnt -rno TARGET -t cgroup,cgroup2 | xargs -n1 mount -o remount,bind,{mode}"
        );
        assert!(node.inside("sh").args(["-c", &script]).status().unwrap().success());
    };
    remount(&node, "ro");
    node.up();
    deploy(&node, "hello", None);
    assert_waits(&node, "hello", "cgroup file system is read-only");
    assert_reported(&node, "cgroup file system is read-only");
    remount(&node, "rw");
    node.running("hello", 1);
    // A check that overlaps the remounts can pass for commands and still fail for images.
    eventually("a ready node", || {
        (!node.succeeds(&["node", "ls"]).contains("not-ready")).then_some(())
    });
}

#[e2e]
fn a_node_that_cannot_mount_images_still_runs_commands() {
    let mut node = Node::builder().prepare();
    // The kernel accepts no writable layer on overlayfs.
    sh(
        node.root(),
        "mkdir -p data/work l u w && mount -t overlay -o lowerdir=l,upperdir=u,workdir=w overlay data/work",
    );
    node.up();
    deploy(&node, "image", Some("HOST"));
    deploy(&node, "command", None);
    node.running("command", 1);
    assert_waits(&node, "image", "cannot run container images");
}

#[e2e(seconds = 20)]
fn a_start_without_privileges_does_no_lasting_harm() {
    let node = Node::builder().prepare();
    sh(
        node.root(),
        "mkdir data l u w && mount -t overlay -o lowerdir=l,upperdir=u,workdir=w overlay data",
    );
    let mut node =
        start_restricted(node, "setpriv --bounding-set=-sys_admin,-net_admin --inh-caps=-all");
    node.load(&BusyboxImage::new("early", &["sh"]));
    node.stop(nix::sys::signal::Signal::SIGKILL);
    node.set_program(&bramble());
    node.up();
    node.load(&BusyboxImage::new("app", &["sleep", "1000"]).file("etc/.wh.deleted", b""));
    node.succeeds(&["run", "-d", "--init", "--network", "backend", "--name", "web", "app"]);
    node.running("web", 1);
    assert!(node.down().status.success());
    sh(node.root(), "umount data/images data");
}
