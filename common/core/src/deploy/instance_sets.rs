//! An app's instances, sorted into the sets that the deployer needs.

use super::Moves;
use super::select::has_valid_placement;
use crate::model::{App, AppId, Goal, Instance, InstanceId, ReadyWhen, State, Time};

#[derive(Clone)]
pub(super) struct InstanceSets<'a> {
    /// The current definition; `None` while the app is being removed.
    pub app: Option<&'a App>,
    /// Instances with goal `Running` and the current configuration.
    pub new: Vec<&'a Instance>,
    /// Instances with goal `Running` and a different configuration.
    pub old: Vec<&'a Instance>,
    /// The number of instances that are stopping and not yet removed or parked.
    pub stopping: u32,
    /// Whether a stopping instance is misplaced, which is usually why it is being stopped.
    pub leaving: bool,
    /// Instances with goal `Running` that have been unreachable for too long to count.
    inactive: Vec<&'a Instance>,
    /// Stopped instances that are retained with their volumes.
    parked: Vec<&'a Instance>,
    /// Instances of `new` and `old` that are serving, regardless of size.
    serving: Vec<&'a InstanceId>,
}

impl<'a> InstanceSets<'a> {
    pub fn of(state: &'a State, app_id: &'a AppId) -> Self {
        let record = state.apps.get(app_id);
        let app = record.map(|r| r.app.as_ref());
        let mut sets = InstanceSets {
            app,
            new: vec![],
            old: vec![],
            stopping: 0,
            leaving: false,
            inactive: vec![],
            parked: vec![],
            serving: vec![],
        };
        for instance in state.instances_of(app_id) {
            if instance.is_parked() {
                sets.parked.push(instance);
                continue;
            }
            if instance.goal != Goal::Running {
                sets.stopping += 1;
                sets.leaving |= !has_valid_placement(instance);
                continue;
            }
            if state.is_inactive(&instance.id) {
                sets.inactive.push(instance);
                continue;
            }
            let current = record.is_none_or(|r| r.is_current(instance.assigned_version()));
            let set = if current { &mut sets.new } else { &mut sets.old };
            set.push(instance);
            // An old task is judged by the checks that it was started with.
            let instance_app = state.app_of(instance).or(app);
            let serves = instance_app.zip(instance.task.as_ref()).is_some_and(|(app, task)| {
                app.is_ready(task)
                    && !state.is_unreachable(task)
                    && state.ready_when(app) != ReadyWhen::Completed
            });
            if serves || instance.has_succeeded() {
                sets.serving.push(&instance.id);
            }
        }
        sets.serving.sort_unstable();
        sets
    }

    /// Returns whether the instance is serving and is not being resized.
    pub fn is_ready(&self, instance: &Instance) -> bool {
        let resizing = instance.task.as_ref().is_some_and(|task| task.resizing().is_some());
        self.serves(&instance.id) && !resizing
    }

    /// Returns whether the instance is in `new`.
    pub fn is_new(&self, instance: &Instance) -> bool {
        // `new` is sorted by id, like the state's instances.
        self.new.binary_search_by(|new| new.id.cmp(&instance.id)).is_ok()
    }

    /// Returns whether the instance is serving, even during a resize.
    pub fn serves(&self, id: &InstanceId) -> bool {
        self.serving.binary_search(&id).is_ok()
    }

    /// Counts the ready instances in `new`.
    pub fn new_ready_count(&self) -> u32 {
        self.count_ready(&self.new)
    }

    /// Counts the instances in `new` that have been ready for long enough at `now`.
    pub fn available_count(&self, state: &State, now: Time) -> u32 {
        let Some(app) = self.app else { return self.new_ready_count() };
        let proven = |i: &&&Instance| {
            let task = i.task.as_ref().filter(|_| self.is_ready(i));
            i.has_succeeded()
                || task.and_then(|task| state.proven_at(app, task)).is_some_and(|at| at <= now)
        };
        u32::try_from(self.new.iter().filter(proven).count()).unwrap_or(u32::MAX)
    }

    /// Counts the ready instances with goal `Running`.
    pub fn ready_count(&self) -> u32 {
        self.new_ready_count() + self.count_ready(&self.old)
    }

    /// Counts the instances with goal `Running` whose task has started, healthy or not.
    pub fn started_count(&self) -> u32 {
        let has_started = |i: &&&Instance| {
            i.completed || i.task.as_ref().is_some_and(|task| task.started_at.is_some())
        };
        u32::try_from(self.new.iter().chain(&self.old).filter(has_started).count())
            .unwrap_or(u32::MAX)
    }

    /// Counts the ready instances among `instances`.
    pub fn count_ready(&self, instances: &[&Instance]) -> u32 {
        let ready = instances.iter().filter(|i| self.is_ready(i)).count();
        u32::try_from(ready).unwrap_or(u32::MAX)
    }

    /// Counts the serving instances with goal Running.
    pub fn serving_count(&self) -> u32 {
        count(&self.serving)
    }

    /// Counts the instances with goal `Running`.
    pub fn desired_count(&self) -> u32 {
        count(&self.new) + count(&self.old)
    }

    /// Returns the moves that stop all instances. They are done when no instance is left.
    pub fn stop_all(&self) -> Moves {
        // Parked instances are retained as long as the app exists.
        let parked = if self.app.is_none() { self.parked.as_slice() } else { &[] };
        let all = self.new.iter().chain(&self.old).chain(&self.inactive).chain(parked);
        Moves {
            stop: all.map(|i| i.id.clone()).collect(),
            done: self.desired_count() == 0
                && self.stopping == 0
                && self.inactive.is_empty()
                && parked.is_empty(),
            ..Moves::default()
        }
    }
}

pub(super) fn count<T>(list: &[T]) -> u32 {
    u32::try_from(list.len()).unwrap_or(u32::MAX)
}
