//! Third-party app definitions, posted with the plain curl commands of 2015.
//!
//! They must be accepted verbatim, returned in canonical form, and accepted unchanged in that form.
//! To run them, unavailable images and commands are replaced with `sleep`.

use bramble_tests::{BusyboxImage, Node, e2e, repository_path};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Not apps: groups and an array of apps.
const OTHER_KINDS: [&str; 3] = ["old-group-0.8", "sys-sleep-group", "raml-apps-create"];
/// An example from the documentation that is rejected because of mutually exclusive fields.
const INVALID_SAMPLE: &str = "raml-app-full";
/// Fields that the cluster adds to an app, or changes by itself.
const SERVER_FIELDS: [&str; 9] = [
    "version",
    "versionInfo",
    "deployments",
    "tasks",
    "tasksStaged",
    "tasksRunning",
    "tasksHealthy",
    "tasksUnhealthy",
    "lastTaskFailure",
];

fn samples() -> BTreeMap<String, String> {
    let directory = repository_path("common/protocol/src/normalize/fixtures/samples");
    let entries = std::fs::read_dir(directory).expect("the samples directory exists");
    let paths = entries.map(|entry| entry.expect("the samples can be read").path());
    let json = paths.filter(|path| path.extension().is_some_and(|kind| kind == "json"));
    json.map(|path| {
        let name = path.file_stem().expect("it has a name").to_string_lossy().into_owned();
        (name, std::fs::read_to_string(&path).expect("a sample can be read"))
    })
    .collect()
}

fn apps() -> BTreeMap<String, String> {
    let mut samples = samples();
    samples.retain(|name, _| !OTHER_KINDS.contains(&name.as_str()));
    assert!(samples.len() >= 20, "only {} apps among the samples", samples.len());
    samples
}

/// An app without the fields that the cluster adds.
fn definition(node: &Node, id: &str) -> Value {
    let mut app = node.get(&format!("/v2/apps{id}"))["app"].clone();
    let fields = app.as_object_mut().expect("an app");
    fields.retain(|key, _| !SERVER_FIELDS.contains(&key.as_str()));
    app
}

/// Deletes an app and waits for its deployments to finish.
fn delete(node: &Node, id: &str) {
    node.api("DELETE", &format!("/v2/apps{id}?force=true"), None).expect(200);
    node.deployed();
}

/// Collects all pre-1.5 keys and all nulls in a response.
fn collect_legacy_fields(at: &str, value: &Value, found: &mut Vec<String>) {
    let old = ["uris", "storeUrls", "ipAddress"];
    match value {
        Value::Null => found.push(format!("{at} is null")),
        Value::Object(fields) => {
            for (key, value) in fields {
                let inner = format!("{at}/{key}");
                let in_docker = at == "/container/docker";
                let is_relocated = in_docker && ["network", "portMappings"].contains(&key.as_str());
                if is_relocated || at.is_empty() && (old.contains(&key.as_str()) || key == "ports")
                {
                    found.push(inner.clone());
                }
                collect_legacy_fields(&inner, value, found);
            }
        }
        Value::Array(items) => items.iter().for_each(|item| collect_legacy_fields(at, item, found)),
        _ => {}
    }
}

/// Asserts that the canonical form contains everything in the request, under its current name.
fn assert_preserved(name: &str, request: &Value, app: &Value) {
    for key in ["cmd", "cpus", "mem", "instances", "labels", "constraints", "upgradeStrategy"] {
        let unset = request[key].is_null() || request[key].as_array().is_some_and(Vec::is_empty);
        if unset {
            continue;
        }
        let is_equal = match (request[key].as_f64(), app[key].as_f64()) {
            (Some(request), Some(actual)) => request == actual,
            _ => request[key] == app[key],
        };
        assert!(is_equal, "{name}: {key} is {} and was {}", app[key], request[key]);
    }
    let docker = &request["container"]["docker"];
    assert_eq!(app["container"]["docker"]["image"], docker["image"], "{name}");
    let requested_mappings = docker["portMappings"].as_array();
    let requested_mappings = requested_mappings.or(request["container"]["portMappings"].as_array());
    for (index, mapping) in requested_mappings.into_iter().flatten().enumerate() {
        let actual = &app["container"]["portMappings"][index];
        assert_eq!(actual["containerPort"], mapping["containerPort"], "{name}");
        assert!(actual["servicePort"].as_u64().is_some_and(|port| port > 0), "{name}: {actual}");
    }
    let mode = match docker["network"].as_str().or(request["networks"][0]["mode"].as_str()) {
        Some("BRIDGE" | "container/bridge") => "container/bridge",
        _ => "host",
    };
    assert_eq!(app["networks"][0]["mode"], mode, "{name}");
    let files = request["uris"].as_array().or(request["fetch"].as_array()).map_or(0, Vec::len);
    assert_eq!(app["fetch"].as_array().map_or(0, Vec::len), files, "{name}");
    for (index, check) in request["healthChecks"].as_array().into_iter().flatten().enumerate() {
        assert_eq!(app["healthChecks"][index]["protocol"], check["protocol"], "{name}");
    }
}

