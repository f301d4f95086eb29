//! The one list of alerts, which the API, the web UI, the metrics and the webhook all report.

use super::Api;
use super::call::RequestContext;
use bramble_core::alerts::{Alert, AlertKind, AlertSubject, VolumeFacts, derived_alerts};
use bramble_core::model::{NodeId, State};
use bramble_core::remedy::{Operation, Remedy};
use bramble_master::masters::LeaderRoute;

impl Api {
    /// Returns all active alerts. A node that is not the leader only knows that it cannot reach one.
    async fn alerts(&self) -> Vec<Alert> {
        if !matches!(*self.masters.leader_route().borrow(), LeaderRoute::Local { .. }) {
            return vec![self.outage().await];
        }
        let leader_state = self.leader_state();
        let offers = leader_state.offers.current();
        let lost_logs = self.roster().into_iter().flat_map(|roster| roster.membership.lost_logs());
        let lost_logs: Vec<NodeId> = lost_logs.collect();
        let mut alerts = self.store.read(|state| {
            let mut alerts = derived_alerts(state, &offers, self.store.clock().moment());
            let members = lost_logs.iter().filter(|id| state.nodes.contains_key(*id));
            alerts.extend(members.map(|id| {
                AlertSubject::node(state, &id.agent()).alert(
                    AlertKind::LogDamaged,
                    "its Raft log is damaged, and it is rejoining as a learner",
                    Remedy::outside("wait a few seconds, and check its disk"),
                )
            }));
            alerts.extend(self.clone_alerts(state));
            for mismatch in self.version_alerts(state) {
                // Their advice to check the node's power would mislead.
                let consequences = [AlertKind::NodeDisconnected, AlertKind::NodeUnreachable];
                alerts.retain(|alert| {
                    alert.subject != mismatch.subject || !consequences.contains(&alert.kind)
                });
                alerts.push(mismatch);
            }
            let (book, now) = (&leader_state.volumes, self.store.date());
            alerts.extend(book.read(|reports| {
                VolumeFacts { state, reports, voters: book.voters(), now }.alerts()
            }));
            alerts
        });
        alerts.extend(leader_state.alerts.current());
        if let Some(error) =
            self.control_plane.as_ref().and_then(|master| master.journal.write_error())
        {
            let what = format!("it cannot write the journal: {error}");
            alerts.push(self.own_subject().alert(
                AlertKind::Storage,
                what,
                Remedy::outside("free space on its data disk, or check that disk"),
            ));
        }
        alerts.sort_by_key(|alert| alert.kind.scope());
        alerts
    }

    /// Returns the alerts that this node must report without being asked: all of them on the leader,
    /// and the outage on a master without one.
    pub async fn alerts_to_report(&self) -> Option<Vec<Alert>> {
        let leads = matches!(*self.masters.leader_route().borrow(), LeaderRoute::Local { .. });
        if leads || self.lacks_leader() { Some(self.alerts().await) } else { None }
    }

    /// Returns whether this node is a master that has no leader.
    pub(crate) fn lacks_leader(&self) -> bool {
        let route = self.masters.leader_route().borrow().clone();
        match route {
            LeaderRoute::NoLeader => true,
            // A follower that cannot win a pre-vote starts no election, and so keeps naming its last leader.
            LeaderRoute::Remote(_) => !self.hears_from_leader(),
            LeaderRoute::Local { .. } | LeaderRoute::Masters(_) => false,
        }
    }

    fn hears_from_leader(&self) -> bool {
        self.roster().is_some_and(|roster| roster.membership.hears_from_leader())
    }

    fn own_subject(&self) -> AlertSubject {
        AlertSubject::Node { id: self.node_id.agent(), name: self.name.clone() }
    }

    async fn outage(&self) -> Alert {
        let node = self.own_subject();
        let Some(rejection) = self.dismissal() else {
            let reason = self.no_leader_reason().await;
            let is_alive = self.hears_from_leader();
            let route = self.masters.leader_route().borrow().clone();
            return match route {
                LeaderRoute::Remote(leader) if is_alive => {
                    let name = |state: &State| Some(state.nodes.get(&leader)?.name.clone());
                    Alert::leader_unreachable(
                        node,
                        &self.store.read(name).unwrap_or(leader.to_string()),
                    )
                }
                _ => Alert::no_quorum(&reason),
            };
        };
        node.alert(AlertKind::NodeRefused, rejection.reason(), rejection.remedy())
    }

    fn version_alerts(&self, state: &State) -> impl Iterator<Item = Alert> {
        let refused = self.control_plane.iter().flat_map(|master| master.callers.mismatches());
        refused.filter(|(id, _)| state.nodes.contains_key(id)).map(|(id, mismatch)| {
            AlertSubject::node(state, &id.agent()).alert(
                AlertKind::VersionMismatch,
                format!("the leader refuses it, because {}", mismatch.problem()),
                Remedy::outside(mismatch.fix()),
            )
        })
    }

    fn clone_alerts(&self, state: &State) -> impl Iterator<Item = Alert> {
        let clones =
            self.control_plane.iter().flat_map(|master| master.callers.cloned(|_| String::new()));
        clones.map(|clone| {
            let (first, second) = (clone.address, clone.refused);
            AlertSubject::node(state, &NodeId::new(clone.id).agent()).alert(
                AlertKind::NodeCloned,
                format!(
                    "another host is using the key of this node ({first}); connections from \
                     {second} are rejected"
                ),
                Remedy::run("on that host", Operation::ResetIdentity),
            )
        })
    }
}

impl RequestContext {
    /// Returns the alerts that the request's user may see.
    pub(crate) async fn alerts(&self) -> Vec<Alert> {
        let mut alerts = self.shared.api.alerts().await;
        if self.is_partial {
            self.api()
                .store
                .read(|state| alerts.retain(|alert| alert.subject.is_visible_in(state)));
        }
        alerts
    }
}
