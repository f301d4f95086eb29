//! The status of the cluster.

use crate::call::RequestContext;
use crate::error::ApiError;
use crate::marathon::tasks::active;
use bramble_core::model::{NodeId, State};
use bramble_protocol::native::{AlertView, LocalNode, Status};

pub(crate) async fn status(call: &RequestContext) -> Result<Status, ApiError> {
    let attention = call.alerts().await.into_iter().map(AlertView::from).collect();
    let shared = &call.shared;
    let elected = shared.is_leader();
    let dismissal = call.api().dismissal();
    let callers = &call.api().master()?.callers;
    let notes = super::notes::all(call);
    let live = super::agents::LiveAgents::of(call);
    Ok(call.api().store.read(|state| Status {
        cluster: state.cluster.as_ref().map(|cluster| cluster.id.clone()),
        node: shared.hostname.clone(),
        version: env!("CARGO_PKG_VERSION").to_string(),
        feature_level: state.level,
        leader: elected.then(|| shared.address()),
        elected,
        cluster_address: state.settings.cluster_address.map(|ip| ip.to_string()),
        date: Some(call.api().store.date().to_timestamp()),
        uptime_seconds: shared.started.elapsed().as_secs(),
        agents: super::agents::views(state, &live),
        apps: state.only_apps().count() as u64,
        pods: state.pods().count() as u64,
        tasks: active(state).count() as u64,
        deployments: state.deployments.len() as u64,
        verdict: dismissal.map(|rejection| rejection.message()),
        clones: callers.cloned(|id| name_of(state, id)),
        attention,
        notes,
    }))
}

pub(crate) fn own_node(call: &RequestContext) -> Result<LocalNode, ApiError> {
    let (id, name) = (call.api().node_id.to_string(), call.shared.hostname.clone());
    let version = Some(env!("CARGO_PKG_VERSION").to_string());
    let uptime_seconds = Some(call.shared.started.elapsed().as_secs());
    Ok(LocalNode { id, name, version, uptime_seconds })
}

fn name_of(state: &State, id: &NodeId) -> String {
    let agent = state.agents.get(&id.agent()).map(|agent| agent.name.clone());
    agent.or_else(|| state.nodes.get(id).map(|node| node.name.clone())).unwrap_or_default()
}
