//! Tracks the assignments sent to an agent, and computes the diff to the current state.

use crate::vault::Vault;
use bramble_core::model::{AgentId, Assignment, Goal, State, TaskId, TaskNetwork, Time};
use bramble_core::taskenv;
use bramble_protocol::message::AssignmentSet;
use bramble_protocol::secret::Secret;
use std::collections::{BTreeMap, BTreeSet};

/// The assignments last sent in a session. Only the mutable properties of a task are stored: whether
/// it should run, its version, which changes when it is resized, and the number of its used host paths.
#[derive(Default)]
pub(super) struct SentAssignments {
    generation: Option<u64>,
    tasks: BTreeMap<TaskId, (bool, Time, usize)>,
    /// The tasks that still run for the gateways' sake, each with a log index at which it was due to
    /// stop.
    draining: BTreeMap<TaskId, u64>,
    layers: Option<BTreeSet<TaskId>>,
}

impl SentAssignments {
    /// Clears the record, so that the next set is complete rather than a diff.
    pub(super) fn reset(&mut self) {
        *self = Self::default();
    }

    pub(super) fn has_draining_tasks(&self) -> bool {
        !self.draining.is_empty()
    }

    /// Returns the next set for `agent_id`, or `None` if nothing has changed. A task that is due to
    /// stop keeps running while the callback reports that traffic is still routed to it.
    pub(super) fn next(
        &mut self,
        state: &State,
        agent_id: &AgentId,
        vault: &Vault,
        is_routed_to: impl Fn(&TaskId, u64) -> bool,
    ) -> Option<AssignmentSet> {
        let mut tasks = BTreeMap::new();
        let mut upserts: Vec<Assignment> = Vec::new();
        let mut reported = BTreeMap::new();
        let draining = std::mem::take(&mut self.draining);
        for (instance, task) in
            state.tasks_on(agent_id).filter(|entry| !entry.1.state.is_terminal())
        {
            let stopped_at = draining.get(&task.id).copied().unwrap_or(state.applied_index);
            let app = state.assigned_app(instance);
            let used_paths = app.map_or(0, |app| state.required_host_paths(app, agent_id).len());
            let mut desired =
                (instance.goal == Goal::Running, instance.assigned_version(), used_paths);
            if let Some(before @ (true, ..)) = self.tasks.get(&task.id)
                && !desired.0
                && is_routed_to(&task.id, stopped_at)
            {
                self.draining.insert(task.id.clone(), stopped_at);
                desired = *before;
            }
            if self.tasks.get(&task.id) != Some(&desired) {
                let Some(mut assignment) = app.and_then(|app| taskenv::assignment(app, instance))
                else {
                    tracing::error!(task_id = %task.id, "cannot assign task: its app version is no longer retained");
                    continue;
                };
                let required = app.map(|app| state.required_host_paths(app, agent_id));
                assignment.spec.required_paths.extend(required.into_iter().flatten());
                if assignment.spec.network != TaskNetwork::Host {
                    assignment.spec.subnet = state.subnet_share(agent_id);
                }
                let containers =
                    assignment.spec.pod.iter_mut().map(|container| &mut container.spec);
                let images = containers.filter_map(|spec| spec.image.as_mut());
                for image in images.chain(assignment.spec.image.as_mut()) {
                    let Some(app) = app else { break };
                    image.digests = state.loaded_digests(app, &image.reference);
                    let reference = state.reference_to_run(app, &image.reference);
                    if reference != image.reference
                        && !(image.force_pull && image.digests.is_empty())
                    {
                        (image.reference, image.is_pinned) = (reference, true);
                    }
                }
                for (name, id) in &assignment.spec.named_volumes {
                    let pending =
                        state.volumes.get(id).and_then(|volume| volume.pending_files.clone());
                    assignment
                        .spec
                        .pending_files
                        .extend(pending.map(|files| (name.clone(), files)));
                }
                upserts.push(assignment);
                if task.last_sequence > 0 {
                    reported.insert(task.id.clone(), task.last_sequence);
                }
            }
            tasks.insert(task.id.clone(), desired);
        }
        let remove: Vec<TaskId> =
            self.tasks.keys().filter(|id| !tasks.contains_key(*id)).cloned().collect();
        let layers = Some(state.instances.layers_on(agent_id));
        let has_same_layers = layers == self.layers;
        if self.generation.is_some() && upserts.is_empty() && remove.is_empty() && has_same_layers {
            return None;
        }
        self.layers = layers;
        let base = self.generation;
        self.generation = Some(state.applied_index);
        self.tasks = tasks;
        let secrets = secrets(state, &upserts, vault);
        Some(AssignmentSet {
            generation: state.applied_index,
            base,
            put: upserts,
            remove,
            secrets,
            reported,
            layers: if has_same_layers { None } else { self.layers.clone() },
        })
    }
}

/// Decrypts the secrets that the tasks in `assignments` use. Missing or undecryptable secrets are
/// omitted, so that the agent reports an error for the task instead of starting it with an empty
/// value.
fn secrets(state: &State, assignments: &[Assignment], vault: &Vault) -> BTreeMap<String, Secret> {
    let mut values = BTreeMap::new();
    let running = assignments.iter().filter(|assignment| assignment.run);
    for source in running.flat_map(|a| a.spec.all_secrets()).map(|secret| &secret.source) {
        if values.contains_key(source) {
            continue;
        }
        match vault.open(state, source) {
            Ok(Some(value)) => drop(values.insert(source.clone(), value)),
            Ok(None) => {}
            Err(error) => {
                let error: &dyn std::error::Error = &error;
                tracing::error!(
                    secret = source,
                    error,
                    "failed to decrypt secret, sending assignment without it"
                );
            }
        }
    }
    values
}
