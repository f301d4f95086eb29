//! The PostgreSQL example survives the loss of its primary's node.

use crate::netns::cluster::{Cluster, hosts};
use bramble_tests::{BusyboxImage, e2e, require_programs, succeed};
use std::time::Instant;

const EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/patroni/compose.yaml");
/// Gives the test image the host's copy of the packages that the example's Dockerfile installs.
const OVERRIDE: &str = r#"
x-host: &host
  tmpfs: ["/tmp:mode=1777"]
  volumes: ["/usr:/usr:ro", "/usr/lib:/lib:ro", "/usr/lib64:/lib64:ro", "/usr/bin:/bin:ro", "/etc/passwd:/etc/passwd:ro",
    "/etc/group:/etc/group:ro", "/etc/alternatives:/etc/alternatives:ro"]
services: {pg1: *host, pg2: *host, pg3: *host}
"#;

/// Runs a statement on the primary, from the container on `host`.
fn query(cluster: &Cluster, host: usize, statement: &str) -> String {
    let servers = "host=pg1,pg2,pg3 target_session_attrs=read-write user=postgres password=secret connect_timeout=2";
    let psql = r#"exec /usr/lib/postgresql/*/bin/psql "$0" -qAtc "$1""#;
    let app = format!("postgres/pg{}", host + 1);
    cluster.wait_for(statement, || {
        let output = cluster
            .lab
            .node(host)
            .bramble(&["exec", &app, "--", "sh", "-c", psql, servers, statement]);
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_string())
    })
}

fn key(cluster: &Cluster, host: usize, name: &str) -> String {
    let path = format!("/service/postgres/{name}");
    let output =
        cluster.lab.node(host).bramble(&["kv", "--network", "postgres_default", "get", &path]);
    String::from_utf8_lossy(&output.stdout).trim().into()
}

#[e2e(full, slots = 4, seconds = 70)]
fn a_replica_takes_over_when_the_node_of_the_primary_loses_power() {
    require_programs(&["patroni", "pg_ctlcluster"]);
    let hosts = hosts(3, 0).into_iter().map(|host| host.arg("--allow-host-volumes"));
    let mut cluster = Cluster::form_with_hosts(hosts.collect(), 3);
    let node = cluster.lab.node(0);
    node.load(&BusyboxImage::new("patroni", &["sh"]));
    let file = node.root().join("override.yaml");
    let lib64 =
        if std::path::Path::new("/usr/lib64").exists() { "/usr/lib64:" } else { "/usr/lib:" };
    std::fs::write(&file, OVERRIDE.replace("/usr/lib64:", lib64)).unwrap();
    let mut deploy =
        node.command(&["deploy", "--wait", "-f", EXAMPLE, "-f", file.to_str().unwrap()]);
    deploy
        .envs((1..=3).map(|n| (format!("NODE{n}"), format!("master{n}"))))
        .env("POSTGRES_PASSWORD", "secret");
    succeed(deploy);

    cluster.wait_for("a synchronous replica", || {
        let sync: serde_json::Value = serde_json::from_str(&key(&cluster, 0, "sync")).ok()?;
        sync["sync_standby"].as_str().map(drop)
    });
    query(&cluster, 0, "create table t as select 'before' as moment");
    let primary = key(&cluster, 0, "leader");
    let host = primary.trim_start_matches("pg").parse::<usize>().expect("a primary") - 1;
    let (survivor, lost_at) = ((host + 1) % 3, Instant::now());
    cluster.lab.power_off(host);
    query(&cluster, survivor, "insert into t values ('after')");
    println!("writable after {:?}", lost_at.elapsed());
    assert_eq!(query(&cluster, survivor, "select moment from t"), "before\nafter");
    let successor = key(&cluster, survivor, "leader");
    assert!(successor.starts_with("pg") && successor != primary, "{successor}");
}
