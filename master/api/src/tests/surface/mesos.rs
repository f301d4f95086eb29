//! The endpoints that Mesos and mesos-dns tools use.

use super::*;
use serde_json::json;

#[tokio::test]
async fn mesos_master_endpoints_are_served() {
    table([
        line("the state", "GET /master/state.json", 200)
            .is("/leader_info/hostname", "127.0.0.1")
            .is("/frameworks/0/name", "marathon")
            .is("/frameworks/0/active", true)
            .is("/frameworks/0/tasks/0/name", "db.g")
            .is("/frameworks/0/tasks/0/state", "TASK_RUNNING")
            .is("/frameworks/0/tasks/1/resources/ports", "[31000-31000]")
            .is("/frameworks/0/tasks/1/discovery/ports/ports/0/number", 31_000)
            .has("/frameworks/0/tasks/0/statuses/0/timestamp")
            .is("/completed_frameworks", json!([]))
            .has("/slaves/0/id"),
        line("DC/OS path prefix", "GET /mesos/master/state-summary", 200)
            .is("/slaves/0/hostname", "node1")
            .is("/slaves/0/TASK_RUNNING", 3)
            .is("/frameworks/0/TASK_RUNNING", 3),
        line("agents", "GET /master/slaves", 200).has("/slaves/0/used_resources/cpus"),
        line("frameworks", "GET /master/frameworks", 200).has("/frameworks/0/tasks"),
        line("tasks", "GET /master/tasks", 200).has("/tasks/0/slave_id"),
        line("limit", "GET /tasks?limit=0", 200).is("/tasks", json!([])),
        line("offset", "GET /tasks?offset=99", 200).is("/tasks", json!([])),
        line("one agent", "GET /slaves?slave_id=no", 200).is("/slaves", json!([])),
        line("one framework", "GET /frameworks?framework_id=no", 200).is("/frameworks", json!([])),
        line("read-only", "POST /master/state", 405).header("allow", "GET, HEAD, OPTIONS"),
        line("unsupported", "GET /master/flags", 404).part("message"),
    ])
    .await;
}

#[tokio::test]
async fn mesos_dns_resolves_the_masters() {
    let records = |name: &str| json!([{ "host": format!("{name}."), "ip": "127.0.0.1" }]);
    table([
        line("masters", "GET /mesos_dns/v1/hosts/master.mesos", 200)
            .is("", records("master.mesos")),
        line("the leader", "GET /mesos_dns/v1/hosts/leader.mesos.", 200)
            .is("", records("leader.mesos")),
        line("unknown name", "GET /mesos_dns/v1/hosts/web.mesos", 200)
            .is("", json!([{ "host": "", "ip": "" }])),
    ])
    .await;
}
