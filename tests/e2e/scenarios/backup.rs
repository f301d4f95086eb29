//! A cluster restored from its backup: the same apps, secrets and agents with another master.

use crate::scenarios::secrets::{PASSWORD, put};
use bramble_tests::{Node, bramble, e2e, eventually, sha256};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

fn app(id: &str, host: &str, command: &str) -> String {
    json!({
        "id": id, "cmd": command, "cpus": 0.1, "mem": 16, "backoffSeconds": 0,
        "constraints": [["hostname", "CLUSTER", host]],
        "env": { "PW": { "secret": "pw" } }, "secrets": { "pw": { "source": "password" } },
    })
    .to_string()
}

fn ids(tasks: &[Value]) -> Vec<String> {
    tasks.iter().filter_map(|task| task["id"].as_str()).map(str::to_string).collect()
}

pub fn restore(node: &Node, file: &Path, passphrase: &Path, yes: bool) -> Output {
    let mut command = node.inside(&bramble().display().to_string());
    command.arg("restore").arg(file).arg("--passphrase-file").arg(passphrase);
    command.arg("--data-dir").arg(node.data_dir()).arg("--run-dir").arg(node.run_dir());
    command.arg("--name").arg(&node.name);
    if yes {
        command.arg("--yes");
    }
    command.output().expect("bramble restore runs")
}

fn assert_fails_with(output: &Output, reason: &str) {
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && stderr.contains(reason), "{reason:?}: {stderr}");
}

