//! Marathon's API contract, sections 3 to 5: app fields, legacy forms and limits, as seen by a
//! client.

use super::*;
use serde_json::json;

/// Creates `/x` with these fields and reads it back.
pub(super) fn accepted(name: &'static str, fields: Value) -> Line {
    line(name, "GET /v2/apps/x", 200).after("POST /v2/apps", full_definition(fields))
}

/// Expects `/x` with these fields to be rejected with an error that contains `path`.
pub(super) fn refused(name: &'static str, fields: Value, path: &'static str) -> Line {
    let refused = line(name, "POST /v2/apps", 422).body(full_definition(fields));
    refused.part(path)
}

/// Adds `id`, and a command unless the fields include a command or a container.
fn full_definition(fields: Value) -> Value {
    let mut body = json!({ "id": "/x" });
    let fields = fields.as_object().unwrap();
    let has_command = ["cmd", "args", "container"].iter().any(|key| fields.contains_key(*key));
    if !has_command {
        body["cmd"] = json!("sleep 5");
    }
    body.as_object_mut().unwrap().extend(fields.clone());
    body
}

pub(super) fn docker(fields: Value) -> Value {
    let mut docker = json!({ "image": "busybox" });
    docker.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    json!({ "type": "DOCKER", "docker": docker })
}

#[tokio::test]
async fn defaults_are_shown() {
    table([
        accepted("resources", json!({}))
            .is("/app/instances", 1)
            .is("/app/cpus", 1)
            .is("/app/mem", 128)
            .is("/app/disk", 0)
            .is("/app/gpus", 0)
            .is("/app/executor", ""),
        accepted("backoff", json!({}))
            .is("/app/backoffSeconds", 1)
            .is("/app/backoffFactor", 1.15)
            .is("/app/maxLaunchDelaySeconds", 300),
        accepted("strategies", json!({}))
            .is("/app/upgradeStrategy/minimumHealthCapacity", 1)
            .is("/app/upgradeStrategy/maximumOverCapacity", 1)
            .is("/app/killSelection", "YOUNGEST_FIRST")
            .is("/app/unreachableStrategy/inactiveAfterSeconds", 0)
            .is("/app/unreachableStrategy/expungeAfterSeconds", 0)
            .lacks("/app/taskKillGracePeriodSeconds")
            .lacks("/app/residency"),
        accepted("network and one port", json!({}))
            .is("/app/networks", json!([{ "mode": "host" }]))
            .is("/app/portDefinitions/0/name", "default")
            .is("/app/portDefinitions/0/protocol", "tcp")
            .is("/app/portDefinitions/0/port", 10_000)
            .is("/app/requirePorts", false)
            .lacks("/app/portDefinitions/1"),
        accepted("labels although empty", json!({})).is("/app/labels", json!({})),
        accepted("no ports", json!({ "portDefinitions": [] }))
            .is("/app/portDefinitions", json!([])),
        accepted("legacy fields are omitted", json!({ "ports": [0], "uris": [] }))
            .lacks("/app/ports")
            .lacks("/app/uris")
            .lacks("/app/ipAddress")
            .lacks("/app/container"),
        accepted("versions", json!({}))
            .has("/app/version")
            .has("/app/versionInfo/lastScalingAt")
            .has("/app/versionInfo/lastConfigChangeAt"),
        accepted("a health check", json!({ "healthChecks": [{}] })).is(
            "/app/healthChecks/0",
            json!({ "protocol": "HTTP", "portIndex": 0, "gracePeriodSeconds": 300,
                "intervalSeconds": 60, "timeoutSeconds": 20, "maxConsecutiveFailures": 3,
                "delaySeconds": 15, "ignoreHttp1xx": false }),
        ),
        accepted(
            "a readiness check",
            json!({ "portDefinitions": [{ "port": 0, "name": "http-api" }],
                "readinessChecks": [{}] }),
        )
        .is(
            "/app/readinessChecks/0",
            json!({ "name": "readinessCheck", "protocol": "HTTP", "path": "/",
                "portName": "http-api", "intervalSeconds": 30, "timeoutSeconds": 10,
                "httpStatusCodesForReady": [200], "preserveLastResponse": false }),
        ),
        accepted("a container", json!({ "container": docker(json!({})) }))
            .is("/app/container/volumes", json!([]))
            .is("/app/container/docker/privileged", false)
            .is("/app/container/docker/forcePullImage", false),
        accepted(
            "a bridge has one mapping",
            json!({ "container": docker(json!({})), "networks": [{ "mode": "container/bridge" }] }),
        )
        .is("/app/container/portMappings/0/containerPort", 0)
        .is("/app/container/portMappings/0/hostPort", 0)
        .is("/app/container/portMappings/0/servicePort", 10_000)
        .is("/app/container/portMappings/0/name", "default")
        .is("/app/container/portMappings/0/labels", json!({}))
        .lacks("/app/container/portMappings/1")
        .lacks("/app/portDefinitions"),
        accepted(
            "a single-instance app has no overlap",
            json!({
            "labels": { "MARATHON_SINGLE_INSTANCE_APP": "true" },
            "upgradeStrategy": { "minimumHealthCapacity": 0, "maximumOverCapacity": 0 } }),
        )
        .is("/app/upgradeStrategy/maximumOverCapacity", 0),
    ])
    .await;
}

