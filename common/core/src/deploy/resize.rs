//! Resizes running tasks in place when only an app's size has changed. The Restart action then
//! replaces the tasks that cannot be resized.

use super::Moves;
use super::instance_sets::{InstanceSets, count};
use crate::model::{App, InstanceId, State};

/// Returns the next in-place resizes of a Restart action, or `None` if there are none left.
pub(super) fn moves(state: &State, app: &App, sets: &InstanceSets<'_>) -> Option<Moves> {
    // Do not reserve capacity for an instance that will be surplus.
    let missing = app.instances.saturating_sub(count(&sets.new));
    if missing == 0 || sets.old.is_empty() {
        return None;
    }
    let resizable = state.resizable(&app.id).into_iter().filter(|(_, result)| result.is_ok());
    let resize: Vec<InstanceId> = resizable.map(|(id, _)| id).take(missing as usize).collect();
    (!resize.is_empty()).then(|| Moves { resize, ..Moves::default() })
}
