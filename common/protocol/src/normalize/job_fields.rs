//! The valid fields of a job, and suggestions for unknown ones.

use crate::rest::error::FieldError;
use bramble_core::typo::closest_match;
use serde_json::{Map, Value};

/// Fields that are stored but have no effect.
pub(super) const PASSTHROUGH_FIELDS: [&str; 5] =
    ["executor", "executorFlags", "taskInfoData", "highPriority", "dataProcessingJobType"];

/// All other valid fields.
const FIELDS: [&str; 38] = [
    "arguments",
    "async",
    "command",
    "concurrent",
    "constraints",
    "container",
    "cpus",
    "description",
    "disabled",
    "disk",
    "environmentVariables",
    "epsilon",
    "errorCount",
    "errorsSinceLastSuccess",
    "fetch",
    "networkInfos",
    "lastError",
    "lastSuccess",
    "maxCompletionTime",
    "maxDisconnectSeconds",
    "mem",
    "missed",
    "name",
    "networks",
    "owner",
    "ownerName",
    "parents",
    "retries",
    "retryDelaySeconds",
    "runAsUser",
    "schedule",
    "scheduleTimeZone",
    "shell",
    "softError",
    "successCount",
    "uris",
    "type",
    "$schema",
];

/// App fields and their job equivalents.
const APP_EQUIVALENTS: [(&str, &str); 6] = [
    ("cmd", "command"),
    ("args", "arguments"),
    ("env", "environmentVariables"),
    ("image", "container.image"),
    ("user", "runAsUser"),
    ("timezone", "scheduleTimeZone"),
];

/// Fields of a container, which may include those of Marathon's `docker` object.
const CONTAINER: [&str; 9] = [
    "type",
    "image",
    "network",
    "networkInfos",
    "networkName",
    "volumes",
    "forcePullImage",
    "parameters",
    "privileged",
];

/// Lists in a job, with the fields of their items.
const LISTS: [(&str, &[&str]); 7] = [
    ("/networks", &["mode", "name", "labels"]),
    ("/environmentVariables", &["name", "value"]),
    ("/fetch", &["uri", "executable", "cache", "extract", "output_file", "destPath"]),
    ("/container/volumes", &VOLUME),
    ("/container/docker/volumes", &VOLUME),
    ("/container/parameters", &["key", "value"]),
    ("/container/docker/parameters", &["key", "value"]),
];
const VOLUME: [&str; 6] = ["hostPath", "containerPath", "mode", "secret", "external", "persistent"];

/// Returns an error for each unknown field of a job.
pub fn unknown(body: &Value) -> Vec<FieldError> {
    let job = unknown_fields(Some(body), "", "a job", &[&FIELDS, &PASSTHROUGH_FIELDS]);
    let container = body.get("container");
    let docker = container.and_then(|container| container.get("docker"));
    let outer =
        unknown_fields(container, "/container", "a job's container", &[&CONTAINER, &["docker"]]);
    let inner = unknown_fields(docker, "/container/docker", "a job's container", &[&CONTAINER]);
    let items = LISTS.into_iter().flat_map(|(path, valid_fields)| {
        let items = body.pointer(path).and_then(Value::as_array).into_iter().flatten().enumerate();
        items.flat_map(move |(index, item)| {
            unknown_fields(Some(item), &format!("{path}({index})"), "this item", &[valid_fields])
        })
    });
    job.into_iter().chain(outer).chain(inner).chain(items).collect()
}

/// Returns an error for each field of an object that is not in `valid_fields`.
fn unknown_fields(
    object: Option<&Value>,
    path: &str,
    subject: &str,
    valid_fields: &[&[&str]],
) -> Vec<FieldError> {
    let valid_fields: Vec<&str> = valid_fields.concat();
    let names = object.and_then(Value::as_object).into_iter().flat_map(Map::keys);
    let to_error = |name: &String| {
        let app_equivalent = APP_EQUIVALENTS
            .iter()
            .find(|(app_field, _)| app_field == name)
            .map(|(_, equivalent)| *equivalent);
        let suggestion =
            app_equivalent.or_else(|| closest_match(name, valid_fields.iter().copied()));
        let hint = match suggestion
            .filter(|suggestion| valid_fields.contains(suggestion) || app_equivalent.is_some())
        {
            Some(suggestion) => format!("did you mean {suggestion}?"),
            None => format!("valid fields: {}", valid_fields.join(", ")),
        };
        FieldError::new(format!("{path}/{name}"), format!("{subject} has no such field; {hint}"))
    };
    names.filter(|name| !valid_fields.contains(&name.as_str())).map(to_error).collect()
}
