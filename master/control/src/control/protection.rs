//! Replicates the anonymous volumes of protected services. They exist only once their instances are placed, so a
//! deployment cannot do that.

use super::Control;
use crate::raft_members::voter_count;
use bramble_core::command::{Command, VolumeChange};
use bramble_core::model::{
    FAILOVER_VOTERS_MIN, ReplicationOptions, State, VolumeRecord, starting_size,
};
use bramble_core::state_machine::check_volume_change;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const PASS_INTERVAL: Duration = Duration::from_secs(1);

pub(super) async fn run(control: &Control, stop: &CancellationToken) {
    stop.run_until_cancelled(follow(control)).await;
}

async fn follow(control: &Control) {
    let (leader, mut changes) = (control.leader(), control.store.watch());
    loop {
        changes.mark_unchanged();
        let voters = voter_count(&control.membership.members());
        for change in control.store.read(|state| conversions(state, voters)) {
            if let Err(error) = leader.commit(Command::ChangeVolume(change)).await {
                tracing::warn!(%error, "failed to replicate the volume of a protected service");
                break;
            }
        }
        tokio::time::sleep(PASS_INTERVAL).await;
        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// A conversion that has failed is not repeated.
fn conversions(state: &State, voters: usize) -> Vec<VolumeChange> {
    let failover = (voters >= FAILOVER_VOTERS_MIN).then_some("auto");
    let options = ReplicationOptions { copies: Some(2), failover, ..ReplicationOptions::default() };
    let replication = options.apply(None).ok().flatten();
    let is_due = |volume: &VolumeRecord| {
        volume.replication.is_none()
            && volume.failure.is_none()
            && volume.retention.is_none()
            && volume.state.is_provisioned()
            && volume.instance_of.as_ref().is_some_and(|id| {
                let service =
                    state.project_of(id).and_then(|project| project.spec.services.get(id));
                service.is_some_and(|it| it.is_protected)
                    && state.deployments_touching(id).next().is_none()
            })
    };
    let mut changes = Vec::new();
    for (id, volume) in state.volumes.iter().filter(|(_, volume)| is_due(volume)) {
        let update = VolumeChange::Update {
            id: id.clone(),
            size_bytes: volume.size_bytes.max(starting_size(0)),
            replication,
        };
        if check_volume_change(state, &update).is_ok() {
            changes.extend([VolumeChange::SetGrowth { id: id.clone(), grows: true }, update]);
        }
    }
    changes
}
