//! Checks docs/reference/mesos-fields.md against the schema, and against what each field does.

use super::*;
use bramble_core::model::{AgentId, FrameworkId, Time};
use bramble_protocol::mesos::call::{self, SchedulerRequest};
use bramble_protocol::mesos::leaf_fields;
use serde_json::{Value, json};

const PAGE: &str = include_str!("../../../../../docs/reference/mesos-fields.md");

type Outcome = Result<String, String>;

/// Returns the effect in the most specific row.
fn documented(message: &str, path: &str) -> Option<&'static str> {
    let section = PAGE.split("\n## ").find(|section| section.starts_with(message))?;
    let rows = section.lines().filter_map(|line| line.strip_prefix("| `")?.split_once("` | "));
    let fields =
        rows.flat_map(|(fields, rest)| fields.split("`, `").map(move |field| (field, rest)));
    let covering = fields.filter(|(field, _)| format!("{path}.").starts_with(&format!("{field}.")));
    covering.max_by_key(|(field, _)| field.len())?.1.split(" |").next()
}

/// Sets a field in every item of the lists on its path.
fn set(value: &mut Value, path: &str, new: &Value) {
    match (value, path.split_once('.')) {
        (Value::Array(items), _) => items.iter_mut().for_each(|item| set(item, path, new)),
        (value, Some((name, rest))) if !(new.is_null() && value[name].is_null()) => {
            set(&mut value[name], rest, new)
        }
        (_, Some(_)) => {}
        (value, None) => value[path] = new.clone(),
    }
}

fn check(
    message: &'static str,
    skipped: &[&str],
    examples: &[Value],
    outcome: impl Fn(&Value) -> Outcome,
) {
    let plain: Vec<Outcome> = examples.iter().map(&outcome).collect();
    assert!(
        plain.iter().all(Result::is_ok),
        "{:?}",
        Vec::from_iter(plain.iter().map(|it| it.as_ref().err()))
    );
    let mut wrong = Vec::new();
    for (path, sample) in leaf_fields(message).unwrap() {
        let changes = |new: &Value| -> Vec<Outcome> {
            let changed = examples.iter().zip(&plain).map(|(example, plain)| {
                let mut example = example.clone();
                set(&mut example, &path, new);
                Some(outcome(&example)).filter(|changed| changed != plain)
            });
            changed.flatten().collect()
        };
        let names_field = |outcome: &Outcome| {
            let named = outcome.as_ref().err().and_then(|error| error.split('\'').nth(1));
            named.is_some_and(|named| path.starts_with(&named.replace("[0]", "")))
        };
        // A list that the example lacks gets an item without its required fields, which is another error.
        let is_incomplete =
            |outcome: &Outcome| outcome.as_ref().is_err_and(|error| error.contains("is required"));
        let holds = match documented(message, &path) {
            _ if skipped.iter().any(|prefix| path.starts_with(prefix)) => true,
            Some("Applied") => !changes(&Value::Null).is_empty(),
            Some("Rejected") => changes(&sample).iter().any(names_field),
            Some("None" | "Passed on") => {
                changes(&sample).iter().chain(&changes(&Value::Null)).all(is_incomplete)
            }
            _ => false,
        };
        wrong.extend((!holds).then(|| (documented(message, &path), path.clone())));
    }
    assert_eq!(wrong, []);
}

fn launch(task: &Value) -> Result<TaskLaunch, String> {
    let state = State { level: bramble_core::level::LEVEL, ..State::default() };
    let resources = Resources { cpus_milli: 4000, mem_bytes: 1 << 30, ..Resources::default() };
    let mut offer =
        OpenOffer::new(FrameworkId::new("f"), "*", &AgentId::new("a"), resources, Time(0));
    offer.ports.push(PortRange { begin: 31_000, end: 32_000 });
    let agent = Offer { api_port: Some(8080), ..crate::leader::offers::tests::offer(0, 1) };
    let (task, mut launcher) = (Field::root(task), Launcher::new(&offer, agent));
    let id = task.get("task_id").id().map_err(|error| error.to_string())?;
    launcher.add(&state, (&id, &task), true).map_err(|error| error.to_string())
}

fn task(fields: Value) -> Value {
    let mut task = json!({
        "name": "n", "task_id": {"value": "t"}, "agent_id": {"value": "a"}, "command": {"value": "true"},
        "resources": [
            {"name": "cpus", "scalar": {"value": 1}}, {"name": "mem", "scalar": {"value": 64}},
            {"name": "ports", "ranges": {"range": [{"begin": 31_000, "end": 31_001}]}},
        ],
    });
    fields.as_object().unwrap().iter().for_each(|(name, value)| task[name] = value.clone());
    task
}

