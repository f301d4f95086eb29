//! Describes volumes, from the state and from what the agents report.

use crate::call::RequestContext;
use crate::native::query_agent;
use bramble_core::alerts::{Alert, AlertKind, VolumeFacts, degradation};
use bramble_core::level::Gate;
use bramble_core::model::{
    AgentId, AppId, ReplicaState, Reservation, ReservedNode, Snapshot, State, Time, VolumeId,
    VolumeRecord, VolumeReports, newest_copy,
};
use bramble_core::volumes::{copies, failover_blocker, rejoined_owner};
use bramble_protocol::message::{StreamRequest, VolumeSummary};
use bramble_protocol::native::{
    Comparison, OperationFailureView, OperationView, ReplicaView, ReplicationView, SnapshotView,
    VolumeState, VolumeView,
};
use bramble_protocol::timestamp;
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

type Key = (AgentId, VolumeId);

/// Returns the recorded volumes that `is_selected` accepts, and asks only their nodes to measure only those.
pub(crate) async fn measured_views(
    call: &RequestContext,
    is_selected: impl Fn(&VolumeView) -> bool,
) -> Vec<VolumeView> {
    let mut views = recorded(call, None);
    views.retain(|_, view| is_selected(view));
    let agents = BTreeSet::from_iter(views.keys().map(|(agent, _)| agent));
    let measure = async |agent: &AgentId| {
        let ids = views.keys().filter(|(own, _)| own == agent).map(|(_, id)| id.clone());
        let request = StreamRequest::MeasureVolumes(ids.collect());
        Some((
            agent.clone(),
            query_agent::<Vec<VolumeSummary>>(call.api(), agent, request).await.ok()?,
        ))
    };
    let listings = BTreeMap::from_iter(
        join_all(Vec::from_iter(agents.into_iter().map(measure))).await.into_iter().flatten(),
    );
    let sized = |((agent, id), view): (Key, VolumeView)| {
        let size = |listing: &Vec<VolumeSummary>| {
            listing.iter().find(|it| it.id == id).map_or(0, |it| it.size_bytes)
        };
        VolumeView { used_bytes: listings.get(&agent).map(size), ..view }
    };
    views.into_iter().map(sized).collect()
}

/// Returns all volumes, including orphaned volumes on connected agents.
pub(crate) async fn views(call: &RequestContext) -> Vec<VolumeView> {
    let agents = call.api().streams.connected();
    let listings =
        |agent| query_agent::<Vec<VolumeSummary>>(call.api(), agent, StreamRequest::ListVolumes);
    let listings = join_all(agents.iter().map(listings)).await;
    let (mut sizes, mut responded) = (BTreeMap::new(), BTreeSet::new());
    for (agent, listings) in agents.into_iter().zip(listings) {
        match listings {
            Ok(volumes) => {
                let sized = |v: VolumeSummary| ((agent.clone(), v.id), v.size_bytes);
                sizes.extend(volumes.into_iter().map(sized));
                responded.insert(agent);
            }
            Err(error) => {
                tracing::warn!(agent_id = %agent, %error, "failed to list volumes on agent")
            }
        }
    }
    // Read the state after the agents respond, so that a volume created in the meantime is not
    // mistaken for an orphan.
    let mut views = recorded(call, None);
    for (key, view) in &mut views {
        let default_size = responded.contains(&key.0).then_some(0);
        view.used_bytes = sizes.remove(key).or(default_size);
    }
    let names = call.api().store.read(|state| {
        let name = |id: &AgentId| state.agents.get(id).map(|agent| agent.name.clone());
        responded.iter().map(|id| (id.clone(), name(id).unwrap_or_default())).collect()
    });
    let names: BTreeMap<AgentId, String> = names;
    // Replicas are not orphans, and a user who sees only some groups sees no orphans.
    call.api().store.read(|state| {
        let is_copy = |(agent_id, id): &Key| {
            state
                .volumes
                .get(id)
                .is_some_and(|volume| volume.holders().any(|holder| holder == agent_id))
        };
        sizes.retain(|key, _| !call.is_partial && !is_copy(key));
    });
    for ((agent_id, id), used) in sizes {
        let host = names.get(&agent_id).cloned().unwrap_or_default();
        let view = view(&agent_id, host, &id, VolumeState::LeftOver);
        views.insert((agent_id, id), VolumeView { used_bytes: Some(used), ..view });
    }
    views.into_values().collect()
}

