//! Jobs during the loss of leaders and nodes.

use crate::cluster::Cluster;
use bramble_tests::lab::can_set_up;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader};
use std::process::Stdio;

/// The maximum number of runs between two polls of the history, which drops older runs.
const HISTORY: usize = 50;

/// The IDs of the observed runs, by due time.
#[derive(Default)]
struct Seen(BTreeMap<String, BTreeSet<String>>);

impl Seen {
    /// Records the runs in the job's history, and returns the number of finished runs.
    fn look(&mut self, job: &Value) -> Option<u64> {
        let runs = job["runs"].as_array()?;
        assert!(runs.len() < HISTORY + 20, "{} runs", runs.len());
        for run in runs {
            let text = |key: &str| run[key].as_str().expect("a text").to_string();
            self.0.entry(text("due")).or_default().insert(text("id"));
        }
        Some(job["successes"].as_u64()? + job["errors"].as_u64()?)
    }
}

#[test]
fn each_due_time_starts_one_run_whatever_happens_to_leaders() {
    if !can_set_up("jobs without their leaders") {
        return;
    }
    let mut cluster = Cluster::form(3, 1);
    let all: Vec<usize> = cluster.lab.everyone().collect();
    // The schedule is finite, so that all runs can be counted.
    let job = json!({"schedule": "R60//PT1S", "missed": "all", "concurrent": true, "retries": 0,
        "command": "true", "cpus": 0.01, "mem": 8, "disk": 1});
    cluster.write(&all, "PUT", "/v1/bramble/jobs/tick", &job.to_string());
    let mut seen = Seen::default();
    let mut ended = |cluster: &Cluster| {
        let job = all.iter().find_map(|host| cluster.see(*host, "/v1/bramble/jobs/tick"))?;
        seen.look(&job)
    };
    for round in 1..=3 {
        cluster.awaited("more runs", || (ended(&cluster)? >= round * 5).then_some(()));
        let leader = cluster.leader();
        cluster.lab.kill(leader);
        let others = (0..cluster.masters).filter(|host| *host != leader).collect::<Vec<_>>();
        cluster.leader_among(&others);
        // The node may become leader again, with a clock that has jumped.
        let offset = if round == 1 { "-10" } else { "3600" };
        cluster.lab.node_mut(leader).set_variable("BRAMBLE_TEST_CLOCK_OFFSET_S", offset);
        cluster.lab.start([leader]);
        cluster.until_whole();
        ended(&cluster);
    }
    // Runs assigned to a node that was unreachable must finish too.
    cluster.awaited("all runs", || (ended(&cluster)? >= 60).then_some(()));
    let job = cluster.see(0, "/v1/bramble/jobs/tick").expect("the job");
    assert_eq!((&job["successes"], &job["skipped"]), (&json!(60), &json!(0)), "{job}");
    let twice: Vec<_> = seen.0.iter().filter(|(_, runs)| runs.len() != 1).collect();
    assert!(twice.is_empty(), "started more than once: {twice:?}");
}

#[test]
fn who_waits_for_a_run_outlasts_the_master_and_learns_that_a_power_cut_left_no_outcome() {
    if !can_set_up("a run without power") {
        return;
    }
    let mut cluster = Cluster::form(1, 1);
    let job = json!({"command": "exec sleep 77091", "retries": 0, "mem": 8, "disk": 1,
        "constraints": [["hostname", "EQUALS", cluster.lab.node(1).name]]});
    cluster.write(&[0], "PUT", "/v1/bramble/jobs/long", &job.to_string());
    let runs = |cluster: &Cluster, wanted: Value| {
        cluster.awaited(&format!("the runs {wanted}"), || {
            let job = cluster.see(0, "/v1/bramble/jobs/long")?;
            let states: Value =
                job["runs"].as_array()?.iter().map(|run| run["state"].clone()).collect();
            (states == wanted).then_some(())
        });
    };
    cluster.write(&[0], "POST", "/v1/bramble/jobs/long/runs", "");
    runs(&cluster, json!(["running"]));
    let mut second = cluster.lab.node(0).verb(&["job", "run", "long", "--", "--wrong"]);
    let mut second = second.stderr(Stdio::piped()).spawn().expect("it starts");
    let mut said =
        BufReader::new(second.stderr.take().expect("a pipe")).lines().map_while(Result::ok);
    assert_eq!(said.next().as_deref(), Some("waiting for another run of this job"));
    cluster.lab.kill(0);
    cluster.lab.power_off(1);
    cluster.lab.power_on(1);
    cluster.lab.start([0]);
    let said: Vec<String> = said.collect();
    assert!(said.iter().any(|line| line.contains("--wrong")), "{said:?}");
    assert_eq!(second.wait().expect("it ends").code(), Some(1));
    runs(&cluster, json!(["failed", "unknown"]));
    assert!(cluster.sleepers("77091").is_empty());
}
