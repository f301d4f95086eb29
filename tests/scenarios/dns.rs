//! DNS names of apps, in containers and on the host, including while bramble is down.

use bramble_tests::{
    BusyboxImage, Node, bramble, can_run_containers, eventually, has_tools, processes_with_argument,
};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};

/// The node's address in its network.
const ADDRESS: &str = "10.97.0.1";
/// A DNS client resends its query after this long.
const RETRY_DELAY: std::time::Duration = std::time::Duration::from_secs(4);

/// Starts a node with a LAN address at which other hosts can reach its apps.
fn node() -> Node {
    let mut node = Node::builder().prepare();
    for arguments in [
        "link add lan type veth peer name switch",
        "addr add 10.97.0.1/24 dev lan",
        "link set lan up",
        "link set switch up",
    ] {
        let status = node.inside("ip").args(arguments.split(' ')).status();
        assert!(status.expect("ip runs").success(), "{arguments}");
    }
    node.up();
    node
}

fn run(node: &Node, app: &Value) {
    node.api("POST", "/v2/apps", Some(&app.to_string())).expect(201);
    node.running(app["id"].as_str().expect("an id"), 1);
}

/// Queries the DNS server at `server` for a name.
fn query(node: &Node, kind: &str, name: &str, server: &str) -> String {
    let output =
        node.inside("busybox").args(["nslookup", &format!("-type={kind}"), name, server]).output();
    let output = output.expect("busybox runs");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

/// Whether the output of `nslookup` resolves the name to the node's address. The server's address,
/// which is printed first, is skipped.
fn has_address(output: &str) -> bool {
    output.split_once("Name:").is_some_and(|(_, response)| response.contains(ADDRESS))
}

fn gateways(node: &Node) -> Vec<i32> {
    let run_dir = node.run_dir().display().to_string();
    let all = processes_with_argument("gateway");
    processes_with_argument(&run_dir).into_iter().filter(|pid| all.contains(pid)).collect()
}

#[test]
fn apps_are_found_by_their_names() {
    let test = "names";
    if !can_run_containers(test) || !has_tools(test, &["busybox"]) {
        return;
    }
    let mut node = node();
    node.load(&BusyboxImage::new("bramble-test/names:1", &["sleep", "1000"]));
    run(
        &node,
        &json!({
            "id": "/prod/web", "cmd": "exec sleep 1000", "cpus": 0.1, "mem": 16, "instances": 1,
            "portDefinitions": [{ "port": 0, "name": "http" }],
        }),
    );
    run(
        &node,
        &json!({
            "id": "/client", "cpus": 0.1, "mem": 16, "instances": 1,
            "container": { "type": "DOCKER", "docker": { "image": "bramble-test/names:1", "network": "BRIDGE" } },
        }),
    );
    let resolves = |name: &str, server: &str| has_address(&query(&node, "a", name, server));
    eventually("the name of an app", || {
        resolves("web-prod.marathon.mesos", "127.0.0.1").then_some(())
    });
    // Other hosts query the node's LAN address.
    assert!(resolves("leader.mesos", ADDRESS) && !resolves("other.marathon.mesos", ADDRESS));
    let port = node.get("/v2/apps/prod/web/tasks")["tasks"][0]["ports"][0].to_string();
    let services = query(&node, "srv", "_http._web-prod._tcp.marathon.mesos", ADDRESS);
    assert!(services.contains(&port), "{services}");

    // A container queries its own node, whose DNS server keeps running while bramble is down.
    let client =
        node.get("/v2/apps/client/tasks")["tasks"][0]["id"].as_str().expect("an id").to_string();
    let resolves_in_container = |node: &Node| {
        let output = node.bramble(&[
            "exec",
            &client,
            "--",
            "busybox",
            "nslookup",
            "web-prod.marathon.mesos",
        ]);
        has_address(&String::from_utf8_lossy(&output.stdout)) || {
            eprintln!("{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
            false
        }
    };
    assert!(resolves_in_container(&node), "the container does not know the name");
    let before = gateways(&node);
    assert_eq!(before.len(), 1, "{before:?}");
    node.stop(Signal::SIGKILL);
    assert!(has_address(&query(&node, "a", "web-prod.marathon.mesos", "127.0.0.1")));
    node.up();
    assert_eq!(gateways(&node), before, "the gateway was taken over");
    eventually("DNS in the container", || resolves_in_container(&node).then_some(()));

    // A different binary starts its own gateway, which inherits the sockets, so no query is lost.
    node.stop(Signal::SIGTERM);
    let new_binary = node.root().join("bramble");
    std::fs::copy(bramble(), &new_binary).expect("it is copied");
    node.set_program(&new_binary);
    node.spawn();
    eventually("another gateway", || (gateways(&node) != before).then_some(()));
    let started = std::time::Instant::now();
    assert!(has_address(&query(&node, "a", "web-prod.marathon.mesos", "127.0.0.1")));
    assert!(started.elapsed() < RETRY_DELAY, "a query was lost: {:?}", started.elapsed());
    eventually("DNS in the container", || resolves_in_container(&node).then_some(()));

    // A killed gateway is replaced.
    let second = eventually("one gateway", || gateways(&node).try_into().ok());
    let [second]: [i32; 1] = second;
    kill(Pid::from_raw(second), Signal::SIGKILL).expect("the process is running");
    eventually("a third gateway", || resolves_in_container(&node).then_some(()));

    // An app that requests the DNS port gets it.
    run(
        &node,
        &json!({
            "id": "/dns", "cpus": 0.1, "mem": 16, "instances": 1, "requirePorts": true,
            "cmd": "exec busybox nc -ll -p 53 -e echo mine", "portDefinitions": [{ "port": 53 }],
        }),
    );
    eventually("a response from the app", || {
        let output = node.inside("busybox").args(["nc", "-w", "3", "127.0.0.1", "53"]).output();
        String::from_utf8_lossy(&output.expect("busybox runs").stdout)
            .contains("mine")
            .then_some(())
    });
    node.api("DELETE", "/v2/apps/dns", None).expect(200);
    eventually("the names", || resolves_in_container(&node).then_some(()));
    assert!(node.down().status.success());
    assert_eq!(gateways(&node), [0; 0], "nothing is left");
}
