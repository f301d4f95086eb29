//! Tests of translating `docker run` commands and Compose files into apps.

mod access;
mod compose;
mod files;
mod golden;
mod loading;
mod migration;
mod networks;
mod planner;
mod run;
mod storage;
mod support;

use crate::translate::{Outcome, translate};
use crate::{Addressing, Cluster, Input, Project, Sources, TranslateError, Translation};
use bramble_protocol::native::{Binding, LocalFiles, PathKind};
use serde_json::{Value, json};

/// Translates a Compose file without networks.
fn compose(
    text: &str,
    project: &str,
    variable: &dyn Fn(&str) -> Option<String>,
) -> Result<Translation, TranslateError> {
    let loaded = Project::load(Sources { variable, ..Sources::of(&[("", text)]) })?;
    without_networks(Input::Compose { project: &loaded, name: project })
}

fn run_line(line: &str) -> Result<Translation, TranslateError> {
    without_networks(Input::RunLines(line))
}

fn without_networks(input: Input<'_>) -> Result<Translation, TranslateError> {
    Ok(input.translate(Addressing::ServicePorts, &Cluster::default())?.translation)
}

/// Returns an empty cluster that supports networks.
fn cluster() -> Cluster {
    Cluster { api_port: Some(8080), supports_networks: true, ..Cluster::default() }
}

/// Plans an input that must not need a test of the tunnels.
fn planned(input: Input<'_>, cluster: &Cluster) -> Result<Translation, TranslateError> {
    match translate(input, cluster)? {
        Outcome::Ready(translation) => Ok(translation),
        Outcome::Migration(_) => panic!("the plan needs a test of the tunnels"),
    }
}

fn file<'a>(text: &'a str, project: &'a str) -> Input<'a> {
    let loaded = Project::load(Sources::of(&[("", text)])).expect("the file is valid");
    Input::Compose { project: Box::leak(loaded.into()), name: project }
}

/// Builds an app with the common defaults. `overrides` is merged in recursively.
fn app(id: &str, image: &str, overrides: Value) -> Value {
    let mut app = json!({
        "id": id,
        "cpus": 0.1,
        "mem": 128,
        "labels": { "BRAMBLE_OMIT_ENV": "HOST,PORT" },
        "resourceLimits": { "cpus": "unlimited", "mem": "unlimited" },
        "networks": [{ "mode": "container/bridge" }],
        "container": { "type": "DOCKER", "docker": { "image": image }, "portMappings": [] },
    });
    merge_json(&mut app, overrides);
    app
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
fn noted(translation: &Translation, fragments: &[&str]) {
    let is_match = |note: &String| fragments.iter().all(|fragment| note.contains(fragment));
    assert!(translation.notes.iter().any(is_match), "{fragments:?} in {:#?}", translation.notes);
}

fn refused(result: Result<Translation, TranslateError>, text: &str, want: &str) {
    let error = result.map(|result| result.apps).unwrap_err().to_string();
    assert!(error.contains(want), "{text:?} says {error:?}, not {want:?}");
}
