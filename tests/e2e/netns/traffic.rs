//! Clients send requests to every node while the backends change.

use crate::netns::cluster::Cluster;
use bramble_tests::{bramble, e2e, require_programs};
use serde_json::{Value, json};
use std::process::{Child, Stdio};
use std::time::Duration;

/// A server with HTTP on its first port and UDP on its second. It exits immediately on SIGTERM.
const SERVER: &str = r#"
import http.server, socketserver, sys, threading
class Web(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    def log_message(self, *_):
        pass
    def do_GET(self):
        self.send_response(200)
        self.send_header("Content-Length", "2")
        self.end_headers()
        self.wfile.write(b"ok")
class Datagram(socketserver.BaseRequestHandler):
    def handle(self):
        self.request[1].sendto(b"ok", self.client_address)
class Server(http.server.ThreadingHTTPServer):
    request_queue_size = 128
udp = socketserver.UDPServer(("", int(sys.argv[2])), Datagram)
threading.Thread(target=udp.serve_forever, daemon=True).start()
Server(("", int(sys.argv[1])), Web).serve_forever()
"#;
/// A client that sends every kind of request to each address until stdin closes; usage: SECONDS
/// ADDRESS... Prints the requests that failed or took longer than SECONDS.
const CLIENT: &str = r#"
import http.client, socket, sys, threading, time
done, counts, failed, longest = threading.Event(), {}, [], float(sys.argv[1])
def kept(address, state):
    if "connection" not in state:
        state["connection"] = http.client.HTTPConnection(address, 80, timeout=longest)
    state["connection"].request("GET", "/", headers={"Host": "web.lan"})
    answer = state["connection"].getresponse()
    return answer.status == 200 and answer.read() == b"ok"
def routed(address, _):
    connection = http.client.HTTPConnection(address, 80, timeout=longest)
    connection.request("GET", "/", headers={"Host": "web.lan", "Connection": "close"})
    answer = connection.getresponse()
    return answer.status == 200 and answer.read() == b"ok"
def direct(address, _):
    connection = http.client.HTTPConnection(address, 9000, timeout=longest)
    connection.request("GET", "/", headers={"Connection": "close"})
    answer = connection.getresponse()
    return answer.status == 200 and answer.read() == b"ok"
def datagram(address, _):
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
        client.settimeout(longest)
        client.connect((address, 9001))
        client.send(b"?")
        return client.recv(9) == b"ok"
def send(way, address):
    state = {}
    while not done.is_set():
        sent = time.time()
        try:
            good = way(address, state) or "a wrong answer"
        except OSError as error:
            good = repr(error)
        except http.client.HTTPException as error:
            good = repr(error)
        counts[way.__name__] = counts.get(way.__name__, 0) + 1
        if good is not True:
            state.clear()
            failed.append(f"{sent:.3f} {way.__name__} at {address}: {good}")
        done.wait(0.1)
threads = [threading.Thread(target=send, args=(way, address))
           for way in (kept, routed, direct, datagram) for address in sys.argv[2:]]
for thread in threads:
    thread.start()
sys.stdin.read()
done.set()
for thread in threads:
    thread.join()
print(counts, len(failed), "failed")
print("\n".join(failed[:20]))
"#;

pub fn app(instances: u32, version: &str) -> Value {
    let server = SERVER.replace('\'', "\"");
    json!({"id": "/web", "cmd": format!("exec python3 -c '{server}' $PORT0 $PORT1"), "cpus": 0.3, "mem": 32,
        "instances": instances, "env": {"VERSION": version}, "labels": {"HAPROXY_0_VHOST": "web.lan"},
        "portDefinitions": [{"port": 9000}, {"port": 9001, "protocol": "udp"}],
        "healthChecks": [{"protocol": "TCP", "portIndex": 0, "intervalSeconds": 1, "gracePeriodSeconds": 30}]})
}

/// Sends requests from one node to all nodes until [`Clients::stop`].
pub struct Clients(Child);

impl Clients {
    pub fn start(cluster: &Cluster, host: usize) -> Clients {
        let addresses = cluster.lab.all_hosts().map(|host| cluster.lab.address(host).to_string());
        Self::of(cluster, host, "10", &addresses.collect::<Vec<_>>())
    }

    pub fn of(cluster: &Cluster, host: usize, timeout_s: &str, addresses: &[String]) -> Clients {
        let mut client = cluster.lab.node(host).inside("python3");
        let client = client.args(["-c", CLIENT, timeout_s]).args(addresses);
        let client = client.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        Clients(client.expect("python runs"))
    }

    /// Prints the failed requests and returns their number.
    pub fn stop(self, phase: &str) -> usize {
        let output = self.0.wait_with_output().expect("the process exits");
        let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
        println!("{phase}: {stdout}");
        let failed = stdout.split(" failed").next().and_then(|stdout| stdout.rsplit(' ').next());
        failed.and_then(|failed| failed.parse().ok()).expect("a number")
    }
}

/// A task is stopped even if a gateway needs more than a second to acknowledge that, as it can on a
/// starved host.
#[e2e(full, alone)]
fn no_request_is_lost_while_everything_changes() {
    require_programs(&["python3"]);
    let mut cluster = Cluster::form(3, 3);
    let all: Vec<usize> = cluster.lab.all_hosts().collect();
    let deploy = |cluster: &Cluster, instances, version: &str| {
        let path = "/v2/apps/web?force=true&partialUpdate=false";
        cluster.write(&all, "PUT", path, &app(instances, version).to_string());
        cluster.wait_for("the deployment finishes", || {
            let app = all.iter().find_map(|host| cluster.try_get(*host, "/v2/apps/web"))?;
            let app = &app["app"];
            let all_healthy = app["tasksHealthy"] == instances && app["tasksRunning"] == instances;
            (all_healthy && app["deployments"].as_array()?.is_empty()).then_some(())
        });
    };
    deploy(&cluster, 4, "1");
    // Every gateway knows the tasks.
    for host in &all {
        cluster.wait_for("a response", || {
            let mut curl = cluster.lab.node(0).inside("python3");
            let url = format!("http://{}:9000", cluster.lab.address(*host));
            let script = "import sys, urllib.request as r; r.urlopen(sys.argv[1], timeout=3)";
            let status = curl.args(["-c", script, &url]).stderr(Stdio::null()).status();
            status.expect("python runs").success().then_some(())
        });
    }
    let mut failed = 0;
    let mut during = |phase: &str, cluster: &mut Cluster, change: &mut dyn FnMut(&mut Cluster)| {
        let clients = Clients::start(cluster, 5);
        change(cluster);
        // Requests right after the change count too.
        std::thread::sleep(Duration::from_secs(1));
        failed += clients.stop(phase);
    };
    during("scaled", &mut cluster, &mut |cluster| {
        deploy(cluster, 7, "1");
        deploy(cluster, 3, "1");
    });
    during("rolled", &mut cluster, &mut |cluster| deploy(cluster, 3, "2"));
    during("a drained node", &mut cluster, &mut |cluster| {
        let agent = cluster.lab.node(4).name.clone();
        let path = format!("/v1/bramble/agents/{agent}/drain");
        cluster.write(&all, "POST", &path, "{}");
        cluster.wait_for("a drained node", || {
            let drain = all.iter().find_map(|host| cluster.try_get(*host, &path))?;
            (drain["state"] == "drained").then_some(())
        });
        cluster.write(&all, "DELETE", &path, "");
    });
    during("a leader killed", &mut cluster, &mut |cluster| {
        let leader = cluster.leader();
        cluster.lab.kill(leader);
        deploy(cluster, 4, "2");
        cluster.lab.start([leader]);
    });
    // A different file counts as a different version of the binary.
    let new_binary = cluster.lab.node(0).root().join("bramble");
    std::fs::copy(bramble(), &new_binary).expect("it is copied");
    during("updated", &mut cluster, &mut |cluster| {
        for host in all.clone() {
            cluster.lab.kill(host);
            cluster.lab.node_mut(host).set_program(&new_binary);
            cluster.lab.start([host]);
            cluster.wait_healthy();
        }
        deploy(cluster, 3, "3");
    });
    assert_eq!(failed, 0);
}

#[e2e(slots = 2)]
fn a_gateway_skips_a_node_that_only_it_cannot_reach() {
    require_programs(&["python3"]);
    let cluster = Cluster::form(1, 3);
    let constraints = json!([["hostname", "LIKE", "agent[12]"], ["hostname", "UNIQUE"]]);
    let mut app = app(2, "1");
    app["constraints"] = constraints;
    cluster.write(&[0], "POST", "/v2/apps", &app.to_string());
    cluster.wait_for("two healthy tasks", || {
        (cluster.try_get(0, "/v2/apps/web")?["app"]["tasksHealthy"] == 2).then_some(())
    });
    // The master still reaches both nodes, so the cluster considers them healthy.
    cluster.lab.split(&[&[3], &[1]]);
    let gateway = cluster.lab.address(3).to_string();
    let mut rounds = 0;
    cluster.wait_for("requests that all succeed", || {
        rounds += 1;
        let clients = Clients::of(&cluster, 3, "1", std::slice::from_ref(&gateway));
        // Each attempt sends requests for two seconds.
        std::thread::sleep(Duration::from_secs(2));
        (clients.stop("two nodes partitioned") == 0).then_some(())
    });
    println!("{rounds} times two seconds until no request failed");
    assert_eq!(cluster.connected(0), Some(4));
}
