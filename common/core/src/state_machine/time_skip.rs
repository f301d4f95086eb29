//! Advances cluster time, and postpones the timers whose expiry would delete data or stop tasks.

use crate::model::{Owner, State, Time};
use std::sync::Arc;

pub(super) fn skip_to(state: &mut State, to: Time) {
    let skipped_ms = to.since_ms(state.now);
    let postpone = |time: &mut Time| *time = time.plus_ms(skipped_ms);
    postpone(&mut state.now);
    state.unreachable_since.values_mut().for_each(postpone);
    for retention in state.volumes.values_mut().flat_map(|volume| &mut volume.retention) {
        postpone(&mut retention.since);
    }
    for deployment in state.deployments.values_mut() {
        let rollouts = Arc::make_mut(deployment).rollouts.values_mut();
        rollouts.flat_map(|rollout| &mut rollout.deadline).for_each(postpone);
    }
    for update in state.apps.values_mut().flat_map(|record| &mut record.updates.last) {
        update.watch.iter_mut().for_each(|watch| postpone(&mut watch.started_at));
    }
    for instance in state.instances.values_mut() {
        let started_at = instance.task.as_ref().and_then(|task| task.started_at);
        if started_at.is_none() {
            // The launch timeout counts from here.
            postpone(&mut instance.since);
        }
        if let Owner::Job(run) = &mut instance.owner {
            Arc::make_mut(run).started =
                run.started.or(started_at).map(|at| at.plus_ms(skipped_ms));
        }
    }
}
