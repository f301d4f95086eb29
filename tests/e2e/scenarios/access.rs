//! Access control for local clients of a node's API.

use bramble_tests::{Node, e2e, eventually, succeed};
use serde_json::json;

const APPS_URL: &str = "http://127.0.0.1:8080/v2/apps";

#[e2e]
fn tasks_and_other_local_users_are_rejected() {
    let node = Node::start();
    // On the host's network, as root: only its cgroup distinguishes the task from an administrator.
    let line = format!("curl -s -w ' %{{http_code}}\\n' {APPS_URL}; exec sleep 1000");
    let app = json!({"id": "asks", "cmd": line, "cpus": 0.1, "mem": 16});
    node.api("POST", "/v2/apps", Some(&app.to_string())).expect(201);
    let response = eventually("the API's response to the task", || {
        let log = node.bramble(&["logs", "--stdout", "asks"]);
        Some(String::from_utf8_lossy(&log.stdout).into_owned()).filter(|log| log.ends_with('\n'))
    });
    assert!(
        response.contains("a task may not use this API") && response.ends_with(" 401\n"),
        "{response}"
    );

    let as_nobody = ["--reuid=65534", "--regid=65534", "--clear-groups", "curl", "-s", APPS_URL];
    let rejected = node.inside("setpriv").args(as_nobody).output().expect("setpriv runs");
    let response = String::from_utf8_lossy(&rejected.stdout);
    assert!(response.contains("local user 65534") && response.contains("--open-api"), "{response}");
}

#[e2e]
fn why_names_the_owner_of_a_port() {
    let node = Node::start();
    let app = |id: &str, port: u16| {
        let app = json!({"id": id, "cmd": "sleep 1000", "cpus": 0.1, "mem": 16,
            "portDefinitions": [{"port": port}], "requirePorts": true});
        node.api("POST", "/v2/apps", Some(&app.to_string())).expect(201);
    };
    let why = |id: &str, text: &str| {
        eventually(&format!("{text} of {id}"), || {
            let why = node.bramble(&["why", id]);
            String::from_utf8_lossy(&why.stdout).contains(text).then_some(())
        });
        assert!(node.tasks(id).is_empty(), "no task should have been started");
    };
    app("own", 8080);
    why("own", "port 8080 is used by bramble");
    why("own", "--http");
    app("first", 8085);
    node.running("first", 1);
    app("second", 8085);
    why("second", "host port 8085 is in use by /first");
}

#[e2e(slots = 2)]
fn downloads_reach_the_artifact_store_and_no_other_part_of_the_api() {
    let node = Node::builder().name("first").arg("--artifact-store").start();
    let _second =
        node.add_joined_agent(&node, "second", "127.0.0.1:7443", &["--http", "127.0.0.1:8081"]);
    let deploy = |id: &str, host: &str, uri: &str| {
        let app = json!({"id": id, "cmd": "sleep 1000", "cpus": 0.1, "mem": 16, "backoffSeconds": 60,
            "fetch": [{"uri": uri}], "constraints": [["hostname", "IS", host]]});
        node.api("POST", "/v2/apps", Some(&app.to_string())).expect(201);
    };
    for (host, port) in [("first", 8080), ("second", 8081), ("second", 8080)] {
        let id = format!("{host}-{port}");
        deploy(&id, host, &format!("http://localhost:{port}/v1/bramble/users"));
        let failure = eventually("a failed download", || {
            let app = &node.get(&format!("/v2/apps/{id}"))["app"];
            assert_eq!(app["tasksRunning"], 0, "{id} has read the users");
            app["lastTaskFailure"]["message"].as_str().map(str::to_string)
        });
        assert!(failure.contains("401"), "{failure}");
    }

    let artifact = "http://localhost:8080/v2/artifacts/motd";
    let mut upload = node.inside("curl");
    upload.args(["-sSf", "-F", "file=stored", artifact]);
    succeed(upload);
    deploy("reader", "first", artifact);
    assert_eq!(node.shell("reader", "cat motd"), "stored");
}
