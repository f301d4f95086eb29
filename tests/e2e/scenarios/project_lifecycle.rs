//! Docker's names, commands and lifecycle.

use super::compose_files::project;
use super::local_paths::{error_of, started};
use super::project_record::{SERVICE, here};
use bramble_tests::{
    BusyboxImage, Client, Node, OBSERVATION_PERIOD, e2e, eventually, succeed, throughout,
};
use serde_json::json;
use std::process::Command;

#[e2e(seconds = 15)]
fn a_container_has_dockers_name_and_id_everywhere() {
    let node = Node::start();
    node.load(&BusyboxImage { ports: vec![5432], ..BusyboxImage::new("app", &["sleep", "1000"]) });
    let file = format!(
        "services: {{my_db: {{{SERVICE}, hostname: sql}}, web: {{{SERVICE}, hostname: www, container_name: shop}}}}"
    );
    project(&node, &[("compose.yaml", &file)]);
    succeed(here(&node, "up -d --wait"));
    let id = node.get("/docker/containers/shop-my_db-1/json")["Id"].take();
    let listed = succeed(here(&node, "ps -q my_db"));
    for name in ["shop-my_db-1", "shop-my-db-1", &id.as_str().unwrap()[..12], listed.trim()] {
        assert_eq!(node.shell(name, "hostname"), "sql\n", "{name}");
    }
    assert_eq!(node.shell("shop", "hostname"), "www\n");
    node.shell("shop", "nslookup -type=a shop-my_db-1.");
    assert_eq!(
        node.get("/docker/containers/json")[0]["Ports"],
        json!([{"PrivatePort": 5432, "Type": "tcp"}])
    );
    assert!(node.get("/docker/networks").to_string().contains("shop_default"));
    assert!(node.get("/docker/images/json").to_string().contains("app:latest"));
}

#[e2e(seconds = 15)]
fn an_unhealthy_service_does_not_block_the_next_command() {
    let node = started("n1");
    let file = format!(
        "services: {{web: {{{SERVICE}, healthcheck: {{test: 'false', interval: 1s, retries: 1}}}}}}"
    );
    project(&node, &[("compose.yaml", &file)]);
    for line in ["up -d", "restart", "stop", "start", "up -d", "down"] {
        succeed(here(&node, line));
    }
    assert_eq!(node.get("/v2/apps")["apps"], json!([]));
}

#[e2e(seconds = 15)]
fn a_failed_service_without_restarts_runs_again_only_on_request() {
    let node = started("n1");
    let file = format!(
        "services: {{once: {{{SERVICE}, restart: 'no', volumes: ['./runs:/runs'], command: [sh, -c, 'echo >> /runs; exit 3']}}}}"
    );
    let directory = project(&node, &[("compose.yaml", &file), ("runs", "")]);
    let runs = || std::fs::read(directory.join("runs")).unwrap().len();
    for count in [1, 2] {
        succeed(here(&node, "up -d"));
        eventually("the exit", || {
            (runs() == count && node.tasks("shop/once").is_empty()).then_some(())
        });
        throughout(OBSERVATION_PERIOD, "no restart", || runs() == count);
    }
}

#[e2e(seconds = 15)]
fn services_that_are_stopped_together_stop_before_their_dependencies() {
    let node = started("n1");
    let service = "image: app, volumes: ['./order:/order'], x-bramble: {labels: {BRAMBLE_READY_AFTER: 0s}}, command: \
        [sh, -c, 'trap \"hostname >> /order; exit\" TERM; touch /tmp/up; sleep 1000 & wait']";
    let file = format!(
        "services: {{db: {{{service}, hostname: db}}, web: {{{service}, hostname: web, depends_on: [db]}}}}"
    );
    let directory = project(&node, &[("compose.yaml", &file), ("order", "")]);
    succeed(here(&node, "up -d --wait"));
    let ids = ["/shop/db", "/shop/web"];
    for id in ids {
        eventually("the trap", || (node.shell(id, "ls /tmp") == "up\n").then_some(()));
    }
    let stopped = json!(ids.map(|id| json!({"id": id, "instances": 0})));
    node.api("PUT", "/v2/apps", Some(&stopped.to_string())).expect(200);
    node.deployed();
    assert_eq!(std::fs::read_to_string(directory.join("order")).unwrap(), "web\ndb\n");
}

#[e2e(seconds = 20)]
fn each_of_dockers_commands_has_finished_when_it_returns() {
    let node = started("n1");
    // The container ignores SIGTERM, so it takes the whole timeout to stop.
    let run = ["run", "-d", "--stop-timeout", "1", "--name", "slow", "app"];
    node.succeeds(&run);
    let id = node.succeeds(&["ps", "-qf", "name=^slow$"]);
    assert!(node.fails(&["rm", id.trim()]).contains("is running"));
    node.succeeds(&["stop", id.trim()]);
    assert!(node.tasks("slow").is_empty());
    node.succeeds(&["start", "slow"]);
    node.succeeds(&["exec", "slow", "sleep", "0"]);
    node.fails(&["rm", "-f", id.trim()]);
    node.succeeds(&["rm", "slow"]);
    node.succeeds(&run);

    let script = "until [ -e /tmp/end ]; do sleep 0.1; done";
    let mut once = node
        .command(&["run", "--rm", "--name", "once", "app", "sh", "-c", script])
        .spawn()
        .unwrap();
    let status = eventually("the end of the run", || {
        node.bramble(&["exec", "once", "sh", "-c", "> /tmp/end"]);
        once.try_wait().unwrap()
    });
    assert!(status.success());
}

#[e2e(seconds = 15)]
fn a_stopped_service_does_not_take_its_port_back() {
    let node = started("n1");
    project(
        &node,
        &[(
            "compose.yaml",
            &format!("services: {{web: {{{SERVICE}, ports: ['127.0.0.1:8302:80']}}}}"),
        )],
    );
    for line in ["up -d", "stop", "-p other up -d"] {
        succeed(here(&node, line));
    }
    for command in [here(&node, "start"), here(&node, "up -d"), node.command(&["start", "shop"])] {
        assert!(error_of(command).contains("port 8302 is in use by /other/web"));
    }
}

#[e2e(full, seconds = 30)]
fn every_subcommand_and_flag_of_docker_compose_is_known() {
    let node = Node::builder().prepare();
    let program = Client::docker_compose().path("docker-compose");
    let help = |words: &[&str]| {
        let mut command = Command::new(&program);
        command.args(words).arg("--help");
        succeed(command)
    };
    let overview = help(&[]);
    let lines = overview.split_once("Commands:").unwrap().1.lines();
    let subcommands = Vec::from_iter(
        lines
            .filter_map(|line| line.strip_prefix("  ")?.split(' ').next())
            .filter(|name| !name.is_empty()),
    );
    assert!(subcommands.contains(&"up"), "{overview}");
    let mut unknown = Vec::new();
    for words in subcommands.chunks(1).chain([&[][..]]) {
        let text = help(words);
        let options =
            text.lines().filter(|line| line.starts_with("  -") || line.starts_with("      --"));
        for flag in options
            .flat_map(|line| line.split_whitespace().take_while(|word| word.starts_with('-')))
        {
            let line = [&["compose"], words, &[flag.trim_end_matches(','), "--help"]].concat();
            let error = String::from_utf8(node.bramble(&line).stderr).unwrap();
            if error.contains("unexpected argument") || error.contains("unrecognized subcommand") {
                unknown.push(line.join(" "));
            }
        }
    }
    assert_eq!(unknown, [""; 0]);
}
