//! In-place resizing: changes to only cpus, memory or disk, which can be applied to a running task.
//!
//! This module decides which changes qualify, and which tasks can be resized on their agent. It
//! never modifies the state: the deployer checks before it proposes a resize, and the state machine
//! checks again.

use super::{App, Instance, Resources, State, Task, Time};
use serde::{Deserialize, Serialize};

/// Label that disables in-place resizing, for apps that read their limits only at startup (such as
/// a JVM sizing its heap).
pub const LABEL_RESIZE: &str = "BRAMBLE_RESIZE";
/// The only value of [`LABEL_RESIZE`] that has an effect.
pub const RESIZE_BY_RESTART: &str = "restart";

/// A resize of a running task that the agent has not confirmed yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resize {
    /// The app version that requests the resize.
    pub version: Time,
    /// The new size; until the agent confirms it, the larger of old and new size is reserved.
    pub resources: Resources,
    /// The task's resources before the resize.
    pub before: Resources,
    /// Why the agent could not resize the task: it keeps its size and has to be replaced.
    pub refused: Option<String>,
}

/// An agent's report on a resize of a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SizeReport {
    /// Version of the app that has this size.
    pub version: Time,
    /// Why the task could not be resized.
    pub refused: Option<String>,
}

/// The reason why a task cannot be resized in place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unresizable {
    /// The change affects more than the size.
    NewTask,
    NotRunning,
    AgentUnreachable,
    NoCapacity,
    /// A constraint of the new configuration forbids the task's agent.
    Constraint,
    /// The agent has tried and failed.
    Refused(String),
}

impl Unresizable {
    /// Explains why a new task is needed.
    pub fn describe(&self) -> String {
        match self {
            Unresizable::NewTask => "more than its size has changed".into(),
            Unresizable::NotRunning => "it is not running yet".into(),
            Unresizable::AgentUnreachable => "its agent is unreachable".into(),
            Unresizable::NoCapacity => "its agent has no capacity for the new size".into(),
            Unresizable::Constraint => "its agent no longer satisfies a constraint".into(),
            Unresizable::Refused(why) => why.clone(),
        }
    }
}

impl App {
    /// Returns whether a resize is enough to turn tasks of `previous` into tasks of this app.
    /// Always false for a pod, whose containers each have their own size. Labels for which
    /// `is_ignored_label` is true do not affect tasks.
    pub fn only_resizes(&self, previous: &App, is_ignored_label: impl Fn(&str) -> bool) -> bool {
        let without_size = |app: &App| {
            let mut config = app.config();
            config.labels.retain(|label, _| !is_ignored_label(label));
            App {
                resources: Resources { gpus: app.resources.gpus, ..Resources::default() },
                resource_limits: None,
                ..config
            }
        };
        let by_restart = self.labels.get(LABEL_RESIZE).is_some_and(|v| v == RESIZE_BY_RESTART);
        !by_restart && self.pod.is_none() && without_size(self) == without_size(previous)
    }

    /// Returns the earliest version whose tasks differ from new tasks only in size.
    pub fn tasks_since(&self) -> Time {
        // The field is zero in apps that were stored before it existed.
        if self.last_restart == Time(0) { self.last_config_change } else { self.last_restart }
    }
}

impl Task {
    /// Returns the resize in progress, if any.
    pub fn resizing(&self) -> Option<&Resize> {
        self.resize.as_ref().filter(|resize| resize.refused.is_none())
    }
}

impl Instance {
    /// The version in the agent's assignment: that of the new size during a resize, else the
    /// instance's own.
    pub fn assigned_version(&self) -> Time {
        let resizing = self.task.as_ref().and_then(Task::resizing);
        resizing.map_or(self.version, |resize| resize.version)
    }
}

impl State {
    /// The definition in the agent's assignment ([`Instance::assigned_version`]).
    pub fn assigned_app<'a>(&'a self, instance: &'a Instance) -> Option<&'a App> {
        if let Some(app) = instance.owner.definition() {
            return Some(app);
        }
        self.record(&instance.app_id)?.at_version(instance.assigned_version())
    }
}
