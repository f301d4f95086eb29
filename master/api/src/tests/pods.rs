//! Tests of `/v2/pods`, and of the separation between pods and apps.

use crate::testing::Node;
use crate::testing::client::TestResponse;
use crate::testing::state::{self, AGENT};
use bramble_core::command::{Command, InstancePlacement};
use bramble_core::deploy::{self, IdSource};
use bramble_core::model::*;
use bramble_master::propose::Propose;
use serde_json::{Value, json};

fn pod(id: &str) -> Value {
    json!({
        "id": id,
        "environment": {"A": "1"},
        "containers": [
            {"name": "web", "image": {"kind": "DOCKER", "id": "nginx"},
             "resources": {"cpus": 0.2, "mem": 32},
             "endpoints": [{"name": "http", "containerPort": 80, "hostPort": 0}],
             "healthCheck": {"http": {"endpoint": "http", "path": "/"}}},
            {"name": "side", "exec": {"command": {"shell": "sleep 100"}},
             "resources": {"cpus": 0.1, "mem": 16}}
        ],
        "networks": [{"mode": "container/bridge"}],
        "scaling": {"kind": "fixed", "instances": 1}
    })
}

async fn post(node: &Node, body: &Value) -> TestResponse {
    node.request("POST", "/v2/pods", &body.to_string()).await
}

/// Removes all deployments. No deployer runs in these tests, so they would lock the pods forever.
fn clear_deployments(node: &Node) {
    node.edit(|state| state.deployments.clear());
}

async fn apply(node: &Node, command: Command) {
    node.memory.propose(command).await.unwrap();
}

struct Counter(u32);

impl IdSource for Counter {
    fn uuid(&mut self) -> String {
        self.0 += 1;
        format!("u{}", self.0)
    }
}

/// Places every desired pod instance on the agent, with port 31000.
async fn place(node: &Node) -> Vec<InstanceId> {
    clear_deployments(node);
    node.edit(state::add_agent);
    for command in node.store.read(|state| deploy::reconcile(state, &mut Counter(0))) {
        apply(node, command).await;
    }
    let ids: Vec<InstanceId> = node.store.read(|state| {
        state.instances.values().filter(|i| i.is_waiting()).map(|i| i.id.clone()).collect()
    });
    let placed = |id: &InstanceId| InstancePlacement {
        retains_layer: false,
        instance_id: id.clone(),
        agent_id: AgentId::new(AGENT),
        ports: vec![31_000],
        devices: vec![],
    };
    apply(node, Command::Assign { assignments: ids.iter().map(placed).collect() }).await;
    ids
}

/// Records an agent's status update for the containers of a pod.
async fn report(node: &Node, id: &InstanceId, healthy: Option<bool>, states: [TaskState; 2]) {
    let task = node.store.read(|state| state.instances[id].task.clone().unwrap());
    let container = |(name, state, healthy): (&str, TaskState, Option<bool>)| ContainerStatus {
        name: name.into(),
        state,
        message: String::new(),
        healthy,
        exit_code: state.is_terminal().then_some(3),
    };
    let status = TaskStatus {
        message: if states.contains(&TaskState::Failed) { "side failed".into() } else { "".into() },
        healthy,
        ip: Some("172.30.0.2".into()),
        containers: [("web", states[0], healthy), ("side", states[1], None)].map(container).into(),
        ..TaskStatus::new(
            task.id.clone(),
            task.last_sequence + 1,
            if states.contains(&TaskState::Failed) { TaskState::Failed } else { states[0] },
        )
    };
    apply(node, Command::RecordStatus { statuses: vec![status] }).await;
}

