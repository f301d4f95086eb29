//! bramble's own endpoints, `/v1/bramble/*`.

mod agents;
pub(super) mod app_logs;
pub(super) mod backups;
mod binds;
mod certificates;
pub(crate) mod dates;
mod deployments;
mod drain;
pub(super) mod events;
mod exec;
mod forecast;
pub(super) mod frameworks;
pub(crate) mod grants;
mod history;
pub(super) mod image_updates;
mod images;
pub(crate) mod join_tokens;
mod key_rotation;
pub(super) mod kv;
mod logs;
mod members;
pub(super) mod middlewares;
mod network_settings;
pub(super) mod networks;
mod notes;
pub(super) mod os;
mod outcome;
mod plan;
mod planning;
pub(super) mod projects;
pub(super) mod registries;
mod replacement;
pub(crate) mod restrictions;
mod secrets;
pub(super) mod settings;
mod status;
mod task_lookup;
mod terminal;
mod translate;
pub(super) mod tunnels;
pub(crate) mod uploads;
mod usage;
mod users;
pub(super) mod volumes;
mod wake;
mod what_if;
mod why;

pub(super) use agents::{LiveAgents, change as change_agent, list as agents, one as agent};
pub(super) use app_logs::logs_of_app;
pub(super) use binds::bind_paths;
pub(super) use certificates::certificates;
pub(super) use deployments::{deployments, promote, withdraw};
pub(super) use drain::{one as drain, start_drain, undrain};
pub(super) use exec::exec;
pub(super) use forecast::dry_run;
pub(super) use history::history;
pub(super) use images::{
    all as all_images, list as images, load as load_image, prune as prune_images,
    remove as remove_image,
};
pub(super) use key_rotation::rotate_keys;
pub(super) use logs::logs;
pub(super) use members::{masters, own_removal, remove_node, views as master_views};
pub(super) use outcome::outcome;
pub(super) use plan::plan;
pub(super) use planning::Definitions;
pub(super) use replacement::replace_node;
pub(super) use secrets::{
    get_https_ca, list as secrets, put as put_secret, remove as remove_secret,
};
pub(super) use status::{own_node, status};
pub(super) use terminal::terminal;
pub(super) use translate::translate;
pub(super) use usage::{measure, steps_of_app, steps_of_node, usage};
pub(super) use users::{
    first_user_code, own_tokens, put_administrator, put_own_password, put_own_token, put_token,
    put_user, remove_own_token, remove_token, remove_user, users, whoami,
};
pub(super) use volumes::views as volume_views;
pub(super) use wake::wake;
pub(super) use what_if::losses;
pub(super) use why::{ended, why};

use super::Api;
use super::call::{RequestContext, Shared};
use super::error::ApiError;
use super::limits::AGENT_TIMEOUT;
use super::transport::body;
use axum::body::Body;
use bramble_core::model::{AgentId, Time};
use bramble_master::streams::{AgentStream, StreamError};
use bramble_protocol::message::StreamRequest;
use bramble_protocol::rest::error::FieldError;
use serde::de::DeserializeOwned;
use tokio::sync::OwnedSemaphorePermit;

/// Opens a stream to an agent, with a timeout.
pub(super) async fn open(
    api: &Api,
    agent: &AgentId,
    request: StreamRequest,
) -> Result<AgentStream, ApiError> {
    tokio::time::timeout(AGENT_TIMEOUT, api.streams.open(agent, request))
        .await
        .map_err(|_| ApiError::AgentTimeout)?
        .map_err(|error| match error {
            StreamError::AgentNotConnected(id) => unreachable_error(api, id),
            other => ApiError::Stream(other),
        })
}

/// Builds the error for an unreachable agent, using its name instead of its id.
fn unreachable_error(api: &Api, agent: AgentId) -> ApiError {
    let now = api.store.now();
    let found = api.store.read(|state| {
        let name = state.agents.get(&agent)?.name.clone();
        Some((name, state.unreachable_since.get(&agent).map(|since| now.since_ms(*since) / 1000)))
    });
    match found {
        Some((name, seconds)) => ApiError::AgentUnreachable { name, seconds: seconds.unwrap_or(0) },
        None => ApiError::Stream(StreamError::AgentNotConnected(agent)),
    }
}

/// Sends a request to an agent and reads its single-frame response.
pub(crate) async fn query_agent<T: DeserializeOwned>(
    api: &Api,
    agent: &AgentId,
    request: StreamRequest,
) -> Result<T, ApiError> {
    let stream = open(api, agent, request).await?;
    let response = tokio::time::timeout(AGENT_TIMEOUT, stream.read_response()).await;
    response.map_err(|_| ApiError::AgentTimeout)?.map_err(ApiError::Stream)
}

/// Acquires a permit for a new stream, or fails if the limit has been reached.
pub(super) fn stream_permit(shared: &Shared) -> Result<OwnedSemaphorePermit, ApiError> {
    shared.streams.clone().try_acquire_owned().map_err(|_| ApiError::TooManyStreams)
}

/// Reads a JSON body. An empty one is an empty object.
pub(super) async fn parse<T: DeserializeOwned>(
    call: &RequestContext,
    body: Body,
) -> Result<T, ApiError> {
    let body = body::read(&call.headers, body).await?;
    let text = if body.is_empty() { b"{}" } else { &body[..] };
    serde_json::from_slice(text).map_err(|error| ApiError::WrongType {
        details: vec![FieldError::new("/", error.to_string())],
    })
}

fn parse_time(parameter: &str, text: Option<&str>) -> Result<Option<Time>, ApiError> {
    let invalid = || {
        ApiError::Argument(format!(
            "{parameter} must be an RFC 3339 timestamp, such as 2026-01-02T15:04:05Z"
        ))
    };
    text.map(|text| bramble_protocol::timestamp::parse(text).ok_or_else(invalid)).transpose()
}

fn invalid(field: &str, message: impl Into<String>) -> ApiError {
    ApiError::NotValid { details: vec![FieldError::new(format!("/{field}"), message.into())] }
}
