//! Pods: containers that share a network and directories, from the API to the kernel.

use bramble_tests::{BusyboxImage, Node, e2e, eventually};
use serde_json::{Value, json};
use std::process::Command;

/// Two containers: one serves a page on localhost and shares a directory, the other one reads both.
/// The second one has an image, the first one uses the host's programs.
fn pair(greeting: &str) -> Value {
    let serve = format!(
        "echo {greeting} > shared/index.html; exec busybox httpd -f -p $EP_CONTAINER_HTTP -h shared"
    );
    let client_script = "until wget -q -O got http://127.0.0.1:$EP_CONTAINER_HTTP/; do sleep 0.1; done; \
                 cat got /see/index.html; echo as $MARATHON_CONTAINER_ID; sleep 1000";
    json!({
        "id": "/pair",
        "environment": {"COLOUR": "blue"},
        "containers": [
            {
                "name": "web",
                "exec": {"command": {"shell": serve}},
                "resources": {"cpus": 0.1, "mem": 16},
                "endpoints": [{"name": "http", "containerPort": 8080, "hostPort": 0}],
                "healthCheck": {"http": {"endpoint": "http", "path": "/"},
                                "gracePeriodSeconds": 60, "intervalSeconds": 1},
                "volumeMounts": [{"name": "files", "mountPath": "shared"}]
            },
            {
                "name": "side",
                "image": {"kind": "DOCKER", "id": "pods-side"},
                "exec": {"command": {"shell": client_script}},
                "resources": {"cpus": 0.1, "mem": 16},
                "volumeMounts": [{"name": "files", "mountPath": "/see", "readOnly": true}]
            }
        ],
        "volumes": [{"name": "files"}],
        "networks": [{"mode": "container/bridge"}],
        "scaling": {"kind": "fixed", "instances": 1},
        "scheduling": {"upgrade": {"minimumHealthCapacity": 0, "maximumOverCapacity": 0}}
    })
}

fn status(node: &Node, id: &str) -> Value {
    node.get(&format!("/v2/pods/{id}::status"))
}

/// Wait until a pod is stable and its only instance is not `previous_id`; returns the instance.
fn wait_until_stable(node: &Node, id: &str, previous_id: &str) -> Value {
    let mut last = Value::Null;
    eventually(&format!("pod {id} is stable\n{}", node.log()), || {
        last = status(node, id);
        let instance = last["instances"].as_array()?.first()?.clone();
        let is_single = last["instances"].as_array()?.len() == 1;
        (last["status"] == "STABLE" && is_single && instance["id"] != previous_id)
            .then_some(instance)
    })
}

/// The output of a container, when it contains `expected`.
fn wait_for_output(node: &Node, container: &str, expected: &str) -> String {
    eventually(&format!("{expected:?} from {container}"), || {
        let output = node.bramble(&["logs", container]);
        let text = String::from_utf8_lossy(&output.stdout).to_string();
        text.contains(expected).then_some(text)
    })
}

/// Fetches a web server's response from the node on which it runs.
fn http_get(node: &Node, address: &str) -> Option<String> {
    let mut curl: Command = node.inside("curl");
    let output = curl.args(["-s", "-m", "5", &format!("http://{address}/")]).output();
    let output = output.expect("curl runs");
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).to_string())
}

#[e2e]
fn containers_share_a_network_and_a_directory() {
    let node = Node::start();
    node.load(&BusyboxImage::new("pods-side", &["/bin/sleep", "1000"]));
    let created = node.api("POST", "/v2/pods", Some(&pair("one").to_string())).expect(201);
    assert!(created.header("marathon-deployment-id").is_some());
    let first = wait_until_stable(&node, "pair", "");
    assert_eq!(first["containers"][0]["status"], "TASK_RUNNING", "{first}");
    assert_eq!(first["containers"][0]["conditions"][0]["value"], "true", "{first}");
    // The page came over localhost and from the shared directory, and the container knows its own
    // id.
    let output = wait_for_output(&node, "pair/side", "as side");
    assert_eq!(output.matches("one").count(), 2, "{output}");
    let port = &first["containers"][0]["endpoints"][0]["allocatedHostPort"];
    assert!(port.as_u64().is_some_and(|port| port > 0), "{first}");
    let ip = first["networks"][0]["addresses"][0].as_str().expect("an address of its own");
    let body =
        eventually("a response at the pod's address", || http_get(&node, &format!("{ip}:8080")));
    assert_eq!(body, "one\n");
    let exec_output =
        node.bramble(&["exec", "pair/side", "--", "sh", "-c", "echo $COLOUR; echo x > /see/x"]);
    assert_eq!(String::from_utf8_lossy(&exec_output.stdout), "blue\n");
    assert!(!exec_output.status.success(), "the directory is read-only there");
    node.deployed();
    assert!(node.get("/v2/apps")["apps"].as_array().is_some_and(Vec::is_empty));

    // An instance that is killed is replaced by another one, with an empty directory of its own.
    let id = first["id"].as_str().expect("an id");
    let deleted = node.api("DELETE", &format!("/v2/pods/pair::instances/{id}"), None).expect(200);
    assert_eq!(deleted.json()["instanceId"], id);
    let second = wait_until_stable(&node, "pair", id);
    assert_ne!(second["id"], first["id"]);

    // A changed definition creates a new version and new containers.
    node.api("PUT", "/v2/pods/pair", Some(&pair("two").to_string())).expect(200);
    let third = wait_until_stable(&node, "pair", second["id"].as_str().expect("an id"));
    wait_for_output(&node, third["containers"][1]["containerId"].as_str().expect("an id"), "two");
    let versions = node.get("/v2/pods/pair::versions");
    assert_eq!(versions.as_array().map(Vec::len), Some(2), "{versions}");

    node.api("DELETE", "/v2/pods/pair?force=true", None).expect(202);
    eventually("the pod is gone", || {
        let response = node.try_api("GET", "/v2/pods/pair::status", None)?;
        (response.status == 404).then_some(())
    });
    node.wait_clean();
}