#[tokio::test]
async fn pod_lifecycle() {
    let node = Node::start().await;
    assert_eq!(node.get("/v2/pods").await.json(), json!([]));
    assert_eq!(node.request("HEAD", "/v2/pods", "").await.status, 200);
    let created = post(&node, &pod("g/pair")).await;
    assert_eq!(created.status, 201, "{}", created.text);
    assert_eq!(created.header("location"), "http://localhost:8080/v2/pods/g/pair");
    let deployment = created.header("marathon-deployment-id").to_string();
    let stored = created.json();
    assert_eq!(stored["id"], "/g/pair");
    assert_eq!(stored["executorResources"], json!({"cpus": 0.1, "mem": 32, "disk": 10}));
    assert_eq!(stored["scheduling"]["placement"]["acceptedResourceRoles"], json!([]));
    assert_eq!(stored["containers"][0]["endpoints"][0]["protocol"], json!(["tcp"]));
    for path in ["/v2/pods/g/pair", "/v2/pods//g/pair/"] {
        assert_eq!(node.get(path).await.json(), stored);
    }
    assert_eq!(node.get("/v2/pods").await.json(), json!([stored]));
    let running = node.get("/v2/deployments").await.json();
    assert_eq!(running[0]["id"], deployment.as_str());
    assert_eq!(
        (&running[0]["affectedApps"], &running[0]["affectedPods"]),
        (&json!([]), &json!(["/g/pair"]))
    );
    assert_eq!(
        running[0]["steps"][1]["actions"],
        json!([{"action": "ScalePod", "pod": "/g/pair"}])
    );
    let current = json!([{"action": "StartPod", "pod": "/g/pair", "readinessCheckResults": []}]);
    assert_eq!(running[0]["currentActions"], current);

    let locked = node.request("PUT", "/v2/pods/g/pair", &stored.to_string()).await;
    assert_eq!(locked.status, 200, "a no-op update is not blocked: {}", locked.text);
    let mut scaled_up = stored.clone();
    scaled_up["scaling"]["instances"] = json!(2);
    let locked = node.request("PUT", "/v2/pods/g/pair", &scaled_up.to_string()).await;
    assert_eq!(locked.status, 409, "{}", locked.text);
    let forced = node.request("PUT", "/v2/pods/g/pair?force=true", &scaled_up.to_string()).await;
    assert_eq!(forced.status, 200, "{}", forced.text);
    assert!(!forced.header("marathon-deployment-id").is_empty());
    assert_eq!(forced.json()["scaling"]["instances"], 2);
    clear_deployments(&node);

    let versions = node.get("/v2/pods/g/pair::versions").await.json();
    assert_eq!(versions, json!([forced.json()["version"], stored["version"]]));
    let first = stored["version"].as_str().unwrap();
    let old = node.get(&format!("/v2/pods/g/pair::versions/{first}")).await;
    assert_eq!(old.json(), stored);

    let deleted = node.request("DELETE", "/v2/pods/g/pair", "").await;
    assert_eq!((deleted.status, deleted.text.as_str()), (202, ""));
    assert_eq!(deleted.header("location"), deleted.header("marathon-deployment-id"));
    assert_eq!(node.get("/v2/pods/g/pair").await.status, 404);
}

#[tokio::test]
async fn pod_status_reflects_container_states() {
    let node = Node::start().await;
    let created = post(&node, &pod("pair")).await.json();
    let waiting = node.get("/v2/pods/pair::status").await.json();
    assert_eq!((&waiting["status"], &waiting["instances"]), (&json!("DEGRADED"), &json!([])));
    assert_eq!(waiting["spec"], created);

    let ids = place(&node).await;
    assert_eq!(ids.len(), 1);
    let status = || async { node.get("/v2/pods/pair::status").await.json() };
    let staged = status().await;
    assert_eq!(staged["instances"][0]["status"], "STAGING");
    assert_eq!(staged["instances"][0]["containers"][1]["status"], "TASK_STAGING");

    report(&node, &ids[0], None, [TaskState::Running; 2]).await;
    assert_eq!(status().await["instances"][0]["status"], "STAGING", "no health result yet");
    report(&node, &ids[0], Some(true), [TaskState::Running; 2]).await;
    let stable = status().await;
    assert_eq!(stable["status"], "STABLE");
    let instance = &stable["instances"][0];
    assert_eq!(instance["status"], "STABLE");
    assert_eq!(
        (&instance["agentHostname"], &instance["agentId"]),
        (&json!("node1"), &json!(AGENT))
    );
    assert_eq!(
        instance["networks"],
        json!([{"name": "mesos-bridge", "addresses": ["172.30.0.2"]}])
    );
    assert_eq!(instance["resources"]["mem"], 48);
    let version = created["version"].as_str().unwrap();
    assert_eq!(instance["specReference"], format!("/v2/pods/pair::versions/{version}"));
    let web = &instance["containers"][0];
    assert_eq!(
        web["endpoints"],
        json!([{"name": "http", "allocatedHostPort": 31_000, "healthy": true}])
    );
    assert_eq!(web["containerId"], format!("{}.web.1", ids[0]));
    assert_eq!(web["conditions"][0]["value"], "true");
    assert_eq!(instance["containers"][1]["conditions"], json!([]));
    assert_eq!(node.get("/v2/pods/::status").await.json(), json!([stable]));

    report(&node, &ids[0], Some(false), [TaskState::Running; 2]).await;
    let unhealthy = status().await;
    assert_eq!(
        (&unhealthy["status"], &unhealthy["instances"][0]["status"]),
        (&json!("DEGRADED"), &json!("DEGRADED"))
    );
    report(&node, &ids[0], None, [TaskState::Killed, TaskState::Failed]).await;
    let failed = status().await;
    assert_eq!(failed["message"], "side failed");
    assert_eq!(failed["instances"][0]["status"], "PENDING", "the instance is rescheduled");

    clear_deployments(&node);
    let deleted = node.request("DELETE", "/v2/pods/pair", "").await;
    assert_eq!(deleted.status, 202);
    assert_eq!(status().await["status"], "TERMINAL");
}

