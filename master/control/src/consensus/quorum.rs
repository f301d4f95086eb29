//! Asks the other voters a question, and counts their responses.

use super::types::{RaftId, StoredMembership};
use bramble_core::model::NodeId;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::collections::BTreeSet;

/// Returns whether `agreed` is a majority of the voters. During a change, it must be a majority of
/// both the old and the new voters.
pub(super) fn is_quorum(membership: &StoredMembership, agreed: &BTreeSet<RaftId>) -> bool {
    let is_majority =
        |voters: &BTreeSet<RaftId>| voters.intersection(agreed).count() * 2 > voters.len();
    membership.membership().get_joint_config().iter().all(is_majority)
}

/// Asks every voter except `own_id`, and returns as soon as a quorum has agreed or all have
/// responded. `agreed` lists the voters that count without being asked.
pub(super) async fn poll<F: Future<Output = bool>>(
    membership: &StoredMembership,
    own_id: RaftId,
    mut agreed: BTreeSet<RaftId>,
    agrees: impl Fn(NodeId) -> F,
) -> bool {
    let mut responses = FuturesUnordered::new();
    for id in membership.voter_ids().filter(|id| *id != own_id) {
        let Some(peer) = membership.membership().get_node(&id) else { continue };
        let response = agrees(peer.id.clone());
        responses.push(async move { response.await.then_some(id) });
    }
    while !is_quorum(membership, &agreed) {
        let Some(response) = responses.next().await else { return false };
        agreed.extend(response);
    }
    true
}
