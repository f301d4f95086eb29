//! A browser on another host uses the web UI while masters fail and return.

use crate::netns::cluster::{Cluster, hosts};
use crate::scenarios::compose_files::project;
use crate::scenarios::full_backup::text;
use bramble_tests::lab::Host;
use bramble_tests::{
    BusyboxImage, Client, Node, e2e, eventually, require_btrfs, require_programs, succeed,
    volume_app,
};
use serde_json::json;
use std::io::{BufRead, BufReader, Write};
use std::process::Stdio;

#[e2e(full, slots = 8, seconds = 120)]
fn the_web_ui_survives_master_failures() {
    require_programs(&["chromium"]);
    let client = Client::browser();
    let mut hosts = hosts(3, 0);
    hosts.push(Host::new("laptop", "agent"));
    let mut cluster = Cluster::of(hosts, 3);
    // The laptop has a browser, and no node.
    cluster.start_some(3);
    add_user(cluster.lab.node(0), "ann", "admin");
    add_user(cluster.lab.node(0), "joe", "view");
    let first = cluster.leader_among(&[0, 1, 2]);
    let ui_host = (first + 1) % 3;
    let url = format!("http://{}:8080", cluster.lab.address(ui_host));
    let mut command = client.command(cluster.lab.node(3), "cluster.py");
    command.arg(url).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut browser = command.spawn().expect("python runs");
    let mut input = browser.stdin.take().expect("its input");
    let (mut killed, everyone) = (Vec::new(), [0, 1, 2]);
    for line in BufReader::new(browser.stdout.take().expect("its output")).lines() {
        let line = line.expect("text");
        println!("the browser asks: {line}");
        match line.as_str() {
            "kill the leader" => killed = vec![cluster.leader_among(&everyone)],
            "kill all others" => {
                killed = everyone.into_iter().filter(|host| *host != ui_host).collect()
            }
            "unplug this node" => cluster.lab.cut(ui_host),
            "wait for a leader" => {
                let others: Vec<usize> =
                    everyone.into_iter().filter(|host| *host != ui_host).collect();
                cluster.leader_among(&others);
            }
            _ => {
                cluster.lab.start(killed.drain(..));
                cluster.leader_among(&everyone);
            }
        }
        killed.iter().for_each(|host| cluster.lab.kill(*host));
        // The script may have exited.
        let _ = writeln!(input, "done");
    }
    assert!(browser.wait().expect("the process exits").success(), "the browser script failed");
}

#[e2e(full, slots = 4, seconds = 40)]
fn the_web_ui_reports_inherited_and_missing_data() {
    let browser = Client::browser();
    let mut cluster = Cluster::form(1, 1);
    let master = cluster.lab.node(0);
    master.load(&BusyboxImage::new("app", &["sleep", "1000"]));
    let file = "services: {db: {image: app, stop_signal: KILL, volumes: ['data:/d']}}\nvolumes: {data: {}}";
    let file = project(master, &[("compose.yaml", file)]).join("compose.yaml");
    for line in ["up -d --wait", "down", "forget"] {
        master.succeeds(&Vec::from_iter(
            ["compose", "-f", text(&file)].into_iter().chain(line.split(' ')),
        ));
    }
    let mut app = volume_app("db", "rows", "exec sleep 1000");
    app["constraints"] = serde_json::json!([["hostname", "IS", "agent1"]]);
    cluster.write(&[0], "POST", "/v2/apps", &app.to_string());
    cluster.lab.node(0).running("db", 1);
    cluster.lab.power_off(1);
    let master = cluster.lab.node(0);
    eventually("the loss", || {
        (master.get("/v1/bramble/agents/agent1")["reachable"] == false).then_some(())
    });
    add_user(master, "ann", "admin");
    browser.run(master, "lost_node.py");
}

pub fn add_user(node: &Node, name: &str, role: &str) {
    let added = node
        .bramble_with_input(&["user", "create", name, role], format!("{name}-password").as_bytes());
    assert!(added.status.success(), "{added:?}");
}

