//! Every node serves the API: requests go through an agent, with and without a reachable master.

use crate::scenarios::joining::connect;
use bramble_tests::{BusyboxImage, Node, e2e, eventually};
use nix::sys::signal::Signal;
use std::io::{BufRead, BufReader};
use std::process::{Command, Output, Stdio};
use std::sync::mpsc::{Receiver, channel};

const APP: &str = r#"{"id":"there","cmd":"echo begun; sleep 100000",
    "cpus":0.1,"mem":16,"constraints":[["hostname","CLUSTER","far"]]}"#;

const HERE: &str = r#"{"id":"here","cmd":"sleep 100000","cpus":0.1,"mem":16}"#;

/// A master on one host and an agent on another.
struct MasterAndAgent {
    master: Node,
    agent_node: Node,
}

impl MasterAndAgent {
    fn start() -> MasterAndAgent {
        let mut master = Node::builder().prepare();
        let mut agent_node = Node::builder().name("far").role("agent").prepare();
        connect(&master, &agent_node);
        master.up();
        let token = master.succeeds(&["token", "--role", "agent"]);
        agent_node.spawn_with(&["--join", "10.99.0.1:7443", "--token", token.trim()]);
        master.until_connected("far", true);
        eventually("the agent's API", || agent_node.try_api("GET", "/ping", None));
        MasterAndAgent { master, agent_node }
    }

    /// Builds a CLI command that runs on the agent's host.
    fn command(&self, arguments: &[&str]) -> Command {
        self.agent_node.command(arguments)
    }

    fn succeeds(&self, arguments: &[&str]) -> Output {
        let output = self.command(arguments).output().expect("the command runs");
        assert!(output.status.success(), "{arguments:?}: {output:?}");
        output
    }
}

/// The lines that a command prints, as soon as it prints them.
fn lines(command: &mut Command) -> (std::process::Child, Receiver<String>) {
    let mut child = command.stdout(Stdio::piped()).spawn().expect("it starts");
    let output = BufReader::new(child.stdout.take().expect("its output"));
    let (sender, receiver) = channel();
    std::thread::spawn(move || {
        for line in output.lines().map_while(Result::ok) {
            if sender.send(line).is_err() {
                return;
            }
        }
    });
    (child, receiver)
}

fn wait_for_line(lines: &Receiver<String>, expected: &str) {
    loop {
        let line = lines.recv_timeout(bramble_tests::EVENTUALLY_TIMEOUT);
        if line.unwrap_or_else(|_| panic!("{expected} was not printed")).contains(expected) {
            return;
        }
    }
}

#[e2e]
fn an_agent_proxies_the_cluster_api() {
    let cluster = MasterAndAgent::start();
    let remote = &cluster.agent_node;
    assert_eq!(remote.api("GET", "/ping", None).expect(200).body, "pong");
    let mut curl = remote.inside("curl");
    curl.args(["-sN", "-H", "Accept: text/event-stream", "http://localhost:8080/v2/events"]);
    curl.args(["--oauth2-bearer", &remote.api_token().expect("a login")]);
    let (mut event_stream, events) = lines(&mut curl);
    wait_for_line(&events, "event_stream_attached");

    let created = remote.api("POST", "/v2/apps", Some(&APP.replace('\n', " "))).expect(201);
    assert_eq!(created.header("location"), Some("http://localhost:8080/v2/apps/there"));
    assert_eq!(created.header("x-marathon-via"), Some("1.1 far:8080"));
    let leader = created.header("x-marathon-leader").expect("a leader");
    assert_eq!(leader, "http://10.99.0.1:8080");
    assert_eq!(remote.running("there", 1)[0]["host"], "10.99.0.2");
    wait_for_line(&events, "deployment_success");
    event_stream.kill().expect("it runs");
    event_stream.wait().expect("the process exits");
    // The node serves requests about itself locally.
    let config = remote.get("/config");
    assert_eq!(config["name"]["value"], "far");

    let (mut follow, log) = lines(&mut cluster.command(&["logs", "-f", "there"]));
    wait_for_line(&log, "begun");
    follow.kill().expect("it runs");
    follow.wait().expect("the process exits");
    let output = cluster.succeeds(&["exec", "there", "--", "echo", "hello"]);
    assert_eq!(String::from_utf8_lossy(&output.stdout), "hello\n");
    let failed = cluster.command(&["exec", "there", "--", "sh", "-c", "exit 7"]).output();
    assert_eq!(failed.expect("the command runs").status.code(), Some(7));

    let image = BusyboxImage::new("relayed:1", &["sleep", "1000"]).save(remote.root());
    cluster.succeeds(&["load", &image.display().to_string()]);
    let images = cluster.succeeds(&["images"]);
    assert!(String::from_utf8_lossy(&images.stdout).contains("relayed:1"));
    assert!(cluster.succeeds(&["token"]).stdout.starts_with(b"BRAMBLE-1-"));
    remote.api("DELETE", "/v2/apps/there", None).expect(200);
    eventually("no task", || remote.tasks("there").is_empty().then_some(()));
}

