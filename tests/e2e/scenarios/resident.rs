//! Persistent volumes: the data survives task restarts, crashes and new versions, stays with its
//! instance on its agent, and is removed only when a user asks for it.

use bramble_tests::{BusyboxImage, Node, bramble, e2e, eventually};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;

/// Each task appends a line to a file in its volume.
fn db(instances: u32, overrides: Value) -> String {
    let mut app = json!({"id": "/db", "cmd": "echo $MESOS_TASK_ID >> data/log; sleep 10000",
        "cpus": 0.1, "mem": 16, "instances": instances, "backoffSeconds": 0,
        "taskKillGracePeriodSeconds": 1, "container": {"type": "MESOS", "volumes":
            [{"containerPath": "data", "mode": "RW", "persistent": {"size": 10}}]}});
    for (key, value) in overrides.as_object().expect("an object") {
        app[key] = value.clone();
    }
    app.to_string()
}

fn volume_id(task: &Value) -> String {
    let volumes = task["localVolumes"].as_array().expect("a task with volumes");
    assert_eq!((volumes.len(), &volumes[0]["containerPath"]), (1, &"data".into()));
    volumes[0]["persistenceId"].as_str().expect("an id").to_string()
}

fn volumes(data_dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(data_dir.join("volumes")).expect("the directory of volumes");
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.expect("an entry").path()).collect();
    paths.sort();
    paths
}

/// Wait until exactly these tasks have used a volume.
fn wait_for_volume_log(volume: &Path, tasks: &[String]) {
    eventually(&format!("{tasks:?} in {}", volume.display()), || {
        let text = fs::read_to_string(volume.join("log")).ok()?;
        text.lines().eq(tasks.iter().map(String::as_str)).then_some(())
    });
}

/// Wait for a running task that is not in `previous_ids`.
fn wait_for_new_task(node: &Node, previous_ids: &[String]) -> String {
    let task = eventually(&format!("a new task\n{}", node.log()), || {
        let tasks = node.tasks("db");
        let id = tasks.first()?["id"].as_str()?.to_string();
        let is_running = tasks.len() == 1 && tasks[0]["state"] == "TASK_RUNNING";
        (is_running && !previous_ids.contains(&id)).then_some(id)
    });
    assert!(node.tasks("db")[0]["localVolumes"].is_array());
    task
}

#[e2e(slots = 2)]
fn data_outlives_tasks_crashes_and_versions() {
    let mut node = Node::start();
    node.api("POST", "/v2/apps", Some(&db(1, json!({"user": "nobody"})))).expect(201);
    let first = node.running("db", 1)[0].clone();
    let mut tasks = vec![first["id"].as_str().expect("an id").to_string()];
    let volume = node.data_dir().join("volumes").join(volume_id(&first));
    wait_for_volume_log(&volume, &tasks);
    let owner = fs::metadata(&volume).expect("the volume").uid();
    assert!(owner != 0, "it belongs to the task's user");

    node.api("DELETE", &format!("/v2/apps/db/tasks/{}", tasks[0]), None).expect(200);
    tasks.push(wait_for_new_task(&node, &tasks));
    wait_for_volume_log(&volume, &tasks);

    node.stop(Signal::SIGKILL);
    node.up();
    assert_eq!(node.running("db", 1)[0]["id"], tasks[1].as_str(), "the task kept running");
    node.api("POST", "/v2/apps/db/restart", None).expect(200);
    tasks.push(wait_for_new_task(&node, &tasks));
    wait_for_volume_log(&volume, &tasks);

    let change = r#"{"env":{"NEW":"1"}}"#;
    node.api("PUT", "/v2/apps/db?force=true", Some(change)).expect(200);
    tasks.push(wait_for_new_task(&node, &tasks));
    wait_for_volume_log(&volume, &tasks);
    assert_eq!(volumes(&node.data_dir()), [volume]);
    // All tasks belong to the same instance.
    let instance = |task: &String| task.rsplit_once("._app.").map(|(i, _)| i.to_string());
    assert!(tasks.iter().all(|task| instance(task) == instance(&tasks[0])), "{tasks:?}");
}

