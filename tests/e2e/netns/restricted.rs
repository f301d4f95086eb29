//! A restricted agent gets its own apps, and is refused everything else.

mod script;

use crate::netns::cluster::{Cluster, hosts};
use bramble_tests::{BusyboxImage, Node, e2e, eventually, succeed};
use serde_json::json;

/// Deploys an app with a secret, a volume, a route and an image, which all have its name.
fn deploy(master: &Node, name: &str, node: &str, port: u16) {
    master.load(
        &BusyboxImage::new(name, &["httpd", "-f", "-h", "/www"])
            .file("www/index.html", name.as_bytes()),
    );
    master.api("PUT", &format!("/v1/bramble/secrets/{name}"), Some(r#"{"value": "sesame"}"#));
    let app = json!({"id": name, "cpus": 0.1, "mem": 16, "constraints": [["hostname", "IS", node]],
        "networks": [{"mode": "container", "name": name}],
        "labels": {"HAPROXY_0_VHOST": format!("{name}.test"), "BRAMBLE_KV": "true", "BRAMBLE_READY_AFTER": "0s"},
        "env": {"KEY": {"secret": "s"}}, "secrets": {"s": {"source": name}},
        "container": {"docker": {"image": name}, "portMappings": [{"containerPort": 80, "hostPort": 0, "servicePort": port}],
            "volumes": [{"containerPath": "/data", "mode": "RW", "external": {"name": name}}]}});
    master.api("POST", "/v2/apps", Some(&app.to_string())).expect(201);
}

fn with_ordinary_agent() -> Cluster {
    let cluster = Cluster::form(1, 1);
    deploy(cluster.lab.node(0), "payroll", "master1", 9001);
    cluster.lab.node(0).running("payroll", 1);
    cluster
}

fn start() -> Cluster {
    let mut cluster = Cluster::of(hosts(1, 2), 1);
    cluster.start_some(1);
    let master = cluster.lab.node(0);
    master.succeeds(&["user", "create", "ann", "admin", "--no-password"]);
    let token = master.succeeds(&["token", "create"]);
    cluster.lab.node_mut(1).spawn_with(&["--token", token.trim()]);
    cluster.wait_for("the agent", || (cluster.connected(0)? == 2).then_some(()));
    cluster.lab.node_mut(2).spawn_with(&["--token", token.trim()]);
    eventually("a refusal", || {
        cluster.lab.node(2).log().contains("another node has used").then_some(())
    });
    deploy(cluster.lab.node(0), "payroll", "master1", 9001);
    cluster.lab.node(0).running("payroll", 1);
    cluster
}

/// Bytes on the wire in both directions.
pub(crate) fn traffic(node: &Node) -> u64 {
    let table = std::fs::read_to_string(format!("/proc/{}/net/dev", node.network_pid())).unwrap();
    let row = table.lines().find_map(|line| line.trim().strip_prefix("eth0:")).unwrap();
    row.split_whitespace().step_by(8).map(|bytes| bytes.parse::<u64>().unwrap()).sum()
}

fn page(node: &Node, address: &str) -> String {
    String::from_utf8(
        node.inside("curl")
            .args(["-sf", "-m", "2", "--noproxy", "*", address])
            .output()
            .unwrap()
            .stdout,
    )
    .unwrap()
}

#[e2e(slots = 2, seconds = 25)]
fn it_runs_stores_and_reaches_only_what_it_was_given() {
    let cluster = start();
    let (master, agent) = (cluster.lab.node(0), cluster.lab.node(1));
    deploy(master, "edge", "agent1", 9002);
    eventually("the reason", || {
        String::from_utf8_lossy(&master.bramble(&["why", "edge"]).stdout)
            .contains("restricted to other apps")
            .then_some(())
    });
    master.succeeds(&["node", "set", "agent1", "--run", "edge", "--publish", "edge.test"]);
    master.running("edge", 1);
    assert_eq!(master.shell("edge", "printf $KEY"), "sesame");
    master.shell("edge", "wget -qO- http://127.0.0.1:2379/v2/keys/");
    eventually("its task serves", || (page(master, "127.0.0.1:9002") == "edge").then_some(()));
    assert!(
        String::from_utf8_lossy(&agent.bramble(&["token"]).stderr).contains("restricted agent")
    );
    master.succeeds(&["key", "rotate"]);
    let holds = |text: &str| {
        agent
            .inside("grep")
            .args(["-rqs", text])
            .args([agent.data_dir(), agent.run_dir()])
            .status()
            .unwrap()
            .success()
    };
    eventually("the saved table", || holds("edge.test").then_some(()));
    assert!(!holds("payroll") && !holds("PRIVATE KEY"));

    let task = master.shell("payroll", "hostname -i");
    let mut gateway = master.inside("sh");
    gateway.args(["-c", "ip -o -4 address show bramble-gw | grep -om1 '[0-9.]*/' | tr -d /"]);
    for address in [task.trim(), &format!("{}:9001", succeed(gateway).trim())] {
        assert_eq!([page(master, address), page(agent, address)], ["payroll", ""], "{address}");
    }
    master.succeeds(&["node", "set", "agent1", "--publish", "payroll.test"]);
    eventually("the published port", || (page(agent, task.trim()) == "payroll").then_some(()));

    master.api("PUT", "/v1/bramble/secrets/acme-dns", Some(r#"{"value": "sesame"}"#));
    let ca = master.succeeds(&["ca"]);
    let report = master.succeeds(&["node", "rm", "agent1", "--lost", "--yes"]);
    assert!(report.contains("  edge\n") && !report.contains("acme-dns"), "{report}");
    assert_eq!(master.succeeds(&["ca"]), ca);
}

#[e2e(slots = 2)]
fn its_messages_about_others_have_no_effect() {
    run_script(start(), true);
}

#[e2e(slots = 2)]
fn an_ordinary_agents_messages_about_others_have_no_effect() {
    run_script(with_ordinary_agent(), false);
}

fn run_script(mut cluster: Cluster, is_restricted: bool) {
    let login = ["registry", "login", "--force", "-u", "ann", "payroll.test"];
    assert!(cluster.lab.node(0).bramble_with_input(&login, b"sesame").status.success());
    cluster.lab.kill(1);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            cluster.lab.node(1).enter_network();
            runtime.block_on(script::run(&cluster, is_restricted));
        });
    });
}