#[e2e(slots = 2)]
fn every_app_round_trips_in_canonical_form() {
    let node = Node::start();
    for (name, text) in apps() {
        let response = node.api("POST", "/v2/apps", Some(&text));
        if name == INVALID_SAMPLE {
            let error = response.expect(422).json();
            assert_eq!(error["message"], "Object is not valid", "{error}");
            assert!(error["details"].as_array().is_some_and(|all| !all.is_empty()), "{error}");
            continue;
        }
        assert_eq!(response.status, 201, "{name}: {response:?}");
        let request: Value = serde_json::from_str(&text).expect("a sample is JSON");
        let id = response.json()["id"].as_str().expect("an id").to_string();
        let app = definition(&node, &id);
        let mut old = Vec::new();
        collect_legacy_fields("", &app, &mut old);
        assert!(old.is_empty(), "{name}: {old:?} in {app}");
        assert_preserved(&name, &request, &app);
        let path = format!("/v2/apps{id}?force=true&partialUpdate=false");
        node.api("PUT", &path, Some(&app.to_string())).expect(200);
        assert_eq!(definition(&node, &id), app, "{name}");
        delete(&node, &id);
    }
}

#[e2e]
fn the_same_app_in_two_forms_means_the_same() {
    let node = Node::start();
    let samples = samples();
    let networks = ["mlb-nginx-old", "mlb-nginx-15"].map(|name| {
        node.api("POST", "/v2/apps", Some(&samples[name])).expect(201);
        let app = definition(&node, "/nginx");
        delete(&node, "/nginx");
        (app["networks"].clone(), app["container"].clone(), app["labels"].clone())
    });
    assert_eq!(networks[0], networks[1]);
}

#[e2e]
fn an_array_of_apps_is_one_deployment() {
    let node = Node::start();
    let response = node.api("PUT", "/v2/apps", Some(&samples()["raml-apps-create"])).expect(200);
    let deployment = response.json()["deploymentId"].clone();
    assert_eq!(response.header("marathon-deployment-id"), deployment.as_str());
    for id in ["/test/sleep60", "/test/sleep120"] {
        assert_eq!(node.get(&format!("/v2/apps{id}"))["app"]["instances"], 2, "{id}");
    }
}

/// Ids of all apps of a group and of the groups below it.
fn collect_app_ids(group: &Value, ids: &mut Vec<String>) {
    for app in group["apps"].as_array().into_iter().flatten() {
        ids.push(app["id"].as_str().expect("an id").to_string());
    }
    for inner in group["groups"].as_array().into_iter().flatten() {
        collect_app_ids(inner, ids);
    }
}

#[e2e]
fn groups_are_created_with_all_their_members() {
    let node = Node::start();
    let department = [
        "/department-a/product-a/service-a",
        "/department-a/product-a/service-b",
        "/department-a/service-common",
    ];
    let sleep = ["/sleep-group/sleep/goodnight-1", "/sleep-group/sleep/goodnight-2"];
    let rows = [
        ("old-group-0.8", "/department-a", department.as_slice()),
        ("sys-sleep-group", "/sleep-group", sleep.as_slice()),
    ];
    for (name, id, expected) in rows {
        let text = &samples()[name];
        let response = node.api("POST", "/v2/groups", Some(text)).expect(201);
        let location = format!("http://localhost:8080/v2/groups{id}");
        assert_eq!(response.header("location"), Some(location.as_str()), "{name}");
        let mut ids = Vec::new();
        collect_app_ids(&node.get(&format!("/v2/groups{id}")), &mut ids);
        ids.sort();
        assert_eq!(ids, expected, "{name}");
        node.api("POST", "/v2/groups", Some(text)).expect(409);
    }
}

/// Returns the same app, small enough for any host and with a command that is available.
fn with_substitute_command(text: &str) -> Value {
    let mut app: Value = serde_json::from_str(text).expect("a sample is JSON");
    let fields = app.as_object_mut().expect("an app");
    for unavailable_field in ["uris", "fetch", "acceptedResourceRoles", "healthChecks"] {
        fields.remove(unavailable_field);
    }
    fields.remove("readinessChecks");
    fields.insert("cpus".into(), json!(0.05));
    fields.insert("mem".into(), json!(16));
    fields.insert("taskKillGracePeriodSeconds".into(), json!(1));
    if fields.contains_key("cmd") {
        fields.insert("cmd".into(), json!("exec sleep 1000"));
    }
    if let Some(container) = fields.get_mut("container") {
        // Host paths require `--allow-host-volumes`.
        container["volumes"] = json!([]);
        if let Some(docker) = container.get_mut("docker") {
            docker["image"] = json!("bramble-test/sleeper:1");
            docker["forcePullImage"] = json!(false);
        }
    }
    app
}

#[e2e(slots = 2, seconds = 30)]
fn every_app_runs_with_a_substitute_command() {
    let node = Node::start();
    let image = BusyboxImage::new("bramble-test/sleeper:1", &["sleep", "1000"]);
    let archive = image.save(node.root());
    let output = node.bramble(&["load", &archive.display().to_string()]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    for (name, text) in apps().into_iter().filter(|(name, _)| name != INVALID_SAMPLE) {
        let app = with_substitute_command(&text);
        let response = node.api("POST", "/v2/apps", Some(&app.to_string()));
        assert_eq!(response.status, 201, "{name}: {response:?}");
        let id = response.json()["id"].as_str().expect("an id").to_string();
        let instances = app["instances"].as_u64().unwrap_or(1) as usize;
        node.running(id.trim_start_matches('/'), instances);
        delete(&node, &id);
    }
    node.wait_clean();
}
