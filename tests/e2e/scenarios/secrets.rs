//! Secrets in the real binary: tasks receive them, but no file, response or log contains them.

use bramble_tests::{BusyboxImage, Node, cgroup_processes, e2e, eventually, sha256};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use std::path::Path;
use std::process::{Child, Stdio};

/// Must not be found anywhere.
pub(crate) const PASSWORD: &str = "marker-5e81d0-password";
const KEY: &[u8] = b"marker-5e81d0-key\0\xff\n";
const MARKER: &[u8] = b"marker-5e81d0";

/// Prints facts about its secrets, but not their values.
const DESCRIBE_SECRETS: &str = "printf %s \"$PW\" | sha256sum; sha256sum key.pem; \
    stat -c '%a %U %s' key.pem; grep -c '/key.pem tmpfs ro' /proc/mounts";

fn app() -> String {
    json!({
        "id": "vaulted", "cmd": format!("{DESCRIBE_SECRETS}; exec sleep 100000"), "cpus": 0.1, "mem": 32,
        "user": "nobody", "backoffSeconds": 0,
        "env": { "PW": { "secret": "pw" }, "PLAIN": "shown" },
        "secrets": { "pw": { "source": "/prod/password" }, "key": { "source": "tls/key" } },
        "container": { "type": "MESOS", "volumes": [{ "containerPath": "key.pem", "secret": "key" }] },
        "healthChecks": [{ "protocol": "COMMAND", "command": { "value": "test -n \"$PW\"" },
            "intervalSeconds": 1, "delaySeconds": 1, "gracePeriodSeconds": 60 }],
    })
    .to_string()
}

/// The expected output of [`DESCRIBE_SECRETS`].
fn expected_output(password: &str) -> String {
    let (password, key) = (sha256(password.as_bytes()), sha256(KEY));
    format!("{password}  -\n{key}  key.pem\n400 nobody {}\n1\n", KEY.len())
}

pub(crate) fn put(node: &Node, name: &str, value: &[u8]) -> String {
    let output = node.bramble_with_input(&["secret", "create", name], value);
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Collects what the API shows, and what the event stream has sent so far.
struct LeakDetector {
    curl: Child,
    output: tempfile::NamedTempFile,
}

impl LeakDetector {
    fn open(node: &Node) -> LeakDetector {
        let capture = tempfile::NamedTempFile::new().expect("a file can be made");
        let mut curl = node.inside("curl");
        curl.args(["-sN", "-H", "Accept: text/event-stream"]);
        curl.arg("http://localhost:8080/v2/events?plan-format=heavy");
        curl.stdout(capture.reopen().expect("it opens again")).stderr(Stdio::null());
        let curl = curl.spawn().expect("curl starts");
        eventually("an event stream", || {
            let text = std::fs::read_to_string(capture.path()).ok()?;
            text.contains("event_stream_attached").then_some(())
        });
        LeakDetector { curl, output: capture }
    }

    fn assert_no_leak(&self, node: &Node) {
        let mut captured =
            std::fs::read(self.output.path()).expect("the captured events are readable");
        assert!(contains(&captured, b"vaulted"), "the event stream does not mention the app");
        for path in [
            "/v2/apps?embed=apps.tasks&embed=apps.lastTaskFailure",
            "/v2/apps/vaulted/versions",
            "/v2/groups",
            "/v2/tasks",
            "/v2/queue?embed=lastUnusedOffers",
            "/v2/deployments",
            "/v2/info",
            "/metrics",
            "/v1/bramble/status",
            "/v1/bramble/secrets",
            "/v1/bramble/why/vaulted",
        ] {
            captured.extend(node.api("GET", path, None).body.into_bytes());
        }
        captured.extend(node.log().into_bytes());
        captured.extend(node.banner().into_bytes());
        assert!(!contains(&captured, MARKER), "a secret leaked");
    }
}

impl Drop for LeakDetector {
    fn drop(&mut self) {
        let _ = self.curl.kill();
        let _ = self.curl.wait();
    }
}

fn contains(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}

/// Files below `directory` that contain the marker; also counts the files that were read.
fn files_with_marker(directory: &Path, files_read: &mut usize) -> Vec<String> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        let Ok(kind) = entry.file_type() else { continue };
        if kind.is_dir() {
            found.extend(files_with_marker(&entry.path(), files_read));
        } else if kind.is_file() {
            *files_read += 1;
            if contains(&std::fs::read(entry.path()).unwrap_or_default(), MARKER) {
                found.push(entry.path().display().to_string());
            }
        }
    }
    found
}