#[e2e(full, slots = 2, seconds = 60)]
fn an_idle_one_sends_little_and_cannot_publish_the_api() {
    let mut cluster = Cluster::of(hosts(3, 1), 3);
    cluster.start_some(3);
    let master = cluster.lab.node(0);
    master.succeeds(&["user", "create", "ann", "admin", "--no-password"]);
    let token = master.succeeds(&["token", "create"]);
    cluster.lab.node_mut(3).spawn_with(&["--token", token.trim()]);
    cluster.wait_for("the agent", || (cluster.connected(0)? == 4).then_some(()));
    let (master, vps) = (cluster.lab.node(0), cluster.lab.node(3));
    assert!(master.fails(&["node", "set", &vps.name, "--publish", "8080"]).contains("API's port"));
    // Without a host port, as none can be reached behind NAT.
    master.load(
        &BusyboxImage::new("shop", &["httpd", "-f", "-h", "/www"]).file("www/index.html", b"shop"),
    );
    let app = json!({"id": "shop", "cpus": 0.1, "mem": 16, "networks": [{"mode": "container", "name": "shop"}],
    "container": {"docker": {"image": "shop"}, "portMappings": [{"containerPort": 80, "servicePort": 9001}]},
        "labels": {"BRAMBLE_SERVICE": "network"}});
    master.api("POST", "/v2/apps", Some(&app.to_string())).expect(201);
    master.succeeds(&["node", "set", &vps.name, "--publish", "9001"]);
    eventually("the page", || {
        (page(master, &format!("{}:9001", cluster.lab.address(3))) == "shop").then_some(())
    });
    // 1 GB a month. The window moves on until the start of the tunnels is outside it.
    const BYTES_PER_MINUTE: u64 = 23_000;
    let (window, mut samples) = (std::time::Duration::from_secs(30), Vec::new());
    eventually("a quiet half minute", || {
        let (now, bytes) = (std::time::Instant::now(), traffic(vps));
        samples.push((now, bytes));
        let (_, earlier) = samples.iter().rfind(|(at, _)| now - *at >= window)?;
        (bytes - earlier < BYTES_PER_MINUTE / 2).then(|| println!("{} bytes", bytes - earlier))
    });
}