/// Returns the volumes of reservations, and the released volumes.
fn reserved_volumes(state: &State) -> BTreeMap<Key, VolumeView> {
    let mut views = BTreeMap::new();
    let mut add = |app_id: &AppId, reservation: &Reservation, kind, kept_until: Option<Time>| {
        let Some(ReservedNode { agent_id, host }) = state.reserved_node(reservation) else {
            return;
        };
        for volume in &reservation.volumes {
            let view = VolumeView {
                app: Some(app_id.to_string()),
                reserved_bytes: volume.size_bytes,
                kept_until: kept_until.map(timestamp::format),
                ..view(&agent_id, host.clone(), &volume.id, kind)
            };
            views.insert((agent_id.clone(), volume.id.clone()), view);
        }
    };
    for instance in state.instances.values() {
        let Some(reservation) = &instance.reservation else { continue };
        let kind = if instance.is_parked() { VolumeState::Kept } else { VolumeState::Used };
        add(&instance.app_id, reservation, kind, None);
    }
    for data in state.retained_data().values() {
        add(&data.app_id, &data.reservation, VolumeState::Kept, Some(data.expires_at()));
    }
    for (agent_id, id, reserved_bytes) in state.released_copies() {
        let host = state.agents.get(agent_id).map(|agent| agent.name.clone()).unwrap_or_default();
        let view = VolumeView { reserved_bytes, ..view(agent_id, host, id, VolumeState::GivenUp) };
        views.insert((agent_id.clone(), id.clone()), view);
    }
    views
}

fn view(agent_id: &AgentId, host: String, id: &VolumeId, state: VolumeState) -> VolumeView {
    VolumeView {
        id: id.to_string(),
        agent_id: agent_id.to_string(),
        host,
        state,
        ..VolumeView::default()
    }
}

/// The context for building volume views.
struct Context<'a> {
    state: &'a State,
    reports: &'a VolumeReports,
    voters: usize,
    now: Time,
}

impl Context<'_> {
    /// Adds the facts of a volume's record to its view.
    fn describe(&self, id: &VolumeId, volume: &VolumeRecord, view: &mut VolumeView) {
        let Self { state, reports, .. } = *self;
        let owner = volume.owner_report(reports, id);
        view.name = Some(volume.name.clone());
        view.awaits_restore = volume.state.awaits_restore();
        view.rejoined_host = rejoined_owner(reports, id, volume).map(|new| state.agent_name(new));
        view.last_backup = volume.backed_up_at.map(timestamp::format);
        view.named = volume.instance_of.is_none();
        (view.scope, view.labels) = (volume.scope.clone(), volume.labels.clone());
        (view.epoch, view.reserved_bytes, view.grows) =
            (volume.epoch, volume.size_bytes, volume.grows);
        view.replication = volume.replication.map(|replication| ReplicationView {
            copies: replication.copies,
            interval_seconds: replication.interval_ms / 1000,
            failover: if replication.failover_after_ms.is_some() { "auto" } else { "manual" }
                .into(),
            failover_after_seconds: replication.failover_after_ms.map(|ms| ms / 1000),
            failover_blocked: failover_blocker(state, id, reports, self.voters),
        });
        view.replicas =
            volume.replicas.keys().map(|holder| self.replica(id, volume, holder)).collect();
        view.operation = volume.operation.as_ref().map(|operation| {
            let progress = owner
                .and_then(|report| report.operation.as_ref())
                .filter(|progress| progress.id == operation.id);
            OperationView {
                id: operation.id,
                kind: operation.kind.name().into(),
                to: volume.moving_to().map(|to| state.agent_name(to)),
                tasks_stopped: operation.stops_tasks,
                copied_bytes: progress.map_or(0, |progress| progress.copied_bytes),
                total_bytes: progress.map_or(0, |progress| progress.total_bytes),
            }
        });
        view.last_failure = volume.failure.as_ref().map(|failure| OperationFailureView {
            operation: failure.operation,
            at: timestamp::format(failure.at),
            message: failure.message.clone(),
        });
        let lost = volume.silent_owner(state, reports, id).into_iter();
        let is_silent = lost.len() > 0;
        view.problems =
            lost.map(|agent| format!("{} is unreachable", state.agent_name(agent))).collect();
        view.problems.extend(degradation(state, volume));
        let alerts = VolumeFacts { state, reports, voters: self.voters, now: self.now }
            .alerts_of(id, volume);
        let is_listed = |alert: &Alert| is_silent && alert.kind == AlertKind::VolumeUnavailable;
        view.problems
            .extend(alerts.into_iter().filter(|alert| !is_listed(alert)).map(|alert| alert.what));
        let mut snapshots: BTreeMap<Snapshot, Vec<String>> = BTreeMap::new();
        let unrecorded = copies(reports, id, None).into_iter().map(|copy| copy.agent_id);
        let unrecorded = unrecorded.filter(|node| volume.holders().all(|holder| holder != *node));
        for holder in volume.holders().chain(unrecorded) {
            let (host, report) =
                (state.agent_name(holder), reports.get(holder).and_then(|volume| volume.get(id)));
            for snapshot in report.iter().flat_map(|report| &report.snapshots) {
                snapshots.entry(*snapshot).or_default().push(host.clone());
            }
            let own = report.and_then(|report| report.error.as_ref());
            let transfer = owner.and_then(|owner| owner.replicas.get(holder)?.error.as_ref());
            view.problems.extend(own.or(transfer).map(|error| format!("{host}: {error}")));
        }
        view.snapshots =
            snapshots.into_iter().map(|(snapshot, hosts)| snapshot_view(snapshot, hosts)).collect();
    }

    fn replica(&self, id: &VolumeId, volume: &VolumeRecord, agent_id: &AgentId) -> ReplicaView {
        let own = self.reports.get(agent_id).and_then(|reports| reports.get(id));
        let newest = own.and_then(|report| newest_copy(&report.snapshots));
        let sent =
            volume.owner_report(self.reports, id).and_then(|report| report.replicas.get(agent_id));
        let state = match volume.replica_state(agent_id) {
            Some(ReplicaState::Seeding) => "seeding",
            Some(ReplicaState::InSync) => "in-sync",
            Some(ReplicaState::Stale) => "stale",
            Some(ReplicaState::Former) | None => "former",
        };
        let compares = |node| self.state.agent_supports(node, Gate::ComparedCopies);
        let both_compare = compares(agent_id) && volume.node.iter().all(compares);
        ReplicaView {
            agent_id: agent_id.to_string(),
            host: self.state.agent_name(agent_id),
            reachable: self.state.is_reachable(agent_id),
            state: state.into(),
            snapshot: newest.map(|snapshot| snapshot.id.to_string()),
            age_seconds: newest.map(|snapshot| self.now.since_ms(snapshot.taken_at) / 1000),
            current: sent.is_some_and(|sent| sent.has_newest),
            sent_bytes: sent.map_or(0, |sent| sent.sent_bytes),
            comparison: match own {
                _ if !both_compare => Comparison::Unsupported,
                Some(report) if volume.is_comparing_on(agent_id, report) => Comparison::Running,
                Some(_) => Comparison::Idle,
                None => Comparison::Unknown,
            },
        }
    }
}

