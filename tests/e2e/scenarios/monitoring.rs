//! Monitoring commands and webhook alerts.

use bramble_tests::{Node, Server, e2e, eventually, require_programs, succeed};
use serde_json::Value;
use std::path::PathBuf;
use std::process::Command;

/// A webhook receiver that appends each request body to a file as one line.
const RECEIVER: &str = "
import http.server, sys
class Receiver(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers['Content-Length']))
        open(sys.argv[1], 'ab').write(body + b'\\n')
        self.send_response(301 if self.path == '/moved' else 200)
        self.send_header('Location', '/')
        self.end_headers()
    def do_GET(self):
        open(sys.argv[1], 'a').write(f'GET {self.path}\\n')
        self.send_response(200)
        self.end_headers()
http.server.HTTPServer(('127.0.0.1', 9099), Receiver).serve_forever()
";

fn start_receiver(node: &Node) -> (Server, PathBuf) {
    let received = node.root().join("received");
    let mut receiver = Server::command(node, "python3");
    receiver.args(["-c", RECEIVER]).arg(&received);
    (
        Server::start(node, receiver, &node.root().join("receiver.log"), "http://127.0.0.1:9099/"),
        received,
    )
}

#[e2e]
fn notifications_have_formats_recoveries_heartbeats_and_an_alert_of_their_own() {
    require_programs(&["python3"]);
    let mut node = Node::builder().prepare();
    node.set_timer("webhook-delay", std::time::Duration::from_secs(1));
    node.up();
    let (_receiver, received) = start_receiver(&node);
    let receive = |text: &str| {
        eventually(text, || std::fs::read_to_string(&received).ok()?.contains(text).then_some(()))
    };
    assert!(node.fails(&["notification", "test"]).contains("settings webhook="));
    node.succeeds(&[
        "settings",
        "webhook=http://127.0.0.1:9099/moved",
        "heartbeat-url=http://127.0.0.1:9099/ping",
    ]);
    receive("GET /ping");
    assert!(node.fails(&["notification", "test"]).contains("301"));
    node.doctor_reports("the last request to the webhook failed");
    node.succeeds(&["settings", "webhook=http://127.0.0.1:9099/?chat_id=-7"]);
    for (format, expected) in [
        ("gotify", r#""message":"cluster: this is a test"#),
        ("slack", r#"{"text":"cluster: this is a test notification (no action is needed)"}"#),
        ("discord", r#""allowed_mentions":{"parse":[]}"#),
        ("telegram", r#""chat_id":"-7""#),
        ("alertmanager", r#""alertname":"test""#),
        ("ntfy", "\ncluster: this is a test"),
    ] {
        node.succeeds(&["settings", &format!("webhook-format={format}")]);
        node.succeeds(&["notification", "test"]);
        receive(expected);
    }
    assert!(!node.succeeds(&["status"]).contains("webhook"));
    node.api("PUT", "/v1/bramble/jobs/broken", Some(r#"{"command": "exit 1", "retries": 0}"#))
        .expect(200);
    node.api("POST", "/v1/bramble/jobs/broken/runs", None).expect(201);
    receive("\nbroken: the last run");
    node.api("DELETE", "/v1/bramble/jobs/broken", None).expect(204);
    receive("\nResolved: broken: the last run");
    assert!(
        node.succeeds(&["events", "broken", "--since", "1h"])
            .contains("is clear of the alert job-failed")
    );
    node.stop(nix::sys::signal::Signal::SIGKILL);
    node.up();
    receive("restarted after an unexpected exit");
}

#[e2e]
fn a_webhook_is_set_for_the_cluster_without_a_restart() {
    require_programs(&["python3"]);
    let mut node = Node::start();
    let (_receiver, received) = start_receiver(&node);
    let is_delivered = |node: &Node, job: &str| {
        let path = format!("/v1/bramble/jobs/{job}");
        node.api("PUT", &path, Some(r#"{"command": "exit 1", "retries": 0}"#)).expect(200);
        node.api("POST", &format!("{path}/runs"), None).expect(201);
        eventually(job, || std::fs::read_to_string(&received).ok()?.contains(job).then_some(()));
    };
    let refusal = node.fails(&["settings", "webhook=http://a.test/KEY", "voter-grace=soon"]);
    assert!(
        refusal.contains("voter-grace") && !node.succeeds(&["secret", "ls"]).contains("webhook"),
        "{refusal}"
    );
    let shown = node.succeeds(&["settings", "webhook=http://127.0.0.1:9099/KEY"]);
    is_delivered(&node, "first-job");
    assert!(shown.contains("(hidden)") && !(shown + &node.log()).contains("/KEY"));
    assert!(node.succeeds(&["secret", "ls"]).contains("bramble-settings/webhook"));

    assert!(node.fails(&["secret", "rm", "bramble-settings/webhook"]).contains("webhook=default"));

    // The node's own value takes precedence.
    node.succeeds(&["settings", "webhook=http://127.0.0.1:1/"]);
    node.stop(nix::sys::signal::Signal::SIGTERM);
    node.set_env("BRAMBLE_WEBHOOK", "http://127.0.0.1:9099/");
    node.up();
    is_delivered(&node, "second-job");
    let removed = node.bramble(&["settings", "webhook=default"]);
    assert!(String::from_utf8_lossy(&removed.stderr).contains("sets webhook"), "{removed:?}");
    assert!(!node.succeeds(&["secret", "ls"]).contains("webhook"));
}

#[e2e]
fn alerts_are_delivered_to_the_webhook() {
    require_programs(&["python3"]);
    let node = Node::builder().arg("--webhook").arg("http://127.0.0.1:9099/hook/KEY");
    // Plain HTTP must also work on a host without a trust store.
    let node = node.env("SSL_CERT_DIR", "/nonexistent".as_ref());
    let mut node = node.env("SSL_CERT_FILE", "/dev/null".as_ref()).prepare();
    node.set_timer("webhook-delay", std::time::Duration::from_secs(1));
    node.up();
    let (receiver, received) = start_receiver(&node);
    let big = r#"{"id": "/big", "cmd": "true", "cpus": 9999, "mem": 16}"#;
    node.api("POST", "/v2/apps", Some(big)).expect(201);
    // The host may have problems of its own, such as a full disk.
    let payload: Value = eventually("an alert about the app", || {
        let text = std::fs::read_to_string(&received).ok()?;
        let all = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let concerns_app =
            |problem: &Value| problem["kind"] == "app-waits" && problem["subject"] == "/big";
        let mut all = all.filter(|payload| {
            payload["problems"].as_array().is_some_and(|all| all.iter().any(concerns_app))
        });
        all.next()
    });
    assert!(
        payload["text"].as_str().is_some_and(|text| text.contains("bramble why big")),
        "{payload}"
    );
    let job = r#"{"command": "exit 1", "retries": 0}"#;
    node.api("PUT", "/v1/bramble/jobs/broken", Some(job)).expect(200);
    node.api("POST", "/v1/bramble/jobs/broken/runs", None).expect(201);
    eventually("an alert about the job", || {
        let text = std::fs::read_to_string(&received).ok()?;
        text.contains("broken: the last run of this job failed").then_some(())
    });
    // The URL may contain a key, so it must not be logged.
    drop(receiver);
    node.api("PUT", "/v1/bramble/jobs/unheard", Some(job)).expect(200);
    node.api("POST", "/v1/bramble/jobs/unheard/runs", None).expect(201);
    eventually("a failed delivery", || node.log().contains("to the webhook").then_some(()));
    assert!(!node.log().contains("hook/KEY"), "{}", node.log());
    let settings =
        succeed(node.command(&["up", "--print-config", "--webhook", "http://x/hidden-part"]));
    assert!(settings.contains("webhook") && !settings.contains("hidden-part"), "{settings}");
    let status = succeed(node.command(&["status"]));
    assert!(status.contains("/big: waiting for a node that can run it"), "{status}");
}

#[e2e]
fn commands_show_events_and_resource_usage() {
    require_programs(&["bash", "tar"]);
    let node = Node::start();
    let log = node.root().join("events");
    let mut events = node.command(&["events", "busy"]);
    events.stdout(std::fs::File::create(&log).expect("a file"));
    let mut events = events.spawn().expect("it starts");
    eventually("the stream", || {
        node.api("POST", "/v2/apps", Some(r#"{"id": "/busy", "cmd": "true", "instances": 0}"#))
            .expect(201);
        node.api("DELETE", "/v2/apps/busy", None).expect(200);
        node.deployed();
        (std::fs::metadata(&log).ok()?.len() > 0).then_some(())
    });
    let app = r#"{"id": "/busy", "cmd": "while :; do :; done", "cpus": 0.1, "mem": 16,
        "env": {"PASSWORD": "hidden-word"}}"#;
    node.api("POST", "/v2/apps", Some(app)).expect(201);
    node.running("/busy", 1);
    eventually("the event", || {
        std::fs::read_to_string(&log).ok()?.contains("TASK_RUNNING").then_some(())
    });
    events.kill().and_then(|()| events.wait()).expect("the process exits");
    let top: Value =
        serde_json::from_str(&succeed(node.command(&["top", "--json"]))).expect("JSON");
    let app = &top["apps"][0];
    assert_eq!((&app["app"], &app["tasks"]), (&"/busy".into(), &1.into()), "{top}");
    assert!(app["cpus"].as_f64().is_some_and(|cpus| cpus > 0.01), "{top}");

    let bundle = node.root().join("bundle.tar.gz");
    let mut browser = node.inside("curl");
    browser.arg("--unix-socket").arg(node.socket());
    browser.args(["-sSf", "http://localhost/ui/support-bundle", "-o"]);
    for mut download in [node.command(&["support-bundle"]), browser] {
        download.arg(&bundle);
        succeed(download);
        let mut unpack = Command::new("tar");
        unpack.arg("-xzOf").arg(&bundle);
        let content = succeed(unpack);
        assert!(
            content.contains("/busy was deployed") && !content.contains("hidden-word"),
            "{content}"
        );
    }
}

#[e2e]
fn a_node_shows_its_version_and_the_usage_of_its_disk() {
    let node = Node::start();
    let version = env!("CARGO_PKG_VERSION");
    let id = node.get("/v1/bramble/agents")[0]["id"].clone();
    let page = eventually("a measured disk", || {
        let page =
            node.api("GET", &format!("/ui/machines/{}", id.as_str()?), None).expect(200).body;
        let gauge = page.split_once("<small>Disk</small>")?.1;
        let width = gauge.split_once(r#"class="used" width=""#)?.1;
        (!width.starts_with("0%")).then(|| page.clone())
    });
    assert!(page.contains(&format!("<dd>{version}</dd>")), "{page}");
    assert!(node.succeeds(&["node", "ls"]).contains(version));
    assert!(node.succeeds(&["inspect", &node.name]).contains(version));
}

#[e2e]
fn a_webhook_in_the_configuration_keeps_its_format() {
    require_programs(&["python3"]);
    let node = Node::builder().arg("--webhook=http://127.0.0.1:9099/old").start();
    let (_receiver, received) = start_receiver(&node);
    node.succeeds(&["settings", "webhook=http://127.0.0.1:9099/new", "webhook-format=ntfy"]);
    node.succeeds(&["notification", "test"]);
    assert!(std::fs::read_to_string(received).unwrap().contains(r#""problems":"#));
}
