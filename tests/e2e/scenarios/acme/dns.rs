//! Certificates through the DNS-01 challenge, with knot as the zone's server.

use super::{
    DIRECTORY, LONG_S, acme_root, certificate, deploy, orders, pebble, self_signed_certificate,
    wait_for_acme, wait_for_https, wait_for_problem,
};
use crate::netns::overlay_ports::Process;
use bramble_tests::{Node, Server, e2e, eventually, repository_path, require_programs, succeed};
use nix::sys::signal::Signal;
use serde_json::json;
use std::fs;

const KEY: &str = "hmac-sha256:acme:c2VjcmV0LW9mLXRoZS10ZXN0LXpvbmUtMDEyMzQ1Njc4OQ==";
/// The name server has another address than the primary, which only the glue record reveals.
const ZONE: &str = "$TTL 60\n@ SOA ns hostmaster 1 60 60 60 60\n@ NS ns\nns A 127.0.0.2\n_acme-challenge TXT foreign\n\
    _acme-challenge.alias CNAME delegated\n";

/// Starts a node with a DNS provider, the ACME server, and the zone `lab.test`.
fn start(provider: &str, settings: &[(&str, &str)]) -> (Node, (Process, Server)) {
    require_programs(&["pebble", "knotd", "knotc", "knsupdate", "openssl", "python3"]);
    let mut node = Node::builder().prepare();
    let root = node.root().to_path_buf();
    self_signed_certificate(&node, &root);
    fs::write(root.join("lab.test.zone"), ZONE).expect("it is written");
    let (directory, secret) = (root.display(), KEY.rsplit(':').next().expect("a secret"));
    let config = format!(
        "server:\n rundir: {directory}\n listen: [127.0.0.1@5300, 127.0.0.1@53, 127.0.0.2@53]\n udp-workers: 1\n tcp-workers: 1\n\
         database:\n storage: {directory}\nkey:\n - id: acme\n   algorithm: hmac-sha256\n   secret: {secret}\n\
         acl:\n - id: acme\n   key: acme\n   action: update\nzone:\n - domain: lab.test\n   storage: {directory}\n   acl: acme\n"
    );
    fs::write(root.join("knot.conf"), config).expect("it is written");
    let mut knot = Server::command(&node, "knotd");
    knot.arg("-c").arg(root.join("knot.conf"));
    let knot = Process::spawn(knot);
    eventually("the zone", || zone(&node).contains("foreign").then_some(()));
    let pebble = pebble(&node, LONG_S, "127.0.0.1:5300");
    let ca = root.join("server.pem").display().to_string();
    let common = [
        ("ACME", DIRECTORY),
        ("ACME_AUTHORITY", &ca),
        ("ACME_DNS", provider),
        ("DNS", "off"),
        ("ACME_DNS_DELAY", "0s"),
    ];
    for (name, value) in common.iter().chain(settings) {
        node.set_env(&format!("BRAMBLE_{name}"), value);
    }
    node.up();
    (node, (knot, pebble))
}

fn zone(node: &Node) -> String {
    let output = node
        .inside("knotc")
        .arg("-s")
        .arg(node.root().join("knot.sock"))
        .args(["zone-read", "lab.test"])
        .output();
    String::from_utf8_lossy(&output.expect("knotc runs").stdout).into()
}

fn put_credentials(node: &Node, value: &str) {
    assert!(
        node.bramble_with_input(&["secret", "create", "acme-dns", "-"], value.as_bytes())
            .status
            .success()
    );
}

fn assert_cleaned_up(node: &Node) {
    let zone = zone(node);
    assert!(zone.matches(" TXT ").count() == 1 && zone.contains("foreign"), "{zone}");
}

