//! Tests of the network endpoints, and of task addresses in Marathon's JSON.

use crate::testing::Node;
use crate::testing::state::{AGENT, add_agent, running};
use bramble_core::model::*;
use serde_json::{Value, json};

pub(super) const NETWORKS: &str = "/v1/bramble/networks";

pub(super) fn cidr(text: &str) -> Ipv4Cidr {
    Ipv4Cidr::parse(text).unwrap()
}

/// A node whose cluster supports networks, with one agent at 192.168.1.10.
pub(super) async fn node() -> Node {
    let node = Node::start().await;
    node.edit(|state| {
        state.overlay.since = Some(Time(1));
        add_agent(state);
        let agent = state.agents.get_mut(&AgentId::new(AGENT)).unwrap();
        agent.reach.ip = "192.168.1.10".into();
        let host_networks = vec![cidr("192.168.1.0/24")];
        agent.tunnel = Some(TunnelEndpoint { port: 7444, host_networks, ..<_>::default() });
    });
    node
}

pub(super) fn app_on(id: &str, network: &str) -> Value {
    json!({
        "id": id, "cpus": 0.1, "mem": 16,
        "networks": [{ "mode": "container", "name": network }],
        "container": { "type": "DOCKER", "docker": { "image": "db" } },
    })
}

pub(super) async fn deploy(node: &Node, app: &Value) {
    let response = node.request("POST", "/v2/apps", &app.to_string()).await;
    assert_eq!(response.status, 201, "{response:?}");
}

/// Adds a running task with host port 31000 and the `offset`-th address of its node.
pub(super) fn run_task(node: &Node, app: &str, offset: u32) {
    node.edit(|state| {
        let id = running(state, app, &offset.to_string()).instance().unwrap();
        let subnet = state.overlay.subnets[&AgentId::new(AGENT)].cidr;
        let (instance, address) = (state.instances.get_mut(&id).unwrap(), subnet.nth(offset));
        instance.address = Some(OverlayAddress { address, subnet });
        instance.task.as_mut().unwrap().ip = Some(address.to_string());
    });
}

#[tokio::test]
async fn a_network_is_created_listed_and_removed() {
    let node = node().await;
    let body = json!({ "name": "back", "internal": true, "labels": { "a": "b" } }).to_string();
    let created = node.request("POST", NETWORKS, &body).await;
    assert_eq!(created.status, 201, "{created:?}");
    let created = created.json();
    let fields = ["name", "internal", "labels", "origin", "apps"].map(|key| &created[key]);
    assert_eq!(json!(fields), json!(["back", true, { "a": "b" }, "user", []]));
    assert_eq!(node.get(NETWORKS).await.json(), json!({ "networks": [created] }));
    assert_eq!(node.request("POST", NETWORKS, &body).await.status, 409);
    let path = format!("{NETWORKS}/back");
    for (method, status) in [("GET", 200), ("DELETE", 200), ("GET", 404), ("DELETE", 404)] {
        assert_eq!(node.request(method, &path, "").await.status, status, "{method}");
    }
}

#[tokio::test]
async fn invalid_networks_are_rejected() {
    let node = node().await;
    let many: Value = (0..33).map(|key| (key.to_string(), json!(""))).collect();
    for (body, message) in [
        (json!({ "name": "" }), "must start with"),
        (json!({ "name": "a/b" }), "must start with"),
        (json!({ "name": "host" }), "reserved"),
        (json!({ "name": "bridge" }), "reserved"),
        (json!({ "name": "none" }), "reserved"),
        (json!({ "name": "a", "subnet": "10.0.0.0/24" }), "unknown field"),
        (json!({ "name": "a", "labels": many }), "at most 32 labels"),
        (json!({ "name": "a", "labels": { "k": "v".repeat(2048) } }), "2048 bytes"),
        (json!({ "name": "a", "labels": { "": "v" } }), "must not be empty"),
        (json!({}), "missing field"),
    ] {
        let response = node.request("POST", NETWORKS, &body.to_string()).await;
        assert!(response.status == 422 && response.text.contains(message), "{body}: {response:?}");
    }
    assert!(node.memory.commands.lock().is_empty());
}

