//! Unmodified Mesos frameworks run real work.

use bramble_tests::{BusyboxImage, Client, Node, can_run_containers, has_tools, succeed};

fn start(client: fn(&str) -> Option<Client>) -> Option<(Client, Node)> {
    let client = can_run_containers("frameworks").then(|| client("frameworks"))??;
    Some((client, Node::builder().arg("--allow-host-volumes").start()))
}

#[test]
fn toil_runs_a_workflow_in_its_own_executor() {
    let Some((client, node)) = start(Client::mesos) else { return };
    let (installation, jobs) = (client.path(""), node.root().join("jobs"));
    std::fs::create_dir(&jobs).unwrap();
    let (read_only, writable) =
        (format!("--mount={}:ro", installation.display()), format!("--mount={}", jobs.display()));
    node.succeeds(&["roles", "set", "toil", &read_only, &writable]);
    let mut toil = client.command(&node, "workflow.py");
    toil.arg(jobs.join("store")).env("TOIL_CHECK_ENV", "True").env("HOME", &jobs);
    toil.args([
        "--batchSystem=mesos",
        "--mesosEndpoint=localhost:8080",
        "--mesosRole=toil",
        "--retryCount=0",
    ]);
    toil.args(["--defaultMemory=400M", "--defaultDisk=10M"]);
    assert!(succeed(toil).contains("result 29"));
    node.wait_clean();
}

#[test]
fn task_processing_runs_containers_and_reads_their_logs() {
    let Some((client, node)) = start(Client::mesos) else { return };
    node.load(&BusyboxImage::new("tool", &["sh"]));
    client.run(&node, "yelp.py");
    node.wait_clean();
}

#[test]
fn avmesos_logs_in_from_another_address() {
    let Some((client, node)) = start(Client::mesos) else { return };
    node.connect("10.97.0.1/24");
    let added = node.bramble_with_input(&["user", "add", "joe", "operate"], b"long-password");
    assert!(added.status.success(), "{added:?}");
    client.run_at(&node, "av.py", "http://10.97.0.1:8080");
    assert_eq!(node.get("/frameworks")["completed_frameworks"][0]["principal"], "joe");
    node.wait_clean();
}

#[test]
fn mesos_framework_runs_tasks_with_ports() {
    let Some((client, node)) = start(Client::npm) else { return };
    std::fs::create_dir(node.root().join("logs")).unwrap();
    let mut command = client.command(&node, "framework.js");
    command.current_dir(node.root());
    succeed(command);
    node.wait_clean();
}

#[test]
fn greedy_frameworks_converge_to_their_drf_shares() {
    if !can_run_containers("frameworks") || !has_tools("frameworks", &["python3"]) {
        return;
    }
    let node = Node::builder().arg("--resources=cpus:9;mem:18000").start();
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/bench/frameworks.py");
    let mut command = node.inside("python3");
    command.args(["-B", script, "http://localhost:8080"]);
    println!("{}", succeed(command));
    node.wait_clean();
}
