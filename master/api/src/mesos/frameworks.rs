//! Frameworks and their tasks in the state endpoints.

use super::state::{add, resources, seconds, single_port_ranges};
use bramble_core::model::{Framework, FrameworkId, FrameworkTask, Resources, State};
use bramble_master::frameworks::Connection;
use bramble_protocol::mesos::event::container_status;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// `connection` is `None` while the scheduler is not subscribed.
pub(super) fn framework(
    state: &State,
    (id, framework): (&FrameworkId, &Framework),
    connection: Option<&Connection>,
    with_tasks: bool,
) -> Value {
    let (info, path) = (&framework.info, id.path());
    let containers = || state.instances_of(&path).filter_map(|instance| instance.task.as_ref());
    let used = containers().fold(Resources::default(), |sum, task| sum.plus(&task.resources));
    let used = resources(
        &used,
        &single_port_ranges(containers().flat_map(|container| container.ports.iter().copied())),
    );
    let mut value = json!({
        "id": id,
        "name": info.name,
        "user": info.user,
        "hostname": info.hostname,
        "webui_url": info.webui_url,
        "principal": info.principal.as_deref().unwrap_or_default(),
        "active": connection.is_some(),
        "connected": connection.is_some(),
        "role": info.roles.first(),
        "roles": info.roles,
        "capabilities": info.capabilities,
        "checkpoint": true,
        "failover_timeout": info.failover_timeout_ms as f64 / 1000.0,
        "registered_time": seconds(framework.registered_at),
        "unregistered_time": framework.removed_at.map_or(0.0, seconds),
        "resources": used,
        "used_resources": used,
        "offered_resources": resources(&connection.map(|connection| connection.offered).unwrap_or_default(), ""),
    });
    if !with_tasks {
        let mut counts = BTreeMap::from([("TASK_RUNNING", 0)]);
        all_tasks(framework)
            .for_each(|(_, task)| *counts.entry(task.status.state.as_str()).or_default() += 1);
        add(&mut value, json!(counts));
        value["slave_ids"] =
            json!(containers().map(|container| &container.agent_id).collect::<BTreeSet<_>>());
        return value;
    }
    let executors = framework.executors.values();
    let executors = executors
        .map(|executor| json!({ "executor_id": executor.id, "framework_id": id, "slave_id": executor.agent_id }));
    let tasks = json!({
        "tasks": framework.tasks.iter().map(|entry| task(id, entry)).collect::<Value>(),
        "completed_tasks": framework.completed.iter().map(|entry| task(id, (&entry.0, &entry.1))).collect::<Value>(),
        "unreachable_tasks": [],
        "executors": executors.collect::<Value>(),
        "offers": [],
    });
    add(&mut value, tasks);
    value
}

/// Returns the active tasks and then the completed ones.
pub(super) fn all_tasks(framework: &Framework) -> impl Iterator<Item = (&String, &FrameworkTask)> {
    framework.tasks.iter().chain(framework.completed.iter().map(|entry| (&entry.0, &entry.1)))
}

pub(super) fn task(framework: &FrameworkId, (id, task): (&String, &FrameworkTask)) -> Value {
    let (status, state) = (&task.status, task.status.state.as_str());
    let mut last = json!({
        "state": state,
        "timestamp": seconds(status.at),
        "container_status": container_status(&task.instance_id, status),
    });
    if let Some(healthy) = status.healthy {
        last["healthy"] = healthy.into();
    }
    let mut value = json!({
        "id": id,
        "name": task.name,
        "framework_id": framework,
        "executor_id": task.executor_id.as_deref().unwrap_or_default(),
        "slave_id": task.agent_id,
        "state": state,
        "role": task.role,
        "resources": resources(&task.resources, &single_port_ranges(task.ports.iter().copied())),
        "labels": task.labels.iter().map(|(key, value)| json!({ "key": key, "value": value })).collect::<Value>(),
        "statuses": [last],
    });
    if let Some(discovery) = &task.discovery {
        value["discovery"] = serde_json::from_str(&discovery.info).unwrap_or_default();
    }
    value
}