#[e2e(full, slots = 2, seconds = 25)]
fn a_wildcard_from_rfc_2136_covers_routes_and_the_web_ui() {
    let (mut node, _servers) =
        start("rfc2136:127.0.0.1:5300", &[("ACME_HOSTS", "*.lab.test, lab.test")]);
    wait_for_problem(
        &node,
        "*.lab.test",
        "the secret acme-dns with the DNS credentials does not exist",
    );
    put_credentials(&node, "hmac-sha256:acme:d3Jvbmc=");
    node.doctor_reports("the secret of the key acme is wrong");
    put_credentials(&node, &format!("\u{feff}{KEY}\r\n"));
    wait_for_acme(&node, "*.lab.test");
    wait_for_acme(&node, "lab.test");
    assert_cleaned_up(&node);

    let (root, ordered) = (acme_root(&node), orders(&node));
    deploy(&node, "shop.lab.test", None);
    wait_for_https(&node, "shop.lab.test", &root);
    assert_eq!(orders(&node), ordered);
    node.api(
        "PUT",
        "/v1/bramble/users/ann",
        Some(r#"{"password": "long-password", "rights": {"/": "admin"}}"#),
    )
    .expect(201);
    let mut curl = node.inside("curl");
    curl.args([
        "-sSf",
        "-u",
        "ann:long-password",
        "--resolve",
        "ui.lab.test:8080:127.0.0.1",
        "--cacert",
    ]);
    curl.arg(node.root().join("root.pem")).arg("https://ui.lab.test:8080/v2/apps");
    succeed(curl);

    // The ACME server can see a record that the leader cannot.
    node.stop(Signal::SIGTERM);
    node.set_env("BRAMBLE_ACME_DNS_SERVERS", "127.0.0.1:5301");
    node.set_env("BRAMBLE_ACME_DNS_TIMEOUT", "1s");
    node.up();
    deploy(&node, "a.b.lab.test", None);
    wait_for_acme(&node, "a.b.lab.test");
    wait_for_https(&node, "shop.lab.test", &root);
    assert_cleaned_up(&node);
}

#[e2e(full, seconds = 15)]
fn cloudflare_gets_and_loses_the_record() {
    let (node, _servers) = start("cloudflare:http://127.0.0.1:8054/client/v4", &[]);
    let mut api = Server::command(&node, "python3");
    api.arg(repository_path("tests/e2e/scenarios/acme/cloudflare.py"))
        .arg(node.root().join("knot.sock"));
    let _api = Server::start(&node, api, &node.root().join("api.log"), "http://127.0.0.1:8054/");
    put_credentials(&node, "wrong-token");
    deploy(&node, "*.apps.lab.test", None);
    wait_for_problem(&node, "*.apps.lab.test", "Invalid access token (code 9109)");
    put_credentials(&node, "right-token\n");
    wait_for_https(&node, "x.apps.lab.test", &acme_root(&node));
    assert_cleaned_up(&node);
    assert!(!node.log().contains("-token"));
}

#[e2e(full, seconds = 20)]
fn a_job_publishes_the_record_and_its_failures_are_reported() {
    let settings = [
        ("ACME_HOSTS", "a.lab.test"),
        ("ACME_DNS_SERVERS", "127.0.0.1:5300"),
        ("ACME_DNS_TIMEOUT", "3s"),
    ];
    let (node, _servers) = start("job:hook", &settings);
    wait_for_problem(&node, "a.lab.test", "the job hook does not exist");
    let put_job = |command: &str| {
        let job = json!({"name": "hook", "command": command, "cpus": 0.1, "mem": 64, "retries": 0});
        assert!(node.api("PUT", "/v1/bramble/jobs/hook", Some(&job.to_string())).status < 300);
    };
    for (command, problem) in [
        ("exit 3", "the job hook failed"),
        ("true", "still lacks the TXT record _acme-challenge.a.lab.test"),
    ] {
        put_job(command);
        wait_for_problem(&node, "a.lab.test", problem);
    }
    put_job(&format!(
        "[ $ACME_ACTION = present ] && verb=add || verb=del; printf 'server 127.0.0.1 5300\\nzone lab.test\\n%s %s. 60 TXT \"%s\"\\nsend\\n' \
         $verb $ACME_RECORD $ACME_VALUE | knsupdate -y {KEY}"
    ));
    wait_for_acme(&node, "a.lab.test");
    assert_cleaned_up(&node);
    assert!(certificate(&node, "a.lab.test").unwrap()["problem"].is_null());
}

#[e2e(full, seconds = 20)]
fn the_order_waits_for_a_late_record_behind_an_alias() {
    // The check ends before the record exists, and the host's resolver does not know the alias.
    let settings = [
        ("ACME_HOSTS", "alias.lab.test"),
        ("ACME_DNS_SERVERS", "127.0.0.1:5300"),
        ("ACME_DNS_TIMEOUT", "1s"),
        ("ACME_DNS_DELAY", "5s"),
    ];
    let (node, _servers) = start("job:hook", &settings);
    let command = "[ $ACME_ACTION = cleanup ] || echo $ACME_RECORD $ACME_VALUE";
    let job = json!({"name": "hook", "command": command, "cpus": 0.1, "mem": 64, "retries": 0});
    assert!(node.api("PUT", "/v1/bramble/jobs/hook", Some(&job.to_string())).status < 300);
    let value = eventually("the record's value", || {
        let output = String::from_utf8(node.bramble(&["job", "logs", "hook"]).stdout).ok()?;
        Some(output.strip_prefix("delegated.lab.test ")?.trim().to_string())
    });
    eventually("the end of the check", || {
        node.log().contains("failed to verify the TXT record").then_some(())
    });
    let script = format!(
        "printf 'server 127.0.0.1 5300\\nzone lab.test\\nadd delegated.lab.test. 60 TXT \"%s\"\\nsend\\n' '{value}' | knsupdate -y {KEY}"
    );
    let mut update = node.inside("sh");
    update.args(["-c", &script]);
    succeed(update);
    wait_for_acme(&node, "alias.lab.test");
}
