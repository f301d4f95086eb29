//! Info, leader, ping, settings, plugins (Marathon's contract, section 2.6).

use crate::call::RequestContext;
use crate::error::ApiError;
use crate::transport::accept::{self, HTML, JSON, TEXT};
use crate::transport::reply::{self, Reply};
use bramble_core::model::NodeRole;
use bramble_core::state_machine::{SERVICE_PORT_BEGIN, SERVICE_PORT_END};
use bramble_protocol::operations as op;
use bramble_protocol::rest::system::{self as rest, LeaderJson, System};
use bramble_protocol::settings::DEFAULT_NETWORK_NAME;
use http::StatusCode;
use serde_json::json;

/// Responds with `pong` as text, JSON or HTML. The body is empty if the client accepts none of
/// these.
pub(crate) fn ping(call: &RequestContext) -> Reply {
    match accept::negotiate(&call.headers, &[TEXT, JSON, HTML]) {
        Some(JSON) => reply::typed(StatusCode::OK, JSON, "\"pong\""),
        Some(media_type) => {
            reply::typed(StatusCode::OK, if media_type == HTML { HTML } else { TEXT }, "pong")
        }
        None => reply::empty(StatusCode::NO_CONTENT),
    }
}

pub(crate) fn leader(call: &RequestContext) -> Result<Reply, ApiError> {
    if !call.shared.is_leader() {
        return Err(ApiError::NoLeader);
    }
    Ok(reply::json(StatusCode::OK, &LeaderJson { leader: call.shared.advertised_address() }))
}

/// Steps down as leader shortly after responding.
pub(crate) fn step_down(call: &RequestContext, op: &op::StepDown) -> Result<Reply, ApiError> {
    if !call.shared.is_leader() {
        return Err(ApiError::NoLeader);
    }
    // Marathon uses these options to back up or restore its store while there is no leader.
    if op.backup.is_some() || op.restore.is_some() {
        let key = if op.backup.is_some() { "backup" } else { "restore" };
        let message =
            format!("{key} is not supported: the log is stored on the masters' local disks");
        return Err(ApiError::Argument(message));
    }
    (call.api().master()?.step_down)();
    Ok(reply::json(StatusCode::OK, &json!({ "message": "Leadership abdicated" })))
}

/// Responds with every setting of this node and its source.
pub(crate) fn config(call: &RequestContext) -> Reply {
    reply::json(StatusCode::OK, &call.shared.settings)
}

/// Plugins are not supported, so the list is always empty.
pub(crate) fn plugins() -> Reply {
    reply::json(StatusCode::OK, &json!({ "plugins": [] }))
}

/// There are no plugins, so every id is unknown.
pub(crate) fn plugin(id: &str) -> Result<Reply, ApiError> {
    Err(ApiError::PluginUnknown(id.into()))
}

pub(crate) fn info(call: &RequestContext) -> Result<Reply, ApiError> {
    let shared = &call.shared;
    let elected = shared.is_leader();
    let address = shared.advertised_address();
    let (cluster, masters) = call.api().store.read(|state| {
        let masters = state.nodes.values().filter(|node| node.role != NodeRole::Agent).count();
        (state.cluster.as_ref().map(|cluster| cluster.id.clone()), masters as u32)
    });
    let default_network_name = shared.api.store.setting(DEFAULT_NETWORK_NAME);
    let system = System {
        build: env!("CARGO_PKG_VERSION"),
        elected,
        leader: elected.then_some(address.as_str()),
        framework_id: cluster.as_deref(),
        hostname: &shared.hostname,
        default_network_name: default_network_name.as_deref(),
        allow_origins: &shared.allow_origins,
        http_port: shared.port,
        service_ports: (SERVICE_PORT_BEGIN, SERVICE_PORT_END),
        features: &["secrets"],
        masters,
    };
    Ok(reply::json(StatusCode::OK, &rest::info(&system)))
}