/// Neither the data directory nor the run directory contains a value.
pub(crate) fn assert_no_secret_on_disk(node: &Node) {
    for directory in [node.data_dir(), node.run_dir()] {
        let mut files_read = 0;
        assert_eq!(files_with_marker(&directory, &mut files_read), Vec::<String>::new());
        assert!(files_read > 0, "{} holds no file", directory.display());
    }
}

fn only_task(node: &Node) -> String {
    let tasks = node.running("vaulted", 1);
    tasks[0]["id"].as_str().expect("an id").to_string()
}

fn logs(node: &Node, task: &str) -> String {
    String::from_utf8_lossy(&node.bramble(&["logs", task]).stdout).into_owned()
}

fn wait_for_expected_output(node: &Node, task: &str, password: &str) {
    let expected = expected_output(password);
    eventually("the task's description of its secrets", || {
        (logs(node, task) == expected).then_some(())
    });
}

/// Kills every process: after PIDs wrap around, the lowest one may be a health check.
fn kill_tasks(node: &Node) {
    for pid in cgroup_processes(&node.cgroup_parent) {
        let _exited = kill(Pid::from_raw(pid), Signal::SIGKILL);
    }
}

#[e2e(seconds = 20)]
fn tasks_have_their_secrets_and_nothing_else_does() {
    let mut node = Node::start();
    let leak_detector = LeakDetector::open(&node);
    assert_eq!(
        put(&node, "prod/password", PASSWORD.as_bytes()),
        "prod/password is now at version 1\n"
    );
    put(&node, "tls/key", KEY);
    node.api("POST", "/v2/apps", Some(&app())).expect(201);
    let task = only_task(&node);
    wait_for_expected_output(&node, &task, PASSWORD);
    let exec_output = node.bramble(&["exec", &task, "--", "sh", "-c", DESCRIBE_SECRETS]);
    assert_eq!(
        String::from_utf8_lossy(&exec_output.stdout),
        expected_output(PASSWORD),
        "{exec_output:?}"
    );
    eventually("a health check that sees the variable", || {
        let tasks = node.tasks("vaulted");
        (tasks[0]["healthCheckResults"][0]["alive"] == true).then_some(())
    });
    let env = node.get("/v2/apps/vaulted")["app"]["env"].clone();
    assert_eq!(env, json!({ "PLAIN": "shown", "PW": { "secret": "pw" } }));
    assert_no_secret_on_disk(&node);

    let before = cgroup_processes(&node.cgroup_parent);
    node.stop(Signal::SIGKILL);
    assert_no_secret_on_disk(&node);
    node.up();
    assert_eq!(only_task(&node), task);
    // There may be a health check, too.
    let now = cgroup_processes(&node.cgroup_parent);
    assert!(before.iter().any(|pid| now.contains(pid)), "the same process: {before:?} {now:?}");
    kill_tasks(&node);
    let next = eventually("another task", || {
        let tasks = node.running("vaulted", 1);
        tasks[0]["id"].as_str().filter(|id| *id != task).map(str::to_string)
    });
    wait_for_expected_output(&node, &next, PASSWORD);
    assert_no_secret_on_disk(&node);
    leak_detector.assert_no_leak(&node);
    node.api("DELETE", "/v2/apps/vaulted", None).expect(200);
    node.wait_clean();
    assert_no_secret_on_disk(&node);
}

