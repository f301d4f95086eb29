//! Trial mode, as an ordinary user. These tests need no privileges.

use bramble_tests::{BusyboxImage, alive, bramble, e2e, eventually, require_programs, succeed};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use tempfile::TempDir;

struct Trial {
    home: TempDir,
    node: Option<Child>,
    url: String,
}

impl Trial {
    fn start() -> Self {
        let mut trial = Self { home: tempfile::tempdir().unwrap(), node: None, url: String::new() };
        trial.up();
        trial
    }

    /// Root runs the command without any capability. Another user may be unable to read the binary.
    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new("env");
        if bramble_skip::is_root() {
            command.args(["setpriv", "--bounding-set=-all", "--inh-caps=-all"]);
        }
        command.arg(bramble()).args(arguments).stdin(Stdio::null());
        command.env("HOME", self.home.path()).env_remove("XDG_DATA_HOME");
        command.env("BRAMBLE_TEST_TIMERS", "slow-sync=3600000");
        command
    }

    fn up(&mut self) {
        let mut up = self.command(&[
            "up",
            "--isolation",
            "none",
            "--http",
            "127.0.0.1:0",
            "--name",
            "trial",
        ]);
        let node = self.node.insert(up.stdout(Stdio::piped()).spawn().unwrap());
        let mut banner = String::new();
        BufReader::new(node.stdout.as_mut().unwrap()).read_line(&mut banner).unwrap();
        self.url = banner.split_once("TRIAL MODE: ").expect(&banner).1.trim().into();
        self.until(&["node", "ls"], "master,agent");
    }

    fn client(&self, arguments: &[&str]) -> Command {
        self.command(&[&["--url", &self.url], arguments].concat())
    }

    fn deploy(&self, app: &Value, flags: &[&str]) {
        let file = self.home.path().join("app.json");
        std::fs::write(&file, app.to_string()).unwrap();
        succeed(self.client(&[&["deploy", file.to_str().unwrap()], flags].concat()));
    }

    /// Repeats a command until it prints a text, and returns its output.
    fn until(&self, arguments: &[&str], text: &str) -> String {
        eventually(text, || {
            let output = self.client(arguments).output().unwrap();
            String::from_utf8([output.stdout, output.stderr].concat())
                .ok()
                .filter(|all| all.contains(text))
        })
    }

    /// Returns the PIDs that an app has printed, followed by `ready`.
    fn pids_of(&self, app: &str) -> Vec<i32> {
        let log = self.until(&["logs", app], "ready");
        log.split_whitespace().filter_map(|word| word.parse().ok()).collect()
    }
}

impl Drop for Trial {
    fn drop(&mut self) {
        let _ = self.command(&["down", "--isolation", "none"]).status();
        let _ = self.node.as_mut().map(|node| node.kill().and_then(|()| node.wait()));
    }
}

#[e2e(seconds = 20)]
fn commands_and_jobs_run_and_images_wait() {
    require_programs(&["curl"]);
    let trial = Trial::start();
    let check = json!({"protocol": "COMMAND", "command": {"value": "test -e $MESOS_SANDBOX/up"}, "intervalSeconds": 1});
    let cmd = "echo hello $WHO; touch up; sleep 1000";
    trial.deploy(&json!({"id": "hello", "cmd": cmd, "env": {"WHO": "world"}, "cpus": 0.1, "healthChecks": [check]}), &["--wait"]);
    trial.until(&["logs", "hello"], "hello world");
    assert_eq!(succeed(trial.client(&["exec", "hello", "--", "ls", "up"])), "up\n");
    trial.deploy(
        &json!({"name": "once", "command": "echo job output", "schedule": "0 4 1 1 *"}),
        &[],
    );
    succeed(trial.client(&["job", "run", "once"]));
    trial.until(&["job", "logs", "once"], "job output");
    let mut curl = Command::new("curl");
    curl.args(["-sSfL", "--noproxy", "*", &format!("{}/ui/apps", trial.url)]);
    assert!(succeed(curl).contains("hello"));

    trial
        .deploy(&json!({"id": "web", "cpus": 0.1, "container": {"docker": {"image": "app"}}}), &[]);
    trial.until(&["why", "web"], "an image needs a container");
    let archive = BusyboxImage::new("app", &["true"]).save(trial.home.path());
    trial.until(&["load", archive.to_str().unwrap()], "cannot run images");
    trial.until(&["token"], "no node can join");

    let password = trial.home.path().join("password");
    std::fs::write(&password, "ann-password").unwrap();
    let mut create = trial.client(&["user", "create", "ann", "admin"]);
    create.stdin(std::fs::File::open(password).unwrap());
    succeed(create);
    assert!(!trial.client(&["app", "ls"]).output().unwrap().status.success());
    assert!(succeed(trial.command(&["app", "ls"])).contains("/web"), "the CLI finds the socket");
}

#[e2e(seconds = 20)]
fn tasks_outlive_the_node_and_leave_no_processes() {
    let mut trial = Trial::start();
    let app =
        |id: &str, cmd: &str| json!({"id": id, "cmd": cmd, "cpus": 0.1, "backoffSeconds": 600});
    trial.deploy(
        &app("daemon", "(setsid env -i sleep 1000 & echo $!); echo $$ ready; sleep 1000"),
        &["--wait"],
    );
    trial.deploy(&app("orphan", "sleep 1000 & echo $PPID $! ready; wait"), &["--wait"]);
    let daemon = trial.pids_of("daemon");
    let [executor, orphan] = trial.pids_of("orphan")[..] else { panic!("expected two PIDs") };
    let mut node = trial.node.take().unwrap();
    node.kill().and_then(|()| node.wait()).unwrap();
    kill(Pid::from_raw(executor), Signal::SIGKILL).unwrap();

    trial.up();
    eventually("the end of the orphan", || (!alive(orphan)).then_some(()));
    assert!(daemon.len() == 2 && daemon.iter().all(|pid| alive(*pid)), "{daemon:?}");
    succeed(trial.command(&["down", "--isolation", "none"]));
    assert!(!daemon.into_iter().any(alive));
}

#[e2e]
fn a_trial_node_stays_local_and_apart_from_real_nodes() {
    let trial = Trial::start();
    std::fs::create_dir_all(trial.home.path().join("real/identity")).unwrap();
    for (line, expected) in [
        ("up --isolation none --open-api", "open-api cannot be set"),
        ("up --isolation none --http 0.0.0.0:0", "http must be a loopback address"),
        ("up --isolation none --mesos 127.0.0.1:0,[::]:0", "mesos must be a loopback address"),
        ("up --isolation none --token x", "cannot join"),
        // Without --yes, this cannot remove a real node of this host.
        ("uninstall --config /dev/null", "run `bramble uninstall --isolation none`"),
        ("agent --isolation none", "single node"),
        ("up --isolation none --data-dir real", "belongs to a node with containers"),
        ("up --config /dev/null --data-dir .local/share/bramble-trial", "belongs to a trial node"),
        ("up --config /dev/null --isolation off", "expected containers or none"),
    ] {
        let mut command = trial.command(&Vec::from_iter(line.split(' ')));
        let output = command.current_dir(trial.home.path()).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains(expected), "{line}: {error}");
    }
}
