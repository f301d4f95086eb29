//! A browser on another host uses the web UI while masters fail and return.

use crate::netns::cluster::{Cluster, hosts};
use bramble_tests::lab::Host;
use bramble_tests::{Client, e2e, require_programs};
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
