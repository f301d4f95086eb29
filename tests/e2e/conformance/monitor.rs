//! Prometheus finds tasks with its Marathon service discovery and scrapes them at the discovered
//! addresses.

use crate::conformance::haproxy::start_networked_node;
use bramble_tests::{Node, Server, e2e, eventually, repository_path, require_programs, succeed};
use serde_json::{Value, json};
use std::process::Command;

const CONFIGURATION: &str = "\
global: {scrape_interval: 1s}
scrape_configs:
- job_name: marathon
  marathon_sd_configs: [{servers: ['http://localhost:8080'], refresh_interval: 1s}]
";

#[e2e(full)]
fn prometheus_scrapes_what_it_discovers() {
    require_programs(&["prometheus"]);
    let node = start_networked_node();
    let app = json!({"id": "/shop/web", "cpus": 0.1, "mem": 16, "instances": 2,
        "cmd": "mkdir www; echo 'sold_total 7' > www/metrics; \
                exec busybox httpd -f -p $PORT0 -h www"});
    node.api("POST", "/v2/apps", Some(&app.to_string())).expect(201);
    let file = node.root().join("prometheus.yml");
    std::fs::write(&file, CONFIGURATION).expect("the file is written");
    let mut command = Server::command(&node, "prometheus");
    command
        .arg("--web.listen-address=127.0.0.1:9090")
        .arg(format!("--storage.tsdb.path={}", node.root().join("prometheus").display()));
    command.arg("--config.file").arg(&file);
    let log = node.root().join("prometheus.log");
    let _server = Server::start(&node, command, &log, "http://localhost:9090/-/ready");
    let query = |path: &str| -> Option<Value> {
        let url = format!("http://localhost:9090/api/v1/{path}");
        let output = node.inside("curl").args(["-sS", "-m", "5", &url]).output().ok()?;
        serde_json::from_slice(&output.stdout).ok()
    };
    eventually("metrics from both tasks", || {
        let results = query("query?query=sold_total")?["data"]["result"].as_array()?.clone();
        let all_valid = results
            .iter()
            .all(|series| series["value"][1] == "7" && series["metric"]["job"] == "marathon");
        (results.len() == 2 && all_valid).then_some(())
    });
}

#[e2e(full, slots = 3, seconds = 30)]
fn dashboard_and_alerts_use_exported_metrics() {
    require_programs(&["promtool", "python3"]);
    let node = Node::start();
    let app = json!({"id": "/shop/web", "cpus": 0.1, "mem": 16, "cmd": "exec sleep 1000"});
    node.api("POST", "/v2/apps", Some(&app.to_string())).expect(201);
    node.running("/shop/web", 1);
    let metrics = node.api("GET", "/metrics/prometheus", None).expect(200).body;
    for value in ["bramble_app_tasks{app=\"/shop/web\"} 1", "bramble_raft_leader 1"] {
        assert!(metrics.contains(value), "no {value} in {metrics}");
    }
    let all = node.root().join("all");
    std::fs::write(&all, &metrics).expect("the file is written");
    // The legacy names from Marathon do not follow Prometheus conventions.
    let is_legacy = |line: &&str| {
        ["marathon_", "bramble_agents_", "bramble_log_"].iter().any(|name| line.contains(name))
    };
    let native_metrics: String =
        metrics.lines().filter(|line| !is_legacy(line)).map(|line| format!("{line}\n")).collect();
    let file = node.root().join("own");
    std::fs::write(&file, native_metrics).expect("the file is written");
    let mut lint = Command::new("promtool");
    lint.args(["check", "metrics"]).stdin(std::fs::File::open(&file).expect("the file exists"));
    succeed(lint);
    let tests = repository_path("tests/e2e");
    let mut check_names = Command::new("python3");
    check_names.arg(tests.join("conformance/monitoring/check.py")).arg(&all);
    println!("{}", succeed(check_names));
    let examples = repository_path("examples/monitoring");
    for args in [
        &["test", "rules", "alerts_test.yml"][..],
        &["check", "config", "--syntax-only", "prometheus.yml"],
    ] {
        let mut promtool = Command::new("promtool");
        promtool.args(args).current_dir(&examples);
        succeed(promtool);
    }
}
