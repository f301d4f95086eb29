//! Selects the instances to stop when an app is scaled down (Marathon's contract, section 8).

use super::instance_sets::InstanceSets;
use crate::model::{App, Instance, InstanceId, KillSelection, Operator, State, TaskState};
use crate::scheduler::field_value;
use std::collections::BTreeMap;

/// Selects `surplus` instances to stop, by these criteria in order:
///
/// 1. Launch progress: no task, then unreachable, staging, starting and running.
/// 2. Old configurations before the current one.
/// 3. Misplaced instances before well-placed ones.
/// 4. Members of the largest `GROUP_BY` group, so that the groups stay balanced.
/// 5. The app's `killSelection`.
pub(super) fn choose_to_stop(
    state: &State,
    app: &App,
    sets: &InstanceSets<'_>,
    surplus: u32,
) -> Vec<InstanceId> {
    if surplus == 0 {
        return Vec::new();
    }
    let mut candidates: Vec<&Instance> = sets.new.iter().chain(&sets.old).copied().collect();
    let rank = |i: &Instance| (progress(state, i), sets.is_new(i), has_valid_placement(i));
    candidates.sort_by_key(|i| (rank(i), age_order(app, i), &i.id));
    let field = app.constraints.iter().find(|c| c.operator == Operator::GroupBy).map(|c| &c.field);
    let mut chosen = Vec::new();
    while chosen.len() < surplus as usize && !candidates.is_empty() {
        let tied = candidates.iter().take_while(|i| rank(i) == rank(candidates[0])).count();
        let index =
            field.map_or(0, |field| index_in_largest_group(state, field, &candidates, tied));
        chosen.push(candidates.remove(index).id.clone());
    }
    chosen
}

/// Among the first `tied` instances in `candidates`, returns the index of the first whose group is
/// largest. Group sizes are counted over all of `candidates`.
fn index_in_largest_group(
    state: &State,
    field: &str,
    candidates: &[&Instance],
    tied: usize,
) -> usize {
    let groups: Vec<Option<String>> = candidates.iter().map(|i| group(state, field, i)).collect();
    let mut sizes: BTreeMap<&str, usize> = BTreeMap::new();
    for group in groups.iter().flatten() {
        *sizes.entry(group).or_default() += 1;
    }
    let size = |at: usize| groups[at].as_deref().map_or(0, |g| sizes[g]);
    (0..tied).fold(0, |best, at| if size(at) > size(best) { at } else { best })
}

fn group(state: &State, field: &str, instance: &Instance) -> Option<String> {
    let task = instance.task.as_ref()?;
    let (host, attributes) = state.place_of(task);
    field_value(field, &host, &attributes).map(std::borrow::Cow::into_owned)
}

/// Ranks an instance by launch progress. An unreachable instance may no longer exist.
fn progress(state: &State, instance: &Instance) -> u8 {
    let reachable = |id| state.agents.get(id).is_some_and(|agent| agent.reachable);
    match &instance.task {
        None => 0,
        Some(task) if !reachable(&task.agent_id) => 1,
        Some(task) => match task.state {
            TaskState::Staging => 2,
            TaskState::Starting => 3,
            _ => 4,
        },
    }
}

/// Returns whether an instance may stay on its agent.
pub(super) fn has_valid_placement(instance: &Instance) -> bool {
    instance.task.as_ref().is_none_or(|task| task.misplaced.is_none())
}

/// Returns a sort key that is lower for instances that the app's `killSelection` stops first.
pub(super) fn age_order(app: &App, instance: &Instance) -> u64 {
    let start = instance.task.as_ref().map(|t| t.started_at.unwrap_or(t.staged_at));
    let start = start.unwrap_or(instance.since).0;
    match app.kill_selection {
        KillSelection::OldestFirst => start,
        KillSelection::YoungestFirst => u64::MAX - start,
    }
}
