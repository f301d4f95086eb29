//! The key-value endpoint, compared with etcd and used by etcd's clients.

use bramble_tests::{Client, Node, Server, e2e, require_programs, succeed};
use serde_json::json;

fn start(write_rate: &str) -> (Client, Node) {
    require_programs(&["etcd", "etcdctl"]);
    (
        Client::etcd(),
        Node::builder().arg("--host-kv").arg("--kv-write-rate").arg(write_rate).start(),
    )
}

#[e2e(full, slots = 2, seconds = 60)]
fn random_requests_get_the_same_responses_as_from_etcd() {
    let (client, node) = start("0");
    let url = "http://127.0.0.1:12379";
    let mut etcd = Server::command(&node, "etcd");
    etcd.args(["--enable-v2", "--listen-client-urls", url, "--advertise-client-urls", url]);
    etcd.arg("--data-dir").arg(node.root().join("etcd")).env("ETCD_UNSUPPORTED_ARCH", "arm64");
    let _etcd = Server::start(&node, etcd, &node.root().join("etcd.log"), &format!("{url}/health"));
    let mut script = client.command(&node, "differential.py");
    script.args(["2379", "12379"]);
    println!("{}", succeed(script));
}

#[e2e(full)]
fn python_etcd_works_including_locks() {
    let (client, node) = start("200");
    client.run(&node, "client.py");
}

#[e2e(full, slots = 3)]
fn a_client_beyond_a_limit_gets_an_error_and_affects_no_other_key_space() {
    let (client, node) = start("20");
    let app = json!({"id": "other", "cmd": "exec sleep 1000", "cpus": 0.1, "mem": 64,
        "labels": {"BRAMBLE_KV": "true"}, "networks": [{"mode": "container/bridge"}]});
    node.api("POST", "/v2/apps", Some(&app.to_string())).expect(201);
    node.running("other", 1);
    client.run(&node, "limits.py");
    let line = "export ETCDCTL_API=2; etcdctl set /a b && etcdctl ls";
    assert_eq!(node.succeeds(&["exec", "other", "--", "sh", "-c", line]), "b\n/a\n");
}

#[e2e(full)]
fn etcdctl_works_in_a_task() {
    let (_, node) = start("200");
    let script = r#"set -e; export ETCDCTL_API=2
        etcdctl cluster-health | tail -n 1
        etcdctl member list | grep -o 'clientURLs=.*'
        etcdctl mkdir /jobs
        etcdctl mk --in-order /jobs first
        etcdctl mk /lock one --ttl 100
        etcdctl mk /lock two 2>/dev/null || echo "held $?"
        etcdctl set /lock two --swap-with-value one
        etcdctl update /lock three --ttl 1
        etcdctl watch /lock --after-index 5 >/dev/null
        etcdctl watch /lock --after-index 3
        etcdctl ls --sort --recursive -p
        etcdctl rm --recursive /jobs
        etcdctl get --quorum /jobs 2>/dev/null || echo "gone $?""#;
    let app = json!({"id": "client", "cmd": "exec sleep 1000", "cpus": 0.5, "mem": 128,
        "labels": {"BRAMBLE_KV": "true"}, "networks": [{"mode": "container", "name": "net"}]});
    node.api("POST", "/v2/apps", Some(&app.to_string())).expect(201);
    node.running("client", 1);
    for v3 in [
        "ETCDCTL_API=3 etcdctl --command-timeout=170s put a b",
        "curl -s --noproxy '*' -d {} 127.0.0.1:2379/v3/kv/put",
    ] {
        let refusal = node.shell("client", &format!("{v3} 2>&1; true"));
        assert!(refusal.contains("ETCDCTL_API=2") && !refusal.contains("deadline"), "{refusal}");
    }
    let output = node.succeeds(&["exec", "client", "--", "sh", "-c", script]);
    let output: Vec<&str> =
        output.lines().map(|line| line.trim_end_matches(" isLeader=true")).collect();
    let expected = [
        "cluster is healthy",
        "clientURLs=http://127.0.0.1:2379",
        "first",
        "one",
        "held 4",
        "two",
        "three",
        "two",
        "/jobs/",
        "/jobs/00000000000000000002",
        "gone 4",
    ];
    // etcdctl picks either of the two ports.
    assert_eq!(output.join("\n").replace("4001", "2379"), expected.join("\n"));
}
