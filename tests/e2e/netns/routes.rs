//! HTTP routes to a task on another node.

use crate::netns::cluster::Cluster;
use bramble_tests::{BusyboxImage, e2e, require_programs};
use serde_json::json;
use std::process::{Command, Stdio};
use std::time::Duration;

/// Returns a command that posts to `/cgi-bin/echo` through the first node.
fn post(cluster: &Cluster) -> Command {
    let mut curl = cluster.lab.node(0).inside("curl");
    curl.args(["-sS", "-m", "50", "-H", "Host: web.lan", "-d", "posted"]);
    curl.arg(format!("http://{}/cgi-bin/echo", cluster.lab.address(0)));
    curl
}

#[e2e(slots = 2)]
fn a_post_waits_for_a_proxied_task_that_starts_from_zero() {
    let cluster = Cluster::form(1, 1);
    // As on a Docker host, forwarded packets are dropped, so the agent proxies its host ports.
    let rules = "add table inet filter; add chain inet filter forward \
                 { type filter hook forward priority 0; policy drop; }";
    assert!(cluster.lab.node(1).inside("nft").arg(rules).status().expect("nft runs").success());
    let script = b"#!/bin/sh\necho\nbusybox head -c $CONTENT_LENGTH\n";
    cluster.lab.node(1).load(&BusyboxImage::new("web:1", &["sh"]).file("www/cgi-bin/echo", script));
    let app = json!({"id": "web", "cpus": 0.05, "mem": 16, "taskKillGracePeriodSeconds": 1,
        "cmd": "busybox chmod +x /www/cgi-bin/echo; sleep 2; exec httpd -f -p 80 -h /www",
        "constraints": [["hostname", "CLUSTER", "agent1"]],
        "networks": [{"mode": "container/bridge"}],
        "container": {"type": "DOCKER", "docker": {"image": "web:1"},
            "portMappings": [{"containerPort": 80, "hostPort": 0}]},
        "labels": {"HAPROXY_0_VHOST": "web.lan", "BRAMBLE_AUTOSCALE_MAX": "1",
            "BRAMBLE_AUTOSCALE_IDLE": "5s"}});
    cluster.write(&[0], "POST", "/v2/apps", &app.to_string());
    cluster.wait_for("the app to scale to zero", || {
        let app = &cluster.try_get(0, "/v2/apps/web")?["app"];
        (app["instances"] == 0 && app["tasks"].as_array()?.is_empty()).then_some(())
    });
    let output = post(&cluster).output().expect("curl runs");
    assert_eq!(String::from_utf8_lossy(&output.stdout), "posted", "{output:?}");
}

/// A GET reports whether a POST has arrived. The POST is answered after a GET with `release`.
const SERVER: &str = r#"
import http.server, sys, threading
received, released = threading.Event(), threading.Event()
class Web(http.server.BaseHTTPRequestHandler):
    def respond(self, body):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(body)
    def do_GET(self):
        if "release" in self.path:
            released.set()
        self.respond(b"received" if received.is_set() else b"ready")
    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        received.set()
        released.wait()
        self.respond(body)
http.server.ThreadingHTTPServer(("", int(sys.argv[1])), Web).serve_forever()
"#;

#[e2e(slots = 2)]
fn a_post_outlasts_a_short_silence_of_its_node() {
    require_programs(&["python3"]);
    let cluster = Cluster::form(1, 1);
    // The task must not be replaced during the silence.
    let output = cluster.lab.node(0).bramble(&["settings", "dropout-tolerance=60s"]);
    assert!(output.status.success(), "{output:?}");
    let app = json!({"id": "web", "cpus": 0.05, "mem": 32, "portDefinitions": [{"port": 0}],
        "cmd": format!("exec python3 -c '{SERVER}' $PORT0"),
        "constraints": [["hostname", "CLUSTER", "agent1"]],
        "labels": {"HAPROXY_0_VHOST": "web.lan"}});
    cluster.write(&[0], "POST", "/v2/apps", &app.to_string());
    let get_until = |query: &str, expected: &str| {
        cluster.wait_for(&format!("the response {expected:?}"), || {
            let output = post(&cluster).args(["-G", "-d", query]).output().ok()?;
            (output.stdout == expected.as_bytes()).then_some(())
        });
    };
    get_until("state", "ready");
    let client = post(&cluster).stdout(Stdio::piped()).spawn().expect("curl runs");
    get_until("state", "received");
    cluster.lab.drop_outgoing(1, true);
    // The duration of the fault, long enough for the gateway to notice it.
    std::thread::sleep(Duration::from_secs(3));
    cluster.lab.drop_outgoing(1, false);
    get_until("release", "received");
    let output = client.wait_with_output().expect("curl exits");
    assert_eq!(String::from_utf8_lossy(&output.stdout), "posted", "{output:?}");
}
