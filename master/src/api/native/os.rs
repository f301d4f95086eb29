//! OS images: the image that each node runs, and updates for its spare slot. Masters without an
//! agent are included and addressed by node id.
//!
//! The client orders the updates: it waits for each node to come back before it updates the next.

use super::agents::find;
use super::{images, query_agent};
use crate::api::call::RequestContext;
use crate::api::error::ApiError;
use crate::api::transport::reply::{self, Reply};
use crate::streams::StreamError;
use axum::body::Body;
use bramble_core::model::{AgentId, NodeRole, State};
use bramble_protocol::message::{OsReply, OsRequest, OsSlots, StreamRequest};
use bramble_protocol::native::OsView;
use futures_util::future::join_all;
use http::StatusCode;

/// `GET os`: the OS slots of every node, or the error for a node that does not respond.
pub(in crate::api) async fn list(call: &RequestContext) -> Result<Reply, ApiError> {
    let nodes: Vec<OsView> = call.api().store.read(|state| {
        let agents = state.agents.values().map(|agent| view(&agent.id, &agent.name, false));
        agents.chain(masters_only(state)).collect()
    });
    let views = join_all(nodes.into_iter().map(|view| async move {
        match slots(call, &AgentId::new(view.agent_id.as_str())).await {
            Ok(slots) => OsView { slots: Some(slots), ..view },
            Err(error) => OsView { message: Some(error.to_string()), ..view },
        }
    }));
    Ok(reply::json(StatusCode::OK, &views.await))
}

fn view(id: &AgentId, host: &str, master_only: bool) -> OsView {
    OsView { agent_id: id.to_string(), host: host.into(), master_only, ..OsView::default() }
}

fn masters_only(state: &State) -> impl Iterator<Item = OsView> {
    let masters = state.nodes.values().filter(|node| node.role == NodeRole::Master);
    masters.map(|node| view(&node.id.agent(), &node.name, true))
}

/// `GET agents/{agent}/os`.
pub(in crate::api) async fn one(call: &RequestContext, name: &str) -> Result<Reply, ApiError> {
    let (id, view) = find_node(call, name)?;
    let slots = Some(slots(call, &id).await?);
    Ok(reply::json(StatusCode::OK, &OsView { slots, ..view }))
}

/// `POST agents/{agent}/os`: installs an update file in the spare slot. Progress is reported in the
/// same format as for image uploads.
pub(in crate::api) async fn stage(
    call: &RequestContext,
    name: &str,
    file: Body,
) -> Result<Reply, ApiError> {
    let (id, _) = find_node(call, name)?;
    // Query first, so that a node without slots fails before a hundred megabytes are uploaded.
    slots(call, &id).await?;
    tracing::info!(agent_id = %id, "sending OS update to agent");
    images::upload(call, vec![id], StreamRequest::StageOs, file).await
}

/// `POST agents/{agent}/os/try?alone=&drained=`.
pub(in crate::api) async fn try_spare(
    call: &RequestContext,
    name: &str,
) -> Result<Reply, ApiError> {
    let standalone = call.query.flag("alone", false);
    let drained = call.query.flag("drained", false);
    send_os_request(call, name, OsRequest::Try { self_confirm: standalone, drained }).await
}

/// `POST agents/{agent}/os/confirm`.
pub(in crate::api) async fn confirm(call: &RequestContext, name: &str) -> Result<Reply, ApiError> {
    send_os_request(call, name, OsRequest::Confirm).await
}

async fn send_os_request(
    call: &RequestContext,
    name: &str,
    request: OsRequest,
) -> Result<Reply, ApiError> {
    let (id, view) = find_node(call, name)?;
    tracing::info!(agent_id = %id, ?request, "sending OS request to agent");
    match query_agent(call.api(), &id, StreamRequest::Os(request)).await? {
        OsReply::Refused(reason) => Err(refused(reason)),
        OsReply::Slots(slots) => {
            Ok(reply::json(StatusCode::OK, &OsView { slots: Some(slots), ..view }))
        }
        OsReply::Done => Ok(reply::json(StatusCode::OK, &view)),
    }
}

async fn slots(call: &RequestContext, agent: &AgentId) -> Result<OsSlots, ApiError> {
    match query_agent(call.api(), agent, StreamRequest::Os(OsRequest::Slots)).await? {
        OsReply::Slots(slots) => Ok(slots),
        OsReply::Refused(reason) => Err(refused(reason)),
        OsReply::Done => Err(refused("unexpected response from the agent".into())),
    }
}

fn refused(reason: String) -> ApiError {
    ApiError::Stream(StreamError::Failed(reason))
}

fn find_node(call: &RequestContext, name: &str) -> Result<(AgentId, OsView), ApiError> {
    call.api().store.read(|state| {
        let master = masters_only(state).find(|view| view.agent_id == name || view.host == name);
        match (find(state, name), master) {
            (Ok(agent), _) => Ok((agent.id.clone(), view(&agent.id, &agent.name, false))),
            (Err(_), Some(view)) => Ok((AgentId::new(view.agent_id.as_str()), view)),
            (Err(error), None) => Err(error),
        }
    })
}
