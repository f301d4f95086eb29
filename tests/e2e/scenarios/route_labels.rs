//! Wildcard hosts, trusted proxies, drain times, and the validation of route labels.

use crate::scenarios::routes::{app, curl_output};
use bramble_tests::{BusyboxImage, Node, e2e, eventually, require_programs, throughout};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::process::Stdio;
use std::time::Duration;

#[e2e]
fn labels_that_would_have_no_effect_are_rejected() {
    let node = Node::start();
    let create = |id: &str, labels: &Value| {
        let app = json!({"id": id, "cmd": "true", "instances": 0, "labels": labels,
            "portDefinitions": [{"port": 10020}]});
        node.api("POST", "/v2/apps", Some(&app.to_string()))
    };
    for (label, value, hint) in [
        ("HAPROXY_0_VHOST", "a.test,p.test:8443", "'p.test:8443' must not have a port"),
        ("HAPROXY_0_VHOST", "a.*.test", "not a valid wildcard"),
        ("HAPROXY_0_VHOST", "*", "not a valid wildcard"),
        ("HAPROXY_0_PORT", "10033", "Set portDefinitions[0].port to 10033"),
        ("BRAMBLE_HTTP_TIMEOUT", "60", "from 1s to 7d"),
        ("BRAMBLE_DRAIN_TIMEOUT", "61m", "from 1s to 1h"),
    ] {
        let error = create("/bad", &json!({label: value})).expect(422).json().to_string();
        assert!(error.contains(label) && error.contains(hint), "{error}");
    }
    let labels = json!({"HAPROXY_0_VHOST": "*.w.test, [::1]", "HAPROXY_0_PORT": "10020",
        "BRAMBLE_HTTP_TIMEOUT": "10m", "BRAMBLE_DRAIN_TIMEOUT": "1h"});
    create("/good", &labels).expect(201);
    // A real marathon-lb reads this label.
    let labels = json!({"labels": {"HAPROXY_GROUP": "external", "HAPROXY_0_PORT": "10033"}});
    node.api("PUT", "/v2/apps/good?force=true", Some(&labels.to_string())).expect(200);
}

#[e2e]
fn a_wildcard_host_is_routed_and_has_a_certificate() {
    require_programs(&["python3"]);
    let node = Node::start();
    // The first host in order is the fallback certificate, which must not be the wildcard's.
    for (id, hosts) in [("/any", "*.a.test,*.w.test"), ("/exact", "shop.w.test")] {
        let app = app(id, 1, &json!({"HAPROXY_0_VHOST": hosts}));
        node.api("POST", "/v2/apps", Some(&app.to_string())).expect(201);
    }
    let ca = node.root().join("ca.pem").display().to_string();
    for (host, expected) in [("shop.w.test", "exact GET /"), ("x.w.test", "any GET /")] {
        eventually(&format!("a response from {host}"), || {
            std::fs::write(&ca, node.bramble(&["ca"]).stdout).expect("the file is written");
            let (to, url) = (format!("{host}:443:127.0.0.1"), format!("https://{host}/"));
            let response = curl_output(&node, &["--cacert", &ca, "--resolve", &to, &url]);
            response.contains(expected).then_some(())
        });
    }
}

#[e2e]
fn forwarded_headers_count_once_their_sender_is_trusted() {
    require_programs(&["python3"]);
    let node = Node::start();
    let labels = json!({"HAPROXY_0_VHOST": "safe.lan", "HAPROXY_0_REDIRECT_TO_HTTPS": "true"});
    node.api("POST", "/v2/apps", Some(&app("/safe", 1, &labels).to_string())).expect(201);
    let wait_for = |expected: &str| {
        let headers = ["Host: safe.lan", "X-Forwarded-For: 192.0.2.1", "X-Forwarded-Proto: https"];
        let mut arguments = headers.map(|header| ["-H", header]).concat();
        arguments.push("http://127.0.0.1/");
        eventually(expected, || curl_output(&node, &arguments).contains(expected).then_some(()));
    };
    wait_for("301 Moved Permanently");
    let output = node.bramble(&["settings", "trusted-proxies=127.0.0.0/8"]);
    assert!(output.status.success(), "{output:?}");
    wait_for("x-forwarded-for: 192.0.2.1, 127.0.0.1\n");
}