pub(super) fn snapshot_view(snapshot: Snapshot, hosts: Vec<String>) -> SnapshotView {
    let (id, kind) = (snapshot.id.to_string(), snapshot.kind.as_str().into());
    SnapshotView { id, kind, taken_at: timestamp::format(snapshot.taken_at), hosts }
}

/// Returns the volumes in the state without their disk usage, for which agents must be queried.
/// With `only`, the details of other volumes are omitted.
pub(crate) fn recorded(
    call: &RequestContext,
    only: Option<&VolumeId>,
) -> BTreeMap<Key, VolumeView> {
    let (book, now) = (&call.api().leader_state().volumes, call.api().store.date());
    // A user can see a granted volume without the apps that use it.
    let mounted = |state: &State| BTreeSet::from_iter(state.apps_by_volume().into_keys().cloned());
    let in_use = call.is_partial.then(|| call.shared.api.store.read(mounted));
    call.api().store.read(|state| {
        let (mut views, mut users) = (reserved_volumes(state), state.apps_by_volume());
        let bound = only.map_or(Bound::Unbounded, Bound::Included);
        for (id, volume) in state.volumes.range::<VolumeId, _>((bound, bound)) {
            let agent_id = volume.node.clone().unwrap_or(AgentId::new(""));
            let host = volume.node.as_ref().map(|node| state.agent_name(node)).unwrap_or_default();
            let unused = view(&agent_id, host, id, VolumeState::Kept);
            let view = views.entry((agent_id, id.clone())).or_insert(unused);
            let name = |id: &AppId| id.owner().to_string();
            view.users = users.remove(id).into_iter().flatten().map(name).collect();
            if volume.instance_of.is_none() {
                (view.app, view.kept_until) = (view.users.first().cloned(), None);
                let is_used = !view.users.is_empty() || in_use.iter().any(|ids| ids.contains(id));
                view.state = if is_used { VolumeState::Used } else { VolumeState::Kept };
            }
            book.read(|reports| {
                Context { state, reports, voters: book.voters(), now }.describe(id, volume, view);
            });
        }
        if call.is_partial {
            views.retain(|_, view| view.state != VolumeState::GivenUp);
        }
        views
    })
}
