//! Resource usage of nodes and apps, as measured by their agents.

use super::query_agent;
use crate::call::RequestContext;
use crate::error::ApiError;
use bramble_core::model::{AgentId, AppId};
use bramble_protocol::message::StreamRequest;
use bramble_protocol::native::NodeUsageView;
use bramble_protocol::usage::{Span, UsageReport, UsageStep};
use futures_util::future::join_all;

/// `GET usage`: cumulative usage per node. Agents that do not respond are omitted.
pub(crate) async fn usage(call: &RequestContext) -> Result<Vec<NodeUsageView>, ApiError> {
    let api = &call.shared.api;
    let agents = api.streams.connected();
    let reports = |agent| measure(call, agent);
    let reports = join_all(agents.iter().map(reports)).await;
    // Filter to the apps that the user may see.
    Ok(call.api().store.read(|state| {
        let to_view = |(id, reports): (&AgentId, Result<UsageReport, ApiError>)| {
            let mut reports = reports.ok()?;
            reports.tasks.retain(|task| state.apps.contains_key(&task.app));
            reports.traffic.retain(|app, _| state.apps.contains_key(app));
            let name = state.agents.get(id).map(|agent| agent.name.clone()).unwrap_or_default();
            Some(NodeUsageView { id: id.to_string(), name, measured: reports })
        };
        agents.iter().zip(reports).filter_map(to_view).collect()
    }))
}

/// Returns the cumulative usage of a node and its tasks.
///
/// # Errors
/// The node's agent does not respond.
pub(crate) async fn measure(
    call: &RequestContext,
    agent: &AgentId,
) -> Result<UsageReport, ApiError> {
    query_agent(&call.shared.api, agent, StreamRequest::Measure).await
}

/// Returns an app's usage summed over all nodes, newest step first.
pub(crate) async fn steps_of_app(call: &RequestContext, app: &AppId, span: Span) -> Vec<UsageStep> {
    let api = &call.shared.api;
    let agents = api.streams.connected();
    let request = || StreamRequest::Usage { app: Some(app.clone()), span };
    let queries = agents.iter().map(|agent| query_agent::<Vec<UsageStep>>(api, agent, request()));
    let mut totals: Vec<UsageStep> = Vec::new();
    for steps in join_all(queries).await.into_iter().flatten() {
        if steps.len() > totals.len() {
            totals.resize(steps.len(), UsageStep::default());
        }
        totals.iter_mut().zip(&steps).for_each(|(totals, step)| totals.add(step));
    }
    totals
}

/// Returns a node's usage, newest step first.
///
/// # Errors
/// The node's agent does not respond.
pub(crate) async fn steps_of_node(
    call: &RequestContext,
    agent: &AgentId,
    span: Span,
) -> Result<Vec<UsageStep>, ApiError> {
    query_agent(&call.shared.api, agent, StreamRequest::Usage { app: None, span }).await
}
