//! HTTPS certificates from an ACME server, and the problems that certificates can have.

mod dns;

use bramble_tests::{Node, Server, e2e, eventually, require_programs, succeed};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::fs;
use std::path::Path;

/// Lifetimes in seconds of certificates that are renewed during a test, and of those that are not.
const SHORT_S: u64 = 12;
const LONG_S: u64 = 90 * 24 * 3600;
const DIRECTORY: &str = "https://localhost:14000/dir";

/// Creates a self-signed certificate and its key.
fn self_signed_certificate(node: &Node, directory: &Path) {
    let mut openssl = node.inside("openssl");
    openssl.args(["req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "9"]);
    openssl.args([
        "-subj",
        "/CN=localhost",
        "-addext",
        "subjectAltName=DNS:localhost,IP:127.0.0.1",
    ]);
    openssl.args(["-addext", "basicConstraints=critical,CA:FALSE"]);
    openssl.arg("-keyout").arg(directory.join("key.pem"));
    openssl.arg("-out").arg(directory.join("server.pem"));
    succeed(openssl);
}

/// Starts an ACME server on port 14000, and a DNS server that resolves every host to this node.
fn servers(node: &Node, valid_s: u64) -> [Server; 2] {
    let mut dns_server = Server::command(node, "pebble-challtestsrv");
    dns_server.args(["-defaultIPv4", "127.0.0.1", "-defaultIPv6", "", "-dns01", "127.0.0.1:8053"]);
    dns_server.args(["-http01", "", "-https01", "", "-tlsalpn01", ""]);
    let dns_server =
        Server::start(node, dns_server, &node.root().join("names.log"), "http://127.0.0.1:8055/");
    [dns_server, pebble(node, valid_s, "127.0.0.1:8053")]
}

fn pebble(node: &Node, valid_s: u64, dns_server: &str) -> Server {
    let directory = node.root();
    let config = json!({"pebble": {
        "listenAddress": "127.0.0.1:14000", "managementListenAddress": "127.0.0.1:15000",
        "certificate": directory.join("server.pem"), "privateKey": directory.join("key.pem"),
        "httpPort": 80, "tlsPort": 443, "certificateValidityPeriod": valid_s}});
    let file = directory.join("pebble.json");
    fs::write(&file, config.to_string()).expect("the file is written");
    // Pebble logs to its standard output.
    let mut pebble = Server::command(node, "sh");
    pebble.args(["-c", r#"exec pebble "$@" > "$0""#]).arg(directory.join("pebble.out"));
    pebble.arg("-config").arg(&file).args(["-dnsserver", dns_server]);
    // By default, Pebble sleeps for several seconds before each validation.
    pebble.env("PEBBLE_VA_NOSLEEP", "1");
    // It also rejects some valid requests at random.
    pebble.env("PEBBLE_WFE_NONCEREJECT", "0");
    Server::start(node, pebble, &directory.join("pebble.log"), DIRECTORY)
}

fn certificate(node: &Node, host: &str) -> Option<Value> {
    let all = node.get("/v1/bramble/certificates");
    let mut all = all["certificates"].as_array()?.clone().into_iter();
    all.find(|entry| entry["host"] == host)
}

/// Starts a node and its ACME server.
fn start(valid_s: u64) -> (Node, [Server; 2]) {
    require_programs(&["pebble", "pebble-challtestsrv", "openssl", "python3"]);
    let mut node = Node::builder().prepare();
    let directory = node.root().to_path_buf();
    self_signed_certificate(&node, &directory);
    node.set_env("BRAMBLE_ACME", DIRECTORY);
    node.set_env("BRAMBLE_ACME_AUTHORITY", &directory.join("server.pem").display().to_string());
    let servers = servers(&node, valid_s);
    // The ACME server cannot reach this host.
    let mut curl = node.inside("curl");
    let unreachable_record = json!({"host": "away.example.com.", "addresses": ["192.0.2.1"]});
    curl.args(["-sSf", "-d", &unreachable_record.to_string(), "http://127.0.0.1:8055/add-a"]);
    succeed(curl);
    node.up();
    (node, servers)
}

/// Deploys an app that is named after the first label of its host.
fn deploy(node: &Node, host: &str, secret: Option<&str>) {
    let id = host.trim_start_matches("*.").split('.').next();
    let mut app = json!({"id": id, "cmd": "exec python3 -m http.server $PORT0", "cpus": 0.1,
        "mem": 32, "portDefinitions": [{"port": 0}],
        "labels": {"HAPROXY_0_VHOST": host, "HAPROXY_0_REDIRECT_TO_HTTPS": "true"}});
    if let Some(secret) = secret {
        app["labels"]["BRAMBLE_CERTIFICATE"] = secret.into();
    }
    node.api("POST", "/v2/apps", Some(&app.to_string())).expect(201);
}

fn wait_for_acme(node: &Node, host: &str) -> Value {
    eventually(&format!("a certificate for {host}"), || {
        certificate(node, host).filter(|entry| entry["origin"] == "acme")
    })
}

fn wait_for_problem(node: &Node, host: &str, text: &str) -> Value {
    let has_text = |entry: &Value| entry["problem"].as_str().is_some_and(|p| p.contains(text));
    eventually(&format!("{host} has the problem {text:?}"), || {
        certificate(node, host).filter(has_text)
    })
}

/// Waits until a host serves its app with a certificate from the CA in `root`.
fn wait_for_https(node: &Node, host: &str, root: &str) {
    let file = node.root().join("root.pem");
    fs::write(&file, root).expect("the file is written");
    eventually(&format!("a verified response from {host}"), || {
        let mut curl = node.inside("curl");
        curl.args(["-sSf", "--resolve", &format!("{host}:443:127.0.0.1"), "--cacert"]);
        curl.arg(&file).arg(format!("https://{host}/"));
        curl.output().is_ok_and(|output| output.status.success()).then_some(())
    });
}

/// Returns the ACME server's CA certificate, which is new at every start.
fn acme_root(node: &Node) -> String {
    let mut curl = node.inside("curl");
    curl.args(["-sSfk", "https://localhost:15000/roots/0"]);
    succeed(curl)
}

/// Returns the number of orders that the ACME server has received since it started.
fn orders(node: &Node) -> usize {
    let log = fs::read_to_string(node.root().join("pebble.out")).expect("a log");
    log.matches("Added order").count()
}

#[e2e(full)]
fn hosts_get_certificates_from_an_acme_server() {
    let (node, _servers) = start(SHORT_S);
    deploy(&node, "shop.example.com", None);
    deploy(&node, "away.example.com", None);

    let first = wait_for_acme(&node, "shop.example.com");
    wait_for_https(&node, "shop.example.com", &acme_root(&node));
    let unreachable = wait_for_problem(&node, "away.example.com", "192.0.2.1");
    assert_eq!(unreachable["origin"], "cluster");
    let stdout = String::from_utf8(node.bramble(&["certificate", "ls"]).stdout).expect("text");
    let line = stdout.lines().find(|line| line.starts_with("away.example.com")).expect("a line");
    assert!(line.contains("192.0.2.1"), "{stdout}");

    // The certificate is renewed before it expires.
    eventually("a new certificate", || {
        let now = certificate(&node, "shop.example.com")?;
        (now["validUntil"] != first["validUntil"]).then_some(())
    });
}

#[e2e(full, slots = 3)]
fn hosts_that_cannot_use_an_order_get_none_and_say_why() {
    let (node, _servers) = start(LONG_S);
    let read = |name: &str| fs::read(node.root().join(name)).expect("a file");
    let put = |name: &str, value: &[u8]| {
        assert!(node.bramble_with_input(&["secret", "create", name, "-"], value).status.success());
    };
    put("keyless", &read("server.pem"));
    put("localhost", &[read("key.pem"), read("server.pem")].concat());
    let hosts = [
        ("a.example.com", Some("typo"), "cluster", "typo does not exist"),
        ("b.example.com", Some("keyless"), "cluster", "no unencrypted private key"),
        ("c.example.com", Some("localhost"), "secret", "not valid for this host"),
        ("*.w.example.com", None, "cluster", "DNS-01"),
    ];
    for (host, secret, origin, problem) in hosts {
        deploy(&node, host, secret);
        let entry = wait_for_problem(&node, host, problem);
        assert!(entry["origin"] == origin && entry["validUntil"].is_string(), "{entry}");
        assert!(node.succeeds(&["certificate", "ls"]).contains(&format!("{host}: ")), "a remedy");
        node.doctor_reports(problem);
    }
    wait_for_https(&node, "b.example.com", &node.succeeds(&["ca"]));

    // Orders run one at a time, so an order for an earlier host would have come first.
    deploy(&node, "shop.example.com", None);
    wait_for_acme(&node, "shop.example.com");
    assert_eq!(orders(&node), 1);
}

#[e2e(full, slots = 2)]
fn a_restart_repeats_no_order() {
    let (mut node, _servers) = start(LONG_S);
    deploy(&node, "blog.example.com", None);
    deploy(&node, "away.example.com", None);
    wait_for_acme(&node, "blog.example.com");
    wait_for_problem(&node, "away.example.com", "192.0.2.1");
    // A second failure raises the backoff to five minutes, which outlasts this test.
    node.stop(Signal::SIGKILL);
    node.set_env("BRAMBLE_TEST_CLOCK_OFFSET_S", "120");
    node.up();
    wait_for_problem(&node, "away.example.com", "in 5 min");
    eventually("the second failure", || {
        (node.log().matches("failed to order ACME").count() == 2).then_some(())
    });
    node.stop(Signal::SIGKILL);
    node.up();
    deploy(&node, "shop.example.com", None);
    wait_for_acme(&node, "shop.example.com");
    assert_eq!(orders(&node), 4);

    // Removing the history retries at once.
    node.succeeds(&["secret", "rm", "acme-orders"]);
    eventually("another order", || (orders(&node) == 5).then_some(()));
}

#[e2e(full, slots = 3)]
fn a_forgotten_account_and_the_certificates_of_another_server_are_replaced() {
    let (mut node, first_servers) = start(LONG_S);
    deploy(&node, "blog.example.com", None);
    wait_for_acme(&node, "blog.example.com");

    // Pebble forgets its accounts when it restarts.
    drop(first_servers);
    let _servers = servers(&node, LONG_S);
    deploy(&node, "shop.example.com", None);
    wait_for_acme(&node, "shop.example.com");
    assert_eq!(orders(&node), 1);

    // The new CA has not signed the first certificate, until the setting names another server.
    node.stop(Signal::SIGTERM);
    node.set_env("BRAMBLE_ACME", "https://127.0.0.1:14000/dir");
    node.up();
    wait_for_https(&node, "blog.example.com", &acme_root(&node));
}

#[e2e(full, slots = 2)]
fn a_wrong_clock_does_not_repeat_orders() {
    let (mut node, _servers) = start(LONG_S);
    node.stop(Signal::SIGTERM);
    node.set_env("BRAMBLE_TEST_CLOCK_OFFSET_S", &(2 * LONG_S).to_string());
    node.up();
    deploy(&node, "blog.example.com", None);
    wait_for_problem(&node, "blog.example.com", "check the leader's clock");
    deploy(&node, "shop.example.com", None);
    wait_for_acme(&node, "shop.example.com");
    assert_eq!(orders(&node), 2);
}

#[e2e(full)]
fn acme_is_set_for_the_cluster_without_a_restart() {
    require_programs(&["pebble", "pebble-challtestsrv", "openssl", "python3"]);
    let node = Node::start();
    self_signed_certificate(&node, node.root());
    let _servers = servers(&node, LONG_S);
    deploy(&node, "shop.example.com", None);
    assert!(node.fails(&["settings", "acme-hosts=*.example.com"]).contains("requires acme-dns"));
    let authority = format!("acme-authority={}", node.root().join("server.pem").display());
    node.succeeds(&["settings", &format!("acme={DIRECTORY}"), &authority]);
    wait_for_acme(&node, "shop.example.com");
    node.succeeds(&["settings", "acme-hosts=admin.example.com"]);
    wait_for_acme(&node, "admin.example.com");
    node.succeeds(&["settings", "acme=default"]);
    eventually("no listed host", || {
        certificate(&node, "admin.example.com").is_none().then_some(())
    });
}

#[e2e(full, slots = 2)]
fn the_certificate_of_a_removed_route_is_deleted_after_its_lifetime() {
    let (mut node, _servers) = start(LONG_S);
    for host in ["kept.example.com", "gone.example.com"] {
        deploy(&node, host, None);
        wait_for_acme(&node, host);
    }
    node.succeeds(&["rm", "gone", "--wait"]);
    let has = |node: &Node, host: &str| {
        node.succeeds(&["secret", "ls"]).contains(&format!("acme-certificate/{host}"))
    };
    assert!(has(&node, "gone"));
    node.stop(nix::sys::signal::Signal::SIGTERM);
    node.set_env("BRAMBLE_TEST_CLOCK_OFFSET_S", &(91 * 24 * 3600).to_string());
    node.up();
    eventually("the deletion", || (!has(&node, "gone")).then_some(()));
    assert!(has(&node, "kept"));
}

#[e2e(full)]
fn the_certificates_of_a_lost_node_are_ordered_again() {
    let (node, _servers) = start(LONG_S);
    deploy(&node, "shop.example.com", None);
    wait_for_acme(&node, "shop.example.com");
    drop(node.add_joined_agent(&node, "second", "127.0.0.1:7443", &[]));
    let before = orders(&node);
    let report = node.succeeds(&["node", "rm", "second", "--lost", "--yes"]);
    assert!(report.contains("shop.example.com"), "{report}");
    eventually("another order", || (orders(&node) > before).then_some(()));
    wait_for_https(&node, "shop.example.com", &acme_root(&node));
}

#[e2e(full)]
fn the_account_is_replaced_if_a_lost_node_was_once_a_master() {
    let (node, _servers) = start(LONG_S);
    deploy(&node, "shop.example.com", None);
    wait_for_acme(&node, "shop.example.com");
    let (token, root) = (node.succeeds(&["token"]), node.root().join("earlier"));
    let mut second = Server::command(&node, &bramble_tests::bramble().display().to_string());
    second.args([
        "master",
        "--name",
        "second",
        "--join",
        "127.0.0.1:7443",
        "--token",
        token.trim(),
    ]);
    second.args(["--http", "127.0.0.1:8081", "--quic", "0.0.0.0:0"]);
    second.arg("--data-dir").arg(root.join("data")).arg("--run-dir").arg(root.join("run"));
    let second =
        Server::start(&node, second, &root.with_extension("log"), "http://127.0.0.1:8081/ping");
    eventually("its join", || node.succeeds(&["node", "masters"]).contains("second").then_some(()));
    node.succeeds(&["node", "rm", "second", "--yes"]);
    drop(second);
    drop(node.add_joined_agent(&node, "second", "127.0.0.1:7443", &[]));
    let removal = node.succeeds(&["node", "rm", "second", "--yes"]);
    let printed_id = removal.split(['(', ')']).nth(1).expect("an ID");
    let before = orders(&node);
    node.succeeds(&["node", "rm", printed_id, "--lost", "--yes"]);
    eventually("another order", || (orders(&node) > before).then_some(()));
    let log = fs::read_to_string(node.root().join("pebble.out")).expect("a log");
    let earlier = log.rsplit_once("Added order").expect("an order").0;
    assert!(earlier.contains("now 2 accounts"), "{log}");
    assert!(earlier.contains("POST /my-account/"), "the old account is still valid: {log}");
}