fn stdout_of(output: &Output) -> String {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Wait until a task has written this text.
fn wait_for_output(node: &Node, task: &str, text: &str) {
    eventually(&format!("{text} of {task}"), || {
        let output = node.bramble(&["logs", task]);
        String::from_utf8_lossy(&output.stdout).contains(text).then_some(())
    });
}

#[e2e]
fn a_cluster_is_restored_from_a_backup() {
    let mut node = Node::start();
    let second = node.add_joined_agent(&node, "second", "127.0.0.1:7443", &[]);
    put(&node, "password", PASSWORD.as_bytes());
    let cmd = "printf %s \"$PW\" | sha256sum; exec sleep 100000";
    let digest = sha256(PASSWORD.as_bytes());
    for (id, host) in [("here", node.name.as_str()), ("there", "second")] {
        node.api("POST", "/v2/apps", Some(&app(id, host, cmd))).expect(201);
    }
    let (local_tasks, remote_tasks) =
        (ids(&node.running("here", 1)), ids(&node.running("there", 1)));
    wait_for_output(&node, &remote_tasks[0], &digest);
    let token = stdout_of(&node.bramble(&["token"]));
    node.succeeds(&["kv", "put", "color", "blue"]);

    let file = node.root().join("cluster.backup");
    let path = file.display().to_string();
    let (passphrase_file, wrong_passphrase_file) =
        (node.root().join("right"), node.root().join("wrong"));
    std::fs::write(&passphrase_file, "correct horse\n").expect("writes");
    std::fs::write(&wrong_passphrase_file, "battery staple\n").expect("writes");
    assert_fails_with(&node.bramble(&["backup", "create", &path]), "--passphrase-file FILE");
    let nowhere = node.root().join("nowhere");
    let path_in_missing_dir = nowhere.join("b").display().to_string();
    assert_fails_with(
        &node.bramble(&["backup", "create", &path_in_missing_dir, "--unencrypted"]),
        "is not a directory",
    );
    assert!(!nowhere.exists());
    node.succeeds(&["backup", "create", &path, "--unencrypted"]);
    let passphrase_path = passphrase_file.display().to_string();
    let stdout = stdout_of(&node.bramble(&[
        "backup",
        "create",
        &path,
        "--passphrase-file",
        &passphrase_path,
    ]));
    assert!(stdout.contains(": cluster "), "{stdout}");
    assert_eq!(std::fs::metadata(&file).expect("there").permissions().mode() & 0o777, 0o600);
    let unencrypted = node.root().join("plain.backup");
    let output =
        node.bramble(&["backup", "create", &unencrypted.display().to_string(), "--unencrypted"]);
    stdout_of(&output);
    assert!(String::from_utf8_lossy(&output.stderr).contains("not encrypted"));
    node.api("POST", "/v2/apps", Some(&app("later", "second", "sleep 1000"))).expect(201);
    node.running("later", 1);

    let running = restore(&node, &file, &passphrase_file, true);
    assert_fails_with(&running, "is not empty: it contains");
    stdout_of(&node.down());
    std::fs::rename(node.data_dir(), node.root().join("lost")).expect("moves");
    assert_fails_with(&restore(&node, &file, &passphrase_file, false), "rerun with --yes");
    assert_fails_with(&restore(&node, &file, &wrong_passphrase_file, true), "wrong passphrase");
    let stdout = stdout_of(&restore(&node, &file, &passphrase_file, true));
    assert!(stdout.contains("agents that can reconnect automatically: second"), "{stdout}");
    assert!(stdout.contains("if the keys were rotated after"), "{stdout}");
    assert!(stdout.contains("`bramble reset-identity --yes`"), "{stdout}");
    assert!(stdout.contains(&format!("removed masters: {}", node.name)), "{stdout}");
    assert_fails_with(
        &restore(&node, &file, &passphrase_file, true),
        "it contains identity, master",
    );

    node.up();
    assert_ne!(stdout_of(&node.bramble(&["token"])), token);
    assert!(node.succeeds(&["backup", "confirm", "--yes"]).contains("second"));
    node.until_connected("second", true);
    // The tasks on the agent were never touched; those of the lost node start on this one.
    assert_eq!(ids(&node.running("there", 1)), remote_tasks);
    let new_tasks = eventually(&format!("another task\n{}", node.log()), || {
        let tasks = node.tasks("here");
        let running = tasks.iter().any(|task| task["state"] == "TASK_RUNNING");
        (tasks.len() == 1 && running && ids(&tasks) != local_tasks).then(|| ids(&tasks))
    });
    wait_for_output(&node, &new_tasks[0], &digest);
    node.api("GET", "/v2/apps/later", None).expect(404);
    assert_eq!(node.succeeds(&["kv", "get", "color"]), "blue\n");
    node.api("POST", "/v2/apps", Some(&app("new", "second", cmd))).expect(201);
    wait_for_output(&node, &ids(&node.running("new", 1))[0], &digest);
    drop(second);
}

#[e2e]
fn recover_is_rejected_when_it_does_not_apply() {
    let mut node = Node::start();
    let recover = |node: &Node, extra_args: &[&str]| {
        let mut command = node.inside(&bramble().display().to_string());
        command.arg("recover").args(extra_args);
        command.arg("--data-dir").arg(node.data_dir()).arg("--run-dir").arg(node.run_dir());
        command.output().expect("bramble recover runs")
    };
    assert_fails_with(&recover(&node, &["--yes"]), "nothing to recover");
    stdout_of(&node.down());
    assert_fails_with(&recover(&node, &[]), "rerun with --yes");
    assert_fails_with(&recover(&node, &["--yes"]), "already the only master");
    let absent = ["--yes", "--data-dir", "/nonexistent"];
    let mut command = node.inside(&bramble().display().to_string());
    let output = command.arg("recover").args(absent).output().expect("runs");
    assert_fails_with(&output, "does not belong to a cluster node");
    node.up();
}

/// An additional master in the node's network, with its own ports. It is killed when dropped.
struct ExtraMaster {
    data: PathBuf,
    name: String,
    number: u16,
    process: Child,
}

impl ExtraMaster {
    fn start(node: &Node, name: &str, number: u16) -> ExtraMaster {
        let token = stdout_of(&node.bramble(&["token"]));
        let root = node.root().join(name);
        std::fs::create_dir_all(&root).expect("a directory");
        let data = root.join("data");
        let name = name.to_string();
        let command = ExtraMaster::command(node, &root, &name, number, Some(token.trim()));
        let process = { command }.spawn().expect("a master starts");
        let mut master = ExtraMaster { data, name, number, process };
        master.wait_until_synced(node, token.trim());
        master
    }

    /// Waits until this master has applied all that the leader has. Other reads from its API do not
    /// show that, because it relays them to the leader.
    fn wait_until_synced(&mut self, node: &Node, token: &str) {
        let (port, root) = (8080 + self.number, node.root().join(&self.name));
        let committed = eventually("the leader's index", || applied_index(node, 8080));
        eventually(&format!("{} has replicated the state", self.name), || {
            if self.process.try_wait().ok().flatten().is_some() {
                // Restart it like a service manager: the cluster may still have been adding the
                // previous master.
                let mut command =
                    ExtraMaster::command(node, &root, &self.name, self.number, Some(token));
                self.process = command.spawn().expect("a master starts");
            }
            applied_index(node, port).filter(|&index| index >= committed)
        });
    }

    fn command(node: &Node, root: &Path, name: &str, number: u16, token: Option<&str>) -> Command {
        let mut command = node.inside(&bramble().display().to_string());
        command.args(["master", "--name", name]);
        if let Some(token) = token {
            command.args(["--join", "127.0.0.1:7443", "--token", token]);
        }
        command.arg("--http").arg(format!("127.0.0.1:{}", 8080 + number));
        command.arg("--quic").arg(format!("127.0.0.1:{}", 7443 + number));
        command.arg("--data-dir").arg(root.join("data")).arg("--run-dir").arg(root.join("run"));
        let log = std::fs::OpenOptions::new().create(true).append(true).open(root.join("log"));
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log.expect("opens"));
        command
    }

    fn kill(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Drop for ExtraMaster {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Sends a GET request to the master on `port` in the node's network.
fn get_text(node: &Node, port: u16, path: &str) -> String {
    let url = format!("http://127.0.0.1:{port}{path}");
    let output = node.inside("curl").args(["-sS", "-m", "10", &url]).output().expect("curl runs");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn get_json(node: &Node, port: u16, path: &str) -> Option<Value> {
    serde_json::from_str(&get_text(node, port, path)).ok()
}

fn applied_index(node: &Node, port: u16) -> Option<u64> {
    let metrics = get_text(node, port, "/metrics/prometheus");
    metrics.lines().find_map(|line| line.strip_prefix("bramble_raft_applied_index ")?.parse().ok())
}

#[e2e(seconds = 30)]
fn the_last_of_three_masters_recovers_the_cluster() {
    let mut node = Node::start();
    let app = json!({"id": "kept", "cmd": "true", "cpus": 0.1, "mem": 16, "instances": 0});
    node.api("POST", "/v2/apps", Some(&app.to_string())).expect(201);
    put(&node, "password", PASSWORD.as_bytes());
    let mut second = ExtraMaster::start(&node, "second", 1);
    let mut third = ExtraMaster::start(&node, "third", 2);
    // Masters without an agent are in the list of nodes, too.
    let hosts = node.get("/v1/bramble/os");
    for master in ["second", "third"] {
        let entry = hosts.as_array().expect("a list").iter().find(|entry| entry["host"] == master);
        let entry = entry.unwrap_or_else(|| panic!("no {master} in {hosts}"));
        let message = entry["message"].as_str().unwrap_or_default();
        assert!(entry["masterOnly"] == true && message.contains("not booted from a"), "{entry}");
    }
    let token = node.get("/v1/bramble/token");
    // A master votes only after the leader has stored its copy of the data key.
    eventually("three voters", || {
        let masters = node.get("/v1/bramble/masters");
        let masters = masters.as_array()?;
        (masters.iter().filter(|master| master["standing"] == "voter").count() == 3).then_some(())
    });
    third.wait_until_synced(&node, token["token"].as_str().expect("a token"));
    second.kill();
    node.stop(Signal::SIGKILL);
    eventually("the survivor knows of no leader", || {
        get_json(&node, 8082, "/v1/bramble/status")?["leader"].is_null().then_some(())
    });

    // The master still runs, as it would where a service manager restarts it at once.
    let root = node.root().join("third");
    let mut command = node.inside(&bramble().display().to_string());
    command.args(["recover", "--yes", "--data-dir"]).arg(&third.data);
    let message =
        stdout_of(&command.arg("--run-dir").arg(root.join("run")).output().expect("runs"));
    assert!(message.contains("second") && message.contains(&node.name), "{message}");
    assert!(third.process.wait().expect("the process exits").success());
    third.process = ExtraMaster::command(&node, &root, "third", 2, None).spawn().expect("starts");
    eventually("the survivor is the leader and has kept its state", || {
        let status = get_json(&node, 8082, "/v1/bramble/status")?;
        let retained = get_json(&node, 8082, "/v2/apps/kept")?;
        (status["elected"] == true && retained["app"]["id"] == "/kept").then_some(())
    });
    eventually("rotated keys", || {
        let mut command = node.inside(&bramble().display().to_string());
        let output = command.arg("--run-dir").arg(root.join("run")).arg("token").output().ok()?;
        let (ca, _secret) = str::from_utf8(&output.stdout).ok()?.rsplit_once('-')?;
        (!token["token"].as_str()?.starts_with(ca)).then_some(())
    });
    let secrets = get_json(&node, 8082, "/v1/bramble/secrets").expect("a response");
    assert!(secrets.to_string().contains(r#""password""#), "{secrets}");
    let app = json!({"id": "new", "cmd": "true", "cpus": 0.1, "mem": 16, "instances": 0});
    let mut curl = node.inside("curl");
    curl.args(["-sSf", "-H", "Content-Type: application/json", "-d", &app.to_string()]);
    stdout_of(&curl.arg("http://127.0.0.1:8082/v2/apps").output().expect("curl runs"));
}

#[e2e(seconds = 60, slots = 2)]
fn an_automatic_backup_needs_little_memory() {
    let mut node = Node::start();
    // A file in place of the directory makes all backups fail, so that none delays the measured one.
    let backups = node.data_dir().join("master/backups");
    node.stop(Signal::SIGTERM);
    std::fs::remove_dir_all(&backups).and_then(|()| std::fs::write(&backups, "")).unwrap();
    node.up();
    for version in 0..50 {
        let env =
            Value::from_iter((0..10).map(|key| (format!("KEY_{key}"), format!("value {version}"))));
        let app = |number| json!({"id": format!("app-{number}"), "cmd": "true", "instances": 0, "env": env});
        let apps = Value::from_iter((0..100).map(app)).to_string();
        node.api("PUT", "/v2/apps?force=true", Some(&apps)).expect(200);
    }
    node.deployed();
    node.stop(Signal::SIGTERM);
    let failures = |node: &Node| node.log().matches("failed to write an automatic backup").count();
    let before = failures(&node);
    node.up();
    eventually("the first attempt", || (failures(&node) > before).then_some(()));

    let kibibytes = |field: &str| -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", node.pid())).unwrap();
        let value = status.lines().find_map(|line| line.strip_prefix(field)).unwrap();
        value.trim().trim_end_matches(" kB").parse().unwrap()
    };
    std::fs::write(format!("/proc/{}/clear_refs", node.pid()), "5").unwrap();
    let resting = kibibytes("VmRSS:");
    std::fs::remove_file(&backups).unwrap();
    put(&node, "change", b"x");
    eventually("a backup", || {
        let mut files = std::fs::read_dir(&backups).ok()?.flatten();
        files.any(|file| file.path().extension().is_some()).then_some(())
    });
    let peak = kibibytes("VmHWM:");
    println!("{resting} KiB at rest, {peak} KiB at the peak");
    assert!(peak * 10 <= resting * 13, "{resting} KiB at rest, {peak} KiB at the peak");
}