#[e2e]
fn an_app_waits_for_a_secret_that_is_missing() {
    let node = Node::start();
    put(&node, "tls/key", KEY);
    node.api("POST", "/v2/apps", Some(&app())).expect(201);
    let why = || String::from_utf8_lossy(&node.bramble(&["why", "vaulted"]).stdout).into_owned();
    let missing = "secret 'prod/password' does not exist (bramble secret create prod/password)";
    eventually("the missing secret's name", || why().contains(missing).then_some(()));
    assert!(node.tasks("vaulted").is_empty(), "nothing starts without it");
    put(&node, "prod/password", PASSWORD.as_bytes());
    let task = only_task(&node);
    wait_for_expected_output(&node, &task, PASSWORD);

    // A new value applies only to new tasks.
    assert!(put(&node, "prod/password", b"changed").contains("until you restart /vaulted"));
    let exec_output = node.bramble(&["exec", &task, "--", "sh", "-c", DESCRIBE_SECRETS]);
    assert_eq!(
        String::from_utf8_lossy(&exec_output.stdout),
        expected_output(PASSWORD),
        "{exec_output:?}"
    );
    node.deployed();
    let restarted = node.bramble(&["restart", "vaulted"]);
    assert!(restarted.status.success(), "{restarted:?}");
    let task = eventually("a task with the new value", || {
        let tasks = node.running("vaulted", 1);
        tasks[0]["id"].as_str().filter(|id| *id != task).map(str::to_string)
    });
    wait_for_expected_output(&node, &task, "changed");

    let listing = node.bramble(&["secret", "ls"]);
    let listing = String::from_utf8_lossy(&listing.stdout).into_owned();
    assert!(listing.contains("prod/password") && listing.contains("/vaulted"), "{listing}");
    let removed = node.bramble(&["secret", "rm", "prod/password"]);
    assert!(String::from_utf8_lossy(&removed.stdout).contains("/vaulted"), "{removed:?}");
    assert_eq!(only_task(&node), task, "the running task keeps its secret");
    kill_tasks(&node);
    eventually("the missing secret's name again", || why().contains(missing).then_some(()));
    let absent = node.bramble(&["secret", "rm", "prod/password"]);
    let absent = String::from_utf8_lossy(&absent.stderr).into_owned();
    assert!(absent.contains("secret 'prod/password' does not exist"), "{absent}");
}

#[e2e]
fn images_get_secrets_as_their_own_user_and_text_must_be_text() {
    let node = Node::start();
    let mut image = BusyboxImage::new("bramble-test/keeper:1", &[]);
    image.user = "web".into();
    image.command = [
        "/bin/sh",
        "-c",
        "/bin/busybox stat -c '%a %u:%g' /run/keys/tls; \
        /bin/busybox sha256sum /run/keys/tls; exec sleep 100000",
    ]
    .map(str::to_string)
    .to_vec();
    let archive = image.save(node.root());
    let loaded = node.bramble(&["load", &archive.display().to_string()]);
    assert!(loaded.status.success(), "{loaded:?}");
    put(&node, "tls/key", KEY);
    let app = |id: &str, env: Value, volumes: Value| {
        json!({ "id": id, "cpus": 0.1, "mem": 16, "backoffSeconds": 3600, "env": env,
            "secrets": { "key": { "source": "tls/key" } },
            "container": { "type": "MESOS", "docker": { "image": "bramble-test/keeper:1" },
                "volumes": volumes } })
        .to_string()
    };
    let volumes = json!([{ "containerPath": "/run/keys/tls", "secret": "key" }]);
    node.api("POST", "/v2/apps", Some(&app("keeper", json!({}), volumes))).expect(201);
    let tasks = node.running("keeper", 1);
    let task = tasks[0]["id"].as_str().expect("an id");
    let expected = format!("400 101:102\n{}  /run/keys/tls\n", sha256(KEY));
    eventually("the file's owner and digest", || (logs(&node, task) == expected).then_some(()));

    let env = json!({ "KEY": { "secret": "key" } });
    node.api("POST", "/v2/apps", Some(&app("binary", env, json!([])))).expect(201);
    let failure = eventually("a failure for a binary secret in a variable", || {
        node.get("/v2/apps/binary")["app"].get("lastTaskFailure").cloned()
    });
    let message = failure["message"].as_str().unwrap_or_default();
    assert!(message.contains("environment variable KEY") && message.contains("NUL"), "{failure}");
    assert!(message.contains("Mount it as a file"), "{failure}");
    assert_no_secret_on_disk(&node);
}

