//! Runs the steps of one fault against a new cluster of a master and an agent.

use crate::netns::cluster::{Cluster, hosts};
use crate::netns::web_ui::{add_user, run_in_browser};
use crate::scenarios::registry::{push, speaker};
use crate::scenarios::volumes::sh;
use bramble_tests::{
    BusyboxImage, Node, Protection, RunningRegistry, Server, bramble, eventually, require_registry,
    succeed,
};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::process::Command;

/// Scripts run on the master's host, in the directory that has its `data`, `run` and `sys`.
#[derive(Clone, Copy, Debug)]
pub enum Step {
    Sh(&'static str),
    /// Repeats a script until it succeeds.
    Until(&'static str),
    /// Runs a script while the master's process is stopped.
    Stopped(&'static str),
    /// Creates or replaces an app: its ID, and the JSON fields that differ from a small, idle app.
    App(&'static str, &'static str),
    /// Starts an HTTP server on port 9099 with this status for every request, or stops it.
    Serve(Option<u16>),
    /// Starts a new registry whose only image, `localhost:5000/app`, prints this word and has the volume `/data`.
    Registry(&'static str),
    Call(fn(&mut Cluster)),
    /// Waits until `doctor` reports an alert with this text. The alert must be over after the last step.
    Alert(&'static str),
    /// The alert's remedy has this text, which the following steps carry out.
    Advice(&'static str),
    /// The alert's remedy has this command, which is run.
    Remedy(&'static str),
}

/// The means with which the user carries out a [`Step::Remedy`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Tool {
    Shell,
    Browser,
}

const SERVER: &str = "
import http.server, sys
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.rfile.read(int(self.headers['Content-Length'] or 0))
        self.send_response(200 if self.path == '/ready' else int(sys.argv[1]))
        self.send_header('Location', '/ready')
        self.end_headers()
    do_POST = do_GET
http.server.HTTPServer(('', 9099), Handler).serve_forever()
";

fn shell(node: &Node, script: &str) -> Command {
    let mut shell = node.inside("sh");
    shell.arg("-ec").arg(format!(
        "cd {:?}; bramble() {{ {:?} \"$@\"; }}; {script}",
        node.root(),
        bramble()
    ));
    shell.env("BRAMBLE_RUN_DIR", node.run_dir()).env("BRAMBLE_DATA_DIR", node.data_dir());
    shell
}

/// Returns the remedies of the alerts with this text, unless `doctor` gets no response from a leader.
fn remedies(node: &Node, text: &str) -> Option<Vec<String>> {
    let all: Vec<Value> =
        serde_json::from_slice(&node.bramble(&["--json", "doctor"]).stdout).ok()?;
    let matching = all.iter().filter(|alert| alert.to_string().contains(text));
    let found = Vec::from_iter(matching.map(|alert| alert["advice"].as_str().unwrap().to_string()));
    let is_incomplete = all
        .iter()
        .any(|alert| alert["kind"] == "no-quorum" || alert["kind"] == "node-disconnected");
    (!found.is_empty() || !is_incomplete).then_some(found)
}

pub fn restart(cluster: &mut Cluster, change: impl FnOnce(&mut Node)) {
    cluster.lab.node_mut(0).stop(Signal::SIGTERM);
    change(cluster.lab.node_mut(0));
    cluster.lab.start([0]);
    eventually("a response", || cluster.lab.node(0).try_api("GET", "/v1/bramble/status", None));
}

pub fn run(steps: &[Step], tool: Tool) {
    let mut cluster = Cluster::of(hosts(1, 1), 1);
    let master = cluster.lab.node_mut(0);
    sh(
        master.root(),
        "mkdir -p sys/class/thermal/zone0 sys/devices/platform/soc/soc:firmware sys/block/mmcblk0/device",
    );
    // The data directory is on a disk of its own.
    std::os::unix::fs::symlink(master.data_dir(), master.root().join("data")).unwrap();
    master.set_env("BRAMBLE_SYSFS", &master.root().join("sys").display().to_string());
    cluster.start_all();
    let (mut alert, mut remedy, mut server) = (None, String::new(), None);
    let mut registry = None;
    if tool == Tool::Browser {
        add_user(cluster.lab.node(0), "ann", "admin");
    }
    for step in steps {
        println!("{step:?}");
        let node = cluster.lab.node(0);
        if let Step::Advice(text) | Step::Remedy(text) = step {
            assert!(remedy.contains(text), "{remedy}");
        }
        match *step {
            Step::Remedy(command) if tool == Tool::Browser => {
                run_in_browser(&cluster, "remedy.py", &[command])
            }
            Step::Remedy(command) if command.contains("node rm") => {
                print!("{}", succeed(shell(node, &format!("{command} --yes"))))
            }
            Step::Sh(script) | Step::Remedy(script) => print!("{}", succeed(shell(node, script))),
            Step::Until(script) => eventually(script, || {
                shell(node, script).output().ok()?.status.success().then_some(())
            }),
            Step::Stopped(script) => {
                restart(&mut cluster, |node| drop(succeed(shell(node, script))))
            }
            Step::App(id, fields) => {
                let mut app = json!({"cmd": "exec sleep 1000", "cpus": 0.1, "mem": 16, "constraints": [["hostname", "IS", "master1"]]});
                app.as_object_mut()
                    .unwrap()
                    .append(&mut serde_json::from_str(&format!("{{{fields}}}")).unwrap());
                cluster.write(
                    &[0],
                    "PUT",
                    &format!("/v2/apps/{id}?force=true&partialUpdate=false"),
                    &app.to_string(),
                );
            }
            Step::Serve(status) => {
                drop(server.take());
                server = status.map(|status| {
                    let mut python = Server::command(node, "python3");
                    python.args(["-c", SERVER, &status.to_string()]);
                    Server::start(
                        node,
                        python,
                        &node.root().join("server.log"),
                        "http://127.0.0.1:9099/ready",
                    )
                });
            }
            Step::Registry(word) => {
                require_registry();
                drop(registry.take());
                succeed(shell(node, "rm -rf registry-*"));
                registry =
                    Some(RunningRegistry::start(node, "localhost:5000", &Protection::default()));
                let image = BusyboxImage { volumes: vec!["/data".into()], ..speaker(word) };
                push(node, &image, "localhost:5000/app", &[]);
            }
            Step::Call(function) => function(&mut cluster),
            Step::Alert(text) => {
                (alert, remedy) = (Some(text), eventually(text, || remedies(node, text)?.pop()))
            }
            Step::Advice(_) => {}
        }
    }
    if let Some(text) = alert {
        eventually("the end of the alert", || {
            remedies(cluster.lab.node(0), text)?.is_empty().then_some(())
        });
    }
}
