//! Describes which parts of the state have changed, so that control loops can skip the rest.

use crate::command::Command;
use crate::model::{Agent, AgentId, AppId, Deployment, Scope, State};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// The apps, jobs and frameworks whose definition, deployment or instances have changed. A
    /// change to nodes, settings or any other part of the cluster affects all of them.
    pub apps: Scope<AppId>,
    /// The agents whose tasks have changed.
    pub agents: Scope<AgentId>,
}

impl Changes {
    pub const ALL: Self = Self { apps: Scope::All, agents: Scope::All };

    pub fn merge(&mut self, other: &Self) {
        self.apps.merge(&other.apps);
        self.agents.merge(&other.agents);
    }

    /// Records what a command changes apart from instances. Call it before the command is applied.
    pub fn record_command(&mut self, state: &State, command: &Command) {
        match command {
            Command::ChangeApps { changes, .. } => {
                changes.iter().for_each(|change| self.record_app(state, change.app_id()));
            }
            Command::Scale { app_id, .. }
            | Command::FailPrefetch { app_id, .. }
            | Command::AwaitImages { app_id, .. } => self.record_app(state, app_id),
            Command::AdvanceDeployment { id, .. } | Command::ReviewRollouts { id } => {
                if let Some(deployment) = state.deployments.get(id) {
                    self.record_deployment(deployment);
                }
            }
            Command::AddInstances { .. }
            | Command::Assign { .. }
            | Command::RecordStatus { .. }
            | Command::Decommission { .. }
            | Command::StartRuns { .. }
            | Command::RunJob { .. }
            | Command::StopRuns { .. }
            | Command::Kv(_)
            | Command::ChangeFramework { .. } => {}
            Command::ChangeOperation { id, .. }
                if state.project_operations.get(id).is_some_and(|it| it.desired.is_up()) => {}
            // After a leader change, every agent registers again.
            Command::RegisterAgent { agent } if is_registered(state, agent) => {}
            _ => self.apps = Scope::All,
        }
    }

    /// Records the instances that have changed since the previous call.
    pub fn record_instances(&mut self, state: &mut State) {
        let Some(changes) = state.instances.take_changes() else { return *self = Self::ALL };
        self.apps.add(&changes.apps);
        self.agents.add(&changes.agents);
    }

    fn record_app(&mut self, state: &State, app_id: &AppId) {
        self.apps.add([app_id]);
        // A forced change cancels these deployments, which unlocks their other apps.
        state
            .deployments_touching(app_id)
            .for_each(|deployment| self.record_deployment(deployment));
    }

    fn record_deployment(&mut self, deployment: &Deployment) {
        self.apps.add(deployment.original.apps.keys().chain(deployment.target.apps.keys()));
    }
}

/// Returns whether registering an agent would neither change its record nor allocate a subnet.
pub fn is_registered(state: &State, agent: &Agent) -> bool {
    let has_tunnel = |agent: &&Agent| agent.tunnel.is_some();
    let tunnels = || state.agents.values().filter(has_tunnel).count();
    state.agents.get(&agent.id).is_some_and(|record| record == agent && record.reachable)
        && !state.unreachable_since.contains_key(&agent.id)
        && state.subnets.contains_key(&agent.id)
        && (state.overlay.range.is_none() || state.overlay.subnets.len() == tunnels())
}
