//! Stops the tasks that write to volumes or bound paths while the files are copied or changed.

use crate::backup::FullBackupError;
use crate::leader::Leader;
use crate::leader::backup_activity::PauseGuard;
use bramble_core::command::{Command, VolumeChange};
use bramble_core::model::{AppId, OperationKind, State, VolumeId};
use bramble_core::volumes::Paused;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a pause waits for job runs to finish and for tasks to exit.
pub(super) const PAUSE_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// How long the apps of a volume may take to be scheduled again before the next ones stop.
const RESUME_TIMEOUT: Duration = Duration::from_secs(30);

/// The volume loop ends the operation as soon as this is dropped, or another master leads.
pub struct Pause<'a> {
    leader: &'a Leader,
    is_paused: Box<dyn Fn(&State) -> bool + Send + Sync>,
    guard: PauseGuard<'a>,
}

impl Leader {
    /// Returns once no task uses the volume.
    pub async fn pause(&self, id: &VolumeId) -> Result<Pause<'_>, FullBackupError> {
        let guard = self.leader_state.pauses.hold(Paused::Volume(id.clone()));
        let begin = VolumeChange::Begin { id: id.clone(), kind: OperationKind::Pause };
        let operation = self.commit(Command::ChangeVolume(begin)).await?.index;
        let stopped = self.store.wait_for(PAUSE_TIMEOUT, |state| {
            let current = state.volumes.get(id).and_then(|volume| volume.operation.as_ref());
            let Some(current) = current.filter(|current| current.id == operation) else {
                return Some(Err(FullBackupError::PauseCancelled));
            };
            let is_unused = |id| state.tasks_mounting(id).next().is_none();
            (current.stops_tasks && state.moves_with(id).into_iter().all(is_unused))
                .then_some(Ok(()))
        });
        stopped.await.unwrap_or(Err(FullBackupError::StillInUse))?;
        let id = id.clone();
        let is_paused = move |state: &State| {
            let current = state.volumes.get(&id).and_then(|volume| volume.operation.as_ref());
            current.is_some_and(|current| current.id == operation)
        };
        Ok(Pause { leader: self, is_paused: Box::new(is_paused), guard })
    }

    /// Returns once the apps have no tasks. Only the running backup may call this.
    pub async fn pause_apps(&self, apps: &BTreeSet<AppId>) -> Result<Pause<'_>, FullBackupError> {
        let guard = self.leader_state.pauses.hold(Paused::Apps);
        self.commit(Command::ChangeVolume(VolumeChange::PauseApps { apps: apps.clone() })).await?;
        let stopped = self.store.wait_for(PAUSE_TIMEOUT, |state| {
            let mut instances = apps.iter().flat_map(|id| state.instances_of(id));
            instances.all(|instance| instance.task.is_none()).then_some(())
        });
        stopped.await.ok_or(FullBackupError::StillInUse)?;
        let apps = apps.clone();
        let is_paused = Box::new(move |state: &State| state.paused_apps == apps);
        Ok(Pause { leader: self, is_paused, guard })
    }
}

impl Pause<'_> {
    /// Lets the tasks start again. Returns whether the pause has lasted until now.
    pub async fn end(self) -> bool {
        let Self { leader, is_paused, guard } = self;
        let has_lasted = leader.store.read(&is_paused);
        drop(guard);
        leader.store.wait_for(RESUME_TIMEOUT, |state| (!is_paused(state)).then_some(())).await;
        has_lasted
    }
}
