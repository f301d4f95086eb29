//! Marathon requests from 2015 and their responses, byte for byte.

use bramble_tests::{Node, e2e, repository_path};
use std::path::Path;

const HELLO: &str = r#"{ "id": "hello", "cmd": "echo hello world; sleep 30", "mem": 2, "cpus": 0.1, "instances": 1, "disk": 0.0, "ports": [0] }"#;
const HELLO_REPLY: &str = r#"{"id":"/hello","cmd":"echo hello world; sleep 30","args":null,"user":null,"env":{},"instances":1,"cpus":0.1,"mem":2.0,"disk":0.0,"executor":"","constraints":[],"uris":[],"storeUrls":[],"ports":[0],"requirePorts":false,"backoffSeconds":1,"backoffFactor":1.15,"container":null,"healthChecks":[],"dependencies":[],"upgradeStrategy":{"minimumHealthCapacity":1.0},"version":"VERSION"}"#;
const NGINX: &str = r#"{"container":{"type":"DOCKER","docker":{"image":"feuyeux/nginx","network":"BRIDGE","portMappings":[{"containerPort":80,"hostPort":0,"servicePort":80,"protocol":"tcp"}]}},"id":"nginx","instances":1,"cpus":0.25,"mem":256,"uris":[]}"#;
const NGINX_REPLY: &str = r#"{"id":"/nginx","cmd":null,"args":null,"user":null,"env":{},"instances":1,"cpus":0.25,"mem":256.0,"disk":0.0,"executor":"","constraints":[],"uris":[],"storeUrls":[],"ports":[],"requirePorts":false,"backoffSeconds":1,"backoffFactor":1.15,"container":{"type":"DOCKER","volumes":[],"docker":{"image":"feuyeux/nginx","network":"BRIDGE","portMappings":[{"containerPort":80,"hostPort":0,"servicePort":80,"protocol":"tcp"}],"privileged":false,"parameters":{}}},"healthChecks":[],"dependencies":[],"upgradeStrategy":{"minimumHealthCapacity":1.0},"version":"VERSION"}"#;

#[e2e]
fn the_2015_requests_get_the_2015_responses() {
    let node = Node::start();
    for (id, request, expected) in [("hello", HELLO, HELLO_REPLY), ("nginx", NGINX, NGINX_REPLY)] {
        let response = node.api("POST", "/v2/apps", Some(request)).expect(201);
        let location = format!("http://localhost:8080/v2/apps/{id}");
        assert_eq!(response.header("location"), Some(location.as_str()));
        assert_eq!(response.header("content-type"), Some("application/json"));
        assert!(response.header("marathon-deployment-id").is_some_and(|id| id.len() == 36));
        let version = response.json()["version"].as_str().expect("a version").to_string();
        assert_eq!(version.len(), 24, "{version}");
        assert_eq!(response.body, expected.replace("VERSION", &version));
    }
    // A later GET returns the canonical form, with ports assigned.
    let app = &node.get("/v2/apps/nginx")["app"];
    assert_eq!(app["networks"][0]["mode"], "container/bridge");
    assert_eq!(app["container"]["portMappings"][0]["servicePort"], 80);
    assert!(app.get("ports").is_none(), "{app}");
    let app = &node.get("/v2/apps/hello")["app"];
    assert!(app["portDefinitions"][0]["port"].as_u64().is_some_and(|port| port >= 10_000));
}

/// The fixtures of `normalize`: requests in the 0.7 form, with the replies that its rules give.
#[e2e]
fn every_classic_request_gets_its_classic_response() {
    let node = Node::start();
    let fixtures = repository_path("common/protocol/src/normalize/fixtures/classic");
    let mut count = 0;
    for entry in std::fs::read_dir(fixtures).expect("the fixtures directory exists") {
        let path = entry.expect("the fixtures can be read").path();
        if path.extension().is_none_or(|extension| extension != "json") {
            continue;
        }
        let read = |path: &Path| std::fs::read_to_string(path).expect("a fixture can be read");
        let response = node.api("POST", "/v2/apps", Some(&read(&path)));
        count += 1;
        if read(&path).contains("volumes-from") {
            assert!(response.expect(422).body.contains("add the volume to each app"));
            continue;
        }
        let response = response.expect(201);
        let reply = response.json();
        let version = reply["version"].as_str().expect("a version");
        let id = reply["id"].as_str().expect("an id");
        let (head, _) = response.body.rsplit_once(version).expect("the body contains the version");
        let expected = read(&path.with_extension("reply"));
        assert!(expected.trim_end().starts_with(head), "{}: {head}", path.display());
        // Several fixtures use the same app id.
        node.api("DELETE", &format!("/v2/apps{id}?force=true"), None).expect(200);
        node.deployed();
    }
    assert!(count >= 21, "only {count} requests were sent");
}

#[e2e]
fn a_newer_key_gets_the_newer_form() {
    let node = Node::start();
    let request = r#"{"id":"labelled","cmd":"sleep 100","mem":16,"cpus":0.1,"ports":[0],"labels":{"a":"b"},"maxLaunchDelaySeconds":7}"#;
    let response = node.api("POST", "/v2/apps", Some(request)).expect(201).json();
    assert_eq!(response["labels"]["a"], "b");
    assert_eq!(response["maxLaunchDelaySeconds"], 7);
    assert!(
        response.get("ports").is_none() && response.get("portDefinitions").is_some(),
        "{response}"
    );
    // Typed clients write every key that they know, and need the form that has all of these keys.
    let request =
        r#"{"id":"typed","cmd":"sleep 100","mem":16,"cpus":0.1,"ports":null,"uris":null}"#;
    let response = node.api("POST", "/v2/apps", Some(request)).expect(201).json();
    assert!(
        response["deployments"][0]["id"].is_string() && response["tasks"].is_array(),
        "{response}"
    );
}
