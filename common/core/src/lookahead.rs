//! Predicts the routine commands that the deployer would propose after a log entry, so that the
//! leader can add them to that entry. Each further entry would cost every master two disk flushes.
//!
//! The deployer may propose at the same time, so only commands that are harmless twice are predicted.

use crate::command::{AppChange, Command, Entry};
use crate::deploy::{IdSource, Status, advance};
use crate::model::{ActionKind, Deployment, DeploymentId, State, Time};
use crate::state_machine::apply;
use std::sync::Arc;

/// The prediction copies the state. With more apps, instances and secrets, that would cost more than
/// the entries that it saves.
const RECORDS_MAX: usize = 300;
/// Maximum number of steps of one deployment that end in one entry.
const STEPS_MAX: usize = 4;

/// A copy of the state to which the next entry is applied.
pub struct Lookahead {
    state: State,
    now: Time,
}

impl Lookahead {
    /// Returns `None` if an entry with these commands is not worth a prediction.
    pub fn new(state: &State, commands: &[Arc<Command>], now: Time) -> Option<Self> {
        let adds_instances = |change: &AppChange| {
            let current = state.apps.get(change.app_id()).map_or(0, |record| record.app.instances);
            match change {
                AppChange::Create(app) | AppChange::Update(app) | AppChange::Edit(app) => {
                    app.instances > current
                }
                AppChange::Reuse { instances, .. } => *instances > current,
                AppChange::Restart(_) | AppChange::Remove(_) => false,
            }
        };
        let may_advance = |command: &Arc<Command>| match &**command {
            Command::ChangeApps { changes: apps, .. } | Command::ChangeGroup { apps, .. } => {
                apps.iter().any(adds_instances)
            }
            Command::Scale { .. } => true,
            Command::RecordStatus { .. } => !state.deployments.is_empty(),
            _ => false,
        };
        // Applying one would copy its whole key space.
        let changes_keys = |command: &Arc<Command>| matches!(**command, Command::Kv(_));
        let is_worthwhile = is_small(state)
            && commands.iter().any(may_advance)
            && !commands.iter().any(changes_keys);
        is_worthwhile.then(|| Self { state: state.clone(), now })
    }

    /// Returns the commands that follow from `commands`, in order.
    pub fn follow_ups(mut self, commands: &[Arc<Command>], ids: &mut dyn IdSource) -> Vec<Command> {
        let earlier: Vec<DeploymentId> = self.state.deployments.keys().cloned().collect();
        for command in commands {
            self.apply(command.clone());
        }
        let mut follow_ups = Vec::new();
        for id in Vec::from_iter(self.state.deployments.keys().cloned()) {
            let is_new = !earlier.contains(&id);
            for steps_ended in 0..STEPS_MAX {
                let next = self.next_commands(&id, is_new, is_new || steps_ended > 0, ids);
                if next.is_empty() {
                    break;
                }
                for command in next {
                    self.apply(command.clone().into());
                    follow_ups.push(command);
                }
            }
        }
        follow_ups
    }

    /// `is_new_step` means that the deployer has not seen the current step.
    fn next_commands(
        &self,
        id: &DeploymentId,
        is_new: bool,
        is_new_step: bool,
        ids: &mut dyn IdSource,
    ) -> Vec<Command> {
        let Some(deployment) = self.state.deployments.get(id).filter(|_| is_small(&self.state))
        else {
            return Vec::new();
        };
        let next = advance(deployment, &self.state, self.now, ids);
        let adds = |command: &Command| matches!(command, Command::AddInstances { .. });
        let is_last_step = deployment.current_step as usize + 1 >= deployment.plan.steps.len();
        let is_routine = match next.status {
            // The response to the request that created the deployment still lists it.
            Status::StepDone => !(is_new && is_last_step),
            Status::Acting => {
                is_new_step && self.only_scales(deployment) && next.commands.iter().all(adds)
            }
            Status::Waiting => false,
        };
        if is_routine { next.commands } else { Vec::new() }
    }

    /// An update may have to wait for its images, and the deployer decides the size of a global app.
    fn only_scales(&self, deployment: &Deployment) -> bool {
        deployment.current_actions().iter().all(|action| {
            let record = self.state.apps.get(&action.app_id);
            action.kind == ActionKind::Scale
                && record.is_some_and(|record| !record.app.policy().is_global())
        })
    }

    fn apply(&mut self, command: Arc<Command>) {
        let entry =
            Entry { index: self.state.applied_index, now: self.now, command, requester: None };
        // A rejected command changes nothing, here and in the log.
        let _outcome = apply(&mut self.state, &entry);
    }
}

fn is_small(state: &State) -> bool {
    state.apps.len() + state.instances.len() + state.secrets.len() <= RECORDS_MAX
}