/// Downloads a file, but pauses after the headers until it reads a line. Prints the size.
const DOWNLOAD: &str = r#"
import http.client
connection = http.client.HTTPConnection("127.0.0.1", 80, timeout=60)
connection.request("GET", "/big", headers={"Host": "files.lan"})
response = connection.getresponse()
print(response.status, flush=True)
input()
print(len(response.read()))
"#;
/// Larger than all socket buffers between the task and the client.
const FILE_BYTES: usize = 200 << 20;

#[e2e(full, slots = 2, seconds = 70)]
fn a_download_survives_a_rolling_update() {
    require_programs(&["python3"]);
    let serve = |port: &str| {
        format!(
            "cd /www; echo v$V > v; busybox truncate -s {FILE_BYTES} big; exec httpd -f -p {port}"
        )
    };
    let bridge = json!({"cmd": serve("8080"), "networks": [{"mode": "container/bridge"}],
        "container": {"portMappings": [{"containerPort": 8080, "hostPort": 0}]}});
    let host = json!({"cmd": serve("$PORT0"), "portDefinitions": [{"port": 0}], "container": {}});
    let network = json!({"cmd": serve("8080"), "networks": [{"mode": "container", "name": "files"}],
        "container": {"portMappings": [{"containerPort": 8080}]}});
    let mut leased = host.clone();
    leased["labels"] = json!({"BRAMBLE_ON_PARTITION": "stop:1s"});
    // A firewall that drops forwarded packets makes the agent proxy the host port.
    let firewall = "add table inet filter; add chain inet filter forward \
                    { type filter hook forward priority 0; policy drop; }";
    for (mut app, firewall) in
        [(leased, None), (bridge.clone(), None), (bridge, Some(firewall)), (network, None)]
    {
        let mut node = Node::builder().prepare();
        node.connect("10.77.0.1/24");
        if let Some(rules) = firewall {
            assert!(node.inside("nft").arg(rules).status().expect("nft runs").success());
        }
        node.up();
        node.load(&BusyboxImage::new("files:1", &["sh"]).file("www/v", b""));
        app["id"] = "/files".into();
        app["env"] = json!({"V": "1"});
        app["labels"]["HAPROXY_0_VHOST"] = "files.lan".into();
        app["labels"]["BRAMBLE_DRAIN_TIMEOUT"] = "1h".into();
        app["taskKillGracePeriodSeconds"] = 1.into();
        app["container"]["type"] = "DOCKER".into();
        app["container"]["docker"] = json!({"image": "files:1"});
        node.api("POST", "/v2/apps", Some(&app.to_string())).expect(201);
        // A pause outlasts the default drain time, the grace period and a lease.
        let is_leased = app["labels"]["BRAMBLE_ON_PARTITION"].is_string();
        download_during_update(&node, Duration::from_secs(if is_leased { 15 } else { 4 }));
    }
}

fn download_during_update(node: &Node, pause: Duration) {
    // A task that is being stopped gets no more requests.
    let wait_for_version = |version: &str| {
        let is_served = |_| {
            let response = curl_output(node, &["-H", "Host: files.lan", "http://127.0.0.1/v"]);
            response.ends_with(&format!("\n{version}\n"))
        };
        eventually(&format!("only {version}"), || (0..20).all(is_served).then_some(()));
    };
    wait_for_version("v1");
    let old = node.running("files", 1).remove(0)["id"].clone();
    let mut client = node.inside("python3");
    client.args(["-c", DOWNLOAD]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut client = client.spawn().expect("python runs");
    let (mut output, mut text) =
        (BufReader::new(client.stdout.take().expect("a pipe")), String::new());
    output.read_line(&mut text).expect("the status");
    node.api("PUT", "/v2/apps/files", Some(r#"{"env": {"V": "2"}}"#)).expect(200);
    wait_for_version("v2");
    let old_task_runs = || node.tasks("files").iter().any(|task| task["id"] == old);
    throughout(pause, "the old task drains", old_task_runs);
    client.stdin.take().expect("a pipe").write_all(b"\n").expect("the client waits");
    output.read_to_string(&mut text).expect("the size");
    assert!(client.wait().expect("the client exits").success());
    assert_eq!(text, format!("200\n{FILE_BYTES}\n"));
    // The drain ends with the download, long before its limit.
    node.deployed();
}
