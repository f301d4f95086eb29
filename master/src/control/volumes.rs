//! The volume loop: advances operations, places replicas, and fails volumes over.

use super::deployer::UnreachableSince;
use super::{Control, RETRY_MS, sleep_or_never};
use bramble_core::autopilot::RaftRole;
use bramble_core::volumes::{FAILOVER_POLL_MS, Observations, reconcile};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// How often the voters are counted while volumes are replicated. A membership change does not
/// change the state.
const VOTER_POLL: Duration = Duration::from_secs(5);

pub(super) async fn run(control: &Control, stop: &CancellationToken) {
    let book = &control.offers.volumes;
    let (mut changes, mut reports) = (control.store.watch(), book.watch());
    let mut unreachable = UnreachableSince::default();
    loop {
        changes.mark_unchanged();
        reports.mark_unchanged();
        let members = control.membership.members();
        let voters = members.iter().filter(|member| member.raft_role == RaftRole::Voter).count();
        book.set_voters(voters);
        let (commands, mut pause) = control.store.read(|state| {
            unreachable.update(state);
            let (now, unreachable_ms) = (control.store.now(), &unreachable.elapsed_ms());
            let commands = book.read(|reports| {
                reconcile(state, &Observations { reports, voters, now, unreachable_ms })
            });
            let replicated = state.volumes.values().filter(|volume| volume.desired_replicas() > 0);
            let pauses = replicated.map(|volume| match &volume.node {
                Some(owner)
                    if unreachable_ms.contains_key(owner)
                        && volume.failover_after_ms().is_some() =>
                {
                    Duration::from_millis(FAILOVER_POLL_MS)
                }
                _ => VOTER_POLL,
            });
            (commands, pauses.min())
        });
        for command in commands {
            tracing::info!(?command, "changing a volume");
            if let Err(error) = control.propose.propose(command).await {
                tracing::warn!(%error, "failed to change a volume, will retry");
                pause = Some(Duration::from_millis(RETRY_MS));
                // A rejected command also counts as a change, which must not start the next pass.
                sleep_or_never(pause).await;
                break;
            }
        }
        tokio::select! {
            () = stop.cancelled() => return,
            changed = changes.changed() => if changed.is_err() { return },
            Ok(()) = reports.changed() => {}
            () = sleep_or_never(pause) => {}
        }
    }
}