/// Returns a cluster with one object of most kinds.
fn populated() -> Cluster {
    require_btrfs();
    let cluster = Cluster::form(1, 1);
    let master = cluster.lab.node(0);
    master.load(&BusyboxImage::new("app", &["sleep", "1000"]));
    for version in [1, 2] {
        let file = format!(
            "services: {{db: {{image: app, stop_signal: KILL, volumes: ['data:/d'], environment: {{V: {version}}}}}}}\nvolumes: {{data: {{}}}}"
        );
        let file = project(master, &[("compose.yaml", &file)]).join("compose.yaml");
        master.succeeds(&["compose", "-f", text(&file), "up", "-d", "--wait"]);
        let app = json!({"cmd": format!("exec sleep 100{version}"), "cpus": 0.1, "mem": 16,
            "labels": {"BRAMBLE_READY_AFTER": "4s"}});
        cluster.write(&[0], "PUT", "/v2/apps/web?force=true", &app.to_string());
    }
    let dump = json!({"command": "true", "schedule": "0 3 * * *", "environmentVariables": [{"name": "KEPT", "value": "1"}]});
    cluster.write(&[0], "PUT", "/v1/bramble/jobs/dump", &dump.to_string());
    cluster.write(
        &[0],
        "PUT",
        "/v1/bramble/jobs/clean",
        r#"{"command": "true", "parents": ["dump"]}"#,
    );
    cluster.write(&[0], "PUT", "/v1/bramble/secrets/key", r#"{"value": "1"}"#);
    master.succeeds(&["network", "create", "spare"]);
    master.deployed();
    add_user(master, "ann", "admin");
    cluster
}

/// Runs a script against the agent, which passes all requests on, or against the master if the agent is off.
pub fn run_in_browser(cluster: &Cluster, script: &str, arguments: &[&str]) {
    let mut command = Client::browser().command(cluster.lab.node(0), script);
    let is_up = cluster.lab.node(0).get("/v1/bramble/agents/agent1")["reachable"] == true;
    command.arg(format!("https://{}:8080", cluster.lab.address(is_up.into()))).args(arguments);
    println!("{}", succeed(command));
}

#[e2e(full, slots = 4, seconds = 120)]
fn each_operation_of_the_web_ui_shows_its_error() {
    run_in_browser(&populated(), "failures.py", &[]);
}

#[e2e(full, slots = 4, seconds = 120)]
fn the_web_ui_shows_stored_outcomes_and_their_users() {
    run_in_browser(&populated(), "outcomes.py", &[]);
}

#[e2e(full, slots = 4, seconds = 90)]
fn the_web_ui_recovers_a_lost_quorum_on_a_follower() {
    let browser = Client::browser();
    let mut cluster = Cluster::form(3, 0);
    add_user(cluster.lab.node(0), "ann", "admin");
    add_user(cluster.lab.node(0), "joe", "operate");
    let last = (cluster.leader_among(&[0, 1, 2]) + 1) % 3;
    let pin = ["hostname", "IS", &cluster.lab.node(last).name];
    let app = json!({"cmd": "exec sleep 1000", "cpus": 0.1, "mem": 16, "constraints": [pin]});
    cluster.write(&[0], "PUT", "/v2/apps/web", &app.to_string());
    let task = cluster.lab.node(last).running("web", 1)[0]["id"].clone();
    (0..3).filter(|at| *at != last).for_each(|at| cluster.lab.power_off(at));
    cluster.wait_for("the loss of the quorum", || {
        cluster.leader_seen_by(last).is_none().then_some(())
    });
    browser.run(cluster.lab.node(last), "recovery.py");
    assert_eq!(cluster.lab.node(last).running("web", 1)[0]["id"], task);
    cluster.write(&[last], "PUT", "/v1/bramble/secrets/key", r#"{"value": "1"}"#);

    let old = (last + 1) % 3;
    cluster.lab.power_on(old);
    cluster.wait_for("the rejection", || {
        cluster.try_get(old, "/v1/bramble/status")?["verdict"].as_str().map(drop)
    });
    let login = cluster.lab.node(old).api("GET", "/ui/login", None).body;
    assert!(
        login.contains("removed from the cluster") && !login.contains("/ui/recover"),
        "{login}"
    );
    let refuses = |node: &Node| {
        let page = node.api("GET", "/ui/recover", None).body;
        assert!(
            page.contains("cannot be recovered from here") && !page.contains("password"),
            "{page}"
        );
        let error = node.fails(&["recover", "--yes", "--data-dir", text(&node.data_dir())]);
        assert!(error.contains("stop this node"), "{error}");
    };
    refuses(cluster.lab.node(old));
    cluster.lab.power_off(last);
    cluster.lab.power_off(old);
    cluster.lab.power_on(old);
    cluster.wait_for("the API", || cluster.try_get(old, "/v1/bramble/status"));
    refuses(cluster.lab.node(old));
    // The third master has not heard of the recovery, and would have a majority with this one.
    let third = (last + 2) % 3;
    cluster.lab.power_on(third);
    cluster.wait_for("the API", || cluster.try_get(third, "/v1/bramble/status"));
    bramble_tests::throughout(std::time::Duration::from_secs(8), "no second leader", || {
        [old, third].iter().all(|host| cluster.leader_seen_by(*host).is_none())
    });
}
