//! Another node joins as an agent, with token and address, and then gets tasks.

use bramble_tests::{Node, bramble, e2e, eventually};
use serde_json::Value;
use std::process::Stdio;

#[e2e]
fn an_agent_joins_with_the_token_and_a_wrong_one_stays_out() {
    let node = Node::start();
    let token =
        String::from_utf8(node.bramble(&["token"]).stdout).expect("text").trim().to_string();
    let start = |name: &str, token: &str| {
        let mut command = node.inside(&bramble().display().to_string());
        command.args(["agent", "--name", name, "--join", "127.0.0.1:7443", "--token", token]);
        command.arg("--data-dir").arg(node.root().join(name).join("data"));
        command.arg("--run-dir").arg(node.root().join(name).join("run"));
        command.arg("--cgroup-parent").arg(format!("{}/{name}", node.cgroup_parent));
        command.args(["--quic", "127.0.0.1:0", "--http", "127.0.0.1:0"]);
        command.stdin(Stdio::null()).stdout(Stdio::null());
        command.stderr(
            std::fs::File::create(node.root().join(format!("{name}.log"))).expect("created"),
        );
        command.spawn().expect("an agent starts")
    };
    let digits = if token.ends_with("00") { "11" } else { "00" };
    let wrong_token = format!("{}{digits}", &token[..token.len() - 2]);
    let mut rejected_agent = start("stranger", &wrong_token);
    let status =
        eventually("the rejected agent exits", || rejected_agent.try_wait().ok().flatten());
    assert!(!status.success());
    let mut second = start("second", &token);
    node.until_connected("second", true);
    let app = r#"{"id":"there","cmd":"sleep 1000","cpus":0.1,"mem":16,"constraints":[["hostname","CLUSTER","second"]]}"#;
    node.api("POST", "/v2/apps", Some(app)).expect(201);
    assert_eq!(node.running("there", 1)[0]["host"], "second");
    node.api("DELETE", "/v2/apps/there", None).expect(200);
    eventually("no task", || node.tasks("there").is_empty().then_some(()));
    let pid = nix::unistd::Pid::from_raw(second.id() as i32);
    nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGTERM).expect("the process is alive");
    eventually("the second agent exits", || second.try_wait().ok().flatten());
}

#[e2e]
fn masters_on_one_host_discover_each_other_without_multicast() {
    let node = Node::start();
    let token = String::from_utf8(node.bramble(&["token"]).stdout).expect("text");
    let start = |name: &str, port: u16| {
        let mut command = node.inside(&bramble().display().to_string());
        command.args(["up", "--name", name, "--join", "127.0.0.1:7443", "--token", token.trim()]);
        command.arg("--data-dir").arg(node.root().join(name).join("data"));
        command.arg("--run-dir").arg(node.root().join(name).join("run"));
        command.arg("--cgroup-parent").arg(format!("{}/{name}", node.cgroup_parent));
        command.args(["--quic", "127.0.0.1:0", "--http", &format!("127.0.0.1:{port}")]);
        let log = std::fs::File::create(node.root().join(format!("{name}.log"))).expect("created");
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        command.spawn().expect("a node starts")
    };
    let mut others = [start("second", 8082), start("third", 8083)];
    let get_json = |path: &str| -> Option<Value> {
        let mut curl = node.inside("curl");
        curl.args(["-sS", "-m", "3", &format!("http://127.0.0.1:8082{path}")]);
        serde_json::from_slice(&curl.output().expect("curl runs").stdout).ok()
    };
    eventually("three masters with a vote", || {
        let masters = get_json("/v1/bramble/masters")?;
        let masters = masters.as_array()?;
        let is_voter = |master: &&Value| master["standing"] == "voter";
        (masters.iter().filter(is_voter).count() == 3).then_some(())
    });
    let send = |pid: i32, signal| {
        nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), signal)
            .expect("the process is alive");
    };
    send(node.pid(), nix::sys::signal::Signal::SIGKILL);
    eventually("another leader", || {
        let masters = get_json("/v1/bramble/masters")?;
        let is_other_leader =
            |master: &&Value| master["leader"] == true && master["name"] != node.name;
        masters.as_array()?.iter().find(is_other_leader).map(drop)
    });
    for other in &mut others {
        send(other.id() as i32, nix::sys::signal::Signal::SIGTERM);
        eventually("its end", || other.try_wait().ok().flatten());
    }
}

