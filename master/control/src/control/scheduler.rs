//! The scheduler: matches pending instances with current offers, and offers the rest to
//! frameworks.

use super::offer_cache::OfferCache;
use super::{Control, sleep_or_never};
use crate::backoff::Backoff;
use crate::debounce::Debounce;
use crate::leader::offers::Pending;
use crate::store::Subscription;
use bramble_core::command::{Command, InstancePlacement};
use bramble_core::deploy::prefer_holders;
use bramble_core::event::Event;
use bramble_core::level::Gate;
use bramble_core::model::{InstanceId, Resources};
use bramble_core::scheduler::{self, Placement, Policy};
use bramble_core::volumes::{keep_room, pending_failovers};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Milliseconds between passes while an instance waits for resources that may be freed without an
/// event, such as a port that another process closes.
const POLL_INTERVAL_MS: u64 = 5_000;

/// The first delay before the scheduler retries a rejected placement. By then the agent's offer or the state is
/// usually up to date.
const REJECTED_RETRY: Duration = Duration::from_millis(50);

/// Allocating to frameworks examines the whole cluster. It is delayed by this multiple of the time
/// that it takes, up to a limit, so that it does not hold up the placement of apps.
const ALLOCATION_DELAY_FACTOR: u32 = 3;
const ALLOCATION_DELAY_MAX: Duration = Duration::from_millis(500);

/// The state that one pass leaves to the next.
struct Scheduler {
    subscription: Subscription,
    offers: OfferCache,
    allocation: Debounce,
    round: u64,
}

pub(super) async fn run(control: &Control, stop: &CancellationToken) {
    let mut changes = control.store.watch();
    let mut offers = control.leader_state.offers.watch();
    let mut frameworks = control.frameworks.watch();
    let mut scheduler = Scheduler {
        subscription: control.store.subscribe(),
        offers: OfferCache::default(),
        allocation: Debounce::new(ALLOCATION_DELAY_FACTOR, ALLOCATION_DELAY_MAX),
        round: 0,
    };
    let mut backoff = Backoff::default();
    loop {
        changes.mark_unchanged();
        offers.mark_unchanged();
        frameworks.mark_unchanged();
        let pass = schedule(control, &mut scheduler);
        if let Some(pause) =
            assign(control, pass.placement.decisions, &pass.needs, &mut backoff).await
        {
            tokio::select! {
                () = stop.cancelled() => return,
                () = tokio::time::sleep(pause) => {}
            }
            continue;
        }
        let pause = pass.next_ms.map(Duration::from_millis);
        tokio::select! {
            () = stop.cancelled() => return,
            changed = changes.changed() => if changed.is_err() { return },
            changed = offers.changed() => if changed.is_err() { return },
            changed = frameworks.changed() => if changed.is_err() { return },
            () = sleep_or_never(pause) => {}
        }
    }
}

struct SchedulePass {
    placement: Placement,
    /// Resources of the placed instances, to deduct from the offer book.
    needs: BTreeMap<InstanceId, Resources>,
    next_ms: Option<u64>,
}

fn schedule(
    control: &Control,
    Scheduler { subscription, offers, allocation, round }: &mut Scheduler,
) -> SchedulePass {
    *round += 1;
    control.store.read_changes(subscription, |state, changes| {
        if changes.apps.is_all() {
            offers.invalidate();
        }
        // Use the clock, because a launch delay may end while no entry is applied.
        let now = control.store.now();
        let mut demands = state.demands(now);
        if !demands.is_empty() && !state.unreachable_since.is_empty() {
            prefer_holders(state, &control.leader_state.images.holdings(), &mut demands);
        }
        let mut offers = if demands.is_empty() && !control.frameworks.has_schedulers() {
            Cow::default()
        } else {
            Cow::from(offers.current(&control.leader_state.offers, state))
        };
        if demands
            .iter()
            .flat_map(|demand| demand.app.port_requests())
            .any(|request| request.fixed.is_some())
        {
            offers = scheduler::with_fixed_ports(state, offers.into_owned(), &demands).into();
        }
        if !offers.is_empty() && !state.unreachable_since.is_empty() {
            let book = &control.leader_state.volumes;
            let pending = book.read(|reports| pending_failovers(state, reports, book.voters()));
            if !pending.is_empty() {
                keep_room(&pending, offers.to_mut());
            }
        }
        control.frameworks.restrict(state, &offers, &mut demands, now);
        // The commit of a batch starts the next pass.
        let (policy, batch) = (Policy { port_seed: *round }, scheduler::batch_size(offers.len()));
        let mut placement = scheduler::place_batch(&offers, &demands, &policy, batch);
        if !state.supports(Gate::RetainedLayers) {
            placement.decisions.iter_mut().for_each(|decision| decision.retains_layer = false);
        }
        let requirements = demands
            .iter()
            .map(|demand| (demand.instance_id.clone(), demand.app.resources))
            .collect();
        control.leader_state.diagnostics.record_placement(&placement, &offers, now);
        let next_round = allocation
            .run(|| control.frameworks.allocate(state, &offers, (&demands, &placement), now))
            .unwrap_or_else(|delay| Some(now.plus_ms(delay.as_millis() as u64)));
        let wakes = state.next_wake(now).into_iter().chain(next_round);
        let retry_ms = (!placement.refused.is_empty()).then_some(POLL_INTERVAL_MS);
        let next_ms = wakes.map(|at| at.since_ms(now).max(1)).chain(retry_ms).min();
        SchedulePass { placement, needs: requirements, next_ms }
    })
}

/// Commits the placements. Returns a retry delay if another pass right away would fail in the same
/// way.
async fn assign(
    control: &Control,
    decisions: Vec<InstancePlacement>,
    requirements: &BTreeMap<InstanceId, Resources>,
    backoff: &mut Backoff,
) -> Option<Duration> {
    if decisions.is_empty() {
        backoff.reset();
        return None;
    }
    match control.propose.propose(Command::Assign { assignments: decisions.clone() }).await {
        Ok(committed) => {
            let mut rejected = 0;
            for event in &committed.events {
                if let Event::AssignmentRefused { instance_id, reason, .. } = event {
                    tracing::debug!(%instance_id, ?reason, "stale placement rejected");
                    rejected += 1;
                }
            }
            if rejected < decisions.len() {
                backoff.reset();
            }
            for placed in decisions {
                let resources = requirements.get(&placed.instance_id).copied().unwrap_or_default();
                let (ports, devices) = (placed.ports, placed.devices);
                let pending = Pending { index: committed.index, resources, ports, devices };
                control.leader_state.offers.record_placement(&placed.agent_id, pending);
            }
            (rejected > 0).then(|| backoff.next(REJECTED_RETRY))
        }
        Err(error) => {
            tracing::warn!(%error, "failed to commit placements, will retry");
            Some(backoff.after(&error))
        }
    }
}
