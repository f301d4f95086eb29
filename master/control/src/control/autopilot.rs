//! Reconciles the Raft membership with the cluster's masters, using the rules in `core::autopilot`.
//! Only this module changes the membership.

use super::Control;
use crate::raft_members::Member;
use bramble_core::autopilot::{self, Liveness, MasterStatus, RaftRole};
use bramble_core::model::{NodeId, NodeRole};
use bramble_protocol::settings::VOTER_GRACE;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Poll interval while there are other masters. A single master only reacts to state changes.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A master that has not responded for this long is not promoted to voter.
const SUSPECT_AFTER: Duration = Duration::from_secs(2);
/// Maximum number of entries by which a learner may lag to be promoted to voter.
const LAG_MAX: u64 = 100;

/// Adjusts the membership until `stop` is cancelled.
pub(super) async fn run(control: &Control, stop: &CancellationToken) {
    let mut changes = control.store.watch_cluster();
    let since = Instant::now();
    loop {
        changes.mark_unchanged();
        let masters = masters(control);
        let (observed, single_master) =
            (observe_masters(control, &masters, since), masters.len() < 2);
        let interrupted = control.membership.interrupted_change();
        let next = interrupted.or_else(|| autopilot::next_change(&control.node_id, &observed));
        if let Some(change) = next {
            let changed = tokio::select! {
                () = stop.cancelled() => return,
                changed = control.membership.change(change.clone()) => changed,
            };
            match changed {
                Ok(()) => {
                    // The previous voters were needed for the quorum until this point.
                    tracing::info!(?change, "raft membership changed");
                    continue;
                }
                Err(error) => {
                    tracing::warn!(%error, "failed to change raft membership, will retry")
                }
            }
        }
        let idle = single_master && control.membership.members().len() < 2;
        let pause = super::sleep_or_never((!idle).then_some(POLL_INTERVAL));
        tokio::select! {
            () = stop.cancelled() => return,
            changed = changes.changed() => if changed.is_err() { return },
            () = pause => {}
        }
    }
}

/// Returns the masters that the cluster has admitted.
fn masters(control: &Control) -> BTreeSet<NodeId> {
    control.store.read(|state| {
        let masters = state.nodes.values().filter(|node| node.role != NodeRole::Agent);
        masters.map(|node| node.id.clone()).collect()
    })
}

/// Returns the current status of all masters. `since` is when this master became the leader;
/// earlier contacts do not count.
fn observe_masters(
    control: &Control,
    admitted: &BTreeSet<NodeId>,
    since: Instant,
) -> Vec<MasterStatus> {
    let members: BTreeMap<NodeId, Member> =
        control.membership.members().into_iter().map(|m| (m.id.clone(), m)).collect();
    let all: BTreeSet<&NodeId> = admitted.iter().chain(members.keys()).collect();
    let lost_logs = control.membership.lost_logs();
    let observe = |id: &NodeId| {
        let member = members.get(id);
        let since_contact = control.contacts.last_contact(id).unwrap_or(since).max(since).elapsed();
        let caught_up = member.and_then(|m| m.lag).is_some_and(|lag| lag <= LAG_MAX);
        // Voters need the data key: a leader without it could neither admit nodes nor deliver
        // secrets to tasks.
        let eligible = caught_up && control.store.read(|state| state.holds_data_key(id));
        let liveness = match () {
            () if *id == control.node_id => Liveness::Ready,
            () if since_contact >= control.store.setting(VOTER_GRACE) => Liveness::Gone,
            () if since_contact < SUSPECT_AFTER
                && eligible
                && control.contacts.last_contact(id).is_some() =>
            {
                Liveness::Ready
            }
            () => Liveness::Unsure,
        };
        let raft_role = member.map_or(RaftRole::NonMember, |m| m.raft_role);
        // A master that has lost its log is removed from Raft and then added again as a new member.
        let lost_log = member.is_some() && lost_logs.contains(id);
        MasterStatus {
            id: id.clone(),
            raft_role,
            liveness,
            admitted: admitted.contains(id) && !lost_log,
        }
    };
    all.into_iter().map(observe).collect()
}
