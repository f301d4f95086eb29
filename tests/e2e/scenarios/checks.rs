//! Health checks over TLS, and health checks while no master is reachable.

use bramble_tests::{Node, bramble, e2e, eventually};
use nix::sched::{CloneFlags, setns};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::{Value, json};
use std::fs::File;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::sync::{Arc, Mutex};

/// A TLS server with a self-signed certificate, in a node's network.
#[derive(Clone)]
struct TlsServer(Arc<Mutex<ServerState>>);

#[derive(Default)]
struct ServerState {
    response: String,
    requests: Vec<String>,
}

const PORT: u16 = 9443;

impl TlsServer {
    fn start(node: &Node) -> TlsServer {
        let state = Arc::new(Mutex::new(ServerState::default()));
        let server = TlsServer(state.clone());
        server.set_response("HTTP/1.1 200 OK\r\n\r\n");
        let listener = listen_in_netns(node);
        let config = self_signed();
        // The thread ends with the test's process.
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let (state, config) = (state.clone(), config.clone());
                std::thread::spawn(move || serve(stream, config, &state));
            }
        });
        server
    }

    fn set_response(&self, response: &str) {
        self.0.lock().expect("the lock is not poisoned").response = response.into();
    }

    /// The requests since the last call.
    fn take_requests(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock().expect("the lock is not poisoned").requests)
    }
}

/// Binds a listener from a thread that enters the node's network namespace. A socket stays in the
/// namespace in which it was created.
fn listen_in_netns(node: &Node) -> TcpListener {
    let network = File::open(format!("/proc/{}/ns/net", node.network_pid())).expect("a namespace");
    let thread = std::thread::spawn(move || {
        setns(network, CloneFlags::CLONE_NEWNET).expect("root may enter it");
        TcpListener::bind(("127.0.0.1", PORT)).expect("the port is free")
    });
    thread.join().expect("a listener")
}

fn self_signed() -> Arc<ServerConfig> {
    let generated = rcgen::generate_simple_self_signed(vec!["somebody.else".into()]).expect("made");
    let key = rustls::pki_types::PrivatePkcs8KeyDer::from(generated.signing_key.serialize_der());
    let provider = bramble_io::tls_provider();
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_no_client_auth()
        .with_single_cert(vec![generated.cert.der().clone()], key.into());
    Arc::new(config.expect("the key fits its certificate"))
}

fn serve(stream: TcpStream, config: Arc<ServerConfig>, state: &Mutex<ServerState>) {
    let Ok(connection) = ServerConnection::new(config) else { return };
    let mut stream = StreamOwned::new(connection, stream);
    let mut head = Vec::new();
    let mut byte = [0];
    while !head.ends_with(b"\r\n\r\n") {
        match stream.read(&mut byte) {
            Ok(1) => head.push(byte[0]),
            _ => return,
        }
    }
    let path = String::from_utf8_lossy(&head).split(' ').nth(1).unwrap_or_default().to_string();
    let response = {
        let mut state = state.lock().expect("the lock is not poisoned");
        state.requests.push(path);
        state.response.clone()
    };
    let _ = stream.write_all(response.as_bytes());
    stream.conn.send_close_notify();
    let _ = stream.flush();
}

fn results(node: &Node, app: &str) -> Vec<Value> {
    let task = node.tasks(app).pop().unwrap_or_default();
    task["healthCheckResults"].as_array().cloned().unwrap_or_default()
}

#[e2e]
fn https_checks_accept_any_certificate_and_do_not_follow_redirects() {
    let node = Node::start();
    let server = TlsServer::start(&node);
    let check = |protocol: &str, path: &str| {
        json!({ "protocol": protocol, "port": PORT, "path": path, "intervalSeconds": 1,
            "timeoutSeconds": 10, "gracePeriodSeconds": 0, "delaySeconds": 0,
            "maxConsecutiveFailures": 0 })
    };
    let app = json!({ "id": "secure", "cmd": "sleep 10000", "cpus": 0.1, "mem": 16,
        "healthChecks": [check("HTTPS", "/up"), check("MESOS_HTTPS", "/alive")] });
    node.api("POST", "/v2/apps", Some(&app.to_string())).expect(201);
    let both_checks_are = |alive: bool| {
        let observed = results(&node, "secure");
        (observed.len() == 2 && observed.iter().all(|r| r["alive"] == alive)).then_some(observed)
    };
    eventually("both checks to succeed", || both_checks_are(true));
    let requests = server.take_requests();
    assert!(
        ["/up", "/alive"].iter().all(|path| requests.iter().any(|a| a == path)),
        "{requests:?}"
    );

    server.set_response("HTTP/1.1 302 Found\r\nLocation: https://127.0.0.1:9443/elsewhere\r\n\r\n");
    server.take_requests();
    let mut requests = Vec::new();
    eventually("some more probes", || {
        requests.extend(server.take_requests());
        (requests.len() >= 6).then_some(())
    });
    assert!(!requests.iter().any(|path| path == "/elsewhere"), "{requests:?}");
    assert!(both_checks_are(true).is_some(), "a redirect is a success");

    server.set_response("HTTP/1.1 500 Oops\r\n\r\n");
    let failed = eventually("both checks to fail", || both_checks_are(false));
    for result in failed {
        let cause = result["lastFailureCause"].as_str().unwrap_or_default();
        assert!(cause.contains("500"), "{result}");
    }
    assert_eq!(node.tasks("secure").len(), 1, "maxConsecutiveFailures 0 never kills");
}

