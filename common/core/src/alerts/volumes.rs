//! The alerts about volumes that follow from the agents' reports.

use super::{Alert, AlertKind as Kind, AlertSubject, degradation};
use crate::model::{
    AgentId, DataItem, ReplicaState, SnapshotId, SnapshotKind, State, Time, VolumeFault, VolumeId,
    VolumeRecord, VolumeReports,
};
use crate::remedy::{Operation, Remedy};
use crate::volumes::{
    NO_COPY, failover_blocker, fault_of, orphans, rejoined_owner, report_of, substitutes,
};

/// The leader's view of the volumes.
#[derive(Clone, Copy)]
pub struct VolumeFacts<'a> {
    pub state: &'a State,
    pub reports: &'a VolumeReports,
    pub voters: usize,
    pub now: Time,
}

impl VolumeFacts<'_> {
    pub fn alerts(self) -> Vec<Alert> {
        let recorded =
            self.state.volumes.iter().flat_map(|(id, volume)| self.alerts_of(id, volume));
        let namesakes = orphans(self.state, self.reports)
            .filter(|(name, ..)| self.state.volume_named(name).is_some());
        let namesakes = namesakes.map(|(name, id, node)| {
            AlertSubject::Volume(name.into()).alert(
                Kind::VolumeDiverged,
                format!(
                    "{} has orphaned data of an earlier volume with this name",
                    self.state.agent_name(node)
                ),
                Remedy::run(
                    "save it as an archive",
                    Operation::ExportVolume { volume: id.to_string(), snapshot: None },
                )
                .and_run("then delete it", Operation::remove_volume(id)),
            )
        });
        recorded.chain(namesakes).collect()
    }

    pub fn alerts_of(self, id: &VolumeId, volume: &VolumeRecord) -> Vec<Alert> {
        let (name, subject) = (&volume.name, AlertSubject::Volume(volume.name.clone()));
        let mut alerts = Vec::from_iter(self.unavailable(id, volume));
        for holder in volume.holders() {
            let Some(report) = report_of(self.reports, holder, id) else { continue };
            let (host, is_owner) =
                (self.state.agent_name(holder), volume.node.as_ref() == Some(holder));
            let is_replica = volume.active_replicas().any(|(replica, _)| replica == holder);
            alerts.extend(match report.fault {
                Some(VolumeFault::Corrupt) if is_owner => Some(subject.alert(
                    Kind::VolumeDegraded,
                    format!("the data on its owner {host} is corrupt"),
                    Remedy::outside("check that node's disk").and_run(
                        "change to another copy",
                        Operation::MoveVolume { volume: Some(name.clone()), node: None },
                    ),
                )),
                Some(fault) if is_replica => Some(subject.alert(
                    Kind::VolumeDegraded,
                    format!(
                        "the copy on {host} is {}",
                        if fault == VolumeFault::Corrupt { "corrupt" } else { "unusable" }
                    ),
                    Remedy::outside(
                        "check that node's disk. The copy is sent again, or moves to another node",
                    ),
                )),
                _ => volume.seeding_error(self.reports, id, holder).map(|error| {
                    let what = format!("it cannot be copied to {host}: {error}");
                    subject.alert(
                        Kind::VolumeDegraded,
                        what,
                        Operation::InspectVolume { volume: name.clone() },
                    )
                }),
            });
            let diverged =
                report.snapshots.iter().filter(|snapshot| snapshot.kind == SnapshotKind::Diverged);
            alerts.extend(diverged.map(|snapshot| snapshot.id).map(|snapshot| {
                subject.alert(
                    Kind::VolumeDiverged,
                    divergence(snapshot, &host),
                    Remedy::settle_divergence(name, snapshot),
                )
            }));
        }
        if alerts.iter().all(|alert| alert.kind == Kind::VolumeDiverged) {
            alerts.extend(self.blocker(id, volume).map(|reason| {
                let what = format!("it cannot fail over automatically: {reason}");
                let remedy = Remedy::outside("remove that obstacle")
                    .and_run("or fail over manually", Operation::set_failover(name, "manual"));
                subject.alert(Kind::FailoverBlocked, what, remedy)
            }));
        }
        alerts
    }

    /// Returns the obstacle to an automatic failover, unless it is planned or has another alert.
    fn blocker(self, id: &VolumeId, volume: &VolumeRecord) -> Option<String> {
        let state = self.state;
        let is_settled = |volume: &VolumeRecord| {
            let in_sync = |node: &AgentId| volume.replica_state(node) == Some(ReplicaState::InSync);
            volume.state.is_provisioned()
                && volume.operation.is_none()
                && degradation(state, volume).is_none()
                && volume
                    .active_replicas()
                    .all(|(node, _)| in_sync(node) && !state.is_draining(node))
        };
        volume.node.as_ref().filter(|owner| !state.is_draining(owner))?;
        let reason = failover_blocker(state, id, self.reports, self.voters)
            .or_else(|| self.shortage(id, volume))?;
        let members = || state.moves_with(id).into_iter().filter_map(|id| state.volumes.get(id));
        (reason != NO_COPY || members().all(is_settled)).then_some(reason)
    }

    /// Describes a failover after which the volume's tasks would not fit.
    fn shortage(self, id: &VolumeId, volume: &VolumeRecord) -> Option<String> {
        volume.failover_after_ms()?;
        let tasks = self.state.tasks_mounting(id);
        let need = tasks
            .fold(crate::model::Resources::default(), |sum, (_, task)| sum.plus(&task.resources));
        let free = crate::scheduler::free_resources(self.state);
        let fits = volume
            .active_replicas()
            .any(|(node, _)| free.get(node).is_some_and(|free| free.holds(&need)));
        (!fits).then(|| "no node with a copy has the free CPU and memory for its tasks".into())
    }

    fn unavailable(self, id: &VolumeId, volume: &VolumeRecord) -> Option<Alert> {
        let Self { state, reports, now, .. } = self;
        if volume.state.awaits_restore() {
            let subject = AlertSubject::Volume(volume.name.clone());
            let item = DataItem::Volume(volume.name.clone());
            // Only an import creates a volume that waits, and that no node or backup has had.
            let record = state.item_record(&item);
            if record.former_nodes.is_empty()
                && record.state != crate::model::ItemState::Stale
                && !state.restores.contains_key(&item)
                && record.saved_at().is_none()
                && state.restore.is_none()
            {
                let name = volume.name.clone();
                let remedy = Remedy::run(
                    "if it was interrupted, repeat it",
                    Operation::ImportVolume { volume: name },
                );
                return Some(subject.alert(
                    Kind::VolumeUnavailable,
                    "it waits for its data from an import",
                    remedy,
                ));
            }
            let (what, remedy) = super::backups::wait_of(state, &item);
            return Some(subject.alert(Kind::VolumeUnavailable, format!("it {what}"), remedy));
        }
        if let Some(old) = volume.silent_owner(state, reports, id)
            && let Some(new) = rejoined_owner(reports, id, volume)
            && !state.has_older_image_of(new, old)
        {
            return Some(rejoin(state, &volume.name, old, new));
        }
        let owner = volume
            .node
            .as_ref()
            .filter(|_| volume.state.is_provisioned() && volume.replication.is_some())?;
        let (name, host) = (&volume.name, state.agent_name(owner));
        if volume.state.is_reverted() {
            return Some(reversion(state, id, name, &host));
        }
        let (cause, force) = if volume.silent_owner(state, reports, id).is_some() {
            (format!("its owner {host} is unreachable"), true)
        } else {
            fault_of(reports, owner, id).filter(|fault| *fault == VolumeFault::Unusable)?;
            (format!("its owner {host} cannot write to it, and may have a failed disk"), false)
        };
        let copy = substitutes(reports, id, volume).into_iter().find_map(|copy| {
            let minutes = now.since_ms(copy.snapshot?.taken_at) / 60_000;
            Some(format!(
                "{} has a copy that is {minutes} min old",
                state.agent_name(copy.agent_id)
            ))
        });
        let mut remedy = Remedy::outside(format!("repair {host}"));
        let (what, remedy) = match copy {
            Some(copy) => {
                let failover = Operation::FailOver { volume: name.clone(), node: None, force };
                (format!("{cause}; {copy}"), remedy.and_run("or continue with that copy", failover))
            }
            None => {
                let is_saved =
                    state.item_record(&DataItem::Volume(name.clone())).saved_at().is_some();
                if is_saved && !state.is_reachable(owner) {
                    remedy = remedy
                        .and_run("or continue with its backup", Operation::replace_node(&host));
                }
                (format!("{cause}, and no connected node has a copy"), remedy)
            }
        };
        Some(AlertSubject::Volume(name.clone()).alert(Kind::VolumeUnavailable, what, remedy))
    }
}