fn tasks() -> Vec<Value> {
    let labels = json!({"labels": [{"key": "k", "value": "v"}]});
    let environment = json!({"variables": [{"name": "A", "value": "it's"}]});
    let ports = json!([{"host_port": 31_000, "container_port": 80, "protocol": "udp"}]);
    let capabilities = |name: &str| json!({"type": "DOCKER", "docker": {"image": "a"}, "linux_info": {name: {"capabilities": ["CHOWN"]}}});
    let examples = [
        json!({
            "labels": labels, "limits": {"cpus": {"value": "Infinity"}}, "max_completion_time": {"nanoseconds": 1},
            "kill_policy": {"grace_period": {"nanoseconds": 1}},
            "discovery": {"visibility": "CLUSTER", "name": "a", "environment": "b", "location": "c", "version": "d", "labels": labels,
                "ports": {"ports": [{"number": 1, "name": "a", "protocol": "tcp", "visibility": "CLUSTER", "labels": labels}]}},
            "command": {"shell": false, "value": "/bin/a", "arguments": ["a", "b"], "user": "u", "environment": environment,
                "uris": [{"value": "http://a/b", "executable": true, "extract": false, "cache": true, "output_file": "c"}]},
            "health_check": {"delay_seconds": 1, "interval_seconds": 3, "timeout_seconds": 2, "consecutive_failures": 1,
                "grace_period_seconds": 1, "http": {"port": 80, "path": "/a", "scheme": "https", "protocol": "IPv6"}},
            "container": {"type": "DOCKER", "hostname": "db1",
                "docker": {"image": "a", "network": "BRIDGE", "port_mappings": ports, "privileged": true, "force_pull_image": true,
                    "parameters": [{"key": "workdir", "value": "/a"}]},
                "linux_info": {"seccomp": {"unconfined": true}, "shm_size": 8},
                "rlimit_info": {"rlimits": [{"type": "RLMT_NOFILE", "soft": 1, "hard": 2}]},
                "volumes": [{"container_path": "/a", "host_path": "/b", "mode": "RO"}]},
        }),
        json!({
            "health_check": {"tcp": {"port": 80, "protocol": "IPv6"}},
            "container": {"type": "MESOS", "mesos": {"image": {"docker": {"name": "a"}, "cached": false}},
                "network_infos": [{"name": "back", "port_mappings": ports}],
                "volumes": [{"container_path": "/a", "source": {"host_path": {"path": "/b"}}}]},
        }),
        json!({
            "health_check": {"command": {"shell": false, "value": "/bin/test", "arguments": ["test", "-d", "/a b"], "environment": environment}},
            "container": {"volumes": [{"container_path": "/a", "source": {"docker_volume": {"name": "data"}}}]},
        }),
        json!({"container": capabilities("capability_info")}),
        json!({"container": capabilities("effective_capabilities")}),
        json!({"container": capabilities("bounding_capabilities")}),
    ];
    examples.map(task).into()
}

#[test]
fn every_field_of_a_task_has_its_documented_effect() {
    check("TaskInfo", &["executor."], &tasks(), |task| {
        launch(task).map(|launch| format!("{launch:?}"))
    });
}

#[test]
fn every_field_of_an_executor_has_its_documented_effect() {
    let executor = json!({"executor_id": {"value": "e"}, "command": {"value": "true"}, "shutdown_grace_period": {"nanoseconds": 1}});
    check("ExecutorInfo", &["command.", "container.", "resources."], &[executor], |executor| {
        let launch = launch(&task(json!({"command": null, "executor": executor})))?;
        assert_eq!(launch.executor.unwrap().info, executor.to_string(), "it is passed on");
        Ok(format!("{:?}", launch.app))
    });
}

#[test]
fn every_field_of_a_framework_has_its_documented_effect() {
    let info = json!({"id": {"value": "a"}, "name": "n", "user": "u", "hostname": "h", "webui_url": "w", "roles": ["r"],
        "failover_timeout": 1, "capabilities": [{"type": "MULTI_ROLE"}]});
    check("FrameworkInfo", &[], &[info, json!({"name": "n", "role": "r"})], |info| {
        let body = json!({"type": "SUBSCRIBE", "subscribe": {"framework_info": info}});
        call::scheduler(&body)
            .map(|request: SchedulerRequest<'_>| format!("{request:?}"))
            .map_err(|error| error.to_string())
    });
}

#[test]
fn a_message_without_content_is_absent() {
    let empty = json!({"limits": {}, "check": {}, "executor": {}, "health_check": {"http": null}, "discovery": {"ports": {"ports": []}},
        "container": {"linux_info": {"effective_capabilities": {"capabilities": []}}, "rlimit_info": {}}});
    assert_eq!(launch(&task(empty)).unwrap(), launch(&task(json!({}))).unwrap());
}

#[test]
fn a_command_check_keeps_its_arguments_and_variables() {
    let line = launch(&tasks()[2]).unwrap().app.health_checks[0].command.clone();
    assert_eq!(line.unwrap(), r"export 'A=it'\''s'; '/bin/test' '-d' '/a b'");
}
