//! The workloads beside the database, and the operations that change them.

use super::SURVIVOR;
use super::faults::Fault;
use crate::netns::cluster::{Cluster, sleep_app};
use crate::scenarios::compose_files::project;
use crate::scenarios::full_backup::{passphrase_file, text};
use bramble_tests::{BusyboxImage, Node, Scheduler, eventually, shell_task};
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use std::process::{Child, Stdio};

const MARK: &str = "77801";
const ALL: [usize; 3] = [0, 1, 2];

/// `web` serves its version, and `proxy` can fetch it by name.
fn compose_file(node: &Node, version: usize) -> String {
    let content = format!(
        "services:
  web:
    image: app
    command: sh -c 'echo {version} > /tmp/index.html; exec httpd -f -h /tmp'
    init: true
    restart: always
    deploy: {{replicas: 2}}
  proxy: {{image: app, restart: always}}
"
    );
    text(&project(node, &[("compose.yaml", &content)]).join("compose.yaml")).into()
}

pub fn deploy(cluster: &Cluster) {
    let node = cluster.lab.node(SURVIVOR);
    let mut image = BusyboxImage::new("app", &["sleep", "100000"]);
    image.add_program("/bin/curl");
    node.load(&image);
    node.succeeds(&["deploy", &compose_file(node, 0), "--wait"]);
    cluster.write(&ALL, "POST", "/v2/apps", &sleep_app("plain", MARK, 1));
    let mut job = json!({"command": "true", "cpus": 0.01, "mem": 8, "disk": 1});
    cluster.write(&ALL, "PUT", "/v1/bramble/jobs/manual", &job.to_string());
    job["schedule"] = "R//PT5S".into();
    cluster.write(&ALL, "PUT", "/v1/bramble/jobs/tick", &job.to_string());
}

/// Commands that run during a fault.
pub struct Operations {
    round: usize,
    instances: usize,
    commands: Vec<(Vec<String>, Child)>,
}

impl Operations {
    pub fn start(node: &Node, round: usize, rng: &mut StdRng) -> Self {
        let instances = rng.random_range(1..6);
        let (backup, passphrase) =
            (node.root().join(format!("backup-{round}")), passphrase_file(node));
        let mut lines = vec![
            format!("deploy {}", compose_file(node, round)),
            format!("scale plain={instances}"),
            "job run manual".into(),
        ];
        match rng.random_range(0..4) {
            0 => lines.push(format!("volume move db master{}", rng.random_range(1..=3))),
            1 => lines.push(format!(
                "backup --all {} --live --passphrase-file {}",
                text(&backup),
                text(&passphrase)
            )),
            _ => lines.push(format!(
                "backup create {} --passphrase-file {}",
                text(&backup),
                text(&passphrase)
            )),
        }
        let start = |line: String| {
            let words: Vec<&str> = line.split(' ').collect();
            let child = node.command(&words).stdout(Stdio::null()).stderr(Stdio::piped()).spawn();
            (words.into_iter().map(String::from).collect(), child.unwrap())
        };
        Self { round, instances, commands: lines.into_iter().map(start).collect() }
    }

    /// Repeats only the commands that failed, so that a lost change fails the checks.
    pub fn finish(self, cluster: &Cluster) {
        let node = cluster.lab.node(SURVIVOR);
        for (words, mut child) in self.commands {
            let line = words.join(" ");
            eventually(&format!("the end of `{line}`"), || child.try_wait().unwrap());
            let words: Vec<&str> = words.iter().map(String::as_str).collect();
            let (mut output, mut last_error) =
                (Some(child.wait_with_output().unwrap()), String::new());
            eventually(&format!("the success of `{line}`"), || {
                let output = output.take().unwrap_or_else(|| node.bramble(&words));
                let error = String::from_utf8_lossy(&output.stderr).into_owned();
                if !output.status.success() && error != last_error {
                    println!("  `{line}` ended with {}: {}", output.status, error.trim());
                    last_error = error;
                }
                (output.status.success() || last_error.contains("the volume is already there"))
                    .then_some(())
            });
        }
        node.deployed();
        cluster.wait_for_sleepers(MARK, self.instances);
        node.running("shop/web", 2);
        assert_eq!(
            node.shell("shop/proxy", "curl -sf -m 5 http://web/").trim(),
            self.round.to_string()
        );
        let successes =
            || cluster.try_get(SURVIVOR, "/v1/bramble/jobs/tick")?["successes"].as_u64();
        let before = eventually("the job", successes);
        eventually("a scheduled run", || successes().filter(|count| *count > before));
    }
}

/// A task that is running when the fault begins, and may end during it.
pub struct FrameworkTask {
    id: String,
    host: usize,
}

fn subscribe(cluster: &Cluster) -> Scheduler {
    let info: Value = json!({"name": "soak", "id": {"value": "soak"}, "failover_timeout": 3600});
    cluster.wait_for("a subscription", || {
        let request = json!({"framework_info": info});
        Scheduler::try_subscribe(cluster.lab.node(SURVIVOR), "http://localhost:8080", request).ok()
    })
}

impl FrameworkTask {
    pub fn launch(cluster: &Cluster, round: usize, rng: &mut StdRng) -> Self {
        let (id, command) = (format!("task-{round}"), format!("sleep {}", rng.random_range(1..30)));
        let mut scheduler = subscribe(cluster);
        let offers = scheduler.offers();
        let offer = &offers[rng.random_range(0..3) % offers.len()];
        scheduler.launch(offer, &[shell_task(offer, &id, &command, 0.1)]);
        scheduler.until(&id, "TASK_RUNNING");
        let agents = cluster.lab.node(SURVIVOR).get("/v1/bramble/agents");
        let is_offered = |agent: &&Value| agent["id"] == offer["agent_id"]["value"];
        let agent = agents.as_array().unwrap().iter().find(is_offered).unwrap();
        Self { id, host: cluster.lab.named(agent["name"].as_str().unwrap()) }
    }

    pub fn assert_ends(self, cluster: &Cluster, fault: &Fault) {
        let mut scheduler = subscribe(cluster);
        let status = loop {
            let status = scheduler.peek(&self.id);
            if status["uuid"].is_string() {
                scheduler.call("ACKNOWLEDGE", status.clone());
            }
            if status["state"] != "TASK_RUNNING" {
                break status;
            }
        };
        let may_be_lost = fault.cuts_power_of(self.host);
        assert!(
            status["state"] == "TASK_FINISHED" || (may_be_lost && status["state"] == "TASK_LOST"),
            "{status}"
        );
    }
}