#[tokio::test]
async fn legacy_fields_are_normalized() {
    let bridge = json!({ "network": "BRIDGE", "portMappings": [{ "containerPort": 80 }] });
    table([
        line("id without a slash", "GET /v2/apps/x", 200)
            .after("POST /v2/apps", r#"{"id":"x","cmd":"sleep 5"}"#)
            .is("/app/id", "/x"),
        accepted("uris", json!({ "uris": ["http://h/a.tgz", "http://h/b.txt"] }))
            .is("/app/fetch/0/uri", "http://h/a.tgz")
            .is("/app/fetch/0/extract", true)
            .is("/app/fetch/1/extract", false)
            .is("/app/fetch/1/executable", false)
            .is("/app/fetch/1/cache", false),
        accepted("ports", json!({ "ports": [8080, 0] }))
            .is("/app/portDefinitions/0/port", 8080)
            .is("/app/portDefinitions/1/port", 10_000)
            .lacks("/app/portDefinitions/2"),
        accepted("BRIDGE", json!({ "container": docker(bridge.clone()) }))
            .is("/app/networks", json!([{ "mode": "container/bridge" }]))
            .is("/app/container/portMappings/0/containerPort", 80)
            .is("/app/container/portMappings/0/hostPort", 0)
            .lacks("/app/container/docker/network")
            .lacks("/app/container/docker/portMappings"),
        accepted("HOST", json!({ "container": docker(json!({ "network": "HOST" })) }))
            .is("/app/networks", json!([{ "mode": "host" }])),
        accepted(
            "HOST drops mappings",
            json!({ "container": docker(json!({ "network": "HOST",
                "portMappings": [{ "containerPort": 80 }] })) }),
        )
        .lacks("/app/container/portMappings"),
        accepted("docker without a network", json!({ "container": docker(json!({})) }))
            .is("/app/networks", json!([{ "mode": "host" }])),
        accepted(
            "USER",
            json!({ "container": docker(json!({ "network": "USER" })),
                "ipAddress": { "networkName": "n" } }),
        )
        .is("/app/networks/0/mode", "container")
        .is("/app/networks/0/name", "n"),
        accepted("ipAddress alone", json!({ "ipAddress": { "networkName": "n", "labels": { "a": "b" } } }))
            .is("/app/networks/0", json!({ "mode": "container", "name": "n", "labels": { "a": "b" } }))
            .is("/app/container/type", "MESOS"),
        accepted(
            "ports of an ipAddress",
            json!({ "ipAddress": { "networkName": "n",
                "discovery": { "ports": [{ "number": 80, "name": "http", "protocol": "tcp" }] } } }),
        )
        .is("/app/container/portMappings/0/containerPort", 80)
        .is("/app/container/portMappings/0/name", "http")
        .lacks("/app/container/portMappings/0/hostPort"),
        accepted("ports on a bridge are dropped", json!({ "ports": [1], "container": docker(bridge.clone()) }))
            .lacks("/app/portDefinitions"),
        accepted("a check without a port", json!({ "healthChecks": [{ "protocol": "TCP" }] }))
            .is("/app/healthChecks/0/portIndex", 0),
        accepted("a constraint in lower case", json!({ "constraints": [["hostname", "unique"]] }))
            .is("/app/constraints", json!([["hostname", "UNIQUE"]])),
        accepted("requirePorts without host networking", json!({ "requirePorts": true, "container": docker(bridge) }))
            .is("/app/requirePorts", false),
        refused("uris and fetch", json!({ "uris": ["http://h/a"], "fetch": [{ "uri": "http://h/b" }] }), "fetch"),
        refused("NONE", json!({ "container": docker(json!({ "network": "NONE" })) }), "network"),
        refused(
            "both networks",
            json!({ "networks": [{ "mode": "host" }], "container": docker(json!({ "network": "HOST" })) }),
            "must not specify both container.docker.network and networks",
        ),
        refused(
            "both APIs",
            json!({ "networks": [{ "mode": "host" }], "ipAddress": {} }),
            "cannot mix deprecated and canonical network APIs",
        ),
    ])
    .await;
}

#[tokio::test]
async fn validation_errors_name_their_path() {
    let mapped = |mappings: Value| {
        json!({ "networks": [{ "mode": "container/bridge" }],
            "container": { "type": "DOCKER", "docker": { "image": "busybox" }, "portMappings": mappings } })
    };
    table([
        refused("cmd and args", json!({ "cmd": "sleep 5", "args": ["x"] }), "one of 'cmd' or 'args'"),
        line("neither", "POST /v2/apps", 422).body(r#"{"id":"/x"}"#),
        refused("cpus", json!({ "cpus": -1 }), r#""path":"/cpus""#),
        refused("executor", json!({ "executor": "a//b" }), r#""path":"/executor""#),
        refused("an operator", json!({ "constraints": [["a", "NEAR"]] }), "/constraints(0)"),
        refused("UNIQUE with a value", json!({ "constraints": [["a", "UNIQUE", "b"]] }), "UNIQUE does not accept a value"),
        refused("LIKE without a value", json!({ "constraints": [["a", "LIKE"]] }), "/constraints(0)"),
        refused("a broken regex", json!({ "constraints": [["a", "LIKE", "("]] }), "/constraints(0)"),
        refused("MAX_PER of text", json!({ "constraints": [["a", "MAX_PER", "x"]] }), "/constraints(0)"),
        refused("two equal ports", json!({ "ports": [80, 80] }), "ports must be unique"),
        refused("a port's name", json!({ "portDefinitions": [{ "name": "A_b" }] }), "/portDefinitions(0)/name"),
        refused("a port's protocol", json!({ "portDefinitions": [{ "protocol": "sctp" }] }), "/portDefinitions(0)/protocol"),
        refused("duplicate mapping names", mapped(json!([{ "name": "a" }, { "name": "a" }])), "portMappings"),
        refused(
            "mappings on the host",
            json!({ "networks": [{ "mode": "host" }], "container": { "type": "MESOS", "portMappings": [{}] }, "cmd": "sleep 5" }),
            "portMappings are not allowed with host-networking",
        ),
        refused("a container network without a name", json!({ "networks": [{ "mode": "container" }] }), "/networks"),
        refused("two host networks", json!({ "networks": [{ "mode": "host" }, { "mode": "host" }] }), "/networks"),
        refused(
            "portIndex",
            json!({ "healthChecks": [{ "portIndex": 4 }] }),
            "Health check port indices must address an element of the ports array or container port mappings.",
        ),
        refused("a command check without a command", json!({ "healthChecks": [{ "protocol": "COMMAND" }] }), "/healthChecks(0)"),
        refused("portName", json!({ "readinessChecks": [{ "portName": "no" }] }), "No port definition reference for portName no"),
        refused(
            "a readiness timeout that equals the interval",
            json!({ "portDefinitions": [{ "name": "http-api" }],
                "readinessChecks": [{ "intervalSeconds": 5, "timeoutSeconds": 5 }] }),
            "/readinessChecks(0)",
        ),
        refused("backoff", json!({ "backoffFactor": 0.9 }), r#""path":"/backoffFactor""#),
        refused("capacity", json!({ "upgradeStrategy": { "maximumOverCapacity": 1.5 } }), "/upgradeStrategy/maximumOverCapacity"),
        refused("roles", json!({ "acceptedResourceRoles": [] }), "/acceptedResourceRoles"),
        refused("killSelection", json!({ "killSelection": "OLDEST" }), r#""path":"/killSelection""#),
        refused("unreachable", json!({ "unreachableStrategy": { "inactiveAfterSeconds": 9, "expungeAfterSeconds": 1 } }), "/unreachableStrategy"),
        refused("a single-instance app with two instances", json!({ "instances": 2, "labels": { "MARATHON_SINGLE_INSTANCE_APP": "true" } }), "instances"),
        refused("an undefined secret", json!({ "env": { "A": { "secret": "s" } } }), "/env"),
        refused("a credential", json!({ "container": docker(json!({ "credential": { "principal": "p" } })) }), "credential"),
        refused("an id in upper case", json!({ "id": "/X" }), "must fully match regular expression"),
        refused("an id with a reserved end", json!({ "id": "/a/tasks" }), r#""path":"/id""#),
        refused("a fetch without a uri", json!({ "fetch": [{}] }), "/fetch(0)/uri"),
        refused("a cycle", json!({ "dependencies": ["/x"] }), "an app must not depend on itself"),
    ])
    .await;
}
