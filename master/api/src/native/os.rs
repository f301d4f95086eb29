//! Nodes that run from an OS image: their slots and updates, logs, disks and power. Masters without an
//! agent are included and addressed by node id.
//!
//! The client orders the updates: it waits for each node to come back before it updates the next.

use super::agents::find;
use super::{images, open, parse, query_agent};
use crate::Api;
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::transport::response::Typed;
use axum::body::Body;
use bramble_core::model::{AgentId, NodeRole, State};
use bramble_core::remedy::{Operation, Remedy};
use bramble_master::streams::StreamError;
use bramble_protocol::message::{
    DiskChange, DiskUse, OsDisks, OsReply, OsRequest, OsSlots, StreamRequest,
};
use bramble_protocol::native::LoadLine;
use bramble_protocol::native::{MasterView, OsLog, OsView};
use bramble_protocol::operations as op;
use bramble_protocol::operations::content::Lines;
use futures_util::future::join_all;
use std::time::Duration;

/// A disk may have to spin up before it can be read.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
const FORMAT_TIMEOUT: Duration = Duration::from_secs(600);

/// `GET os`: the OS slots of every node, or the error for a node that does not respond.
pub(crate) async fn list(call: &RequestContext) -> Result<Vec<OsView>, ApiError> {
    Ok(all_views(call).await)
}

/// Returns a view without slots for each node.
pub(super) fn all_nodes(api: &Api) -> Vec<OsView> {
    api.store.read(|state| {
        let agents = state.agents.values().map(|agent| view(&agent.id, &agent.name, false));
        agents.chain(masters_only(state)).collect()
    })
}

async fn all_views(call: &RequestContext) -> Vec<OsView> {
    let nodes = all_nodes(call.api());
    let views = join_all(nodes.into_iter().map(|view| async move {
        match slots(call, &AgentId::new(view.agent_id.as_str())).await {
            Ok(slots) => OsView { slots: Some(slots), ..view },
            Err(error) => OsView { message: Some(error.to_string()), ..view },
        }
    }));
    views.await
}

fn view(id: &AgentId, host: &str, master_only: bool) -> OsView {
    OsView { agent_id: id.to_string(), host: host.into(), master_only, ..OsView::default() }
}

fn masters_only(state: &State) -> impl Iterator<Item = OsView> {
    let masters = state.nodes.values().filter(|node| node.role == NodeRole::Master);
    masters.map(|node| view(&node.id.agent(), &node.name, true))
}

pub(crate) async fn one(call: &RequestContext, name: &str) -> Result<OsView, ApiError> {
    let (id, view) = find_node(call, name)?;
    let slots = Some(slots(call, &id).await?);
    Ok(OsView { slots, ..view })
}

/// `POST agents/{agent}/os`: installs an update file in the spare slot. Progress is reported in the
/// same format as for image uploads.
pub(crate) async fn stage(
    call: &RequestContext,
    name: &str,
    file: Body,
) -> Result<Typed<Lines<LoadLine>>, ApiError> {
    let (id, _) = find_node(call, name)?;
    // Query first, so that a node without slots fails before a hundred megabytes are uploaded.
    slots(call, &id).await?;
    tracing::info!(agent_id = %id, "sending OS update to agent");
    images::upload(call, vec![id], StreamRequest::StageOs, file).await
}

pub(crate) async fn try_spare(call: &RequestContext, op: &op::TryOs) -> Result<OsView, ApiError> {
    if op.check {
        check_restart(call, &find_node(call, &op.agent)?.0, op.force)?;
    }
    let request = OsRequest::Try { self_confirm: op.alone, drained: op.drained };
    send_os_request(call, &op.agent, request).await
}

pub(crate) async fn confirm(call: &RequestContext, name: &str) -> Result<OsView, ApiError> {
    send_os_request(call, name, OsRequest::Confirm).await
}

async fn send_os_request(
    call: &RequestContext,
    name: &str,
    request: OsRequest,
) -> Result<OsView, ApiError> {
    let (id, view) = find_node(call, name)?;
    tracing::info!(agent_id = %id, ?request, "sending OS request to agent");
    match query_agent(call.api(), &id, StreamRequest::Os(request)).await? {
        OsReply::Refused(reason) => Err(refused(reason)),
        OsReply::Slots(slots) => Ok(OsView { slots: Some(slots), ..view }),
        _ => Ok(view),
    }
}

pub(crate) async fn reboot(
    call: &RequestContext,
    name: &str,
    force: bool,
) -> Result<OsView, ApiError> {
    let (id, view) = find_node(call, name)?;
    check_restart(call, &id, force)?;
    change(call, &id, OsRequest::Reboot).await?;
    Ok(view)
}

