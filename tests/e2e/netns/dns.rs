//! Every node resolves the DNS names of apps.

use crate::netns::cluster::Cluster;
use bramble_tests::{e2e, require_programs};
use serde_json::json;
use std::time::Instant;

/// Resolves a name with a host's DNS server.
fn resolve(cluster: &Cluster, client_host: usize, server: usize, name: &str) -> Vec<String> {
    let server = cluster.lab.address(server);
    let mut client = cluster.lab.node(client_host).inside("busybox");
    let output = client.args(["nslookup", "-type=a", name, server]).output().expect("busybox runs");
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    let addresses =
        stdout.split("Name:").skip(1).filter_map(|entry| entry.split("Address: ").nth(1));
    let mut addresses: Vec<String> =
        addresses.map(|address| address.lines().next().unwrap_or_default().trim().into()).collect();
    addresses.sort();
    addresses
}

#[e2e(slots = 2)]
fn every_node_resolves_app_names() {
    let mut cluster = Cluster::form(1, 2);
    let pin_to = |cluster: &Cluster, name: &str| {
        let app = json!({"id": "/prod/db", "cmd": "exec sleep 79", "cpus": 0.05, "mem": 16,
            "constraints": [["hostname", "CLUSTER", name]]});
        let path = "/v2/apps/prod/db?force=true&partialUpdate=false";
        cluster.write(&[0], "PUT", path, &app.to_string());
    };
    let wait_resolves = |cluster: &Cluster, at: usize, hosts: &[usize]| {
        let expected = vec![cluster.lab.address(at).to_string()];
        for server in hosts {
            cluster.wait_for(&format!("the name at host {server}"), || {
                (resolve(cluster, 1, *server, "db-prod.marathon.mesos") == expected).then_some(())
            });
        }
    };
    pin_to(&cluster, "agent1");
    wait_resolves(&cluster, 1, &[0, 1, 2]);
    let since = Instant::now();
    pin_to(&cluster, "agent2");
    wait_resolves(&cluster, 2, &[0, 1, 2]);
    println!(
        "all nodes resolved the new address {:.1} s after the change",
        since.elapsed().as_secs_f64()
    );
    assert_eq!(resolve(&cluster, 2, 1, "leader.mesos"), [cluster.lab.address(0)]);

    // Nodes keep resolving names without a master, even after a restart.
    cluster.lab.power_off(0);
    cluster.lab.kill(1);
    wait_resolves(&cluster, 2, &[1, 2]);
    cluster.lab.start([1]);
    wait_resolves(&cluster, 2, &[1, 2]);
}

#[e2e(full, slots = 2)]
fn a_dns_app_with_service_port_53_responds_on_every_node() {
    require_programs(&["dnsmasq"]);
    let cluster = Cluster::form(1, 2);
    let command = "exec /usr/sbin/dnsmasq --no-daemon --conf-file=/dev/null --no-resolv \
        --address=/ads.test/192.0.2.1";
    let mapping =
        json!({"containerPort": 53, "hostPort": 53, "servicePort": 53, "protocol": "udp,tcp"});
    let app = json!({"id": "/filter", "cmd": command, "cpus": 0.05, "mem": 32,
        "networks": [{"mode": "container/bridge"}],
        "container": {"type": "MESOS", "portMappings": [mapping]},
        "constraints": [["hostname", "CLUSTER", "agent1"]]});
    cluster.write(&[0], "POST", "/v2/apps", &app.to_string());
    let wait_resolves = |server: usize, name: &str, expected: &str| {
        cluster.wait_for(&format!("{name} at host {server}"), || {
            (resolve(&cluster, 0, server, name) == [expected]).then_some(())
        });
    };
    for server in [1, 2] {
        wait_resolves(server, "ads.test", "192.0.2.1");
    }
    cluster.write(&[0], "DELETE", "/v2/apps/filter?force=true", "");
    for server in [1, 2] {
        wait_resolves(server, "leader.mesos", cluster.lab.address(0));
    }
}
