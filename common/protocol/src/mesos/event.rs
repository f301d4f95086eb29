//! The events for schedulers and executors.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bramble_core::model::{
    Agent, AgentId, BYTES_PER_MIB, ExecutorUpdate, FrameworkId, FrameworkInfo, InstanceId,
    MesosStatus, PortRange, Resources, State, StatusReason, StatusUpdate,
};
use bramble_core::sharing::OpenOffer;
use serde_json::{Value, json};
use std::fmt::Display;

/// Seconds between the heartbeats of a stream.
pub const HEARTBEAT_SECONDS: u64 = 15;
/// The first half of the UUID of a status update. The second half is the update's number.
const UUID_PREFIX: &[u8; 8] = b"bramble\0";

/// Builds an event whose body is in the field that is named after its type.
pub fn event(kind: &str, body: Value) -> Value {
    json!({ "type": kind, kind.to_ascii_lowercase(): body })
}

pub fn id(value: impl Display) -> Value {
    json!({ "value": value.to_string() })
}

pub fn error(message: impl Display) -> Value {
    event("ERROR", json!({ "message": message.to_string() }))
}

pub fn message(agent_id: &AgentId, executor_id: &str, data: &str) -> Value {
    event(
        "MESSAGE",
        json!({ "agent_id": id(agent_id), "executor_id": id(executor_id), "data": data }),
    )
}

pub fn acknowledged(update: &ExecutorUpdate) -> Value {
    event("ACKNOWLEDGED", json!({ "task_id": id(&update.task_id), "uuid": update.uuid }))
}

pub(super) fn update_number(uuid: &str) -> Option<u64> {
    let bytes = BASE64_STANDARD.decode(uuid.trim()).ok()?;
    Some(u64::from_be_bytes(bytes.strip_prefix(UUID_PREFIX)?.try_into().ok()?))
}

/// Builds an update that the scheduler must acknowledge.
pub fn reliable_update(task_id: &str, update: &StatusUpdate) -> Value {
    let StatusUpdate { number, agent_id, instance_id, executor_id, status } = update;
    let mut body =
        task_status(task_id, status, Some((agent_id, instance_id, executor_id.as_deref())));
    let is_from_agent = status.details.is_none()
        && status.reason.is_some_and(|reason| reason != StatusReason::HealthCheck);
    body["source"] = if is_from_agent { "SOURCE_AGENT" } else { "SOURCE_EXECUTOR" }.into();
    body["uuid"] = BASE64_STANDARD.encode([*UUID_PREFIX, number.to_be_bytes()].concat()).into();
    event("UPDATE", json!({ "status": body }))
}

/// Builds an update that is sent only once. `place` is the task's agent, instance and executor.
pub fn update(
    task_id: &str,
    status: &MesosStatus,
    place: Option<(&AgentId, &InstanceId, Option<&str>)>,
) -> Value {
    event("UPDATE", json!({ "status": task_status(task_id, status, place) }))
}

fn task_status(
    task_id: &str,
    status: &MesosStatus,
    place: Option<(&AgentId, &InstanceId, Option<&str>)>,
) -> Value {
    let details = status.details.as_deref().and_then(|text| serde_json::from_str(text).ok());
    let mut body: Value = details.filter(Value::is_object).unwrap_or_else(|| json!({}));
    let mut set =
        |name: &str, value: Option<Value>| value.into_iter().for_each(|value| body[name] = value);
    set("task_id", Some(id(task_id)));
    set("state", Some(status.state.as_str().into()));
    set("source", Some("SOURCE_MASTER".into()));
    set("timestamp", Some((status.at.0 as f64 / 1000.0).into()));
    set("reason", status.reason.map(|reason| reason.as_str().into()));
    set("message", (!status.message.is_empty()).then(|| status.message.as_str().into()));
    set("healthy", status.healthy.map(Value::from));
    if let Some((agent_id, instance_id, executor_id)) = place {
        set("agent_id", Some(id(agent_id)));
        // Mesos names the executor of a command after its task.
        set("executor_id", Some(id(executor_id.unwrap_or(task_id))));
        set("container_status", Some(container_status(instance_id, status)));
    }
    body
}

