//! The read-only endpoints of a Mesos agent. The leader serves them for the agent at the request's host.

use super::sandboxes::{Sandbox, sandboxes};
use super::state::host_of;
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::native::measure;
use crate::transport::reply::{self, Reply};
use bramble_core::model::{Agent, AgentId};
use bramble_protocol::mesos::VERSION;
use http::StatusCode;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Returns the addressed agent and its sandboxes. Older tools append `.json` to the `endpoint`.
fn addressed(
    call: &RequestContext,
    requested: &str,
    endpoint: &str,
) -> Result<(AgentId, Vec<Sandbox>), ApiError> {
    if requested.trim_end_matches(".json") != endpoint {
        return Err(ApiError::NoRoute);
    }
    let host = host_of(&call.host());
    call.api().store.read(|state| {
        let is_addressed = |agent: &&Agent| {
            state.agents.len() == 1
                || [&agent.reach.host, &agent.reach.ip, &agent.name].contains(&&host)
        };
        let agent = state.agents.values().filter(is_addressed).max_by_key(|agent| agent.reachable);
        let agent = agent.ok_or_else(|| {
            ApiError::Argument(format!(
                "{host} is not an agent. Use a hostname from /master/slaves"
            ))
        })?;
        let own = sandboxes(state).into_iter().filter(|sandbox| sandbox.agent_id == agent.id);
        Ok((agent.id.clone(), own.collect()))
    })
}

/// `GET /slave(1)/state`. Each task has a sandbox, and is therefore listed with an executor of its own.
pub(crate) fn agent_state(call: &RequestContext, what: &str) -> Result<Reply, ApiError> {
    let (id, sandboxes) = addressed(call, what, "state")?;
    let mut frameworks = BTreeMap::<&str, [Vec<Value>; 2]>::new();
    for sandbox in &sandboxes {
        let Sandbox { framework, executor, task, container, state, .. } = sandbox;
        let mut tasks = [Vec::new(), Vec::new()];
        let has_ended = usize::from(sandbox.has_ended);
        tasks[has_ended].push(json!({
            "id": task, "framework_id": framework, "slave_id": id, "state": state,
        }));
        frameworks.entry(framework).or_default()[has_ended].push(json!({
            "id": executor, "container": container, "directory": sandbox.path(),
            "tasks": tasks[0], "completed_tasks": tasks[1], "queued_tasks": [],
        }));
    }
    let frameworks = frameworks.into_iter().map(|(id, [active, completed])| {
        json!({ "id": id, "executors": active, "completed_executors": completed })
    });
    let body = json!({
        "id": id, "version": VERSION, "hostname": host_of(&call.host()),
        "frameworks": Value::from_iter(frameworks), "completed_frameworks": [],
    });
    Ok(reply::json(StatusCode::OK, &body))
}

/// `GET /monitor/statistics`. Agents do not report the kernel's CPU time separately.
pub(crate) async fn statistics(call: &RequestContext, what: &str) -> Result<Reply, ApiError> {
    let (id, sandboxes) = addressed(call, what, "statistics")?;
    let report = measure(call, &id).await?;
    let timestamp = call.api().store.date().0 as f64 / 1000.0;
    let executors = sandboxes.iter().filter_map(|sandbox| {
        let usage = report.tasks.iter().find(|usage| usage.id == sandbox.container)?;
        Some(json!({
            "executor_id": sandbox.executor, "framework_id": sandbox.framework, "source": sandbox.task,
            "statistics": {
                "timestamp": timestamp,
                "cpus_limit": sandbox.resources.cpus_milli as f64 / 1000.0,
                "cpus_user_time_secs": usage.busy_ms as f64 / 1000.0,
                "cpus_system_time_secs": 0,
                "mem_limit_bytes": sandbox.resources.mem_bytes,
                "mem_rss_bytes": usage.memory_bytes,
            },
        }))
    });
    Ok(reply::json(StatusCode::OK, &Value::from_iter(executors)))
}
