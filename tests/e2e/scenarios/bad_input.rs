//! Bad input and bad conditions: each gives a clear error and changes nothing.

use bramble_tests::{Node, e2e, eventually};
use serde_json::json;
use std::io::Write;
use std::process::{Command, Stdio};

#[e2e]
fn bad_requests_are_explained_and_change_nothing() {
    let node = Node::start();
    let long_id_app = format!(r#"{{"id":"{}","cmd":"sleep 1"}}"#, "a".repeat(10_000));
    let rows: [(&str, &str, Option<&str>, u16, &str); 12] = [
        ("POST", "/v2/apps", Some("{not json"), 400, "Invalid JSON"),
        ("POST", "/v2/apps", Some("[1"), 400, "Invalid JSON"),
        ("POST", "/v2/apps", Some(r#"{"id":1,"cmd":"x"}"#), 422, "error.expected.jsstring"),
        ("POST", "/v2/apps", Some(r#"{"id":"a","cmd":"sleep 1","cpus":"two"}"#), 422, "/cpus"),
        ("POST", "/v2/apps", Some(r#"{"id":"a","cmd":"sleep 1","cpus":-1}"#), 422, "/cpus"),
        ("POST", "/v2/apps", Some(r#"{"id":"A_B","cmd":"sleep 1"}"#), 422, "must fully match"),
        (
            "POST",
            "/v2/apps",
            Some(r#"{"id":"a","cmd":"sleep 1","args":["x"]}"#),
            422,
            "Object is not valid",
        ),
        ("POST", "/v2/apps", Some(&long_id_app), 422, "/id"),
        (
            "PUT",
            "/v2/apps/none?partialUpdate=true",
            Some(r#"{"version":"2020-01-01T00:00:00.000Z"}"#),
            404,
            "does not exist",
        ),
        ("GET", "/v2/apps/none", None, 404, "App '/none' does not exist"),
        ("DELETE", "/v2/apps/none", None, 404, "App '/none' does not exist"),
        ("POST", "/v2/apps/none/restart", None, 404, "App '/none' does not exist"),
    ];
    for (method, path, body, status, expected) in rows {
        let response = node.api(method, path, body);
        assert_eq!(response.status, status, "{method} {path}: {response:?}");
        assert!(response.json()["message"].is_string(), "{response:?}");
        assert!(
            response.body.contains(expected),
            "{method} {path}: {expected} is not in {}",
            response.body
        );
    }
    assert_eq!(node.get("/v2/apps")["apps"].as_array().map(Vec::len), Some(0));
    assert_eq!(node.get("/v2/deployments").as_array().map(Vec::len), Some(0));
}

#[e2e]
fn a_100_megabyte_body_is_rejected() {
    let node = Node::start();
    let peak = || -> u64 {
        let status =
            std::fs::read_to_string(format!("/proc/{}/status", node.pid())).expect("alive");
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("a peak");
        peak.trim().trim_end_matches(" kB").parse().expect("a number")
    };
    node.get("/v2/apps");
    let before = peak();
    let mut curl = node.inside("curl");
    curl.args(["-sS", "-i", "-m", "60", "-X", "POST", "-H", "Content-Type: application/json"]);
    curl.args(["-T", "-", "http://localhost:8080/v2/apps"]);
    let mut child = curl
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .expect("curl starts");
    let mut input = child.stdin.take().expect("an input");
    let writer = std::thread::spawn(move || {
        let chunk = vec![b' '; 1 << 20];
        // This test expects that the server closes the connection before everything is sent.
        for _ in 0..100 {
            if input.write_all(&chunk).is_err() {
                return;
            }
        }
    });
    let output = child.wait_with_output().expect("curl ends");
    writer.join().expect("the feeder ends");
    let text = String::from_utf8_lossy(&output.stdout).to_string();
    assert!(text.contains(" 413 "), "{text}");
    // The node did not buffer the body, and it still responds.
    let after = peak();
    assert!(after < before + 30_000, "{before} kB before, {after} kB after");
    node.get("/v2/apps");
}

#[e2e]
fn an_unschedulable_app_reports_the_missing_resource() {
    let node =
        Node::builder().arg("--resources").arg("cpus:2;mem:1024;ports:[31000-31001]").start();
    let rows = [
        (r#"{"id":"cpus","cmd":"sleep 100","cpus":3.5,"mem":16}"#, "InsufficientCpus"),
        (r#"{"id":"mem","cmd":"sleep 100","cpus":0.1,"mem":4096}"#, "InsufficientMemory"),
        (
            r#"{"id":"ports","cmd":"sleep 100","cpus":0.1,"mem":16,"portDefinitions":[{"port":0},{"port":0},{"port":0}]}"#,
            "InsufficientPorts",
        ),
        (
            r#"{"id":"where","cmd":"sleep 100","cpus":0.1,"mem":16,"constraints":[["hostname","LIKE","nowhere"]]}"#,
            "UnfulfilledConstraint",
        ),
    ];
    for (app, reason) in rows {
        node.api("POST", "/v2/apps", Some(app)).expect(201);
        let id = &app[7..app.find("\",").expect("an id")];
        let item = eventually(&format!("{id} in the queue with its reason"), || {
            let queue = node.get("/v2/queue?embed=lastUnusedOffers");
            let items = queue["queue"].as_array()?.clone();
            let item = items.into_iter().find(|i| i["app"]["id"] == format!("/{id}"))?;
            item["lastUnusedOffers"].as_array().is_some_and(|o| !o.is_empty()).then_some(item)
        });
        let reasons = item["lastUnusedOffers"][0]["reason"].to_string();
        assert!(reasons.contains(reason), "{reasons}");
        let summary = item["processedOffersSummary"]["rejectSummaryLastOffers"]
            .as_array()
            .expect("a summary");
        let row = summary.iter().find(|row| row["reason"] == reason).expect("the reason");
        assert_eq!(row["declined"], 1, "{row}");
        assert!(node.tasks(id).is_empty());
    }
    let app = r#"{"id":"wait","cmd":"sleep 100","cpus":9,"mem":16}"#;
    let output = node.bramble_with_input(&["deploy", "-", "--wait"], app.as_bytes());
    assert_eq!(output.status.code(), Some(1));
    let reasons = String::from_utf8_lossy(&output.stderr).to_string();
    assert!(
        reasons.contains("cpus") && reasons.contains('9'),
        "the shortfall is reported: {reasons}"
    );
}

#[e2e]
fn a_port_that_something_else_listens_on_is_not_offered() {
    let mut node = Node::builder().prepare();
    let mut port_holder = node.inside("busybox");
    port_holder.args(["nc", "-l", "-p", "31000"]).stdin(Stdio::piped());
    let mut port_holder = port_holder.spawn().expect("nc starts");
    eventually("the other process listens", || {
        let sockets = node.inside("cat").args(["/proc/net/tcp", "/proc/net/tcp6"]).output().ok()?;
        String::from_utf8_lossy(&sockets.stdout).contains(":7918 ").then_some(())
    });
    node.up();
    let app = r#"{"id":"pinned","cmd":"sleep 100","cpus":0.1,"mem":16,"portDefinitions":[{"port":31000}],"requirePorts":true}"#;
    node.api("POST", "/v2/apps", Some(app)).expect(201);
    let reasons = eventually("the taken port as a reason", || {
        let why = node.get("/v1/bramble/why/pinned");
        let missing = why["outlook"]["agents"][0]["reasons"][0]["missing"].as_str()?.to_string();
        Some(missing)
    });
    assert!(reasons.contains("31000"), "{reasons}");
    eventually("the scheduler's reason in the queue", || {
        let queue = node.get("/v2/queue?embed=lastUnusedOffers");
        let reason = &queue["queue"][0]["lastUnusedOffers"][0]["reason"];
        (*reason == json!(["InsufficientPorts"])).then_some(())
    });
    port_holder.kill().expect("the process is alive");
    port_holder.wait().expect("the process exits");
    node.running("pinned", 1);
}

#[e2e]
fn a_port_or_directory_in_use_is_reported() {
    let node = Node::start();
    // The same data dir: the error names the process that uses it.
    let second = node.up_command().output().expect("it runs");
    assert!(!second.status.success());
    let stderr = String::from_utf8_lossy(&second.stderr).to_string();
    assert!(stderr.contains(&node.pid().to_string()) && stderr.contains("data"), "{stderr}");
    // Another data dir, the same port.
    let other_dir = node.root().join("other");
    let mut command = node.inside(&bramble_tests::bramble().display().to_string());
    command
        .arg("up")
        .arg("--data-dir")
        .arg(&other_dir)
        .arg("--run-dir")
        .arg(node.root().join("other-run"));
    let third = command.output().expect("it runs");
    assert!(!third.status.success());
    let stderr = String::from_utf8_lossy(&third.stderr).to_string();
    assert!(stderr.contains("8080"), "{stderr}");
    assert!(!other_dir.join("identity").exists(), "a failed start created keys");
    node.get("/v2/info");
}

#[e2e]
fn an_invalid_flag_leaves_nothing_behind() {
    let rows = [
        ("--resources", "cpus:-1"),
        ("--resources", "colour:3"),
        ("--attributes", "rack"),
        ("--http", "8080"),
        ("--name", "a b"),
    ];
    let node = Node::builder().prepare();
    for (flag, value) in rows {
        let mut command = node.inside(&bramble_tests::bramble().display().to_string());
        command.arg("up").arg("--data-dir").arg(node.data_dir());
        let output = command.args([flag, value]).output().expect("it runs");
        assert_eq!(output.status.code(), Some(1), "{flag} {value}: {output:?}");
        let stderr = String::from_utf8_lossy(&output.stderr).to_string();
        assert!(stderr.contains(&flag[2..]) && stderr.contains(value), "{stderr}");
        assert!(!node.data_dir().exists(), "{flag} {value} left a data directory");
    }
}

#[e2e]
fn a_full_disk_refuses_writes_and_recovers() {
    bramble_tests::require_root();
    let small_disk = tempfile::tempdir().expect("a directory");
    let mounted = Command::new("mount")
        .args(["-t", "tmpfs", "-o", "size=48m", "tmpfs"])
        .arg(small_disk.path())
        .status()
        .expect("mount runs");
    assert!(mounted.success());
    let mount = Unmount(small_disk.path().to_path_buf());
    let node = Node::builder().data_dir(&small_disk.path().join("data")).start();
    let filler = small_disk.path().join("filler");
    let fill_status = Command::new("dd")
        .args(["if=/dev/zero", "bs=64k"])
        .arg(format!("of={}", filler.display()))
        .stderr(Stdio::null())
        .status();
    assert!(!fill_status.expect("dd runs").success(), "the disk should be full now");
    let app = r#"{"id":"late","cmd":"sleep 1","cpus":0.1,"mem":16,"instances":0}"#;
    let response = node.api("POST", "/v2/apps", Some(app));
    assert_eq!(response.status, 503, "{response:?}");
    let message = response.json()["message"].to_string();
    assert!(
        message.contains("disk") || message.contains("space") || message.contains("free"),
        "{message}"
    );
    assert_eq!(node.get("/v2/apps")["apps"].as_array().map(Vec::len), Some(0));
    std::fs::remove_file(&filler).expect("removed");
    eventually("writes succeed again", || {
        (node.api("POST", "/v2/apps", Some(app)).status == 201).then_some(())
    });
    drop(node);
    drop(mount);
}

struct Unmount(std::path::PathBuf);

impl Drop for Unmount {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg(&self.0).status();
    }
}

#[e2e]
fn a_read_only_disk_is_named_at_start() {
    bramble_tests::require_root();
    let dir = tempfile::tempdir().expect("a directory");
    let mounted =
        Command::new("mount").args(["-t", "tmpfs", "-o", "ro", "tmpfs"]).arg(dir.path()).status();
    assert!(mounted.expect("mount runs").success());
    let _mount = Unmount(dir.path().to_path_buf());
    let node = Node::builder().prepare();
    let mut command = node.inside(&bramble_tests::bramble().display().to_string());
    command
        .arg("up")
        .arg("--data-dir")
        .arg(dir.path().join("data"))
        .arg("--run-dir")
        .arg(node.run_dir());
    let output = command.output().expect("it runs");
    assert_eq!(output.status.code(), Some(1));
    let stderr = String::from_utf8_lossy(&output.stderr).to_string();
    assert!(stderr.to_lowercase().contains("read-only"), "{stderr}");
}

#[e2e]
fn remote_clients_are_rejected_without_open_api() {
    for (arguments, expected) in [(vec![], 401), (vec!["--open-api"], 200)] {
        let mut builder = Node::builder();
        for argument in &arguments {
            builder = builder.arg(argument);
        }
        let node = builder.start();
        // Another address of the same host, which is not loopback.
        let added = node.inside("ip").args(["addr", "add", "10.77.0.1/32", "dev", "lo"]).status();
        assert!(added.expect("ip runs").success());
        let url = "http://10.77.0.1:8080/v2/apps";
        let output =
            node.inside("curl").args(["-sS", "-i", "--interface", "10.77.0.1", url]).output();
        let text = String::from_utf8_lossy(&output.expect("curl runs").stdout).to_string();
        let response = bramble_tests::Response::parse(&text).expect(expected);
        if expected == 401 {
            assert!(
                response.json()["message"].as_str().is_some_and(
                    |m| m.contains("--open-api") && m.contains("bramble-image configure")
                ),
                "{response:?}"
            );
        } else {
            eventually("a warning", || node.banner().contains("run code as root").then_some(()));
        }
    }
}

#[e2e]
fn a_dry_run_is_performed_or_refused() {
    let node = Node::start();
    node.succeeds(&["volume", "create", "v"]);
    node.api("POST", "/v2/apps", Some(r#"{"id": "a", "cmd": "true", "instances": 0}"#)).expect(201);
    node.deployed();
    let state = || [node.get("/v2/groups"), node.get("/v1/bramble/volumes")];
    let before = state();
    let new = r#"{"id": "b", "cmd": "true"}"#;
    for (method, path, body) in [
        ("DELETE", "/v1/bramble/volumes/v?dryRun=true", None),
        ("DELETE", "/v2/apps/a?dryRun=true", None),
        ("PATCH", "/v2/apps/a?dryRun=true", Some(r#"{"mem": 99}"#)),
        ("PUT", "/v2/apps?dryRun=true", Some(r#"[{"id": "a", "mem": 99}]"#)),
        ("POST", "/v2/groups?dryRun=true", Some(r#"{"id": "g"}"#)),
        ("POST", "/v2/apps?dryRun=1", Some(new)),
        ("POST", "/v2/apps?dryRun", Some(new)),
        ("POST", "/v2/apps?dry_run=true", Some(new)),
        ("POST", "/v2/apps?dryRun=false&dryRun=true", Some(new)),
        ("POST", "/v1/bramble/restore?dryRun=yes", None),
    ] {
        let response = node.api(method, path, body).expect(422);
        assert!(response.body.contains("dryRun"), "{method} {path}: {}", response.body);
    }
    node.api("POST", "/v2/apps?dryRun=True", Some(new)).expect(200);
    assert_eq!(state(), before);
    node.api("DELETE", "/v2/apps/a?dryRun=False", None).expect(200);
}

#[e2e]
fn a_setting_that_cannot_work_is_refused() {
    let node = Node::start();
    let before = node.succeeds(&["settings"]);
    for (name, value) in
        [("webhook", "http://localhost:99999/"), ("default-network-name", "No Such")]
    {
        assert!(node.fails(&["settings", &format!("{name}={value}")]).contains(name));
    }
    assert_eq!(node.succeeds(&["settings"]), before);
}
