//! Generates any command from its `Deserialize` implementation, so that a new one needs no code here.

use crate::choices::Choices;
use bramble_core::command::{BackupChange, Command, RestoredRecord};
use bramble_core::model::{BackupOptions, HostDirectory, State};
use bramble_golden::{Source, generate};
use std::sync::Arc;

/// Chooses values that refer to what is in the state, because most others are rejected at once.
struct StateSource<'a, 'b> {
    state: &'a State,
    choices: &'a mut Choices<'b>,
}

/// Returns `None` if a type rejects the chosen value.
pub fn any_command(state: &State, choices: &mut Choices<'_>) -> Option<Command> {
    let mut command = generate(&mut StateSource { state, choices })?;
    // The leader never proposes a run whose definition has another path than its job.
    match &mut command {
        Command::PutJob { job, .. } => Arc::make_mut(&mut job.app).id = job.name.path(),
        Command::RunJob { name, app: Some(app) } => app.id = name.path(),
        Command::ChangeBackups(change) if !has_absolute_paths(change) => return None,
        _ => {}
    }
    Some(command)
}

/// The API accepts no other host directories.
fn has_absolute_paths(change: &BackupChange) -> bool {
    let is_absolute = |directory: &HostDirectory| directory.path.starts_with('/');
    let are_absolute = |options: &BackupOptions| options.host_directories.iter().all(is_absolute);
    match change {
        BackupChange::Schedule { settings, .. } => are_absolute(&settings.options),
        BackupChange::Saved { options, .. } => are_absolute(options),
        BackupChange::Hold(directory) => is_absolute(directory),
        BackupChange::Restore { records, .. } => records.iter().all(|record| match record {
            RestoredRecord::Schedule(settings) => are_absolute(&settings.options),
            _ => true,
        }),
        _ => true,
    }
}

fn texts<T: ToString>(values: impl Iterator<Item = T>) -> Vec<String> {
    values.map(|value| value.to_string()).collect()
}

impl Source for StateSource<'_, '_> {
    fn below(&mut self, end: usize) -> usize {
        self.choices.below(end)
    }

    fn number(&mut self) -> u64 {
        let volumes = self.state.volumes.values();
        let of_volumes = volumes.flat_map(|volume| {
            [volume.epoch, volume.operation.as_ref().map_or(0, |current| current.id)]
        });
        let known: Vec<u64> = [0, 1, 2, 100].into_iter().chain(of_volumes).collect();
        self.choices.pick(&known).copied().unwrap_or_default()
    }

    fn text(&mut self, type_name: &str) -> String {
        let state = self.state;
        let mut known =
            match type_name.trim_end_matches('>').rsplit("::").next().unwrap_or_default() {
                "AgentId" | "NodeId" => texts(state.agents.keys()),
                "AppId" => texts(state.apps.keys()),
                "DeploymentId" => texts(state.deployments.keys()),
                "FrameworkId" => texts(state.frameworks.keys()),
                "GroupId" => texts(state.groups.keys()),
                "InstanceId" => texts(state.instances.keys()),
                "JobName" => texts(state.jobs.keys().map(|name| name.as_str())),
                "TaskId" => texts(
                    state
                        .instances
                        .values()
                        .filter_map(|instance| Some(&instance.task.as_ref()?.id)),
                ),
                "VolumeId" => texts(state.volumes.keys()),
                _ => vec!["y".into(), "/x".into()],
            };
        known.push("x".into());
        self.choices.pick(&known).cloned().unwrap_or_default()
    }
}