pub fn container_status(instance_id: &InstanceId, status: &MesosStatus) -> Value {
    let network = |ip: &String| {
        let protocol = if ip.contains(':') { "IPv6" } else { "IPv4" };
        json!({ "ip_addresses": [{ "protocol": protocol, "ip_address": ip }] })
    };
    let networks: Vec<Value> = status.ip.iter().map(network).collect();
    json!({ "container_id": id(instance_id.task(1)), "network_infos": networks })
}

/// Returns the host name and the address of an agent. Schedulers expect the name to resolve.
fn address_of(agent: &Agent) -> (&str, &str) {
    if agent.reach.ip.is_empty() {
        ("localhost", "127.0.0.1")
    } else {
        (&agent.reach.host, &agent.reach.ip)
    }
}

/// `port` is that of the agent's API.
pub fn offer(state: &State, offer_id: &str, offer: &OpenOffer, port: u16) -> Value {
    let (hostname, ip) = state.agents.get(&offer.agent_id).map(address_of).unwrap_or_default();
    let executors = state
        .framework(&offer.framework)
        .into_iter()
        .flat_map(|framework| framework.executors.values());
    let executors: Vec<Value> = executors
        .filter(|executor| executor.agent_id == offer.agent_id)
        .map(|executor| id(&executor.id))
        .collect();
    let mut body = json!({
        "id": id(offer_id),
        "framework_id": id(&offer.framework),
        "agent_id": id(&offer.agent_id),
        "hostname": hostname,
        "url": { "scheme": "http", "address": { "hostname": hostname, "ip": ip, "port": port }, "path": "/slave(1)" },
        "resources": resources(&offer.resources, &offer.ports),
        "attributes": attributes(state, &offer.agent_id),
        "executor_ids": executors,
    });
    // Other frameworks compare the resources with ones that have no role (MESOS-8237).
    if state.framework(&offer.framework).is_some_and(|framework| framework.info.is_multi_role()) {
        let allocation = json!({ "role": offer.role });
        for resource in body["resources"].as_array_mut().into_iter().flatten() {
            resource["allocation_info"] = allocation.clone();
        }
        body["allocation_info"] = allocation;
    }
    body
}

/// As in Mesos, a value that is a number is a scalar.
fn attributes(state: &State, agent_id: &AgentId) -> Vec<Value> {
    let attribute = |(name, value): (String, String)| match value.parse::<f64>() {
        Ok(number) if number.is_finite() => {
            json!({ "name": name, "type": "SCALAR", "scalar": { "value": number } })
        }
        _ => json!({ "name": name, "type": "TEXT", "text": { "value": value } }),
    };
    state.attributes_of(agent_id).into_iter().map(attribute).collect()
}

fn resources(resources: &Resources, ports: &[PortRange]) -> Vec<Value> {
    let mib = |bytes: u64| (bytes / BYTES_PER_MIB) as f64;
    let scalars = [
        ("cpus", resources.cpus_milli as f64 / 1000.0),
        ("mem", mib(resources.mem_bytes)),
        ("disk", mib(resources.disk_bytes)),
        ("gpus", resources.gpus.into()),
    ];
    let scalar = |(name, value)| json!({ "name": name, "type": "SCALAR", "scalar": { "value": value }, "role": "*" });
    let ranges: Vec<Value> =
        ports.iter().map(|range| json!({ "begin": range.begin, "end": range.end })).collect();
    let ports =
        json!({ "name": "ports", "type": "RANGES", "ranges": { "range": ranges }, "role": "*" });
    let scalars = scalars.into_iter().filter(|scalar| scalar.1 > 0.0).map(scalar);
    scalars.chain((!ranges.is_empty()).then_some(ports)).collect()
}

/// Builds the first event for an executor. `executor` is the JSON of its `ExecutorInfo`.
pub fn executor_subscribed(
    state: &State,
    (framework, info): (&FrameworkId, &FrameworkInfo),
    agent: &Agent,
    executor: &str,
) -> Value {
    let mut executor: Value = serde_json::from_str(executor).unwrap_or_else(|_| json!({}));
    executor["framework_id"] = id(framework);
    let body = json!({
        "executor_info": executor,
        "framework_info": {
            "id": id(framework),
            "name": info.name,
            "user": info.user,
            "roles": info.roles,
            "checkpoint": true,
        },
        "agent_info": {
            "id": id(&agent.id),
            "hostname": address_of(agent).0,
            "resources": resources(&agent.total, &agent.ports),
            "attributes": attributes(state, &agent.id),
        },
    });
    event("SUBSCRIBED", body)
}