fn rejoin(state: &State, name: &str, old: &AgentId, new: &AgentId) -> Alert {
    let (owner, host) = (state.agent_name(old), state.agent_name(new));
    let take_over = if state.has_disk_of(new, old) {
        Operation::ReplaceNode { node: old.to_string(), successor: Some(new.to_string()) }
    } else {
        Operation::remove_node(old)
    };
    AlertSubject::Volume(name.into()).alert(
        Kind::VolumeUnavailable,
        format!("its owner {owner} is unreachable, and the node {host} has joined with that disk"),
        Remedy::run("unless that disk is a clone, continue with it", take_over),
    )
}

fn reversion(state: &State, id: &VolumeId, name: &str, host: &str) -> Alert {
    let what = format!(
        "its data on {host} went back in time, as after restoring a disk image. Its apps are stopped"
    );
    let failover = |node| Operation::FailOver { volume: name.into(), node, force: false };
    let mut remedy = Remedy::run("continue with the newer copy", failover(None))
        .and_run(format!("to use the data on {host} instead"), failover(Some(host.into())));
    let users = state.volume_group([id]).1;
    if let Some(pinned) = users.iter().find(|user| user.app.is_confined_to(host)) {
        let app = &pinned.app.id;
        remedy =
            remedy.and_run(format!("{app} is pinned, so then"), Operation::move_volume(name, host));
    }
    let remedy = remedy.and_run(
        "the node's other data is old too. To restore it from an earlier backup",
        Operation::RestoreNode { node: host.into() },
    );
    AlertSubject::Volume(name.into()).alert(Kind::VolumeUnavailable, what, remedy)
}

fn divergence(snapshot: SnapshotId, host: &str) -> String {
    if snapshot.sequence == SnapshotId::FORGOTTEN {
        format!(
            "snapshot {snapshot} on {host} has writes that the volume lost when its owner's disk went back in time"
        )
    } else {
        format!(
            "snapshot {snapshot} has the data of its previous owner {host}: writes that were not replicated, data that a move could not prove to have copied exactly, or older data if that disk went back in time"
        )
    }
}
