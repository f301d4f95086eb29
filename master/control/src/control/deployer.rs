//! The deployer loop. It is the only loop that changes instance goals and advances deployments.
//! [`bramble_core::lookahead`] anticipates its routine commands.

use super::prefetch::Prefetches;
use super::{Control, sleep_or_never};
use crate::backoff::{Backoff, RETRY_DELAY};
use crate::debounce::Debounce;
use crate::propose::ProposeError;
use crate::random_ids::RandomIds;
use crate::store::Subscription;
use bramble_core::command::{Command, ItemChange, Rejection};
use bramble_core::deploy;
use bramble_core::lease::{LEASE_MARGIN_MS, LEASE_MS};
use bramble_core::model::{AgentId, AppId, Scope, State, Time};
use bramble_protocol::settings::REBALANCE;
use futures_util::{StreamExt, stream};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Maximum number of concurrent proposals.
const CONCURRENT_PROPOSALS_MAX: usize = 64;

/// Grace period in milliseconds before a new leader enforces deadlines by rolling back deployments
/// or stopping tasks. It lets agents deliver the status updates that they could not send while
/// there was no leader.
const NEW_LEADER_GRACE_MS: u64 = 10_000;

/// How long this leader must have seen an agent as unreachable before its leases count as expired.
const LEASE_EXPIRY: Duration = Duration::from_millis(LEASE_MS + LEASE_MARGIN_MS);

/// Looking for a task to rebalance examines the whole cluster. It is delayed by this multiple of the
/// time that it takes, up to a limit.
const REBALANCE_DELAY_FACTOR: u32 = 100;
const REBALANCE_DELAY_MAX: Duration = Duration::from_secs(5);

pub(super) async fn run(control: &Control, stop: &CancellationToken) {
    let mut changes = control.store.watch();
    let grace_ends_at = Instant::now() + Duration::from_millis(NEW_LEADER_GRACE_MS);
    let mut deployer = Deployer {
        subscription: control.store.subscribe(),
        scope: Scope::default(),
        unreachable: UnreachableSince::default(),
        rebalancing: Debounce::new(REBALANCE_DELAY_FACTOR, REBALANCE_DELAY_MAX),
        prefetches: Prefetches::default(),
    };
    let mut backoff = Backoff::default();
    loop {
        changes.mark_unchanged();
        let pass = reconcile(control, grace_ends_at, &mut deployer);
        if pass.commands.is_empty() {
            backoff.reset();
            tokio::select! {
                () = stop.cancelled() => return,
                changed = changes.changed() => if changed.is_err() { return },
                () = sleep_or_never(pass.pause) => {}
                () = deployer.prefetches.wait() => {}
            }
            continue;
        }
        let Err(error) = propose_all(control, pass.commands).await else { continue };
        // An earlier entry has already ended the step, so the next pass is different.
        let is_overtaken = matches!(
            error,
            ProposeError::Rejected(
                Rejection::StepMismatch { .. } | Rejection::DeploymentUnknown(_)
            )
        );
        if is_overtaken && changes.has_changed().unwrap_or(false) {
            continue;
        }
        tracing::warn!(%error, "failed to commit deployment changes, will retry");
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(backoff.after(&error)) => {}
        }
    }
}

/// The state that one pass leaves to the next.
struct Deployer {
    subscription: Subscription,
    /// The apps that have changed, or that still needed work after the last pass.
    scope: Scope<AppId>,
    unreachable: UnreachableSince,
    rebalancing: Debounce,
    prefetches: Prefetches,
}

struct DeployPass {
    commands: Vec<Command>,
    /// Time until the next deadline, which triggers no notification of its own.
    pause: Option<Duration>,
}

/// When this leader first saw each agent as unreachable. Tasks that must not run twice cannot rely
/// on the replicated time: wall clocks can be changed, but this monotonic clock cannot.
#[derive(Default)]
pub(super) struct UnreachableSince(BTreeMap<AgentId, (Time, Instant)>);

impl UnreachableSince {
    pub fn update(&mut self, state: &State) {
        // An agent that returned between two passes has a new time in the state.
        self.0.retain(|id, (since, _)| state.unreachable_since.get(id) == Some(since));
        for (id, since) in &state.unreachable_since {
            if !self.0.contains_key(id) {
                self.0.insert(id.clone(), (*since, Instant::now()));
            }
        }
    }

    /// Returns for how many milliseconds each agent has been unreachable.
    pub fn elapsed_ms(&self) -> BTreeMap<AgentId, u64> {
        let ms = |since: &Instant| u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.0.iter().map(|(id, (_, since))| (id.clone(), ms(since))).collect()
    }

    fn leases_expired(&self, id: &AgentId, now: Instant) -> bool {
        self.0.get(id).is_some_and(|(_, since)| now >= *since + LEASE_EXPIRY)
    }

    /// Returns the time from `now` until the next agent's leases expire. Pass the same `now` as to
    /// the expiry check, or a lease that expires between the two would be missed until the next
    /// event.
    fn next_expiry(&self, now: Instant) -> Option<Duration> {
        let remaining =
            |(_, since): &(Time, Instant)| (*since + LEASE_EXPIRY).checked_duration_since(now);
        self.0.values().filter_map(remaining).filter(|remaining| !remaining.is_zero()).min()
    }
}

