//! In-place changes: changes to only cpus, memory, disk or some labels, which a running task can get.
//!
//! This module decides which changes qualify, and which tasks can be resized on their agent. It
//! never modifies the state: the deployer checks before it proposes a resize, and the state machine
//! checks again.

use super::{App, Instance, Label, Resources, State, Task, Time, VIP_PREFIX};
use crate::replay;
use serde::{Deserialize, Serialize};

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
    /// Returns whether the tasks of `previous` can become tasks of this app without a restart.
    pub fn keeps_tasks_of(&self, previous: &App, level: u32) -> bool {
        // The containers of a pod each have their own size.
        let is_resizable = self.pod.is_none()
            && [self, previous].iter().all(|app| !app.policy().resizes_by_restart());
        let may_keep = is_resizable
            || (replay::ROUTING_LABELS.applies_at(level) && self.has_size_of(previous));
        may_keep && self.task_config(level) == previous.task_config(level)
    }

    pub fn has_size_of(&self, other: &App) -> bool {
        self.resources == other.resources && self.resource_limits == other.resource_limits
    }

    /// Returns the configuration without the parts that can change in place.
    fn task_config(&self, level: u32) -> App {
        let mut app = App {
            resources: Resources { gpus: self.resources.gpus, ..Resources::default() },
            resource_limits: None,
            ..self.config()
        };
        app.labels.retain(|name, _| !Label::changes_in_place(name, level));
        if replay::ROUTING_LABELS.applies_at(level) {
            let mappings =
                app.container.iter_mut().flat_map(|container| &mut container.port_mappings);
            let containers = app.pod.iter_mut().flat_map(|pod| &mut pod.containers);
            let endpoints = containers.flat_map(|container| &mut container.endpoints);
            let ports = (app.port_definitions.iter_mut().map(|port| &mut port.labels))
                .chain(mappings.flatten().map(|port| &mut port.labels))
                .chain(endpoints.map(|port| &mut port.labels));
            for labels in ports {
                labels.retain(|name, _| {
                    !name.starts_with(VIP_PREFIX) && !Label::changes_in_place(name, level)
                });
            }
        }
        app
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