#[e2e]
fn scaling_keeps_volumes_and_a_wipe_removes_them() {
    let node = Node::start();
    node.api("POST", "/v2/apps", Some(&db(2, json!({})))).expect(201);
    node.running("db", 2);
    let initial_volumes = volumes(&node.data_dir());
    assert_eq!(initial_volumes.len(), 2);
    let scale = |count: u32| {
        let body = json!({"instances": count}).to_string();
        node.api("PUT", "/v2/apps/db?force=true", Some(&body)).expect(200);
        node.running("db", count as usize)
    };
    scale(1);
    assert_eq!(volumes(&node.data_dir()), initial_volumes);
    let mut used: Vec<String> = scale(2).iter().map(volume_id).collect();
    used.sort();
    let names: Vec<String> = initial_volumes
        .iter()
        .map(|p| p.file_name().unwrap_or_default().to_string_lossy().into())
        .collect();
    assert_eq!(used, names);

    // The volume of a stopped instance can be removed individually, and so can an orphaned volume.
    scale(1);
    let stray = node.data_dir().join("volumes/old#data#7");
    fs::create_dir(&stray).expect("a directory");
    let listing = || {
        let output = node.bramble(&["volume", "ls"]);
        String::from_utf8(output.stdout).expect("text")
    };
    for state in ["in use", "retained", "orphaned", "10 MiB"] {
        assert!(listing().contains(state), "{state} in {}", listing());
    }
    let used = volume_id(&node.running("db", 1)[0]);
    let unused = names.iter().find(|name| **name != used).expect("the other one").clone();
    for (id, should_succeed) in [(&used, false), (&unused, true), (&"old#data#7".to_string(), true)]
    {
        let output = node.bramble(&["volume", "rm", id]);
        assert_eq!(output.status.success(), should_succeed, "{output:?}");
    }
    eventually(&format!("one volume\n{}", node.log()), || {
        let remaining = volumes(&node.data_dir());
        (remaining.len() == 1 && remaining[0].ends_with(&used)).then_some(())
    });
    assert!(!listing().contains("orphaned") && listing().contains(&used), "{}", listing());

    node.api("DELETE", "/v2/apps/db/tasks?wipe=true", None).expect(200);
    let remaining = eventually(&format!("only a new volume\n{}", node.log()), || {
        let remaining = volumes(&node.data_dir());
        (remaining.len() == 1 && !initial_volumes.contains(&remaining[0])).then_some(remaining)
    });
    wait_for_volume_log(&remaining[0], &[wait_for_new_task(&node, &[])]);
    assert!(node.log().contains("volume and its data removed"), "{}", node.log());

    node.api("DELETE", "/v2/apps/db?wipe=true", None).expect(200);
    eventually("no volume", || volumes(&node.data_dir()).is_empty().then_some(()));
    node.wait_clean();
}