#[e2e(seconds = 30)]
fn a_disconnected_agent_reports_its_local_tasks() {
    let mut cluster = MasterAndAgent::start();
    let app = APP.replace('\n', " ");
    cluster.agent_node.api("POST", "/v2/apps", Some(&app)).expect(201);
    let before = cluster.agent_node.running("there", 1).remove(0);

    cluster.master.stop(Signal::SIGKILL);
    let response = cluster.agent_node.api("GET", "/v2/tasks", None).expect(200);
    assert_eq!(response.header("x-bramble-stale"), Some("true"));
    assert!(response.header("warning").is_some_and(|w| w.starts_with("110 - ")), "{response:?}");
    let tasks = response.json()["tasks"].as_array().cloned().expect("a list");
    assert_eq!(tasks.len(), 1);
    for key in ["id", "appId", "host", "slaveId", "state", "version", "ports"] {
        assert_eq!(tasks[0][key], before[key], "{key}");
    }
    assert_eq!(cluster.agent_node.tasks("there").len(), 1);
    assert_eq!(cluster.agent_node.api("GET", "/ping", None).expect(200).body, "pong");
    for (method, path, body) in [
        ("GET", "/v2/apps", None),
        ("POST", "/v2/apps", Some(app.as_str())),
        ("GET", "/v2/apps/other/tasks", None),
    ] {
        let rejected = cluster.agent_node.api(method, path, body).expect(503);
        let message = rejected.json()["message"].as_str().unwrap_or_default().to_string();
        assert_eq!(message, "the only master known to this node is unreachable", "{method} {path}");
        assert_eq!(rejected.header("retry-after"), Some("1"));
    }

    let output = cluster.succeeds(&["ps"]);
    let id = before["id"].as_str().expect("an id");
    assert!(String::from_utf8_lossy(&output.stdout).contains(id), "{output:?}");
    let warned = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(warned.contains("showing only this node's tasks; this may be out of date"), "{warned}");
    for args in [&["logs", "there"][..], &["exec", "there", "--", "true"]] {
        let output = cluster.command(args).output().expect("the command runs");
        assert!(output.status.success(), "{args:?}: {output:?}");
    }
    for args in [&["status"][..], &["app", "ls"]] {
        let output = cluster.command(args).output().expect("the command runs");
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(
            !output.status.success() && stderr.contains("is unreachable"),
            "{args:?}: {stderr}"
        );
        assert!(
            stderr.contains("`bramble ps` shows this node's local tasks"),
            "{args:?}: {stderr}"
        );
    }

    let refused = cluster.command(&["run", "-d", "app"]).output().expect("the command runs");
    let stderr = String::from_utf8_lossy(&refused.stderr);
    assert!(refused.status.code() == Some(1) && stderr.contains("`bramble doctor`"), "{refused:?}");

    cluster.master.up();
    eventually("a non-stale response", || {
        let response = cluster.agent_node.api("GET", "/v2/tasks", None);
        let fresh = response.status == 200 && response.header("x-bramble-stale").is_none();
        (fresh && response.json()["tasks"][0]["id"] == before["id"]).then_some(())
    });
    cluster.agent_node.api("DELETE", "/v2/apps/there", None).expect(200);
    eventually("no task", || cluster.agent_node.tasks("there").is_empty().then_some(()));
}

#[e2e]
fn a_follower_proxies_every_request_to_the_leader() {
    let mut first = Node::builder().prepare();
    first.up();
    let token = String::from_utf8(first.bramble(&["token"]).stdout).expect("text");
    // Of two masters, the second one does not vote: only the first one can lead.
    let builder = Node::builder().arg("--token").arg(token.trim());
    let mut second = builder.arg("--join").arg("10.99.0.1:7443").prepare();
    connect(&first, &second);
    second.up();
    let created = second.api("POST", "/v2/apps", Some(HERE)).expect(201);
    let via = format!("1.1 {}:8080", second.name);
    assert_eq!(created.header("x-marathon-via"), Some(via.as_str()));
    assert_eq!(created.header("x-marathon-leader"), Some("http://10.99.0.1:8080"));
    // After one node has acknowledged a change, every node shows it at once.
    assert_eq!(first.get("/v2/apps/here")["app"]["id"], "/here");
    assert_eq!(second.get("/v2/apps/here")["app"]["id"], "/here");
    second.running("here", 1);
    let output = second.bramble(&["exec", "here", "--", "echo", "hello"]);
    assert_eq!(String::from_utf8_lossy(&output.stdout), "hello\n", "{output:?}");
    eventually("the second master's own copy", || {
        let response = second.api("GET", "/v1/bramble/agents", None).expect(200).json();
        let agents = response.as_array().cloned().unwrap_or_default();
        (agents.iter().filter(|agent| agent["connected"] == true).count() == 2).then_some(())
    });

    first.stop(Signal::SIGKILL);
    let list = second.api("GET", "/v2/apps", None).expect(200);
    assert_eq!(list.header("x-bramble-stale"), Some("true"), "{list:?}");
    assert_eq!(list.json()["apps"][0]["id"], "/here");
    let rejected = eventually("a refusal", || {
        let response = second.api("DELETE", "/v2/apps/here", None);
        (response.status == 503).then_some(response)
    });
    let message = rejected.json()["message"].as_str().unwrap_or_default().to_string();
    assert_eq!(message, "no leader: 1 of 2 masters is reachable");
    let compose = second.root().join("compose.yaml");
    std::fs::write(&compose, "name: shop\nservices: {web: {image: web, ports: ['8000:80']}}")
        .unwrap();
    let deployed = second.bramble(&["deploy", compose.to_str().unwrap()]);
    let error = String::from_utf8_lossy(&deployed.stderr);
    assert!(error.contains(&message) && !error.contains("unreachable"), "{error}");
    let nodes = second.bramble(&["node", "ls"]);
    assert!(String::from_utf8_lossy(&nodes.stderr).contains("warning: no leader"), "{nodes:?}");
    let table = String::from_utf8_lossy(&nodes.stdout);
    assert!(table.contains("unknown") && !table.contains("disconnected"), "{table}");
    first.up();
    eventually("a leader again", || {
        let response = second.api("GET", "/v2/apps", None);
        (response.status == 200 && response.header("x-bramble-stale").is_none()).then_some(())
    });
    second.api("DELETE", "/v2/apps/here", None).expect(200);
    eventually("no task", || second.tasks("here").is_empty().then_some(()));
}