pub(crate) async fn shut_down(
    call: &RequestContext,
    name: &str,
    force: bool,
) -> Result<OsView, ApiError> {
    let (id, view) = find_node(call, name)?;
    let has_others = call.api().store.read(|state| state.nodes.len() > 1);
    if has_others && !force && MasterView::needed_for_quorum(&masters(call), id.as_str()) {
        let problem = format!(
            "without {}, the cluster loses quorum, and its other nodes can no longer be managed",
            view.host
        );
        let remedy = Remedy::outside("shut down all nodes at once")
            .and_run("or", Operation::ShutDown { node: view.host });
        return Err(ApiError::Node(problem).with_remedy(remedy));
    }
    change(call, &id, OsRequest::ShutDown).await?;
    Ok(view)
}

/// `POST os/shutdown`: a node that stays on has the reason in its `message`.
pub(crate) async fn shut_down_all(call: &RequestContext) -> Result<Vec<OsView>, ApiError> {
    // The requests leave together, because the leader is gone seconds after the first.
    let views = join_all(all_views(call).await.into_iter().map(|view| async move {
        if view.slots.is_none() {
            return view;
        }
        let sent =
            ask(call.api(), &AgentId::new(view.agent_id.as_str()), OsRequest::ShutDown).await;
        OsView { message: sent.err().map(|error| error.to_string()), ..view }
    }));
    tracing::info!("shutting down all nodes");
    Ok(views.await)
}

pub(crate) async fn get_log(
    call: &RequestContext,
    name: &str,
    saved: bool,
) -> Result<OsLog, ApiError> {
    Ok(OsLog { text: log(call, name, saved).await? })
}

pub(crate) async fn log(
    call: &RequestContext,
    name: &str,
    saved: bool,
) -> Result<String, ApiError> {
    let request = OsRequest::Log { saved };
    match ask(call.api(), &find_node(call, name)?.0, request).await? {
        OsReply::Log(text) => Ok(text),
        _ => Err(unexpected()),
    }
}

pub(crate) async fn get_disks(call: &RequestContext, name: &str) -> Result<OsDisks, ApiError> {
    disks(call, &find_node(call, name)?.0).await
}

pub(crate) async fn disks(call: &RequestContext, id: &AgentId) -> Result<OsDisks, ApiError> {
    match ask(call.api(), id, OsRequest::Disks).await? {
        OsReply::Disks(disks) => Ok(disks),
        _ => Err(unexpected()),
    }
}

pub(crate) async fn use_disk(
    call: &RequestContext,
    (name, disk): (&str, &str),
    body: Body,
    force: bool,
) -> Result<OsView, ApiError> {
    let ((id, view), wanted) = (find_node(call, name)?, parse::<DiskChange>(call, body).await?);
    if wanted.purpose != DiskUse::Mount {
        check_restart(call, &id, force)?;
    }
    change(call, &id, OsRequest::UseDisk { disk: disk.into(), change: wanted }).await?;
    Ok(view)
}

pub(crate) async fn unmount(
    call: &RequestContext,
    (name, mount): (&str, &str),
) -> Result<OsView, ApiError> {
    let (id, view) = find_node(call, name)?;
    change(call, &id, OsRequest::Unmount { name: mount.into() }).await?;
    Ok(view)
}

fn masters(call: &RequestContext) -> Vec<MasterView> {
    super::master_views(call).unwrap_or_default()
}

fn check_restart(call: &RequestContext, id: &AgentId, force: bool) -> Result<(), ApiError> {
    let blocker = MasterView::restart_blocker(&masters(call), id.as_str());
    blocker.filter(|_| !force).map_or(Ok(()), |why| Err(ApiError::Node(why)))
}

async fn change(call: &RequestContext, id: &AgentId, request: OsRequest) -> Result<(), ApiError> {
    tracing::info!(agent_id = %id, ?request, "sending OS request to agent");
    ask(call.api(), id, request).await.map(drop)
}

pub(super) async fn ask(api: &Api, id: &AgentId, request: OsRequest) -> Result<OsReply, ApiError> {
    let limit =
        if matches!(request, OsRequest::UseDisk { .. }) { FORMAT_TIMEOUT } else { READ_TIMEOUT };
    let stream = open(api, id, StreamRequest::Os(request)).await?;
    let response = tokio::time::timeout(limit, stream.read_response()).await;
    match response.map_err(|_| ApiError::AgentTimeout)?.map_err(ApiError::Stream)? {
        OsReply::Refused(reason) => Err(ApiError::Node(reason)),
        reply => Ok(reply),
    }
}

fn unexpected() -> ApiError {
    refused("unexpected response from the agent".into())
}

pub(crate) async fn slots(call: &RequestContext, agent: &AgentId) -> Result<OsSlots, ApiError> {
    match query_agent(call.api(), agent, StreamRequest::Os(OsRequest::Slots)).await? {
        OsReply::Slots(slots) => Ok(slots),
        OsReply::Refused(reason) => Err(refused(reason)),
        _ => Err(unexpected()),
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
