//! Tests of translating `docker run` commands and Compose files into apps.

mod access;
mod compose;
mod files;
mod golden;
mod loading;
mod networks;
mod planner;
mod routes;
mod run;
mod storage;
mod support;

use crate::translate::translate as planned;
use crate::{Cluster, Input, Project, Sources, TranslateError, Translation};
use bramble_protocol::native::{Binding, LocalFiles, PathKind};
use serde_json::{Value, json};

fn compose(
    text: &str,
    project: &str,
    variable: &dyn Fn(&str) -> Option<String>,
) -> Result<Translation, TranslateError> {
    let loaded = Project::load(Sources { variable, ..Sources::of(&[("", text)]) })?;
    planned(Input::Compose { project: &loaded, name: project }, &cluster())
}

fn run_line(line: &str) -> Result<Translation, TranslateError> {
    planned(Input::RunLines(line), &cluster())
}

fn typed(apps: &[Value]) -> Vec<crate::Definition> {
    apps.iter().map(|app| crate::Definition::translated(app).unwrap()).collect()
}

fn cluster() -> Cluster {
    Cluster { api_port: Some(8080), ..Cluster::default() }
}

fn file<'a>(text: &'a str, project: &'a str) -> Input<'a> {
    let loaded = Project::load(Sources::of(&[("", text)])).expect("the file is valid");
    Input::Compose { project: Box::leak(loaded.into()), name: project }
}

/// Builds an app with the common defaults. `overrides` is merged in recursively.
fn app(id: &str, image: &str, overrides: Value) -> Value {
    let mut app = json!({
        "id": id,
        "cpus": 0.01,
        "mem": 16,
        "labels": {
            "BRAMBLE_LIFECYCLE": "docker", "BRAMBLE_OMIT_ENV": "HOST,PORT", "BRAMBLE_ON_UNHEALTHY": "report",
            "BRAMBLE_ENDPOINT_MODE": "vip",
        },
        "resourceLimits": { "cpus": "unlimited", "mem": "unlimited" },
        "networks": [{ "mode": "container", "name": "run.bridge", "labels": { "BRAMBLE_KEYS": "group" } }],
        "container": { "type": "DOCKER", "docker": { "image": image }, "portMappings": [] },
        "taskKillGracePeriodSeconds": 10,
        "upgradeStrategy": { "minimumHealthCapacity": 1, "maximumOverCapacity": 0 },
    });
    merge_json(&mut app, overrides);
    app
}

/// Like [`app`], for a service of the project `shop`.
fn service(name: &str, image: &str, overrides: Value) -> Value {
    let defaults = json!({
        "labels": { "BRAMBLE_RESTART": "on-failure" },
        "networks": [{ "mode": "container", "name": "shop_default" }],
    });
    with(app(&format!("/shop/{name}"), image, defaults), overrides)
}

/// Builds the mount of a named volume. A service with one has no upgrade strategy of its own.
fn named_volume(name: &str, path: &str) -> Value {
    let mount = json!({ "containerPath": path, "mode": "RW", "external": { "provider": "bramble", "name": name } });
    json!({ "container": { "volumes": [mount] }, "upgradeStrategy": null })
}

fn merge_json(base: &mut Value, overlay: Value) {
    let Value::Object(entries) = overlay else {
        *base = overlay;
        return;
    };
    for (key, value) in entries {
        match value {
            Value::Null => drop(base.as_object_mut().unwrap().remove(&key)),
            value => merge_json(&mut base[key], value),
        }
    }
}

/// Builds the port mappings, and the upgrade strategy that fixed host ports imply.
fn published(ports: &[(u16, u16)]) -> Value {
    let port_mapping = |(container_port, host): &(u16, u16)| {
        let host = *host;
        json!({ "containerPort": container_port, "hostPort": host, "servicePort": host })
    };
    json!({
        "container": { "portMappings": ports.iter().map(port_mapping).collect::<Vec<_>>() },
        "upgradeStrategy": { "minimumHealthCapacity": 0, "maximumOverCapacity": 0 },
    })
}

/// Merges `second` into `first`.
fn with(mut first: Value, second: Value) -> Value {
    merge_json(&mut first, second);
    first
}

fn parameters(pairs: &[(&str, &str)]) -> Value {
    let parameter = |(key, value): &(&str, &str)| json!({ "key": key, "value": value });
    let pairs: Vec<Value> = pairs.iter().map(parameter).collect();
    json!({ "container": { "docker": { "parameters": pairs } } })
}

fn persistent_volume_json(path: &str) -> Value {
    json!({ "containerPath": path, "persistent": { "size": 1024 } })
}

/// Asserts that one note contains all of `fragments`.
#[track_caller]
fn noted(translation: &Translation, fragments: &[&str]) {
    let is_match = |note: &String| fragments.iter().all(|fragment| note.contains(fragment));
    assert!(translation.notes.iter().any(is_match), "{fragments:?} in {:#?}", translation.notes);
}

fn refused(result: Result<Translation, TranslateError>, text: &str, want: &str) {
    let error = result.map(|result| result.apps).unwrap_err().to_string();
    assert!(error.contains(want), "{text:?} says {error:?}, not {want:?}");
}