#[e2e(slots = 2)]
fn containers_of_a_pod_have_their_own_secrets() {
    let node = Node::start();
    put(&node, "prod/password", PASSWORD.as_bytes());
    put(&node, "tls/key", KEY);
    let container = |name: &str, line: &str, mounts: Value| {
        json!({ "name": name, "resources": { "cpus": 0.1, "mem": 32 }, "user": "nobody",
            "exec": { "command": { "shell": format!("{line}; exec sleep 100000") } },
            "volumeMounts": mounts })
    };
    let mut with_secrets =
        container("keeper", DESCRIBE_SECRETS, json!([{ "name": "key", "mountPath": "key.pem" }]));
    with_secrets["environment"] = json!({ "PW": { "secret": "pw" } });
    let pod = json!({
        "id": "/vaulted", "networks": [{ "mode": "host" }],
        "scaling": { "kind": "fixed", "instances": 1 },
        "secrets": { "pw": { "source": "prod/password" }, "key": { "source": "tls/key" } },
        "volumes": [{ "name": "key", "secret": "key" }],
        "containers": [with_secrets, container("other", "echo \"<$PW>\"; ls", json!([]))],
    });
    node.api("POST", "/v2/pods", Some(&pod.to_string())).expect(201);
    let output_of = |name: &str| {
        let sandboxes = std::fs::read_dir(node.data_dir().join("sandboxes")).ok()?;
        let is_own_sandbox =
            |path: &Path| path.display().to_string().contains(&format!(".{name}."));
        let path =
            sandboxes.flatten().map(|entry| entry.path()).find(|path| is_own_sandbox(path))?;
        std::fs::read_to_string(path.join("stdout")).ok().filter(|text| !text.is_empty())
    };
    let expected = expected_output(PASSWORD);
    eventually("the output of the container with secrets", || {
        (output_of("keeper")? == expected).then_some(())
    });
    let other_output = eventually("the output of the other container", || output_of("other"));
    assert!(
        other_output.starts_with("<>\n") && !other_output.contains("key.pem"),
        "{other_output}"
    );
    assert_no_secret_on_disk(&node);
    node.api("DELETE", "/v2/pods/vaulted", None);
    node.wait_clean();
}

#[e2e(seconds = 20)]
fn full_secrets_do_not_keep_the_cluster_from_storing_its_own() {
    let node = Node::start();
    let (mut number, mut bytes) = (0, 64 * 1024);
    while bytes > 0 {
        let name = format!("filler-{number}");
        let output = node.bramble_with_input(&["secret", "create", &name], &vec![b'x'; bytes]);
        if output.status.success() { number += 1 } else { bytes /= 2 }
    }
    assert!(number >= 60, "{number}");
    node.succeeds(&["user", "create", "ann", "admin", "--no-password"]);
    eventually("HTTPS", || {
        let mut curl = node.inside("curl");
        curl.args(["-ksS", "https://localhost:8080/ping"])
            .output()
            .ok()
            .filter(|output| output.status.success())
    });
    assert!(!node.log().contains("failed to issue"), "{}", node.log());
}