#[e2e]
fn a_node_that_cannot_run_is_not_admitted_first() {
    let node = Node::start();
    // The run directory of a node that was killed.
    let stale_run_dir = node.root().join("lodging");
    std::fs::create_dir_all(stale_run_dir.join("tasks/web.1")).expect("made");
    std::fs::write(stale_run_dir.join("node"), "another").expect("written");
    let token = String::from_utf8(node.bramble(&["token"]).stdout).expect("text");
    let mut command = node.inside(&bramble().display().to_string());
    command.args(["agent", "--name", "lodger", "--join", "127.0.0.1:7443", "--token"]);
    command.arg(token.trim()).arg("--run-dir").arg(&stale_run_dir);
    command.arg("--data-dir").arg(node.root().join("lodger"));
    command.args(["--quic", "127.0.0.1:0", "--http", "127.0.0.1:0"]);
    let output = command.output().expect("it runs");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{stderr}");
    assert!(
        stderr.contains("holds tasks of another node") && stderr.contains("--run-dir"),
        "{stderr}"
    );
    let agents = node.get("/v1/bramble/status")["agents"].as_array().cloned().unwrap_or_default();
    assert!(agents.iter().all(|agent| agent["name"] != "lodger"), "{agents:?}");
    let listing = String::from_utf8(node.bramble(&["node", "resources"]).stdout).expect("text");
    assert!(!listing.contains("lodger"), "{listing}");
    assert!(!node.root().join("lodger/identity/node.crt").exists());
    assert!(stale_run_dir.join("tasks/web.1").exists());
}

/// Connects two nodes' network namespaces with a veth pair and gives each node an address.
pub fn connect(a: &Node, b: &Node) {
    for (node, other, address) in [(a, b, "10.99.0.1/24"), (b, a, "10.99.0.2/24")] {
        if address.starts_with("10.99.0.1") {
            let mut link = node.inside("ip");
            link.args(["link", "add", "cable", "type", "veth", "peer", "name", "cable", "netns"]);
            let status = link.arg(other.network_pid().to_string()).status().expect("ip runs");
            assert!(status.success());
        }
        for arguments in
            [&["addr", "add", address, "dev", "cable"][..], &["link", "set", "cable", "up"]]
        {
            assert!(node.inside("ip").args(arguments).status().expect("ip runs").success());
        }
    }
}

#[e2e]
fn an_agent_finds_its_cluster_with_nothing_but_the_token() {
    let mut first = Node::builder().prepare();
    let second = Node::builder().prepare();
    connect(&first, &second);
    first.up();
    let token =
        String::from_utf8(first.bramble(&["token"]).stdout).expect("text").trim().to_string();
    let mut command = second.inside(&bramble().display().to_string());
    command.args(["agent", "--name", "far", "--token", &token]);
    command.arg("--data-dir").arg(second.data_dir()).arg("--run-dir").arg(second.run_dir());
    command.arg("--cgroup-parent").arg(&second.cgroup_parent);
    let log = std::fs::File::create(second.root().join("log")).expect("created");
    let mut agent =
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).spawn().expect("starts");
    first.until_connected("far", true);
    let pid = nix::unistd::Pid::from_raw(agent.id() as i32);
    nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGTERM).expect("the process is alive");
    eventually("the remote agent exits", || agent.try_wait().ok().flatten());
}

#[e2e]
fn join_without_a_token_does_not_bootstrap_a_cluster() {
    let node = Node::builder().prepare();
    for (arguments, expected) in [
        (&["--join", "127.0.0.1:7443"][..], &["--join 127.0.0.1:7443 requires --token"][..]),
        (&["--token", ""], &["token (flag) is empty", "--token"]),
    ] {
        let output = node.up_command().args(arguments).output().expect("it runs");
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{stderr}");
        for fragment in expected.iter().chain([&"`bramble token`"]) {
            assert!(stderr.contains(fragment), "{fragment:?} is missing: {stderr}");
        }
        let state_files = ["identity/node.crt", "master"];
        assert_eq!(state_files.map(|name| node.data_dir().join(name).exists()), [false; 2]);
    }
}
