//! Alerts that only a master can raise, because they are not in the replicated state.

use crate::api::call::RequestContext;
use bramble_core::model::{Agent, State};
use bramble_protocol::native::AlertView;

/// Returns the alert for a request that is served without a leader, or `None` on the leader.
pub(super) async fn outage(call: &RequestContext) -> Option<AlertView> {
    if call.shared.is_leader() {
        return None;
    }
    Some(match call.api().dismissal() {
        Some(rejection) => AlertView {
            kind: "node-refused".into(),
            subject: call.shared.hostname.clone(),
            what: rejection.reason().into(),
            remedy: rejection.message(),
        },
        None => AlertView::no_quorum(&call.api().no_leader_reason().await),
    })
}

/// Returns the leader's alerts about under-replicated data.
pub(super) fn data_at_risk(call: &RequestContext) -> Vec<AlertView> {
    let api = call.api();
    let lost = api.roster.iter().flat_map(|handle| handle.membership.lost_logs());
    let names =
        lost.filter_map(|id| api.store.read(|state| Some(state.nodes.get(&id)?.name.clone())));
    let logs = names.map(|name| AlertView {
        kind: "log-damaged".into(),
        subject: name,
        what: "its Raft log is damaged, and it is rejoining as a learner".into(),
        remedy: "wait a few seconds, and check its disk".into(),
    });
    let images = api.streams.single_copy_images().into_iter().map(|(image, reason)| AlertView {
        kind: "image-single-copy".into(),
        subject: image,
        what: format!("only one node has this image, and copying it failed: {reason}"),
        remedy: "free disk space on another node, or load the image for its architecture".into(),
    });
    logs.chain(images).collect()
}

/// Returns an alert if the cluster address is set, but no reachable node is on its network.
pub(super) fn unheld_address(state: &State) -> Option<AlertView> {
    let address = state.settings.cluster_address?;
    let can_hold = |agent: &Agent| {
        let mut networks = agent.tunnel.iter().flat_map(|tunnel| &tunnel.host_networks);
        agent.reachable && networks.any(|network| network.contains(address))
    };
    (!state.agents.values().any(can_hold)).then(|| AlertView {
        kind: "cluster-address".into(),
        subject: "cluster".into(),
        what: format!("no reachable node is on the network of the cluster address {address}"),
        remedy: "choose a free address of the nodes' LAN with `bramble settings \
                 cluster-address=ADDRESS`, or remove it with `cluster-address=none`"
            .into(),
    })
}
