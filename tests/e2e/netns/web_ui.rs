//! A browser on another host uses the web UI while masters fail and return.

use crate::netns::cluster::{Cluster, hosts};
use crate::scenarios::compose_files::project;
use crate::scenarios::full_backup::text;
use bramble_tests::lab::Host;
use bramble_tests::{BusyboxImage, Client, e2e, eventually, require_programs, volume_app};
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
    for (name, role) in [("ann", "admin"), ("joe", "view")] {
        let password = format!("{name}-password");
        let node = cluster.lab.node(0);
        let added = node.bramble_with_input(&["user", "create", name, role], password.as_bytes());
        assert!(added.status.success(), "{added:?}");
    }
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
    let added = master.bramble_with_input(&["user", "create", "ann", "admin"], b"ann-password");
    assert!(added.status.success(), "{added:?}");
    browser.run(master, "lost_node.py");
}
