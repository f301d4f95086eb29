//! Handlers for Marathon's API and Mesos' read-only endpoints.

pub(super) mod apps;
pub(super) mod artifacts;
pub(super) mod defaults;
pub(super) mod deployments;
pub(super) mod events;
pub(super) mod groups;
pub(super) mod logging;
pub(super) mod pods;
pub(super) mod queue;
pub(super) mod selector;
pub(super) mod system;
pub(super) mod tasks;