#[tokio::test]
async fn individual_instances_are_killed() {
    let node = Node::start().await;
    let mut definition = pod("pair");
    definition["scaling"]["instances"] = json!(2);
    definition["containers"][0]["endpoints"] = json!([]);
    definition["containers"][0]["healthCheck"] = Value::Null;
    post(&node, &definition).await;
    node.edit(|state| {
        state::pod_running(state, "/pair", "a");
        state::pod_running(state, "/pair", "b");
    });
    let path = "/v2/pods/pair::instances";
    let response = node.request("DELETE", &format!("{path}/pair.instance-a?wipe=true"), "").await;
    assert_eq!(response.status, 200, "{}", response.text);
    let killed = response.json();
    assert_eq!(killed["instanceId"], "pair.instance-a");
    assert_eq!(killed["state"]["condition"], "Running");
    assert_eq!(
        (&killed["state"]["goal"], &killed["agentInfo"]["host"]),
        (&json!("Running"), &json!("node1"))
    );
    let batch_kill = node.request("DELETE", path, r#"["pair.instance-b","pair.instance-x"]"#).await;
    assert_eq!(batch_kill.json().as_array().unwrap().len(), 1);
    let goals: Vec<Goal> =
        node.store.read(|state| state.instances.values().map(|i| i.goal).collect());
    assert_eq!(goals, [Goal::Decommissioned; 2]);
    for (method, path, body, status) in [
        ("DELETE", "/v2/pods/pair::instances/pair.instance-x", "", 404),
        ("DELETE", "/v2/pods/other::instances/x", "", 404),
        ("DELETE", path, r#"{"a":1}"#, 422),
        ("DELETE", path, "{", 400),
        ("GET", path, "", 405),
    ] {
        assert_eq!(node.request(method, path, body).await.status, status, "{method} {path} {body}");
    }
}

#[tokio::test]
async fn apps_and_pods_are_separate() {
    let node = Node::start().await;
    node.edit(|state| {
        state::add_app(state, "/app", 1);
        state::add_pod(state, "/pod", 1, &["a"]);
        state::running(state, "/app", "1");
        state::pod_running(state, "/pod", "1");
        state::waiting(state, "/pod", "2");
        state::waiting(state, "/app", "2");
    });
    let ids = |list: &Value| -> Vec<String> {
        list.as_array().unwrap().iter().map(|x| x["id"].as_str().unwrap().to_string()).collect()
    };
    assert_eq!(ids(&node.get("/v2/apps").await.json()["apps"]), ["/app"]);
    assert_eq!(ids(&node.get("/v2/apps/*").await.json()["*"]), ["/app"]);
    assert_eq!(ids(&node.get("/v2/groups/apps").await.json()), ["/app"]);
    assert_eq!(ids(&node.get("/v2/tasks").await.json()["tasks"]), ["app.instance-1._app.1"]);
    assert_eq!(ids(&node.get("/v2/pods").await.json()), ["/pod"]);
    let root = node.get("/v2/groups").await.json();
    assert_eq!(
        (ids(&root["apps"]), ids(&root["pods"])),
        (vec!["/app".into()], vec!["/pod".into()])
    );
    let queue = node.get("/v2/queue").await.json();
    let (app, pod) = (&queue["queue"][0], &queue["queue"][1]);
    assert_eq!((&app["app"]["id"], app.get("pod")), (&json!("/app"), None));
    assert_eq!((&pod["pod"]["id"], pod.get("app")), (&json!("/pod"), None));
    assert_eq!(node.get("/v1/bramble/why/pod").await.json()["waiting"], 1);
    let summary = node.get("/v1/bramble/status").await.json();
    assert_eq!((&summary["apps"], &summary["pods"]), (&json!(1), &json!(1)));
    let text =
        node.tcp().await.request("GET", "/v2/tasks", &[("Accept", "text/plain")], "").await.text;
    assert!(text.starts_with("app\t") && text.lines().count() == 1, "{text}");

    let an_app = |id: &str| json!({"id": id, "cmd": "sleep 1"}).to_string();
    let a_pod = |id: &str| super::pods::pod(id).to_string();
    let rows: Vec<(&str, &str, String, u16, &str)> = vec![
        ("GET", "/v2/apps/pod", String::new(), 404, "App '/pod' does not exist"),
        ("GET", "/v2/apps/pod/tasks", String::new(), 404, "App '/pod' does not exist"),
        ("GET", "/v2/apps/pod/versions", String::new(), 404, "App '/pod' does not exist"),
        ("DELETE", "/v2/apps/pod", String::new(), 404, "App '/pod' does not exist"),
        ("DELETE", "/v2/apps/pod/tasks", String::new(), 404, "App '/pod' does not exist"),
        ("POST", "/v2/apps/pod/restart", String::new(), 404, "App '/pod' does not exist"),
        ("GET", "/v2/pods/app", String::new(), 404, "Pod '/app' does not exist"),
        ("GET", "/v2/pods/app::status", String::new(), 404, "Pod '/app' does not exist"),
        ("GET", "/v2/pods/app::versions", String::new(), 404, "Pod '/app' does not exist"),
        ("DELETE", "/v2/pods/app", String::new(), 404, "Pod '/app' does not exist"),
        ("POST", "/v2/apps", an_app("pod"), 409, "A pod with id [/pod] already exists."),
        ("PUT", "/v2/apps/pod", an_app("pod"), 409, "A pod with id [/pod] already exists."),
        ("POST", "/v2/pods", a_pod("pod"), 409, "A pod with id [/pod] already exists."),
        ("POST", "/v2/pods", a_pod("app"), 409, "An app with id [/app] already exists."),
        ("PUT", "/v2/pods/app", a_pod("app"), 409, "An app with id [/app] already exists."),
        ("POST", "/v2/pods", a_pod("app/x"), 422, "An app with the path /app/x already exists."),
        ("PUT", "/v2/pods/pod", a_pod("x"), 400, "'/pod' does not match definition's id ('/x')"),
    ];
    for (method, path, body, status, message) in rows {
        let response = node.request(method, path, &body).await;
        assert_eq!(response.status, status, "{method} {path}: {}", response.text);
        assert_eq!(response.json()["message"], message, "{method} {path}");
    }
}

#[tokio::test]
async fn a_dry_run_reports_placement_and_changes_nothing() {
    let node = Node::start().await;
    node.edit(|state| state::add_pod(state, "/there", 1, &["a"]));
    let before = node.get("/v2/pods").await.json();
    for (method, path, id, status) in [
        ("POST", "/v2/pods?dryRun=true", "new", 200),
        ("POST", "/v2/pods?dryRun=true", "there", 409),
        ("PUT", "/v2/pods/there?dryRun=True", "there", 200),
        ("PUT", "/v2/pods/new?dryRun=true", "new", 200),
    ] {
        let response = node.request(method, path, &pod(id).to_string()).await;
        assert_eq!(response.status, status, "{method} {path} {id}: {}", response.text);
        if status == 200 {
            assert_eq!(response.json()["wanted"], 1, "{}", response.text);
        }
        assert_eq!(node.get("/v2/pods").await.json(), before, "{method} {path}");
    }
    assert_eq!(node.get("/v2/deployments").await.json(), json!([]));
}

#[tokio::test]
async fn all_validation_errors_are_reported_together() {
    let node = Node::start().await;
    let mut invalid = pod("Pair");
    invalid["containers"][0]["endpoints"][0]["containerPort"] = Value::Null;
    invalid["containers"][1]["name"] = json!("web");
    invalid["containers"][1]["volumeMounts"] = json!([{"name": "v", "mountPath": "x"}]);
    invalid["scheduling"] = json!({"upgrade": {"minimumHealthCapacity": 2}});
    let response = post(&node, &invalid).await;
    assert_eq!(response.status, 422);
    // The id is checked first, because the other checks depend on it.
    assert_eq!(response.json()["details"][0]["path"], "/id");
    invalid["id"] = json!("pair");
    let response = post(&node, &invalid).await.json();
    assert_eq!(response["message"], "Object is not valid");
    let paths: Vec<&str> =
        response["details"].as_array().unwrap().iter().filter_map(|d| d["path"].as_str()).collect();
    let expected = [
        "/scheduling/upgrade/minimumHealthCapacity",
        "/containers",
        "/containers(0)/endpoints(0)/containerPort",
        "/containers(1)/volumeMounts(0)/name",
    ];
    assert_eq!(paths, expected);
    let errors = post(&node, &json!({})).await.json();
    let missing = |at: usize| errors["details"][at]["path"].clone();
    assert_eq!([missing(0), missing(1)], ["/containers", "/id"]);
    // Mounts that would hide each other, the root, or the container's output files.
    invalid = pod("pair");
    invalid["volumes"] = json!([{"name": "v"}]);
    for (paths, at) in [
        (vec!["x", "./x/"], "/containers(1)/volumeMounts"),
        (vec!["/"], "/containers(1)/volumeMounts(0)/mountPath"),
        (vec!["stdout"], "/containers(1)/volumeMounts(0)/mountPath"),
    ] {
        let mounts: Vec<Value> =
            paths.iter().map(|path| json!({"name": "v", "mountPath": path})).collect();
        invalid["containers"][1]["volumeMounts"] = json!(mounts);
        let response = post(&node, &invalid).await;
        assert_eq!(response.status, 422, "{paths:?}");
        assert_eq!(response.json()["details"][0]["path"], at, "{paths:?}");
    }
    assert_eq!(node.request("POST", "/v2/pods", "{").await.status, 400);
    assert_eq!(
        node.request("PATCH", "/v2/pods/x", "{}").await.header("allow"),
        "DELETE, GET, HEAD, OPTIONS, PUT"
    );
}

#[tokio::test]
async fn group_updates_do_not_change_pods() {
    let node = Node::start().await;
    let send = |method: &'static str, path: &'static str, body: Value| {
        let node = &node;
        async move {
            let response = node.request(method, path, &body.to_string()).await;
            clear_deployments(node);
            response
        }
    };
    for id in ["/g/p", "/g/h/r"] {
        assert_eq!(send("POST", "/v2/pods", pod(id)).await.status, 201);
    }
    let ids = |list: &Value| -> Vec<String> {
        list.as_array().unwrap().iter().map(|x| x["id"].as_str().unwrap().to_string()).collect()
    };
    // As in Marathon, a group's definition only changes apps: its `pods` are ignored.
    let bodies = [
        json!({"id": "/g", "apps": [{"id": "a", "cmd": "sleep 1"}], "pods": []}),
        json!({"id": "/g", "apps": [], "pods": [pod("new"), {"id": 7}]}),
        json!({"id": "/g", "scaleBy": 3}),
    ];
    for body in bodies {
        let updated = send("PUT", "/v2/groups", body).await;
        assert_eq!(updated.status, 200, "{}", updated.text);
        assert_eq!(ids(&node.get("/v2/pods").await.json()), ["/g/h/r", "/g/p"]);
    }
    assert_eq!(node.get("/v2/pods/g/p").await.json()["scaling"]["instances"], 1);

    let group = node.get("/v2/groups/g").await.json();
    assert_eq!(ids(&group["pods"]), ["/g/p"]);
    assert_eq!(group["pods"][0], node.get("/v2/pods/g/p::status").await.json());
    assert_eq!(ids(&group["groups"][0]["pods"]), ["/g/h/r"]);
    assert_eq!(node.get("/v2/groups/g?embed=group.apps").await.json().get("pods"), None);

    let onto_pod = json!({"id": "/g", "apps": [{"id": "p", "cmd": "sleep 1"}]});
    let rejected = send("PUT", "/v2/groups", onto_pod).await;
    assert_eq!(rejected.json()["message"], "A pod with id [/g/p] already exists.");
    assert_eq!(ids(&node.get("/v2/pods").await.json()), ["/g/h/r", "/g/p"]);
    assert_eq!(node.request("DELETE", "/v2/groups/g", "").await.status, 200);
    assert_eq!(node.get("/v2/pods").await.json(), json!([]));
}
