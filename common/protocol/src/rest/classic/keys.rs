//! Decides whether Marathon 0.7.6 would have supported every key of a request.

use serde_json::Value;

/// The allowed values of a key.
enum Shape {
    /// Any value that is not an object or a list.
    Scalar,
    /// An object with arbitrary keys and scalar values.
    ScalarMap,
    Object(&'static [(&'static str, Shape)]),
    List(&'static Shape),
    /// Either of two shapes.
    Either(&'static Shape, &'static Shape),
}

use Shape::{Either, List, Object, Scalar, ScalarMap};

const APP: Shape = Object(&[
    ("id", Scalar),
    ("cmd", Scalar),
    ("args", LIST),
    ("user", Scalar),
    ("env", ScalarMap),
    ("instances", Scalar),
    ("cpus", Scalar),
    ("mem", Scalar),
    ("disk", Scalar),
    ("executor", Scalar),
    ("constraints", List(&LIST)),
    ("uris", LIST),
    ("storeUrls", LIST),
    ("ports", LIST),
    ("requirePorts", Scalar),
    ("backoffSeconds", Scalar),
    ("backoffFactor", Scalar),
    ("container", CONTAINER),
    ("healthChecks", List(&HEALTH_CHECK)),
    ("dependencies", LIST),
    ("upgradeStrategy", Object(&[("minimumHealthCapacity", Scalar)])),
    ("version", Scalar),
]);

const LIST: Shape = List(&Scalar);

const CONTAINER: Shape = Object(&[
    ("type", Scalar),
    (
        "volumes",
        List(&Object(&[("containerPath", Scalar), ("hostPath", Scalar), ("mode", Scalar)])),
    ),
    (
        "docker",
        Object(&[
            ("image", Scalar),
            ("network", Scalar),
            ("portMappings", List(&PORT_MAPPING)),
            ("privileged", Scalar),
            ("parameters", Either(&ScalarMap, &List(&PARAMETER))),
        ]),
    ),
]);

const PORT_MAPPING: Shape = Object(&[
    ("containerPort", Scalar),
    ("hostPort", Scalar),
    ("servicePort", Scalar),
    ("protocol", Scalar),
]);

const PARAMETER: Shape = Object(&[("key", Scalar), ("value", Scalar)]);

const HEALTH_CHECK: Shape = Object(&[
    ("path", Scalar),
    ("protocol", Scalar),
    ("portIndex", Scalar),
    ("command", Object(&[("value", Scalar)])),
    ("gracePeriodSeconds", Scalar),
    ("intervalSeconds", Scalar),
    ("timeoutSeconds", Scalar),
    ("maxConsecutiveFailures", Scalar),
]);

/// Whether the response uses the 0.7 format: the request has a classic key, and every key at every
/// depth existed in 0.7.6 and has a value.
pub fn is_classic(request: &Value) -> bool {
    let docker = &request["container"]["docker"];
    let has = |object: &Value, key: &str| object.get(key).is_some();
    let has_classic_key = has(request, "ports")
        || has(request, "uris")
        || has(docker, "network")
        || has(docker, "portMappings");
    has_classic_key && fits(request, &APP)
}

fn fits(value: &Value, shape: &Shape) -> bool {
    match (shape, value) {
        // 0.7 clients omitted unset keys, whereas typed clients for later versions send them as
        // null.
        (_, Value::Null) => false,
        (Scalar, value) => !value.is_object() && !value.is_array(),
        (ScalarMap, Value::Object(map)) => map.values().all(|v| fits(v, &Scalar)),
        (Object(keys), Value::Object(map)) => map
            .iter()
            .all(|(key, value)| keys.iter().any(|(name, shape)| name == key && fits(value, shape))),
        (List(item), Value::Array(items)) => items.iter().all(|v| fits(v, item)),
        (Either(first, second), value) => fits(value, first) || fits(value, second),
        _ => false,
    }
}