/// A second agent beside a node, in its network.
fn second_agent(node: &Node) -> Child {
    let token = String::from_utf8(node.bramble(&["token"]).stdout).expect("text");
    let mut command = node.inside(&bramble().display().to_string());
    command.args(["agent", "--name", "second", "--join", "127.0.0.1:7443", "--token"]);
    command.arg(token.trim()).arg("--data-dir").arg(node.root().join("second/data"));
    command.arg("--run-dir").arg(node.root().join("second/run"));
    command.arg("--cgroup-parent").arg(format!("{}/second", node.cgroup_parent));
    command
        .args(["--quic", "127.0.0.1:0", "--http", "127.0.0.1:0"])
        .stdin(Stdio::null())
        .stdout(Stdio::null());
    let log = File::create(node.root().join("second.log")).expect("created");
    let agent = command.stderr(log).spawn().expect("an agent starts");
    node.until_connected("second", true);
    agent
}

/// Returns the file that a task's health check appends to on the second agent.
fn probe_log_path(node: &Node, task: &Value) -> PathBuf {
    let sandboxes = node.root().join("second/data/sandboxes");
    sandboxes.join(task["id"].as_str().expect("an id")).join("probes")
}

fn wait_for_probes(file: &Path, additional: usize) {
    let count = || std::fs::read_to_string(file).unwrap_or_default().lines().count();
    let initial = count();
    eventually("the check to keep running", || (count() >= initial + additional).then_some(()));
}

#[e2e(seconds = 30)]
fn a_master_that_hangs_or_dies_fails_no_check() {
    let mut node = Node::start();
    let mut agent = second_agent(&node);
    // The API would show a first failure; a second one would kill the task.
    let app = json!({ "id": "checked", "cmd": "exec busybox httpd -f -p 127.0.0.1:$PORT0 -h /etc",
        "cpus": 0.1, "mem": 16, "constraints": [["hostname", "CLUSTER", "second"]],
        "healthChecks": [
            { "protocol": "COMMAND", "command": { "value": "echo x >> probes" },
              "intervalSeconds": 1, "timeoutSeconds": 20, "gracePeriodSeconds": 0,
              "delaySeconds": 0, "maxConsecutiveFailures": 1 },
            { "protocol": "HTTP", "path": "/passwd", "portIndex": 0, "intervalSeconds": 1,
              "timeoutSeconds": 20, "gracePeriodSeconds": 0, "maxConsecutiveFailures": 1 }] });
    node.api("POST", "/v2/apps", Some(&app.to_string())).expect(201);
    let healthy = |node: &Node| {
        let observed = results(node, "checked");
        (observed.len() == 2 && observed.iter().all(|r| r["alive"] == true)).then_some(observed)
    };
    eventually("a healthy task", || healthy(&node));
    let task = node.running("checked", 1).remove(0);
    let file = probe_log_path(&node, &task);

    let master = Pid::from_raw(node.pid());
    kill(master, Signal::SIGSTOP).expect("the process is alive");
    wait_for_probes(&file, 8);
    kill(master, Signal::SIGCONT).expect("the process is alive");
    let after = eventually("the task is still healthy", || healthy(&node));
    assert!(after.iter().all(|r| r["lastFailure"].is_null()), "{after:?}");

    node.stop(Signal::SIGKILL);
    wait_for_probes(&file, 8);
    node.up();
    let after = eventually("the task is still healthy", || healthy(&node));
    assert!(after.iter().all(|r| r["lastFailure"].is_null()), "{after:?}");
    let current = node.running("checked", 1).remove(0);
    assert_eq!((&current["id"], &current["startedAt"]), (&task["id"], &task["startedAt"]));

    node.api("DELETE", "/v2/apps/checked", None).expect(200);
    eventually("no task", || node.tasks("checked").is_empty().then_some(()));
    kill(Pid::from_raw(agent.id() as i32), Signal::SIGTERM).expect("the process is alive");
    eventually("the second agent exits", || agent.try_wait().ok().flatten());
}