#[e2e]
fn a_volume_at_an_absolute_path_persists() {
    let node = Node::start();
    let line = "echo $MESOS_TASK_ID >> /var/lib/db/log; sleep 10000";
    node.load(&BusyboxImage::new("db:2", &["/bin/sh", "-c", line]));
    let container = json!({"type": "DOCKER", "docker": {"image": "db:2"}, "volumes": [
        {"containerPath": "/var/lib/db", "mode": "RW", "persistent": {"size": 10}}]});
    let app = json!({"id": "/db", "cpus": 0.1, "mem": 16, "backoffSeconds": 0,
        "taskKillGracePeriodSeconds": 1, "container": container});
    node.api("POST", "/v2/apps", Some(&app.to_string())).expect(201);
    let mut tasks = vec![wait_for_new_task(&node, &[])];
    node.api("DELETE", "/v2/apps/db/tasks", None).expect(200);
    tasks.push(wait_for_new_task(&node, &tasks));
    wait_for_volume_log(&volumes(&node.data_dir())[0], &tasks);
    let id = node.tasks("db")[0]["localVolumes"][0]["persistenceId"].clone();
    let id = id.as_str().expect("an id");
    assert!(id.starts_with("db#/var/lib/db#"), "{id}");
    node.api("PUT", "/v2/apps/db?force=true", Some(r#"{"instances":0}"#)).expect(200);
    eventually("the volume can be removed by its id", || {
        node.bramble(&["volume", "rm", id]).status.success().then_some(())
    });
    eventually("it is gone", || volumes(&node.data_dir()).is_empty().then_some(()));
}

#[e2e]
fn an_image_sees_its_volume_where_a_host_volume_points() {
    let node = Node::start();
    let line = "echo $MESOS_TASK_ID >> /var/lib/db/log; cat $MESOS_SANDBOX/data/log; sleep 10000";
    let image = BusyboxImage::new("db:1", &["/bin/sh", "-c", line]);
    node.load(&image);
    let container = json!({"type": "DOCKER", "docker": {"image": "db:1"}, "volumes": [
        {"containerPath": "data", "mode": "RW", "persistent": {"size": 10}},
        {"containerPath": "/var/lib/db", "hostPath": "data", "mode": "RW"}]});
    let app = json!({"id": "/db", "cpus": 0.1, "mem": 16, "backoffSeconds": 0,
        "taskKillGracePeriodSeconds": 1, "container": container});
    node.api("POST", "/v2/apps", Some(&app.to_string())).expect(201);
    let mut tasks = vec![wait_for_new_task(&node, &[])];
    node.api("DELETE", "/v2/apps/db/tasks", None).expect(200);
    tasks.push(wait_for_new_task(&node, &tasks));
    wait_for_volume_log(&volumes(&node.data_dir())[0], &tasks);
    eventually("the task's output", || {
        let stdout = node.bramble(&["logs", "db"]).stdout;
        String::from_utf8_lossy(&stdout).contains(&tasks[0]).then_some(())
    });
}

#[e2e]
fn a_resident_instance_never_moves_to_another_agent() {
    let node = Node::start();
    let token = String::from_utf8(node.bramble(&["token"]).stdout).expect("text");
    let remote_dir = node.root().join("far");
    let mut command = node.inside(&bramble().display().to_string());
    command.args(["agent", "--name", "far", "--join", "127.0.0.1:7443", "--token", token.trim()]);
    command
        .arg("--data-dir")
        .arg(remote_dir.join("data"))
        .arg("--run-dir")
        .arg(remote_dir.join("run"));
    command.arg("--cgroup-parent").arg(format!("{}/far", node.cgroup_parent));
    command.args(["--quic", "127.0.0.1:0", "--http", "127.0.0.1:0"]);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    let mut agent = command.spawn().expect("an agent starts");
    node.until_connected("far", true);
    let placement = json!({"constraints": [["hostname", "LIKE", "far|x"]]});
    node.api("POST", "/v2/apps", Some(&db(1, placement))).expect(201);
    let first = wait_for_new_task(&node, &[]);
    let volume = volumes(&remote_dir.join("data"))[0].clone();
    wait_for_volume_log(&volume, std::slice::from_ref(&first));
    // The instance and its agent are stopped. Another agent is eligible, but must not get the
    // instance.
    node.api("PUT", "/v2/apps/db?force=true", Some(r#"{"constraints":[],"instances":0}"#))
        .expect(200);
    eventually("no task", || node.tasks("db").is_empty().then_some(()));
    let pid = nix::unistd::Pid::from_raw(agent.id() as i32);
    nix::sys::signal::kill(pid, Signal::SIGTERM).expect("the process is alive");
    eventually("the remote agent exits", || agent.try_wait().ok().flatten());
    node.api("PUT", "/v2/apps/db?force=true", Some(r#"{"instances":1}"#)).expect(200);
    eventually("the reason in the queue", || {
        let queue = node.get("/v2/queue?embed=lastUnusedOffers");
        let offer = queue["queue"][0]["lastUnusedOffers"][0].clone();
        (offer["reason"][0] == "NoCorrespondingReservationFound").then_some(())
    });
    let why = String::from_utf8(node.bramble(&["why", "db"]).stdout).expect("text");
    assert!(why.contains("the instance's volumes are on far"), "{why}");
    assert!(volumes(&node.data_dir()).is_empty() && node.tasks("db").is_empty());
    let mut agent = command.spawn().expect("the agent starts again");
    let second = wait_for_new_task(&node, std::slice::from_ref(&first));
    wait_for_volume_log(&volume, &[first, second]);

    // The app is deleted while its agent is unreachable, so the data is removed when the agent
    // reconnects.
    let pid = nix::unistd::Pid::from_raw(agent.id() as i32);
    nix::sys::signal::kill(pid, Signal::SIGTERM).expect("the process is alive");
    eventually("the remote agent exits", || agent.try_wait().ok().flatten());
    node.api("DELETE", "/v2/apps/db?wipe=true", None).expect(200);
    assert!(volume.join("log").exists());
    let mut agent = command.spawn().expect("the agent starts again");
    eventually(&format!("no volume\n{}", node.log()), || (!volume.exists()).then_some(()));
    eventually("no task", || node.tasks("db").is_empty().then_some(()));
    let pid = nix::unistd::Pid::from_raw(agent.id() as i32);
    nix::sys::signal::kill(pid, Signal::SIGTERM).expect("the process is alive");
    eventually("the remote agent exits", || agent.try_wait().ok().flatten());
}
