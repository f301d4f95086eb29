//! A read-only subset of the Docker Engine API, in which the cluster appears as one host
//! (docs/reference/docker-api.md). It stores nothing: every response comes from the state or from an agent.

pub(super) mod container;
mod describe;
mod events;
pub(super) mod images;
mod labels;
mod logs;
pub(super) mod networks;
mod parameters;
mod refusal;
mod stats;
mod streams;

pub(super) use events::events;
pub(super) use logs::logs;
pub(super) use refusal::refuse;
pub(super) use stats::stats;
pub(super) use streams::Streams;

use super::call::RequestContext;
use super::error::ApiError;
use super::transport::reply::{self, Reply};
use bramble_core::model::Resources;
use bramble_protocol::native::name_matches;
use bramble_protocol::operations as op;
use container::{Container, Status};
use http::{HeaderValue, StatusCode};
use parameters::Filters;
use serde_json::json;

const API_VERSION: &str = "1.44";
const API_VERSION_MIN: &str = "1.24";
const VERSION: &str = env!("CARGO_PKG_VERSION");
const LIST_FILTERS: [&str; 7] = ["ancestor", "health", "id", "label", "name", "network", "status"];

pub(super) fn ping() -> Reply {
    let mut response = reply::typed(StatusCode::OK, "text/plain; charset=utf-8", "OK");
    response.headers_mut().insert("api-version", HeaderValue::from_static(API_VERSION));
    response.headers_mut().insert("ostype", HeaderValue::from_static("linux"));
    response
}

pub(super) fn version() -> Reply {
    let arch = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    let version = json!({
        "Platform": {"Name": "bramble"}, "Version": VERSION, "ApiVersion": API_VERSION,
        "MinAPIVersion": API_VERSION_MIN, "Os": "linux", "Arch": arch,
    });
    reply::json(StatusCode::OK, &version)
}

pub(super) fn info(call: &RequestContext) -> Reply {
    let info = call.api().store.read(|state| {
        let statuses: Vec<Status> = Container::all(state).map(|container| container.status()).collect();
        let running = statuses.iter().filter(|status| **status == Status::Running).count();
        let total = state.agents.values().fold(Resources::default(), |sum, agent| sum.plus(&agent.total));
        json!({
            "ID": state.cluster.as_ref().map(|cluster| &cluster.id), "Name": "bramble", "ServerVersion": VERSION,
            "OperatingSystem": "bramble", "OSType": "linux", "Architecture": std::env::consts::ARCH,
            "NCPU": total.cpus_milli.div_ceil(1000), "MemTotal": total.mem_bytes,
            "Containers": statuses.len(), "ContainersRunning": running, "ContainersPaused": 0,
            "ContainersStopped": statuses.len() - running, "Swarm": {"LocalNodeState": "inactive"},
            "SystemTime": call.api().store.date().to_timestamp(),
        })
    });
    reply::json(StatusCode::OK, &info)
}

/// `GET containers/json?all=&limit=&filters=`, newest first.
pub(super) fn list(call: &RequestContext, op: &op::DockerContainers) -> Result<Reply, ApiError> {
    let filters = Filters::of(op.filters.as_deref(), &LIST_FILTERS)?;
    let limit = op.limit.map(|limit| limit as usize).filter(|limit| *limit > 0);
    let with_stopped = op.all.is_set() || limit.is_some() || filters.has("status");
    let now = call.api().store.now();
    let list: Vec<describe::Summary> = call.api().store.read(|state| {
        let is_listed = |container: &Container<'_>| {
            (with_stopped || matches!(container.status(), Status::Running | Status::Restarting))
                && matches(&filters, container)
        };
        let mut containers: Vec<_> = Container::all(state).filter(is_listed).collect();
        containers.sort_by_key(|container| std::cmp::Reverse(container.created_at()));
        containers
            .iter()
            .take(limit.unwrap_or(usize::MAX))
            .map(|container| describe::summary(container, now))
            .collect()
    });
    Ok(reply::json(StatusCode::OK, &list))
}

fn matches(filters: &Filters, container: &Container<'_>) -> bool {
    filters.any("id", |prefix| container.id().starts_with(prefix))
        && filters.any("name", |pattern| name_matches(pattern, &container.name()))
        && filters.any("status", |status| container.status().as_str() == status)
        && filters.any("health", |health| container.health().unwrap_or("none") == health)
        && filters.any("ancestor", |image| container.has_image(image))
        && filters.any("network", |name| {
            container
                .networks()
                .iter()
                .any(|network| network.network == name || container::hash(&network.network) == name)
        })
        && filters.labels(|| labels::of(container))
}

/// `GET containers/{name}/json`.
pub(super) fn inspect(call: &RequestContext, name: &str) -> Result<Reply, ApiError> {
    let details = call
        .api()
        .store
        .read(|state| Container::find(state, name).map(|found| describe::details(&found)))?;
    Ok(reply::json(StatusCode::OK, &details))
}

/// Lists all containers, or the one with a name or an ID, for bramble's own clients.
pub(super) fn views(
    call: &RequestContext,
    op: &bramble_protocol::operations::ListContainers,
) -> Result<Vec<bramble_protocol::native::ContainerView>, ApiError> {
    let now = call.api().store.now();
    Ok(call.api().store.read(|state| {
        let prefix = op.prefix.as_deref().unwrap_or_default();
        let found = match &op.name {
            Some(name) => Vec::from_iter(
                Container::find(state, name).ok().filter(|found| !found.is_short_id(name)),
            ),
            None => {
                Container::all(state).filter(|it| it.app.id.as_str().starts_with(prefix)).collect()
            }
        };
        found.iter().map(|container| describe::view(container, now)).collect()
    }))
}
