//! Jobs during the loss of leaders and nodes.

use crate::netns::cluster::Cluster;
use bramble_tests::e2e;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader};
use std::process::Stdio;

/// The maximum number of runs between two polls of the history, which drops older runs.
const HISTORY_RUNS_MAX: usize = 50;

/// The IDs of the observed runs, by due time.
#[derive(Default)]
struct ObservedRuns(BTreeMap<String, BTreeSet<String>>);

impl ObservedRuns {
    /// Records the runs in the job's history, and returns the number of finished runs.
    fn record(&mut self, job: &Value) -> Option<u64> {
        let runs = job["runs"].as_array()?;
        assert!(runs.len() < HISTORY_RUNS_MAX + 20, "{} runs", runs.len());
        for run in runs {
            let text = |key: &str| run[key].as_str().expect("a string").to_string();
            self.0.entry(text("due")).or_default().insert(text("id"));
        }
        Some(job["successes"].as_u64()? + job["errors"].as_u64()?)
    }
}

#[e2e(slots = 3, seconds = 60)]
fn each_due_time_starts_one_run_despite_leader_failovers() {
    let mut cluster = Cluster::form(3, 1);
    let all: Vec<usize> = cluster.lab.all_hosts().collect();
    // The schedule is finite, so that all runs can be counted.
    let job = json!({"schedule": "R60//PT1S", "missed": "all", "concurrent": true, "retries": 0,
        "command": "true", "cpus": 0.01, "mem": 8, "disk": 1});
    cluster.write(&all, "PUT", "/v1/bramble/jobs/tick", &job.to_string());
    let mut observed = ObservedRuns::default();
    let mut finished_runs = |cluster: &Cluster| {
        let job = all.iter().find_map(|host| cluster.try_get(*host, "/v1/bramble/jobs/tick"))?;
        observed.record(&job)
    };
    for round in 1..=3 {
        cluster.wait_for("more runs", || (finished_runs(&cluster)? >= round * 5).then_some(()));
        let leader = cluster.leader();
        cluster.lab.kill(leader);
        let others = (0..cluster.masters).filter(|host| *host != leader).collect::<Vec<_>>();
        cluster.leader_among(&others);
        // The node may become leader again, with a clock that has jumped.
        let offset = if round == 1 { "-10" } else { "3600" };
        cluster.lab.node_mut(leader).set_env("BRAMBLE_TEST_CLOCK_OFFSET_S", offset);
        cluster.lab.start([leader]);
        cluster.wait_healthy();
        finished_runs(&cluster);
    }
    // Runs assigned to a node that was unreachable must finish too.
    cluster.wait_for("all runs", || (finished_runs(&cluster)? >= 60).then_some(()));
    let job = cluster.try_get(0, "/v1/bramble/jobs/tick").expect("the job");
    assert_eq!((&job["successes"], &job["skipped"]), (&json!(60), &json!(0)), "{job}");
    let duplicates: Vec<_> = observed.0.iter().filter(|(_, runs)| runs.len() != 1).collect();
    assert!(duplicates.is_empty(), "started more than once: {duplicates:?}");
}

#[e2e(slots = 2)]
fn job_run_survives_a_master_restart_and_a_power_cut_leaves_an_unknown_outcome() {
    let mut cluster = Cluster::form(1, 1);
    let job = json!({"command": "exec sleep 77091", "retries": 0, "mem": 8, "disk": 1,
        "constraints": [["hostname", "EQUALS", cluster.lab.node(1).name]]});
    cluster.write(&[0], "PUT", "/v1/bramble/jobs/long", &job.to_string());
    let wait_for_runs = |cluster: &Cluster, expected: Value| {
        cluster.wait_for(&format!("the runs {expected}"), || {
            let job = cluster.try_get(0, "/v1/bramble/jobs/long")?;
            let states: Value =
                job["runs"].as_array()?.iter().map(|run| run["state"].clone()).collect();
            (states == expected).then_some(())
        });
    };
    cluster.write(&[0], "POST", "/v1/bramble/jobs/long/runs", "");
    wait_for_runs(&cluster, json!(["running"]));
    let mut second = cluster.lab.node(0).command(&["job", "run", "long", "--", "--wrong"]);
    let mut second = second.stderr(Stdio::piped()).spawn().expect("it starts");
    let mut stderr_lines =
        BufReader::new(second.stderr.take().expect("a pipe")).lines().map_while(Result::ok);
    assert_eq!(stderr_lines.next().as_deref(), Some("waiting for another run of this job"));
    cluster.lab.kill(0);
    cluster.lab.power_off(1);
    cluster.lab.power_on(1);
    cluster.lab.start([0]);
    let stderr_lines: Vec<String> = stderr_lines.collect();
    assert!(stderr_lines.iter().any(|line| line.contains("--wrong")), "{stderr_lines:?}");
    assert_eq!(second.wait().expect("the process exits").code(), Some(1));
    wait_for_runs(&cluster, json!(["failed", "unknown"]));
    assert!(cluster.sleepers("77091").is_empty());
}

#[e2e(slots = 2)]
fn job_run_waits_for_the_output_while_its_node_reconnects() {
    let mut cluster = Cluster::form(1, 1);
    let job = json!({"command": "echo output", "mem": 8, "disk": 1,
        "constraints": [["hostname", "EQUALS", cluster.lab.node(1).name]]});
    cluster.write(&[0], "PUT", "/v1/bramble/jobs/short", &job.to_string());
    let stop_agent = |cluster: &mut Cluster| {
        cluster.lab.node_mut(1).stop(Signal::SIGTERM);
        cluster.wait_for("the disconnection", || (cluster.connected(0)? == 1).then_some(()));
    };
    let wait_for = |cluster: &Cluster, pointer: &str| {
        cluster.wait_for(pointer, || {
            let job = cluster.try_get(0, "/v1/bramble/jobs/short")?;
            job.pointer(pointer).filter(|value| !value.is_null()).map(drop)
        });
    };
    stop_agent(&mut cluster);
    let mut command = cluster.lab.node(0).command(&["job", "run", "short"]);
    let mut client =
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it starts");
    let pid = Pid::from_raw(client.id() as i32);
    wait_for(&cluster, "/runs/0");
    kill(pid, Signal::SIGSTOP).expect("the client runs");
    cluster.lab.start([1]);
    wait_for(&cluster, "/runs/0/ended");
    stop_agent(&mut cluster);
    kill(pid, Signal::SIGCONT).expect("the client runs");
    let mut notes =
        BufReader::new(client.stderr.take().expect("a pipe")).lines().map_while(Result::ok);
    assert!(notes.any(|note| note == "waiting for the node that has the output"));
    cluster.lab.start([1]);
    let output = client.wait_with_output().expect("the process exits");
    assert_eq!((output.status.code(), &output.stdout[..]), (Some(0), &b"output\n"[..]));
}
