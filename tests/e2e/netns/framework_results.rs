//! The results of custom executors arrive, whatever fails while their tasks end.

use crate::netns::cluster::Cluster;
use crate::scenarios::frameworks::EXECUTOR_CALL;
use bramble_tests::lab::Host;
use bramble_tests::{
    Client, Node, Scheduler, e2e, eventually, repository_path, shell_task, within,
};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Child;
use std::time::Duration;

/// The time for the frameworks to start, and for their tasks of 90 seconds.
const READY_TIMEOUT: Duration = Duration::from_secs(400);

/// Unmodified pymesos and Toil, each with one task for each gate.
struct Frameworks {
    directory: PathBuf,
    schedulers: Vec<(&'static str, Child)>,
}

impl Frameworks {
    fn start(client: &Client, node: &Node, gates: &[&str]) -> Self {
        let directory = node.root().join("gates");
        fs::create_dir(&directory).unwrap();
        for script in ["gates.py", "long_pymesos.py"] {
            fs::copy(
                repository_path("tests/e2e/conformance/mesos").join(script),
                directory.join(script),
            )
            .unwrap();
        }
        let mounts = [
            format!("--mount={}:ro", client.path("").display()),
            format!("--mount={}", directory.display()),
        ];
        node.succeeds(&["role", "set", "toil", &mounts[0], &mounts[1]]);
        let (mut pymesos, mut toil) =
            (client.command(node, "long_pymesos.py"), client.command(node, "long_toil.py"));
        pymesos.arg(&directory).args(gates);
        toil.arg(directory.join("store")).env("TOIL_CHECK_ENV", "True").env("HOME", &directory);
        toil.args(
            "--batchSystem=mesos --mesosEndpoint=localhost:8080 --mesosRole=toil --retryCount=0"
                .split(' '),
        );
        toil.args(["--defaultMemory=400M", "--defaultDisk=10M", "--directory"])
            .arg(&directory)
            .arg("--gates")
            .args(gates);
        let schedulers = [("pymesos", pymesos), ("toil", toil)].map(|(name, mut command)| {
            (name, command.stderr(File::create(directory.join(name)).unwrap()).spawn().unwrap())
        });
        let mut frameworks = Self { directory, schedulers: schedulers.into() };
        for gate in gates {
            for name in ["pymesos", "toil"] {
                let file = frameworks.directory.join(format!("ready-{name}-{gate}"));
                within(READY_TIMEOUT, "the tasks", || {
                    assert!(
                        frameworks
                            .schedulers
                            .iter_mut()
                            .all(|(_, child)| child.try_wait().unwrap().is_none())
                    );
                    file.exists().then_some(())
                });
            }
        }
        frameworks
    }

    fn open(&self, gate: &str) {
        File::create(self.directory.join(format!("open-{gate}"))).unwrap();
    }

    /// Ends a task of each framework while `agent` cannot commit their updates.
    fn end_during_outage(&self, gate: &str, agent: &Node) {
        self.open(gate);
        eventually("both updates on the agent's disk", || {
            (executors_with_updates(agent) == 2).then_some(())
        });
    }

