//! Third-party pod definitions are accepted verbatim, round-trip unchanged, and run.

use bramble_tests::{BusyboxImage, Node, e2e, eventually, repository_path};
use serde_json::Value;

const SAMPLES: [&str; 3] = ["sys-pod-bridge", "sys-pod-ephemeral", "sys-pod-simple"];

fn sample(name: &str) -> String {
    let directory = repository_path("common/protocol/src/normalize/fixtures/pods");
    std::fs::read_to_string(directory.join(format!("{name}.json"))).expect("a sample can be read")
}

/// A pod without the fields that the cluster adds.
fn definition(node: &Node, id: &str) -> Value {
    let mut pod = node.get(&format!("/v2/pods{id}"));
    pod.as_object_mut().expect("a pod").remove("version");
    pod
}

/// Returns whether the response contains everything in the request. It may also contain defaults.
fn is_superset(actual: &Value, expected: &Value) -> bool {
    match (actual, expected) {
        (Value::Object(actual), Value::Object(expected)) => {
            expected.iter().all(|(key, expected)| {
                actual.get(key).is_some_and(|actual| is_superset(actual, expected))
            })
        }
        (Value::Array(actual), Value::Array(expected)) => {
            actual.len() == expected.len()
                && actual
                    .iter()
                    .zip(expected)
                    .all(|(actual, expected)| is_superset(actual, expected))
        }
        (Value::Number(actual), Value::Number(expected)) => actual.as_f64() == expected.as_f64(),
        (actual, expected) => actual == expected,
    }
}

#[e2e]
fn every_pod_round_trips() {
    // One of the samples mounts a directory of the host.
    let node = Node::builder().arg("--allow-host-volumes").start();
    for name in SAMPLES {
        let text = sample(name);
        let request: Value = serde_json::from_str(&text).expect("a sample is JSON");
        let id = request["id"].as_str().expect("an id");
        let response = node.api("POST", "/v2/pods", Some(&text)).expect(201);
        assert!(response.header("marathon-deployment-id").is_some(), "{name}");
        let pod = definition(&node, id);
        assert!(is_superset(&pod, &request), "{name}: {pod} for {request}");
        let body = pod.to_string();
        node.api("PUT", &format!("/v2/pods{id}?force=true"), Some(&body)).expect(200);
        assert_eq!(definition(&node, id), pod, "{name}");
        node.api("DELETE", &format!("/v2/pods{id}?force=true"), None).expect(202);
    }
}

#[e2e]
fn containers_of_a_pod_share_its_volume_as_in_mesos() {
    let node = Node::start();
    node.load(&BusyboxImage::new("busybox", &["sh"]));
    node.api("POST", "/v2/pods", Some(&sample("sys-pod-ephemeral"))).expect(201);
    eventually(&format!("the pod is stable\n{}", node.log()), || {
        (node.get("/v2/pods/ephemeral-volume-pod::status")["status"] == "STABLE").then_some(())
    });
    // The container with an image writes, the one without an image reads, each with its own path.
    eventually("the second container logs the first one's timestamp", || {
        let logs = node.bramble(&["logs", "ephemeral-volume-pod/ct2"]);
        String::from_utf8_lossy(&logs.stdout).contains("the current time is").then_some(())
    });
}
