//! HTTPS certificates from an ACME server.

use bramble_tests::{Node, Server, can_run_containers, eventually, has_tools, succeed};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;

/// Seconds for which the server's certificates are valid.
const VALID_S: u64 = 12;

/// Creates a self-signed certificate and its key.
fn self_signed_certificate(node: &Node, directory: &Path) {
    let mut openssl = node.inside("openssl");
    openssl.args(["req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "9"]);
    openssl.args(["-subj", "/CN=localhost", "-addext", "subjectAltName=DNS:localhost"]);
    openssl.args(["-addext", "basicConstraints=critical,CA:FALSE"]);
    openssl.arg("-keyout").arg(directory.join("key.pem"));
    openssl.arg("-out").arg(directory.join("server.pem"));
    succeed(openssl);
}

/// Starts an ACME server on port 14000, and a DNS server that resolves every host to this node.
fn servers(node: &Node, directory: &Path) -> [Server; 2] {
    let config = json!({"pebble": {
        "listenAddress": "127.0.0.1:14000", "managementListenAddress": "127.0.0.1:15000",
        "certificate": directory.join("server.pem"), "privateKey": directory.join("key.pem"),
        "httpPort": 80, "tlsPort": 443, "certificateValidityPeriod": VALID_S}});
    let file = directory.join("pebble.json");
    fs::write(&file, config.to_string()).expect("the file is written");
    let mut dns_server = Server::command(node, "pebble-challtestsrv");
    dns_server.args(["-defaultIPv4", "127.0.0.1", "-defaultIPv6", "", "-dns01", "127.0.0.1:8053"]);
    dns_server.args(["-http01", "", "-https01", "", "-tlsalpn01", ""]);
    let mut pebble = Server::command(node, "pebble");
    pebble.arg("-config").arg(&file).args(["-dnsserver", "127.0.0.1:8053"]);
    // By default, Pebble sleeps for several seconds before each validation.
    pebble.env("PEBBLE_VA_NOSLEEP", "1");
    let start = |command, name: &str, url| Server::start(node, command, &directory.join(name), url);
    [
        start(dns_server, "names.log", "http://127.0.0.1:8055/"),
        start(pebble, "pebble.log", "https://localhost:14000/dir"),
    ]
}

fn certificate(node: &Node, host: &str) -> Option<Value> {
    let all = node.get("/v1/bramble/certificates");
    let mut all = all["certificates"].as_array()?.clone().into_iter();
    all.find(|entry| entry["host"] == host)
}

#[test]
fn hosts_get_certificates_from_an_acme_server() {
    let test = "ACME";
    let tools = ["pebble", "pebble-challtestsrv", "openssl", "python3", "curl"];
    if !can_run_containers(test) || !has_tools(test, &tools) {
        return;
    }
    let mut node = Node::builder().arg("--acme=https://localhost:14000/dir").prepare();
    let directory = node.root().to_path_buf();
    self_signed_certificate(&node, &directory);
    let ca_path = directory.join("server.pem").display().to_string();
    node.set_env("BRAMBLE_ACME_AUTHORITY", &ca_path);
    let _servers = servers(&node, &directory);
    node.up();

    let app = |id: &str, host: &str| {
        let app = json!({"id": id, "cmd": "exec python3 -m http.server $PORT0", "cpus": 0.1,
            "mem": 32, "portDefinitions": [{"port": 0}],
            "labels": {"HAPROXY_0_VHOST": host, "HAPROXY_0_REDIRECT_TO_HTTPS": "true"}});
        node.api("POST", "/v2/apps", Some(&app.to_string())).expect(201);
    };
    // The ACME server cannot reach the second host.
    let mut curl = node.inside("curl");
    let unreachable_record = json!({"host": "away.example.com.", "addresses": ["192.0.2.1"]});
    curl.args(["-sSf", "-d", &unreachable_record.to_string(), "http://127.0.0.1:8055/add-a"]);
    succeed(curl);
    app("/shop", "shop.example.com");
    app("/away", "away.example.com");

    let first = eventually("a certificate", || {
        certificate(&node, "shop.example.com").filter(|entry| entry["origin"] == "acme")
    });
    let mut curl = node.inside("curl");
    curl.args(["-sSfk", "https://localhost:15000/roots/0"]);
    fs::write(directory.join("root.pem"), succeed(curl)).expect("the file is written");
    eventually("a response with the issued certificate", || {
        let mut curl = node.inside("curl");
        curl.args(["-sSf", "--resolve", "shop.example.com:443:127.0.0.1", "--cacert"]);
        curl.arg(directory.join("root.pem")).arg("https://shop.example.com/");
        curl.output().is_ok_and(|output| output.status.success()).then_some(())
    });
    let unreachable = eventually("a problem", || {
        certificate(&node, "away.example.com").filter(|entry| entry["problem"].is_string())
    });
    assert_eq!(unreachable["origin"], "cluster");
    let stdout = String::from_utf8(node.bramble(&["certificates"]).stdout).expect("text");
    let line = stdout.lines().find(|line| line.starts_with("away.example.com")).expect("a line");
    assert!(line.contains("192.0.2.1"), "{stdout}");

    // The certificate is renewed before it expires.
    eventually("a new certificate", || {
        let now = certificate(&node, "shop.example.com")?;
        (now["validUntil"] != first["validUntil"]).then_some(())
    });
}
