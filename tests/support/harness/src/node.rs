//! One node: a `bramble up` in a network namespace of its own.

use crate::agent_login::{self, AgentLogin};
use crate::disk::Disk;
use crate::leftovers::{Leftovers, kill_namespace_of, kill_processes_under, suspend, sweep};
use crate::namespace::{anchor, within_network};
use crate::process::cgroup_directories;
use crate::runner::test_id;
use crate::{
    BusyboxImage, EVENTUALLY_TIMEOUT, Response, bramble, eventually, is_connected, within,
};
use bramble_skip::{require_programs, require_root};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tempfile::TempDir;

/// Timeout for an API response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// The resources that nodes offer unless a test sets others, so that placement is the same on all hosts.
pub(crate) const RESOURCES: &str = "cpus:2;mem:16384;disk:20000";
/// Other tests share the disk, so a slow sync must not raise an alert. A connected agent has always
/// finished its container check.
const TIMERS: &str = "slow-sync=3600000,container-check=3600000";
/// Distinguishes the nodes of one test process.
static NUMBER: AtomicU32 = AtomicU32::new(1);

/// Settings for the start of a node.
#[derive(Clone, Debug, Default)]
pub struct NodeBuilder {
    name: Option<String>,
    role: Option<String>,
    own_boot: bool,
    arguments: Vec<String>,
    environment: Vec<(String, PathBuf)>,
    data_dir: Option<PathBuf>,
    disk: Option<Arc<Disk>>,
}

/// A node. When dropped, it is stopped, and everything that it made is removed.
pub struct Node {
    pub name: String,
    pub cgroup_parent: String,
    /// The subcommand that starts the node.
    role: String,
    /// The program that it runs: by default the binary under test.
    program: PathBuf,
    /// Whether it has a mount namespace with its own boot id, so that it can boot again.
    own_boot: bool,
    root: TempDir,
    arguments: Vec<String>,
    environment: Vec<(String, PathBuf)>,
    pub(crate) timers: String,
    data_dir: PathBuf,
    /// Holds the network namespace, even while bramble does not run.
    anchor: Child,
    process: Option<Child>,
    pub(crate) login: AgentLogin,
    /// Holds the data directory of a node that can boot again.
    disk: Option<Arc<Disk>>,
}

impl NodeBuilder {
    /// Set the name; by default it is one that no other node of the test has.
    pub fn name(mut self, name: &str) -> Self {
        self.name = Some(name.into());
        self
    }

    /// Starts the node with a subcommand other than `up`.
    pub fn role(mut self, role: &str) -> Self {
        self.role = Some(role.into());
        self
    }

    /// Gives it its own boot ID and disk, so that it can [lose power](Node::power_off) and boot again.
    pub fn own_boot(mut self) -> Self {
        self.own_boot = true;
        self
    }

    /// Add an argument of `bramble up`.
    pub fn arg(mut self, argument: &str) -> Self {
        self.arguments.push(argument.into());
        self
    }

    /// Add an environment variable with a path for `bramble up`.
    pub fn env(mut self, name: &str, path: &Path) -> Self {
        self.environment.push((name.into(), path.into()));
        self
    }

    /// Set the node's data directory; by default it is in the temporary directory.
    pub fn data_dir(mut self, path: &Path) -> Self {
        self.data_dir = Some(path.into());
        self
    }

    pub(crate) fn on_disk(mut self, disk: Arc<Disk>) -> Self {
        self.disk = Some(disk);
        self
    }

    /// Starts the node and waits until it is [up](Node::up).
    pub fn start(self) -> Node {
        let mut node = self.prepare();
        node.up();
        node
    }

    /// Creates the directories and the namespace, but starts nothing yet. Skips the test on a host
    /// that cannot run nodes.
    pub fn prepare(self) -> Node {
        require_root();
        require_programs(&["ip", "nft", "nsenter", "curl", "busybox"]);
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        let root = tempfile::tempdir().expect("a temporary directory can be made");
        let needs_disk = self.own_boot && self.data_dir.is_none();
        let disk = self.disk.or_else(|| needs_disk.then(|| Arc::new(Disk::create())));
        let parent = disk.as_ref().map_or(root.path().into(), |disk| disk.mount_point());
        let anchor = anchor(self.own_boot.then(|| root.path()));
        Node {
            cgroup_parent: format!("/{}-{number}", test_id()),
            name: self.name.unwrap_or_else(|| format!("node-{number}")),
            role: self.role.unwrap_or_else(|| "up".into()),
            program: bramble(),
            own_boot: self.own_boot,
            data_dir: self.data_dir.unwrap_or_else(|| parent.join("data")),
            disk,
            root,
            arguments: self.arguments,
            environment: self.environment,
            timers: TIMERS.into(),
            anchor,
            process: None,
            login: AgentLogin::default(),
        }
    }
}