#[tokio::test]
async fn a_network_in_use_lists_its_members_and_cannot_be_removed() {
    let node = node().await;
    let mut app = app_on("/shop/db", "back");
    app["networks"][0]["labels"] = json!({ "BRAMBLE_ALIASES": "postgres" });
    deploy(&node, &app).await;
    let container = json!({ "name": "a", "resources": { "cpus": 0.1, "mem": 16 }, "exec": { "command": { "shell": "true" } } });
    let pod = json!({ "id": "/pair", "networks": [{ "mode": "container", "name": "back" }], "containers": [container] });
    let response = node.request("POST", "/v2/pods", &pod.to_string()).await;
    assert_eq!(response.status, 201, "{response:?}");
    run_task(&node, "/shop/db", 2);
    let network = node.get(&format!("{NETWORKS}/back")).await.json();
    let fields = ["origin", "apps", "pods"].map(|key| &network[key]);
    assert_eq!(json!(fields), json!(["first-use", ["/shop/db"], ["/pair"]]));
    let task = &network["tasks"][0];
    assert_eq!(
        json!([task["address"], task["node"], task["app"]]),
        json!(["10.176.0.2", "node1", "/shop/db"])
    );
    let names = task["names"].as_array().unwrap();
    assert!(names.contains(&json!("db")) && names.contains(&json!("postgres")), "{task}");
    let response = node.request("DELETE", &format!("{NETWORKS}/back"), "").await;
    assert!(response.status == 409 && response.text.contains("/pair, /shop/db"), "{response:?}");
}

#[tokio::test]
async fn a_docker_container_joins_several_networks() {
    let node = node().await;
    let mut app = app_on("/web", "front");
    app["networks"].as_array_mut().unwrap().push(json!({ "mode": "container", "name": "back" }));
    deploy(&node, &app).await;
    run_task(&node, "/web", 2);
    let address = json!([{ "ipAddress": "10.176.0.2", "protocol": "IPv4" }]);
    assert_eq!(node.get("/v2/apps/web/tasks").await.json()["tasks"][0]["ipAddresses"], address);
    let tasks = node.get("/master/tasks").await.json();
    let address = json!([{ "ip_address": "10.176.0.2", "protocol": "IPv4" }]);
    assert_eq!(
        tasks["tasks"][0]["statuses"][0]["container_status"]["network_infos"],
        json!([{ "name": "front", "ip_addresses": address }, { "name": "back", "ip_addresses": address }])
    );
}

#[tokio::test]
async fn closed_and_unpublished_ports_are_not_listed_as_reachable() {
    let node = node().await;
    let mut app = app_on("/db", "back");
    app["container"]["portMappings"] = json!([
        { "containerPort": 5432, "servicePort": 10000 },
        { "containerPort": 80, "hostPort": 0, "servicePort": 10001, "labels": { "BRAMBLE_SERVICE": "cluster" } },
    ]);
    deploy(&node, &app).await;
    run_task(&node, "/db", 2);
    let member = &node.get(&format!("{NETWORKS}?members=true")).await.json()["members"]["/db"];
    let instance =
        json!({ "address": "10.176.0.2", "networks": ["back"], "closedHostPorts": [31000] });
    assert_eq!(
        *member,
        json!({ "networks": ["back"], "servicePorts": [10001], "instances": { "db.instance-2": instance } })
    );
    for (query, expected) in [
        ("", "db\t10000\t\ndb\t10001\t\n"),
        ("?containerNetworks=other", "db\t10000\t\ndb\t10001\t\n"),
        ("?containerNetworks=back", "db\t10000\t10.176.0.2:5432\t\ndb\t10001\t10.176.0.2:80\t\n"),
    ] {
        let path = format!("/v2/tasks{query}");
        let list = node.tcp().await.request("GET", &path, &[("Accept", "text/plain")], "").await;
        assert_eq!(list.text, expected, "{query}");
    }
}

#[tokio::test]
async fn the_text_list_knows_networks_from_docker_parameters() {
    let node = node().await;
    let docker = json!({ "image": "db", "parameters": [{ "key": "net", "value": "back" }] });
    let mappings = json!([{ "containerPort": 5432, "servicePort": 10000 }]);
    deploy(&node, &json!({ "id": "/db", "container": { "type": "DOCKER", "docker": docker, "portMappings": mappings } })).await;
    run_task(&node, "/db", 2);
    // In bridge mode, a mapping gets a host port by default.
    node.edit(|state| {
        let app = state.apps.get_mut(&AppId::new("/db")).unwrap().app_mut();
        app.container.as_mut().unwrap().port_mappings.as_mut().unwrap()[0].host_port = None;
    });
    let path = "/v2/tasks?containerNetworks=back";
    let list = node.tcp().await.request("GET", path, &[("Accept", "text/plain")], "").await;
    assert_eq!(list.text, "db\t10000\t10.176.0.2:5432\t\n");
}