/// Computes the commands that are due: first for deployments, then for apps outside any deployment.
fn reconcile(
    control: &Control,
    grace_ends_at: Instant,
    Deployer { subscription, scope, unreachable, rebalancing, prefetches }: &mut Deployer,
) -> DeployPass {
    let grace_remaining = grace_ends_at.saturating_duration_since(Instant::now());
    control.store.read_changes(subscription, |state, changes| {
        scope.merge(&changes.apps);
        // Use the clock, because a deadline may pass while no entry is applied.
        let now = control.store.now();
        unreachable.update(state);
        let checked_at = Instant::now();
        let mut commands = deploy::unreachable_commands(state, now, &|id| unreachable.leases_expired(id, checked_at));
        let mut pulls = prefetches.update(control, state, now);
        commands.append(&mut pulls.commands);
        for deployment in state.deployments.values() {
            let grace_elapsed = grace_remaining.is_zero();
            let rollback = grace_elapsed.then(|| deploy::roll_back_overdue(deployment, state, now, &mut RandomIds));
            match rollback.flatten() {
                Some(rollback) => {
                    tracing::info!(deployment_id = %deployment.id, "deployment deadline exceeded, rolling back");
                    commands.push(rollback);
                }
                None => {
                    let advance = deploy::advance(deployment, state, now, &mut RandomIds);
                    commands.extend(advance.commands.into_iter().filter(|command| !pulls.delays(state, command)));
                }
            }
        }
        if grace_remaining.is_zero() {
            commands.extend(deploy::stuck(state, now));
        }
        commands.extend(deploy::expired(state, now));
        let used_paths = state.path_uses(scope);
        let has_used_paths = !used_paths.is_empty();
        if has_used_paths {
            commands.push(Command::ChangeItems(ItemChange::Track(used_paths)));
        }
        commands.extend(deploy::cancel_rebalance(state, now));
        let rebalanced = rebalancing.run(|| {
            if control.store.settings(state).get(REBALANCE) && grace_remaining.is_zero() {
                commands.extend(deploy::rebalance(state, now));
            }
            deploy::next_rebalance(state, now).map(|at| at.since_ms(now).max(1))
        });
        let until_rebalance = rebalanced.map_or_else(Some, |next_ms| {
            next_ms.map(|ms| Duration::from_millis(ms).max(grace_remaining))
        });
        let (scalings, drifted) = (deploy::scale_global(state, scope, &mut RandomIds), deploy::drifted(state, scope));
        debug_assert_eq!(drifted, deploy::drifted(state, &Scope::All), "a change was not recorded");
        let is_scaling = !scalings.is_empty();
        commands.extend(scalings);
        commands.extend(deploy::reconcile_drifted(state, &drifted, &mut RandomIds));
        // Keep the scope until the commands have succeeded.
        if !is_scaling && !has_used_paths {
            *scope = Scope::Only(drifted);
        }
        let until_unreachable = deploy::next_unreachable_deadline(state, now).map(|at| at.since_ms(now).max(1));
        let until_unreachable = until_unreachable.map(Duration::from_millis);
        let deadlines =
            [deploy::next_deadline(state), deploy::next_stuck(state), deploy::next_expiry(state)];
        let deadline = deadlines.into_iter().flatten().min().map(|deadline| {
            // An expired deadline that triggers no action must not make this loop spin.
            let remaining = Duration::from_millis(deadline.since_ms(now));
            (if deadline > now { remaining } else { RETRY_DELAY }).max(grace_remaining)
        });
        let until_proven = deploy::next_available(state, now).map(|at| at.since_ms(now).max(1));
        let until_proven = until_proven.map(Duration::from_millis);
        let pause = deadline
            .into_iter()
            .chain(until_proven)
            .chain(until_unreachable)
            .chain(unreachable.next_expiry(checked_at))
            .chain(until_rebalance)
            .chain(pulls.retry_at.map(|at| Duration::from_millis(at.since_ms(now))))
            .min();
        DeployPass { commands, pause }
    })
}

async fn propose_all(control: &Control, commands: Vec<Command>) -> Result<(), ProposeError> {
    // Propose in order but concurrently, so that the commands share a disk write. Otherwise a
    // thousand new apps would need a thousand writes.
    let proposals = commands.into_iter().map(|command| {
        tracing::debug!(?command, "proposing deployment command");
        control.propose.propose(command)
    });
    let mut proposals = stream::iter(proposals).buffered(CONCURRENT_PROPOSALS_MAX);
    let mut outcome = Ok(());
    while let Some(committed) = proposals.next().await {
        match committed {
            // The commands of other apps do not depend on this one.
            Err(rejected @ ProposeError::Rejected(_)) => outcome = outcome.and(Err(rejected)),
            committed => drop(committed?),
        }
    }
    outcome
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_is_always_expired_or_awaited() {
        let (id, since) = (AgentId::new("n"), Instant::now());
        let unreachable = UnreachableSince(BTreeMap::from([(id.clone(), (Time(0), since))]));
        let millisecond = Duration::from_millis(1);
        let offsets = [Duration::ZERO, LEASE_EXPIRY - millisecond, LEASE_EXPIRY, LEASE_EXPIRY * 2];
        for (offset, expired) in offsets.into_iter().zip([false, false, true, true]) {
            let now = since + offset;
            assert_eq!(unreachable.leases_expired(&id, now), expired, "{offset:?}");
            assert_eq!(unreachable.next_expiry(now), (!expired).then(|| LEASE_EXPIRY - offset));
        }
    }
}
