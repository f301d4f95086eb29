//! Unmodified Mesos frameworks run real work.

use bramble_tests::{BusyboxImage, Client, Node, e2e, eventually, require_programs, succeed};

fn start(client: fn() -> Client) -> (Client, Node) {
    (client(), Node::builder().arg("--allow-host-volumes").start())
}

#[e2e(full, slots = 2, seconds = 20)]
fn toil_runs_a_workflow_in_its_own_executor() {
    let (client, node) = start(Client::mesos);
    let (installation, jobs) = (client.path(""), node.root().join("jobs"));
    std::fs::create_dir(&jobs).unwrap();
    let (read_only, writable) =
        (format!("--mount={}:ro", installation.display()), format!("--mount={}", jobs.display()));
    node.succeeds(&["role", "set", "toil", &read_only, &writable]);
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

#[e2e(full, slots = 2, seconds = 20)]
fn the_guides_app_runs_toil_in_a_cluster_with_an_administrator() {
    let (client, node) = start(Client::mesos);
    let added = node.bramble_with_input(&["user", "create", "ann", "admin"], b"long-password");
    assert!(added.status.success(), "{added:?}");
    let jobs = node.root().join("jobs");
    std::fs::create_dir(&jobs).unwrap();
    std::fs::write(jobs.join("workflow.py"), include_str!("mesos/workflow.py")).unwrap();
    let [installation, jobs] = [client.path(""), jobs].map(|path| path.display().to_string());
    node.succeeds(&[
        "role",
        "set",
        "toil",
        &format!("--mount={installation}:ro"),
        &format!("--mount={jobs}"),
    ]);
    let mut blocks = include_str!("../../../docs/guides/frameworks.md").split("```");
    let app = blocks
        .find_map(|block| block.strip_prefix("json\n").filter(|app| app.contains("toil")))
        .unwrap();
    let app = app
        .replace("toil/bin", "toil/venv/bin")
        .replace("/opt/toil", installation.trim_end_matches('/'))
        .replace("/srv/jobs", &jobs);
    let app =
        app.replace("--mesosRole toil", "--mesosRole toil --defaultMemory=400M --defaultDisk=10M");
    node.api("POST", "/v2/apps", Some(&app)).expect(201);
    eventually("the result", || {
        let output = node.bramble(&["logs", "toil"]);
        assert!(!String::from_utf8_lossy(&output.stderr).contains("Traceback"), "{output:?}");
        String::from_utf8_lossy(&output.stdout).contains("result 29").then_some(())
    });
}

#[e2e(full)]
fn task_processing_runs_containers_and_reads_their_logs() {
    let (client, node) = start(Client::mesos);
    node.load(&BusyboxImage::new("tool", &["sh"]));
    client.run(&node, "yelp.py");
    node.wait_clean();
}

#[e2e(full)]
fn avmesos_logs_in_from_another_address() {
    let (client, node) = start(Client::mesos);
    node.connect("10.97.0.1/24");
    let added = node.bramble_with_input(&["user", "create", "joe", "operate"], b"long-password");
    assert!(added.status.success(), "{added:?}");
    client.run_at(&node, "av.py", "http://10.97.0.1:8080");
    assert_eq!(node.get("/frameworks")["completed_frameworks"][0]["principal"], "joe");
    node.wait_clean();
}

#[e2e(full)]
fn mesos_framework_runs_tasks_with_ports() {
    let (client, node) = start(Client::npm);
    std::fs::create_dir(node.root().join("logs")).unwrap();
    let mut command = client.command(&node, "framework.js");
    command.current_dir(node.root());
    succeed(command);
    node.wait_clean();
}

#[e2e(full)]
fn a_scheduler_speaks_protobuf() {
    let (client, node) = start(Client::npm);
    client.run(&node, "protobuf.js");
    node.wait_clean();
}

#[e2e(full, alone)]
fn greedy_frameworks_converge_to_their_drf_shares() {
    require_programs(&["python3"]);
    let node = Node::builder().arg("--resources=cpus:9;mem:18000").start();
    let script =
        concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/e2e/conformance/mesos/fair_sharing.py");
    let mut command = node.inside("python3");
    command.args(["-B", script, "http://localhost:8080"]);
    println!("{}", succeed(command));
    node.wait_clean();
}
