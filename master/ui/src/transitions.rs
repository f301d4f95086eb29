//! The changes that the Events view shows and that leave no trace in the state.

use bramble_core::event::Event;
use bramble_core::model::{AgentId, AppId, RollbackReason, Time};

/// A change of a node or an app. The master keeps the most recent ones in memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transition {
    pub(crate) at: Time,
    pub(crate) kind: TransitionKind,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TransitionKind {
    Reachable(AgentId, bool),
    Draining(AgentId, bool),
    NodeRemoved(String),
    AppRemoved(AppId),
    /// The first app of a deployment, and the number of other apps.
    Deployed(AppId, usize),
    TimedOut(AppId),
    Health {
        app: AppId,
        host: String,
        healthy: bool,
    },
}

impl Transition {
    /// Returns `None` for an event that is not shown, or that the state records.
    pub fn of(event: &Event, at: Time) -> Option<Self> {
        let kind = match event {
            Event::AgentReachable { agent_id, reachable } => {
                TransitionKind::Reachable(agent_id.clone(), *reachable)
            }
            Event::AgentDraining { agent_id, draining } => {
                TransitionKind::Draining(agent_id.clone(), *draining)
            }
            Event::NodeRemoved { name, .. } => TransitionKind::NodeRemoved(name.clone()),
            Event::AppRemoved { app_id, .. } => TransitionKind::AppRemoved(app_id.clone()),
            Event::DeploymentFinished { deployment, .. } => {
                let apps = deployment.affected();
                TransitionKind::Deployed(apps.first()?.clone(), apps.len() - 1)
            }
            Event::DeploymentRolledBack {
                reason: RollbackReason::Overdue { app_id, .. }, ..
            } => TransitionKind::TimedOut(app_id.clone()),
            Event::TaskStatusChanged {
                app_id,
                healthy: Some(healthy),
                was_healthy,
                instance,
                ..
            } if was_healthy.unwrap_or(true) != *healthy => {
                let host = instance.task.as_ref()?.host.clone();
                TransitionKind::Health { app: app_id.clone(), host, healthy: *healthy }
            }
            _ => return None,
        };
        Some(Self { at, kind })
    }
}