#[e2e]
fn one_failed_container_stops_the_pod() {
    let node = Node::start();
    let container = |name: &str, line: &str| {
        json!({"name": name, "exec": {"command": {"shell": line}},
            "resources": {"cpus": 0.1, "mem": 16}})
    };
    let pod = json!({
        "id": "broken",
        "containers": [container("fine", "sleep 1000"), container("bad", "sleep 0.5; exit 3")],
        "scheduling": {"backoff": {"backoff": 3600}}
    });
    let file = node.root().join("pod.json");
    std::fs::write(&file, pod.to_string()).expect("a file can be written");
    let output = node.bramble(&["deploy", "--wait", &file.display().to_string()]);
    let stderr = String::from_utf8_lossy(&output.stderr).to_string();
    assert!(!output.status.success(), "{output:?}");
    assert!(stderr.contains("bad"), "{stderr}");
    let broken = eventually("the failure is known", || {
        let status = status(&node, "broken");
        (!status["message"].is_null()).then_some(status)
    });
    assert_eq!(broken["status"], "DEGRADED", "{broken}");
    let queue = node.get("/v2/queue");
    assert_eq!(queue["queue"][0]["pod"]["id"], "/broken", "{queue}");
    let why = node.bramble(&["why", "broken"]);
    assert!(String::from_utf8_lossy(&why.stdout).contains(" ago on "), "{why:?}");
    assert!(node.bramble(&["rm", "--wait", "broken"]).status.success());
    node.wait_clean();
}

#[e2e]
fn commands_support_pods() {
    let node = Node::start();
    let pod = json!({
        "id": "quiet",
        "containers": [
            {"name": "a", "exec": {"command": {"argv": ["sleep", "1000"]}},
             "resources": {"cpus": 0.1, "mem": 16}},
            {"name": "b", "exec": {"command": {"shell": "sleep 1000"}},
             "resources": {"cpus": 0.1, "mem": 16}}
        ]
    });
    let file = node.root().join("pod.json");
    std::fs::write(&file, pod.to_string()).expect("a file can be written");
    let path = file.display().to_string();
    let run = |arguments: &[&str]| {
        let output = node.bramble(arguments);
        assert!(output.status.success(), "{arguments:?}: {output:?}");
        String::from_utf8_lossy(&output.stdout).to_string()
    };
    assert!(run(&["deploy", "--wait", &path]).ends_with("done\n"));
    // The same definition again changes nothing, and is accepted although the pod exists.
    run(&["deploy", "--wait", &path]);
    let pods = run(&["pod", "ls"]);
    assert!(pods.contains("/quiet") && pods.contains("stable") && pods.contains("a,b"), "{pods}");
    assert!(run(&["app", "ls"]).contains("/quiet"));
    let ps = run(&["ps"]);
    assert_eq!(ps.lines().filter(|line| line.contains("/quiet")).count(), 2, "{ps}");
    assert!(run(&["scale", "--wait", "quiet=2"]).ends_with("done\n"));
    assert_eq!(status(&node, "quiet")["instances"].as_array().map(Vec::len), Some(2));
    assert!(run(&["why", "quiet"]).contains("no problems found"));
    assert_eq!(run(&["logs", "quiet"]), "", "the logs of all containers are empty");
    run(&["rm", "--wait", "quiet"]);
    assert_eq!(run(&["pod", "ls"]).lines().count(), 1, "only the header is left");
    node.wait_clean();
}
