//! Nodes whose network fails for a moment keep their tasks, and a job never runs twice.

use crate::netns::cluster::Cluster;
use bramble_tests::{e2e, throughout};
use nix::sys::signal::Signal;
use serde_json::json;
use std::time::Duration;

/// Longer than both the unreachable timeout of a wired node and the QUIC idle timeout.
const DROPOUT: Duration = Duration::from_secs(7);

/// Start a task on each of three nodes. Any of them may also run elsewhere.
fn spread(cluster: &Cluster, marker: &str) {
    let app = json!({"id": "web", "cmd": format!("exec sleep {marker}"), "cpus": 0.05, "mem": 16,
        "instances": 3, "constraints": [["hostname", "GROUP_BY"]]});
    cluster.write(&[0], "POST", "/v2/apps", &app.to_string());
    assert_eq!(cluster.wait_for_sleepers(marker, 3).len(), 3);
}

fn survives_a_dropout(cluster: &Cluster, host: usize, marker: &str) {
    let before = cluster.wait_for_sleepers(marker, 3);
    cluster.lab.drop_outgoing(host, true);
    throughout(DROPOUT, "no task is replaced", || cluster.sleepers(marker) == before);
    cluster.lab.drop_outgoing(host, false);
    cluster.wait_healthy();
    assert_eq!(cluster.sleepers(marker), before);
}

#[e2e(slots = 2)]
fn the_cluster_setting_decides_how_long_a_node_may_be_silent() {
    const MARK: &str = "77121";
    let cluster = Cluster::form(1, 2);
    spread(&cluster, MARK);
    let node = cluster.lab.node(0);
    let output = node.bramble(&["settings", "dropout-tolerance=soon"]);
    assert!(String::from_utf8_lossy(&output.stderr).contains("1s to 7d"), "{output:?}");
    assert!(node.succeeds(&["settings", "dropout-tolerance=5m"]).contains("300s"));
    survives_a_dropout(&cluster, 2, MARK);
    node.succeeds(&["settings", "dropout-tolerance=1s"]);
    cluster.lab.drop_outgoing(2, true);
    cluster.wait_for_sleepers(MARK, 4);
    node.doctor_reports("agent2");
}

#[e2e(slots = 2)]
fn a_node_that_dropped_out_gets_more_time_but_not_one_that_rebooted() {
    const MARK: &str = "77122";
    const RECORDED: &str = "returned from a network dropout";
    let mut cluster = Cluster::form(1, 2);
    cluster.lab.power_off(1);
    cluster.lab.node(0).doctor_reports("agent1");
    cluster.lab.power_on(1);
    cluster.wait_healthy();
    cluster.lab.drop_outgoing(2, true);
    cluster.lab.node(0).doctor_reports("agent2");
    cluster.lab.drop_outgoing(2, false);
    cluster.wait_healthy();
    let recorded = || cluster.lab.node(0).log().matches(RECORDED).count();
    cluster.wait_for("the dropout is recorded", || (recorded() > 0).then_some(()));
    spread(&cluster, MARK);
    assert_eq!(recorded(), 1);
    survives_a_dropout(&cluster, 2, MARK);
}

#[e2e(slots = 2, seconds = 30)]
fn a_run_without_a_master_ends_before_the_next_one_starts() {
    const MARK: &str = "77123";
    let mut cluster = Cluster::form(1, 2);
    let job = json!({"schedule": "R//PT1S", "command": format!("exec sleep {MARK}"), "cpus": 0.05,
        "mem": 16, "disk": 1, "retryDelaySeconds": 1, "maxDisconnectSeconds": 5,
        "constraints": [["hostname", "LIKE", "agent."]]});
    cluster.write(&[0], "PUT", "/v1/bramble/jobs/backup", &job.to_string());
    let first = cluster.wait_for_sleepers(MARK, 1);
    let host = *first.keys().next().expect("it runs");
    // Without its agent, only the executor can stop the run.
    cluster.lab.cut(host);
    cluster.lab.node_mut(host).stop(Signal::SIGKILL);
    throughout(Duration::from_secs(5), "the run continues", || cluster.sleepers(MARK) == first);
    cluster.wait_for("a run on the other node", || {
        let running = cluster.sleepers(MARK);
        assert!(running.len() <= 1, "two runs at once: {running:?}");
        (running.len() == 1 && running != first).then_some(())
    });
}
