//! The small endpoints of a Mesos master.

use super::state::resources;
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::native::frameworks::{remove, role_views};
use crate::transport::body;
use crate::transport::query::Query;
use crate::transport::reply::{self, Reply};
use axum::body::Body;
use bramble_core::model::{MesosState, Resources, TaskState};
use bramble_core::sharing::Holdings;
use bramble_protocol::mesos::VERSION;
use http::header::LOCATION;
use http::{HeaderValue, StatusCode};
use serde_json::{Map, Value, json};

const ENDED: [MesosState; 8] = {
    use MesosState::{Dropped, Error, Failed, Finished, Gone, GoneByOperator, Killed, Lost};
    [Finished, Failed, Killed, Error, Lost, Dropped, Gone, GoneByOperator]
};

pub(crate) fn version() -> Reply {
    let body =
        json!({ "version": VERSION, "build_date": "", "build_time": 0, "build_user": "bramble" });
    reply::json(StatusCode::OK, &body)
}

pub(crate) fn redirect(call: &RequestContext) -> Reply {
    let mut response = reply::empty(StatusCode::TEMPORARY_REDIRECT);
    let leader = HeaderValue::from_str(&format!("//{}", call.shared.advertised_address()));
    response.headers_mut().extend(leader.map(|leader| (LOCATION, leader)));
    response
}

pub(crate) async fn teardown(
    call: &RequestContext,
    framework_id: Option<String>,
    body: Body,
) -> Result<Reply, ApiError> {
    let form = Query::from_form(&String::from_utf8_lossy(&body::read(&call.headers, body).await?));
    let id = form.get("frameworkId").or(framework_id.as_deref());
    remove(call, id.ok_or_else(|| ApiError::Argument("frameworkId is required".into()))?).await?;
    Ok(reply::empty(StatusCode::OK))
}

pub(crate) fn roles(call: &RequestContext) -> Reply {
    let roles = call.api().store.read(role_views).into_iter().map(|role| {
        let mut limit = json!(role.quota);
        if let Some(limit) = limit.as_object_mut() {
            limit.retain(|_, value| !value.is_null());
        }
        json!({
            "name": role.name,
            "weight": role.weight,
            "frameworks": role.frameworks,
            "resources": role.used,
            "allocated": role.used,
            "quota": { "role": role.name, "limit": limit, "consumed": role.used },
        })
    });
    reply::json(StatusCode::OK, &json!({ "roles": roles.collect::<Value>() }))
}

/// `GET /metrics/snapshot`.
pub(crate) fn metrics(call: &RequestContext) -> Result<Reply, ApiError> {
    let sessions = &call.api().master()?.frameworks;
    let connections = sessions.connections();
    let connected = call.api().streams.connected().len();
    let mut all = Map::new();
    let mut set = |name: &str, value: f64| all.insert(format!("master/{name}"), value.into());
    set("elected", u8::from(call.shared.is_leader()).into());
    set("uptime_secs", call.shared.started.elapsed().as_secs_f64());
    call.api().store.read(|state| {
        let (agents, frameworks) = (state.agents.len(), state.active_frameworks().count());
        let reachable = agents.saturating_sub(state.unreachable_since.len());
        let active = state
            .agents
            .values()
            .filter(|agent| agent.reachable && !state.is_draining(&agent.id))
            .count();
        let containers = || state.instances.values().filter_map(|instance| instance.task.as_ref());
        let tasks = |wanted| {
            containers()
                .filter(|container| container.state == wanted && !state.is_unreachable(container))
                .count()
        };
        for (name, count) in [
            ("slaves_active", active),
            ("slaves_inactive", reachable.saturating_sub(active)),
            ("slaves_unreachable", agents - reachable),
            ("slaves_connected", connected),
            ("slaves_disconnected", agents.saturating_sub(connected)),
            // Apps and jobs count as one framework.
            ("frameworks_active", connections.len() + 1),
            ("frameworks_connected", connections.len() + 1),
            ("frameworks_disconnected", frameworks.saturating_sub(connections.len())),
            ("outstanding_offers", connections.values().map(|connection| connection.offers).sum()),
            ("tasks_staging", tasks(TaskState::Staging)),
            ("tasks_starting", tasks(TaskState::Starting)),
            ("tasks_running", tasks(TaskState::Running)),
            (
                "tasks_unreachable",
                containers().filter(|container| state.is_unreachable(container)).count(),
            ),
        ] {
            set(name, count as f64);
        }
        for ended in ENDED {
            let count = state.ended_tasks.get(&ended).unwrap_or(&0) + sessions.refused_tasks(ended);
            set(&ended.as_str().to_ascii_lowercase().replace("task_", "tasks_"), count as f64);
        }
        let holdings = Holdings::of(state);
        let used =
            holdings.by_client.values().fold(Resources::default(), |sum, held| sum.plus(held));
        let (total, used) = (resources(&holdings.total, ""), resources(&used, ""));
        for name in ["cpus", "mem", "disk", "gpus"] {
            let [total, used] =
                [&total, &used].map(|amounts| amounts[name].as_f64().unwrap_or_default());
            set(&format!("{name}_total"), total);
            set(&format!("{name}_used"), used);
            set(&format!("{name}_percent"), if total > 0.0 { used / total } else { 0.0 });
        }
    });
    Ok(reply::json(StatusCode::OK, &all))
}