impl Node {
    /// Start a node with default settings.
    pub fn start() -> Self {
        NodeBuilder::default().start()
    }

    pub fn builder() -> NodeBuilder {
        NodeBuilder::default()
    }

    pub fn has_agent(&self) -> bool {
        self.role != "master"
    }

    pub fn data_dir(&self) -> PathBuf {
        self.data_dir.clone()
    }

    pub fn run_dir(&self) -> PathBuf {
        self.root.path().join("run")
    }

    pub fn socket(&self) -> PathBuf {
        self.run_dir().join("bramble.sock")
    }

    /// Returns the token with which the test's commands and requests on an agent are an administrator's.
    pub fn api_token(&self) -> Option<String> {
        (self.role == "agent").then(|| self.login.ensure(self))?
    }

    /// A directory for the test, removed with the node.
    pub fn root(&self) -> &Path {
        self.root.path()
    }

    /// Standard error of every `bramble up` of this node so far.
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.root.path().join("log")).unwrap_or_default()
    }

    /// Standard output of every `bramble up` of this node so far.
    pub fn banner(&self) -> String {
        std::fs::read_to_string(self.root.path().join("banner")).unwrap_or_default()
    }

    /// Moves the calling thread into the node's network.
    pub fn enter_network(&self) {
        let namespace = std::fs::File::open(format!("/proc/{}/ns/net", self.anchor.id()))
            .expect("the network exists");
        nix::sched::setns(namespace, nix::sched::CloneFlags::CLONE_NEWNET)
            .expect("root can enter it");
    }

    /// A command inside the node's network.
    pub fn inside(&self, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/proc/{}/ns/net", self.anchor.id()));
        if self.own_boot {
            command.arg(format!("--mount=/proc/{}/ns/mnt", self.anchor.id()));
        }
        command.arg("--").arg(program);
        command
    }

    /// Adds a network interface with this address (`10.97.0.1/24`) before the node starts. Clients
    /// that connect to this address count as remote.
    pub fn connect(&self, address: &str) {
        for args in [
            &["link", "add", "lan", "type", "veth", "peer", "name", "switch"][..],
            &["addr", "add", address, "dev", "lan"],
            &["link", "set", "lan", "up"],
            &["link", "set", "switch", "up"],
        ] {
            let status = self.inside("ip").args(args).status();
            assert!(status.expect("ip runs").success(), "{args:?}");
        }
    }

    /// Runs `body` in the node's network. The sockets and threads that it creates stay there.
    pub fn in_network<T>(&self, body: impl FnOnce() -> T) -> T {
        within_network(self.network_pid(), body).expect("the network exists")
    }

    /// A process whose network namespace is the node's.
    pub fn network_pid(&self) -> u32 {
        self.anchor.id()
    }

    /// The `bramble up` command of this node, not started yet.
    pub fn up_command(&self) -> Command {
        let mut command = self.inside(&self.program.display().to_string());
        command.arg(&self.role).arg("--name").arg(&self.name);
        command.arg("--data-dir").arg(self.data_dir()).arg("--run-dir").arg(self.run_dir());
        command.arg("--cgroup-parent").arg(&self.cgroup_parent);
        command.args(&self.arguments).stdin(Stdio::null());
        command.env("BRAMBLE_RESOURCES", RESOURCES).env("BRAMBLE_TEST_TIMERS", &self.timers);
        command.envs(self.environment.iter().map(|(name, path)| (name, path)));
        command
    }

    /// Starts bramble, and waits until there is a leader and the node's agent can run tasks.
    pub fn up(&mut self) {
        self.spawn();
        eventually(&format!("a leader and the agent of {}", self.name), || {
            if let Some(process) = &mut self.process
                && let Ok(Some(status)) = process.try_wait()
            {
                panic!("bramble up ended with {status}:\n{}", self.log());
            }
            let get =
                |path| self.try_api("GET", path, None).filter(|response| response.status == 200);
            get("/v2/leader")?;
            let is_ready = |agent: &Value| agent["name"] == *self.name && is_connected(agent);
            let is_master_only = self.role == "master";
            (is_master_only || get("/v1/bramble/agents")?.json().as_array()?.iter().any(is_ready))
                .then_some(())
        });
    }

    /// Start bramble without waiting for it.
    pub fn spawn(&mut self) {
        self.spawn_with(&[]);
    }

    /// Like [`Node::spawn`], with arguments for this start only.
    pub fn spawn_with(&mut self, arguments: &[&str]) {
        let open = |name: &str| {
            let path = self.root.path().join(name);
            std::fs::OpenOptions::new().create(true).append(true).open(path).expect("a log opens")
        };
        if self.role == "agent" {
            self.login.ensure(self);
        } else {
            agent_login::register_master(self.socket());
        }
        let mut command = self.up_command();
        command.args(arguments).stdout(open("banner")).stderr(open("log"));
        self.process = Some(command.spawn().expect("starts"));
    }

    /// Use another bramble binary from the next start on.
    pub fn set_program(&mut self, binary: &Path) {
        self.program = binary.into();
    }

    /// Set an environment variable for later starts of `bramble up`.
    pub fn set_env(&mut self, name: &str, value: &str) {
        self.environment.retain(|(key, _)| key != name);
        self.environment.push((name.into(), value.into()));
    }

    /// Changes a timer of the product (`bramble_storage::Timer`) for later starts.
    pub fn set_timer(&mut self, name: &str, duration: Duration) {
        self.timers = format!("{name}={},{}", duration.as_millis(), self.timers);
    }

    /// Pid of the running `bramble up`.
    pub fn pid(&self) -> i32 {
        self.process.as_ref().expect("the node is up").id() as i32
    }

    /// Sends a signal to bramble and waits for it to exit.
    pub fn stop(&mut self, signal: Signal) {
        let Some(mut process) = self.process.take() else { return };
        kill(Pid::from_raw(process.id() as i32), signal).expect("the process exists");
        within(EVENTUALLY_TIMEOUT, "bramble exits", || process.try_wait().ok().flatten());
    }

    /// Cuts the power: all processes end at once, and the disk loses the writes that were not synced.
    /// In a lab, cut the cable first, so that no message leaves the node.
    pub fn power_off(&mut self) {
        let disk = self.disk.clone().expect("the node has its own boot and disk");
        // No process may react to the failure of its disk, and an exiting container would sync it.
        suspend(self.root.path(), &self.cgroup_parent);
        disk.cut_power();
        self.kill_all();
        disk.restore_power();
    }

    /// Ends bramble, its tasks and the node's namespaces.
    pub(crate) fn kill_all(&mut self) {
        if let Some(mut process) = self.process.take() {
            let _ = process.kill();
            let _ = process.wait();
        }
        kill_processes_under(self.root.path());
        sweep(&self.cgroup_parent);
        // A killed node leaves its gateway running.
        kill_processes_under(self.root.path());
        if self.own_boot {
            kill_namespace_of(self.anchor.id());
        }
        let _ = self.anchor.kill();
        let _ = self.anchor.wait();
        let _ = std::fs::remove_dir_all(self.run_dir());
    }

    /// After [`Node::power_off`]: a new network and boot id. Does not start bramble.
    pub fn reboot(&mut self) {
        self.anchor = anchor(self.own_boot.then(|| self.root.path()));
    }

    /// Whether the bramble process runs.
    pub fn is_up(&mut self) -> bool {
        self.process.as_mut().is_some_and(|process| matches!(process.try_wait(), Ok(None)))
    }

    /// Run `bramble down` for this node; returns its output.
    pub fn down(&mut self) -> Output {
        let mut command = self.inside(&self.program.display().to_string());
        command.arg("down").arg("--data-dir").arg(self.data_dir());
        command.arg("--run-dir").arg(self.run_dir());
        command.arg("--cgroup-parent").arg(&self.cgroup_parent);
        let output = command.output().expect("bramble down runs");
        if let Some(mut process) = self.process.take() {
            within(EVENTUALLY_TIMEOUT, "bramble exits", || process.try_wait().ok().flatten());
        }
        output
    }

    /// Run `bramble uninstall` for this node with more arguments; returns its output.
    pub fn uninstall(&mut self, arguments: &[&str]) -> Output {
        let mut command = self.inside(&self.program.display().to_string());
        command.arg("uninstall").arg("--data-dir").arg(self.data_dir());
        command.arg("--run-dir").arg(self.run_dir());
        command.arg("--cgroup-parent").arg(&self.cgroup_parent);
        let output = command.args(arguments).stdin(Stdio::null()).output();
        let output = output.expect("bramble uninstall runs");
        if output.status.success()
            && let Some(mut process) = self.process.take()
        {
            within(EVENTUALLY_TIMEOUT, "bramble exits", || process.try_wait().ok().flatten());
        }
        output
    }

    /// Runs a CLI command on this node and returns its output.
    pub fn bramble(&self, arguments: &[&str]) -> Output {
        self.command(arguments).output().expect("the command runs")
    }

    /// Like [`Node::bramble`], with `input` on its standard input.
    pub fn bramble_with_input(&self, arguments: &[&str], input: &[u8]) -> Output {
        let mut command = self.command(arguments);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("the command starts");
        child.stdin.take().expect("stdin is piped").write_all(input).expect("stdin is writable");
        child.wait_with_output().expect("the command exits")
    }

    /// Builds `bramble check-kernel` for this node's directories and cgroups.
    pub fn check_kernel(&self) -> Command {
        let mut command = self.command(&["check-kernel", "--cgroup-parent", &self.cgroup_parent]);
        command.arg("--data-dir").arg(self.data_dir());
        command
    }

    /// Load an image into the node.
    pub fn load(&self, image: &BusyboxImage) {
        let archive = image.save(self.root());
        let output = self.bramble(&["load", &archive.display().to_string()]);
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }

    /// Builds a CLI command for this node without starting it.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = self.inside(&self.program.display().to_string());
        command.arg("--run-dir").arg(self.run_dir()).args(arguments).env_remove("BRAMBLE_URL");
        if self.api_token().is_some() {
            command.env("XDG_CONFIG_HOME", AgentLogin::directory(self));
        }
        command
    }

    /// Calls the API at the node's socket, and panics if there is no response.
    pub fn api(&self, method: &str, path: &str, body: Option<&str>) -> Response {
        self.try_api(method, path, body)
            .unwrap_or_else(|| panic!("{method} {path}: no response\n{}", self.log()))
    }

    /// Like [`Node::api`], but returns `None` if there is no response.
    pub fn try_api(&self, method: &str, path: &str, body: Option<&str>) -> Option<Response> {
        self.request(method, path, body, RESPONSE_TIMEOUT).ok()
    }

    /// `GET` a resource that must exist.
    pub fn get(&self, path: &str) -> Value {
        self.api("GET", path, None).expect(200).json()
    }

    /// Tasks of an app as the API lists them.
    pub fn tasks(&self, app: &str) -> Vec<Value> {
        let response = self.api("GET", &format!("/v2/apps/{app}/tasks"), None);
        if response.status == 404 {
            return Vec::new();
        }
        response.expect(200).json()["tasks"].as_array().cloned().unwrap_or_default()
    }

    /// Wait until no deployment is in progress.
    pub fn deployed(&self) {
        eventually(&format!("all deployments finish\n{}", self.log()), || {
            self.get("/v2/deployments").as_array().is_some_and(Vec::is_empty).then_some(())
        });
    }

    /// Wait until exactly `count` tasks of an app run and its deployment has ended, because the app
    /// is locked until then; returns the tasks.
    pub fn running(&self, app: &str, count: usize) -> Vec<Value> {
        eventually(&format!("{app}'s deployment finishes\n{}", self.log()), || {
            let deployments = self.get("/v2/deployments");
            let mut affected = deployments
                .as_array()?
                .iter()
                .flat_map(|deployment| deployment["affectedApps"].as_array());
            let app_id = format!("/{app}");
            (!affected.any(|apps| apps.iter().any(|id| *id == app_id.as_str()))).then_some(())
        });
        self.running_during_deployment(app, count)
    }

    /// Wait until exactly `count` tasks of an app run, even if its deployment has not ended;
    /// returns them.
    pub fn running_during_deployment(&self, app: &str, count: usize) -> Vec<Value> {
        eventually(&format!("{count} running tasks of {app}\n{}", self.log()), || {
            let tasks = self.tasks(app);
            let running = tasks.iter().filter(|task| task["state"] == "TASK_RUNNING").count();
            (running == count && tasks.len() == count).then_some(tasks)
        })
    }

    /// Returns the leftovers of this node's tasks on the host.
    pub fn leftovers(&self) -> Leftovers {
        Leftovers::of(&self.cgroup_parent, self.root.path(), &self.run_dir())
    }

    /// The cgroups that this node created, with those of its tasks.
    pub fn cgroups(&self) -> Vec<PathBuf> {
        cgroup_directories(&self.cgroup_parent)
    }

    /// Waits until no task has any resources left on the host.
    pub fn wait_clean(&self) {
        let start = std::time::Instant::now();
        // The wait is unbounded only so that the assertion can name the leftovers.
        within(Duration::MAX, "no leftovers", || {
            let left = self.leftovers();
            assert!(left.is_empty() || start.elapsed() < EVENTUALLY_TIMEOUT, "left: {left:?}");
            left.is_empty().then_some(())
        });
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if self.process.is_some() || !self.leftovers().is_empty() {
            let output = self.down();
            if !output.status.success() {
                eprintln!("bramble down: {}", String::from_utf8_lossy(&output.stderr));
            }
        }
        sweep(&self.cgroup_parent);
        // A killed node leaves its gateway running.
        kill_processes_under(self.root.path());
        let _ = self.anchor.kill();
        let _ = self.anchor.wait();
        if std::thread::panicking() {
            eprintln!("log of {}:\n{}", self.name, self.log());
        }
    }
}
