//! Tests of translating `docker run` commands and Compose files into apps.

mod compose;
mod files;
mod run;

use crate::{TranslateError, Translation};
use serde_json::{Value, json};

/// Builds an app with the common defaults. `more` is merged in recursively.
fn app(id: &str, image: &str, more: Value) -> Value {
    let mut app = json!({
        "id": id,
        "cpus": 0.1,
        "mem": 128,
        "resourceLimits": { "cpus": "unlimited", "mem": "unlimited" },
        "networks": [{ "mode": "container/bridge" }],
        "container": { "type": "DOCKER", "docker": { "image": image }, "portMappings": [] },
    });
    merge_json(&mut app, more);
    app
}

fn merge_json(under: &mut Value, over: Value) {
    let Value::Object(entries) = over else {
        *under = over;
        return;
    };
    for (key, value) in entries {
        match value {
            Value::Null => drop(under.as_object_mut().unwrap().remove(&key)),
            value => merge_json(&mut under[key], value),
        }
    }
}

/// Builds the port mappings, and the upgrade strategy that fixed host ports imply.
fn published(ports: &[(u16, u16)]) -> Value {
    let door = |(inside, host): &(u16, u16)| {
        let host = *host;
        json!({ "containerPort": inside, "hostPort": host, "servicePort": host })
    };
    json!({
        "container": { "portMappings": ports.iter().map(door).collect::<Vec<_>>() },
        "upgradeStrategy": { "minimumHealthCapacity": 0, "maximumOverCapacity": 0 },
    })
}

/// Merges `second` into `first`.
fn with(mut first: Value, second: Value) -> Value {
    merge_json(&mut first, second);
    first
}

fn parameters(given: &[(&str, &str)]) -> Value {
    let parameter = |(key, value): &(&str, &str)| json!({ "key": key, "value": value });
    let given: Vec<Value> = given.iter().map(parameter).collect();
    json!({ "container": { "docker": { "parameters": given } } })
}

fn persistent_volume_json(path: &str) -> Value {
    json!({ "containerPath": path, "persistent": { "size": 1024 } })
}

/// Asserts that one note contains all of `words`.
fn noted(done: &Translation, words: &[&str]) {
    let fits = |note: &String| words.iter().all(|word| note.contains(word));
    assert!(done.notes.iter().any(fits), "{words:?} in {:#?}", done.notes);
}

fn refused(done: Result<Translation, TranslateError>, text: &str, want: &str) {
    let said = done.map(|done| done.apps).unwrap_err().to_string();
    assert!(said.contains(want), "{text:?} says {said:?}, not {want:?}");
}
