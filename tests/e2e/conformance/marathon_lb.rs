//! A minimal marathon-lb for blue/green deployments: one HAProxy in front of both apps,
//! reconfigured after each event, with the names and status pages from which other tools read the
//! deployment's progress.
//!
//! It supports only apps in a deployment group, without virtual hosts or TLS.

use crate::conformance::haproxy::DEFAULTS;
use bramble_tests::{EVENTUALLY_TIMEOUT, Node, Server, eventually, request};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Stdio};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// The address of HAProxy's status pages.
pub const URL: &str = "http://localhost:9090";
/// The events after which marathon-lb reads all apps, and the one that confirms the subscription.
const EVENTS: &str = "http://localhost:8080/v2/events?plan-format=light&\
    event_type=event_stream_attached&event_type=api_post_event&\
    event_type=status_update_event&event_type=health_status_changed_event";
/// An upper bound on HAProxy's startup time.
const STARTUP_TIME: Duration = Duration::from_secs(2);
/// Lua code about HAProxy's worker processes (all children of its parent). There are several while
/// workers with an older configuration drain their requests.
///
/// shpkpr reads the list of workers and then the statistics. After a reload between the two, the
/// new worker would report no requests while the old one still serves some. The `drained` action
/// therefore delays the statistics until the older workers have exited.
const PIDS: &str = r#"
local function read(path)
  local file = io.open(path)
  local text = file:read("a")
  file:close()
  return text
end
-- This must not fork. A child would keep closed sockets in HAProxy's epoll set, and their events
-- would abort the new connections that reuse the descriptors.
local function workers()
  local parent = read("/proc/self/status"):match("PPid:%s*(%d+)")
  return (read("/proc/" .. parent .. "/task/" .. parent .. "/children"):gsub(" ", "\n"))
end
core.register_action("drained", {"http-req"}, function()
  while core.get_info()["Stopping"] == 0 and workers():match("\n%d") do
    core.msleep(50)
  end
end)
core.register_service("pids", "http", function(applet)
  local pids = workers()
  applet:set_status(200)
  applet:add_header("content-length", #pids)
  applet:start_response()
  applet:send(pids)
end)
"#;

/// A marathon-lb for one node. Dropping it stops it.
pub struct Balancer {
    events: Child,
    follower: Option<JoinHandle<()>>,
    _proxy: Server,
}

impl Balancer {
    /// Starts the balancer, which then follows the node's events.
    pub fn start(node: &Node) -> Self {
        let script = node.root().join("pids.lua");
        std::fs::write(&script, PIDS).expect("the file is written");
        let file = node.root().join("marathon-lb.cfg");
        let mut applied = configuration(&script, &[]);
        std::fs::write(&file, &applied).expect("the file is written");
        let mut version = 0;
        let mut command = Server::command(node, "haproxy");
        command.args(["-W", "-f"]).arg(&file);
        let log = node.root().join("marathon-lb.log");
        let proxy = Server::start(node, command, &log, &format!("{URL}/haproxy?stats"));

        let mut command = Server::command(node, "curl");
        command.args(["-sSfN", "-H", "Accept: text/event-stream", EVENTS]).stdout(Stdio::piped());
        let mut events = command.spawn().expect("curl starts");
        let lines = BufReader::new(events.stdout.take().expect("stdout is piped")).lines();
        let network = node.network_pid();
        let haproxy_pid = Pid::from_raw(proxy.pid() as i32);
        let follower = std::thread::spawn(move || {
            for _ in lines.map_while(Result::ok).filter(|line| line.starts_with("data:")) {
                let desired = configuration(&script, &apps(network));
                if desired != applied {
                    version += 1;
                    let socket = file.with_extension(version.to_string());
                    let text = format!("{desired}global\n  stats socket {}\n", socket.display());
                    std::fs::write(&file, text).expect("the file is written");
                    reload(haproxy_pid, &socket);
                    applied = desired;
                }
            }
        });
        Self { events, follower: Some(follower), _proxy: proxy }
    }
}

impl Drop for Balancer {
    fn drop(&mut self) {
        let _ = self.events.kill();
        let _ = self.events.wait();
        // If the thread panicked, its message has been printed.
        let _ = self.follower.take().map(JoinHandle::join);
    }
}

/// Makes HAProxy start a worker with the current configuration. It takes over the ports while the
/// previous worker drains. `socket` is a path that only the current configuration uses.
fn reload(haproxy_pid: Pid, socket: &Path) {
    let mut last_signal: Option<Instant> = None;
    eventually("HAProxy with its new configuration", || {
        // HAProxy ignores the signal while it is starting.
        if last_signal.is_none_or(|last_signal| last_signal.elapsed() > STARTUP_TIME) {
            kill(haproxy_pid, Signal::SIGUSR2).expect("HAProxy runs");
            last_signal = Some(Instant::now());
        }
        socket.exists().then_some(())
    });
}

fn apps(network: u32) -> Vec<Value> {
    let response = request(network, ("GET", "/v2/apps?embed=apps.tasks"), None, EVENTUALLY_TIMEOUT);
    let response = response.expect("the node responds").expect(200).json();
    response["apps"].as_array().expect("a list of apps").clone()
}

/// Returns the tasks that can receive requests.
fn healthy(app: &Value) -> Vec<&Value> {
    let mut tasks: Vec<_> = app["tasks"].as_array().into_iter().flatten().collect();
    tasks.retain(|task| {
        let mut results = task["healthCheckResults"].as_array().into_iter().flatten();
        task["state"] == "TASK_RUNNING" && results.any(|result| result["alive"] == true)
    });
    tasks.sort_by_key(|task| task["id"].as_str());
    tasks
}

/// Each deployment group has one port, for all its apps.
fn configuration(script: &Path, apps: &[Value]) -> String {
    let mut text = format!(
        "{DEFAULTS}  log stderr format raw daemon\n  option httplog\n  option dontlog-normal\n\
         global\n  lua-load {}\n\
         listen stats\n  bind 127.0.0.1:9090\n  stats enable\n  \
         http-request use-service lua.pids if {{ path /_haproxy_getpids }}\n  \
         http-request lua.drained\n",
        script.display()
    );
    let mut groups: BTreeMap<_, Vec<&Value>> = BTreeMap::new();
    for app in apps {
        let label = |name: &str| app["labels"][name].as_str();
        let (group, port) = (label("HAPROXY_DEPLOYMENT_GROUP"), label("HAPROXY_0_PORT"));
        let Some(key) = group.zip(port) else { continue };
        groups.entry(key).or_default().push(app);
    }
    for ((group, port), mut apps) in groups {
        apps.sort_by_key(|app| app["labels"]["HAPROXY_DEPLOYMENT_STARTED_AT"].as_str());
        let new = apps.pop().map(healthy).unwrap_or_default();
        let old = apps.into_iter().flat_map(healthy).enumerate();
        // Drain one old task for each healthy new task.
        let old = old.map(|(number, task)| (task, number < new.len()));
        let all: Vec<_> = old.chain(new.iter().map(|task| (*task, false))).collect();
        if all.is_empty() {
            continue;
        }
        let _ = writeln!(text, "listen {group}_{port}\n  bind 127.0.0.1:{port}");
        for (task, is_draining) in all {
            let (host, port) = (task["host"].as_str().expect("a host"), &task["ports"][0]);
            let name = host.replace('.', "_");
            let state = if is_draining { " disabled" } else { "" };
            let _ = writeln!(text, "  server {name}_{port} {host}:{port} check{state}");
        }
    }
    text
}
