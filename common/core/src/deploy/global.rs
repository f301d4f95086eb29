//! Scales apps that run on every node.

use super::IdSource;
use crate::command::Command;
use crate::model::{Agent, App, AppId, DeploymentId, Scope, State};
use crate::scaling::was_autoscaled;
use crate::scheduler::AgentFit;

/// Returns the number of nodes on which an app can run now.
pub fn global_instances(state: &State, app: &App) -> u32 {
    let suits = |agent: &&Agent| {
        let id = &agent.id;
        let mut fit = AgentFit::of(state, id);
        agent.reachable && !state.is_draining(id) && fit.first_violation(app, &agent.name).is_none()
    };
    u32::try_from(state.agents.values().filter(suits).count()).unwrap_or(u32::MAX)
}

/// Returns the commands that scale each global app within `scope` to the number of suitable nodes. An app that a
/// user has stopped stays stopped.
pub fn scale_global(state: &State, scope: &Scope<AppId>, ids: &mut dyn IdSource) -> Vec<Command> {
    let apps = scope.keys(state.apps.keys()).into_iter().filter_map(|id| state.apps.get(id));
    let global = apps.filter(|record| record.app.instances > 0 && record.app.policy().is_global());
    let unlocked = global.filter(|record| {
        was_autoscaled(record) || state.deployments_touching(&record.app.id).next().is_none()
    });
    let commands = unlocked.filter_map(|record| {
        let (app, instances) = (&record.app, global_instances(state, &record.app).max(1));
        (instances != app.instances).then(|| Command::Scale {
            deployment_id: DeploymentId::new(ids.uuid()),
            app_id: app.id.clone(),
            version: app.version,
            instances,
            reason: "one instance per node".into(),
        })
    });
    commands.collect()
}
