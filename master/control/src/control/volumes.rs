//! The volume loop: advances operations, places replicas, and fails volumes over.

use super::deployer::UnreachableSince;
use super::{Control, sleep_or_never};
use crate::backoff::Backoff;
use crate::leader::volume_reports::VolumeReportBook;
use bramble_core::command::Command;
use bramble_core::model::{AgentId, NodeId, Scope, State, VolumeId, VolumeReports, VolumeRevision};
use bramble_core::volumes::{
    Evacuation, FAILOVER_POLL_MS, Observations, evacuations, failing_copies, reconcile, report_of,
};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// How often the voters are counted while volumes are replicated. A membership change does not
/// change the state.
const VOTER_POLL: Duration = Duration::from_secs(5);

/// When this leader first saw each failing copy.
#[derive(Default)]
struct FailingSince(BTreeMap<(VolumeId, AgentId), Instant>);

impl FailingSince {
    /// Returns [`Observations::failing_ms`].
    fn update(
        &mut self,
        state: &State,
        reports: &VolumeReports,
        book: &VolumeReportBook,
    ) -> BTreeMap<(VolumeId, AgentId), u64> {
        let now = Instant::now();
        let first_seen = |copy| {
            let since = self.0.get(&copy).copied().unwrap_or(now);
            (copy, since)
        };
        self.0 = failing_copies(state, reports).into_iter().map(first_seen).collect();
        let elapsed = self.0.iter().map(|((id, agent_id), since)| {
            let is_silent = report_of(reports, agent_id, id).is_none();
            let lease = book.last_lease_request(agent_id).filter(|_| is_silent);
            let elapsed =
                now.saturating_duration_since(lease.map_or(*since, |lease| lease.max(*since)));
            ((id.clone(), agent_id.clone()), u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX))
        });
        elapsed.collect()
    }
}

/// The volumes that have changed since the last pass without commands.
#[derive(Default)]
struct Backlog {
    volumes: Scope<VolumeId>,
    revision: VolumeRevision,
    nodes: Vec<NodeId>,
}

impl Backlog {
    /// `reported` has the volumes whose reports have changed.
    fn reconcile(
        &mut self,
        state: &State,
        seen: &Observations<'_>,
        reported: &Scope<VolumeId>,
    ) -> Vec<Command> {
        self.volumes.merge(reported);
        self.volumes.merge(&state.volumes.take_changes(&mut self.revision));
        if !state.volumes.is_empty() && !state.nodes.keys().eq(&self.nodes) {
            (self.volumes, self.nodes) = (Scope::All, state.nodes.keys().cloned().collect());
        }
        let commands = reconcile(state, seen, &self.volumes);
        debug_assert_eq!(
            commands,
            reconcile(state, seen, &Scope::All),
            "a change was not recorded"
        );
        if commands.is_empty() {
            self.volumes = Scope::default();
        }
        commands
    }
}

pub(super) async fn run(control: &Control, stop: &CancellationToken) {
    let book = &control.leader_state.volumes;
    let (mut changes, mut reports) = (control.store.watch(), book.watch());
    let mut held = control.leader_state.pauses.watch();
    let mut unreachable = UnreachableSince::default();
    let mut failing = FailingSince::default();
    let mut backlog = Backlog::default();
    let mut backoff = Backoff::default();
    loop {
        changes.mark_unchanged();
        reports.mark_unchanged();
        let members = control.membership.members();
        let voters = crate::raft_members::voter_count(&members);
        book.set_voters(voters);
        let (commands, mut pause) = control.store.read(|state| {
            // A backup names its volume before the state has the pause, so the state is read first.
            let paused = held.borrow_and_update().clone();
            unreachable.update(state);
            let (now, unreachable_ms) = (control.store.now(), &unreachable.elapsed_ms());
            let (commands, failing_ms) = book.read_changes(|reports, reported| {
                let failing_ms = failing.update(state, reports, book);
                let seen = Observations {
                    reports,
                    voters,
                    now,
                    unreachable_ms,
                    failing_ms: &failing_ms,
                    paused: &paused,
                };
                (backlog.reconcile(state, &seen, &reported), failing_ms)
            });
            let replicated =
                state.volumes.managed().filter(|(_, volume)| volume.desired_replicas() > 0);
            let pauses = replicated.map(|(id, volume)| match &volume.node {
                Some(owner)
                    if (unreachable_ms.contains_key(owner)
                        || failing_ms.contains_key(&(id.clone(), owner.clone())))
                        && volume.failover_after_ms().is_some() =>
                {
                    Duration::from_millis(FAILOVER_POLL_MS)
                }
                _ => VOTER_POLL,
            });
            let drained = state.draining.keys().flat_map(|node| evacuations(state, node));
            let retries = drained.filter_map(|(.., evacuation)| match evacuation {
                Evacuation::Failed { retry_at, .. } if retry_at > now => {
                    Some(Duration::from_millis(retry_at.since_ms(now)))
                }
                _ => None,
            });
            (commands, pauses.chain(retries).min())
        });
        if commands.is_empty() {
            backoff.reset();
        }
        for command in commands {
            tracing::info!(?command, "changing a volume");
            if let Err(error) = control.propose.propose(command).await {
                tracing::warn!(%error, "failed to change a volume, will retry");
                // Reports keep arriving, and must not start the next pass.
                stop.run_until_cancelled(tokio::time::sleep(backoff.after(&error))).await;
                pause = Some(Duration::ZERO);
                break;
            }
        }
        tokio::select! {
            () = stop.cancelled() => return,
            changed = changes.changed() => if changed.is_err() { return },
            Ok(()) = reports.changed() => {}
            Ok(()) = held.changed() => {}
            () = sleep_or_never(pause) => {}
        }
    }
}
