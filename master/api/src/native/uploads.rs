//! Layers that a client uploads before their archive, so that it sends only what the nodes lack.

use super::{images, parse, query_agent};
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::transport::response::Typed;
use axum::body::Body;
use bramble_core::model::{AgentId, project_of_image};
use bramble_protocol::message::StreamRequest;
use bramble_protocol::native::LoadLine;
use bramble_protocol::operations as op;
use bramble_protocol::operations::content::Lines;
use futures_util::future::try_join_all;

/// Checks that the client may load an image under this name, and returns the agents that would get it.
async fn recipients(
    call: &RequestContext,
    name: Option<&str>,
    agent: Option<&str>,
) -> Result<Vec<AgentId>, ApiError> {
    let group = format!("/{}", name.and_then(project_of_image).unwrap_or_default());
    crate::authorization::permit_name(call, &group)?;
    // The load that follows is the change.
    call.audit.omit();
    match agent {
        Some(agent) => Ok(vec![images::find_agent(call, agent)?]),
        None => images::wait_for_agents(call).await,
    }
}

/// `POST uploads`: for each digest, the bytes that all agents have.
pub(crate) async fn find(
    call: &RequestContext,
    op: op::FindUploads,
    body: Body,
) -> Result<Vec<u64>, ApiError> {
    let agents = recipients(call, op.name.as_deref(), op.agent.as_deref()).await?;
    let digests: Vec<String> = parse(call, body).await?;
    let count = digests.len();
    let request = StreamRequest::FindUploads { name: op.name, digests };
    let ask = |agent| query_agent::<Vec<u64>>(call.api(), agent, request.clone());
    let replies = try_join_all(agents.iter().map(ask)).await?;
    let least = |index| replies.iter().map(|bytes| bytes.get(index).copied().unwrap_or(0)).min();
    Ok((0..count).map(|index| least(index).unwrap_or(0)).collect())
}

/// `PUT uploads`.
pub(crate) async fn store(
    call: &RequestContext,
    op: op::UploadLayer,
    body: Body,
) -> Result<Typed<Lines<LoadLine>>, ApiError> {
    let agents = recipients(call, op.name.as_deref(), op.agent.as_deref()).await?;
    let request = StreamRequest::UploadLayer {
        name: op.name,
        digest: op.digest,
        offset: op.offset.unwrap_or(0),
    };
    images::upload(call, agents, request, body).await
}
