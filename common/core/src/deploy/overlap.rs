//! Decides whether tasks of different versions count against each other for `UNIQUE` and `MAX_PER`.
//!
//! An update that runs extra instances needs room for them, so the versions are counted separately,
//! as in Marathon. Any other update stops a task before it adds the replacement, which can then take
//! the freed slot. Only the constraint can direct it there: the agent's offer may still include the
//! old task, and another agent may have more free resources anyway.

use super::migration::allows_surge;
use super::staged;
use crate::model::{AppId, Instance, State, TaskPlacement};

impl State {
    /// Returns the placements among an app's `instances` that `UNIQUE` and `MAX_PER` count
    /// regardless of their version. Returns `None` if each version is counted separately, or if
    /// that makes no difference.
    pub(crate) fn places_across_versions<'a>(
        &self,
        app_id: &AppId,
        instances: impl Iterator<Item = &'a Instance>,
    ) -> Option<Vec<TaskPlacement>> {
        let app = &self.apps.get(app_id)?.app;
        if !app.constraints.iter().any(|rule| rule.operator.limits_task_count()) {
            return None;
        }
        let surges = match self.staged_rollout(app_id) {
            Some(rollout) => staged::allows_surge(app, rollout),
            None => allows_surge(app),
        };
        if surges || self.instances_of(app_id).all(|instance| self.is_current(instance)) {
            return None;
        }
        let places = instances.filter(|i| !self.is_inactive(&i.id)).filter_map(|instance| {
            // A migrating task does not block its own replacement.
            let task = instance.task.as_ref()?;
            (task.misplaced.is_none() || !self.is_current(instance)).then(|| self.place_of(task))
        });
        Some(places.collect())
    }
}