    fn succeed(mut self) {
        for (name, child) in &mut self.schedulers {
            assert!(eventually(name, || child.try_wait().unwrap()).success(), "{name} failed");
        }
    }
}

impl Drop for Frameworks {
    fn drop(&mut self) {
        for (name, child) in &mut self.schedulers {
            // `timeout` passes this signal on.
            if child.try_wait().is_ok_and(|status| status.is_none()) {
                let _ = nix::sys::signal::kill(
                    nix::unistd::Pid::from_raw(child.id() as i32),
                    nix::sys::signal::SIGTERM,
                );
                let _ = child.wait();
            }
            println!(
                "{name}: {}",
                fs::read_to_string(self.directory.join(*name)).unwrap_or_default()
            );
        }
    }
}

fn executors_with_updates(agent: &Node) -> usize {
    let tasks = fs::read_dir(agent.data_dir().join("work")).unwrap().flatten();
    let journals = tasks.flat_map(|task| fs::read_dir(task.path().join("executor-updates")));
    let is_update = |file: fs::DirEntry| !file.file_name().to_string_lossy().starts_with('.');
    journals.map(|files| files.flatten().any(is_update)).filter(|has_updates| *has_updates).count()
}

fn worker(name: &str, role: &str) -> Host {
    Host::new(name, role).arg("--allow-host-volumes").arg("--resources=cpus:8;mem:4096")
}

#[e2e(full, slots = 2, seconds = 150)]
fn long_tasks_end_during_a_leader_change_and_a_restart_of_their_agent() {
    let client = Client::mesos();
    let masters = (1..=3).map(|number| Host::new(&format!("master{number}"), "master"));
    let (mut cluster, agent) =
        (Cluster::of(masters.chain([worker("agent1", "agent")]).collect(), 3), 3);
    cluster.start_all();
    let leader = cluster.leader();
    let (home, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let frameworks =
        Frameworks::start(&client, cluster.lab.node(home), &["idle", "agent", "leader"]);
    let settle = |cluster: &Cluster, gate: &str| {
        eventually(gate, || {
            let tasks = cluster.try_get(home, "/v1/bramble/framework-tasks")?;
            let is_done = tasks.as_array()?.len() == if gate == "idle" { 4 } else { 2 };
            (is_done
                && executors_with_updates(cluster.lab.node(agent)) == 0
                && frameworks.directory.join(format!("result-{gate}")).exists())
            .then_some(())
        });
    };
    // The connections of the schedulers and the executors have been idle for longer than the API's timeout.
    frameworks.open("idle");
    settle(&cluster, "idle");

    cluster.lab.kill(agent);
    frameworks.end_during_outage("agent", cluster.lab.node(agent));
    cluster.lab.start([agent]);
    settle(&cluster, "agent");

    // Without a quorum, the election lasts until both tasks have ended.
    let leader = Some(cluster.leader()).filter(|leader| *leader != home).unwrap_or(leader);
    let other = if leader == other { 3 - home - leader } else { other };
    cluster.lab.kill(other);
    cluster.lab.power_off(leader);
    frameworks.end_during_outage("leader", cluster.lab.node(agent));
    cluster.lab.start([other]);
    frameworks.succeed();
}

#[e2e(full, slots = 1, seconds = 130)]
fn long_tasks_end_during_a_restart_of_the_only_node() {
    let client = Client::mesos();
    let mut cluster = Cluster::form_with_hosts(vec![worker("master1", "up")], 1);
    let frameworks = Frameworks::start(&client, cluster.lab.node(0), &["restart"]);
    cluster.lab.node_mut(0).stop(nix::sys::signal::SIGTERM);
    frameworks.end_during_outage("restart", cluster.lab.node(0));
    cluster.lab.start([0]);
    frameworks.succeed();
}

#[e2e(slots = 2)]
fn an_acknowledged_update_survives_the_loss_of_power() {
    let (mut cluster, agent) =
        (Cluster::of(vec![Host::new("master1", "master"), worker("agent1", "agent")], 1), 1);
    cluster.start_all();
    let info = json!({"name": "durable", "id": {"value": "durable"}, "failover_timeout": 600});
    let mut scheduler = Scheduler::subscribe(cluster.lab.node(0), info.clone());
    let offer = scheduler.offers().remove(0);
    let status = json!({"status": {"task_id": {"value": "done"}, "state": "TASK_FINISHED", "uuid": "AA==", "data": "b2s="}});
    let command = format!(
        "{EXECUTOR_CALL} call SUBSCRIBE subscribe {{}} > events & until [ -e go ]; do sleep 0.1; done; call UPDATE update '{status}'; wait"
    );
    let tasks = ["done", "undone"].map(|id| {
        let mut task = shell_task(&offer, id, "", 0.1);
        task["command"] = Value::Null;
        task["executor"] =
            json!({"executor_id": {"value": "runner"}, "command": {"value": command}});
        task
    });
    scheduler.launch(&offer, &tasks);
    let sandboxes = cluster.lab.node(agent).data_dir().join("sandboxes");
    let received = |text: &str| {
        eventually(text, || {
            let sandbox = fs::read_dir(&sandboxes).ok()?.next()?.ok()?.path();
            fs::read_to_string(sandbox.join("events")).ok()?.contains(text).then_some(sandbox)
        })
    };
    let sandbox = received(r#""name":"undone""#);
    cluster.lab.kill(0);
    File::create(sandbox.join("go")).unwrap();
    received(r#""type":"ACKNOWLEDGED""#);
    cluster.lab.power_off(agent);
    cluster.lab.start([0]);
    cluster.lab.power_on(agent);
    let subscribe = || {
        Scheduler::try_subscribe(
            cluster.lab.node(0),
            "http://localhost:8080",
            json!({"framework_info": info}),
        )
        .ok()
    };
    let mut scheduler = cluster.wait_for("a subscription", subscribe);
    assert_eq!(scheduler.until("done", "TASK_FINISHED")["data"], "b2s=");
    assert_eq!(scheduler.until("undone", "TASK_LOST")["reason"], "REASON_AGENT_RESTARTED");

    cluster.lab.power_off(agent);
    cluster.wait_for("the removal", || {
        cluster
            .lab
            .node(0)
            .bramble(&["node", "rm", "agent1", "--force", "--yes"])
            .status
            .success()
            .then_some(())
    });
    let failure = json!({"agent_id": offer["agent_id"]});
    scheduler.event("the agent's failure", |event| event["failure"] == failure);
}
