//! Derives records from the events of the state machine. Only the leader does, so each is recorded once.

use super::Journal;
use crate::store::{Published, Store};
use bramble_core::event::Event;
use bramble_core::model::{AppId, BACKUP_JOB, ExitReason, RollbackReason, State, Trigger};
use bramble_protocol::journal::{Activity, Record};
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;

impl Journal {
    pub async fn record_changes(&self, store: &Store, mut changes: Receiver<Published>) {
        loop {
            match changes.recv().await {
                Ok(Published { events, .. }) => {
                    let records = store.read(|state| {
                        Vec::from_iter(events.iter().flat_map(|event| records_of(state, event)))
                    });
                    records.into_iter().for_each(|record| self.record(record));
                }
                Err(RecvError::Lagged(count)) => {
                    tracing::warn!(count, "the journal has missed changes")
                }
                Err(RecvError::Closed) => return,
            }
        }
    }
}

fn records_of(state: &State, event: &Event) -> Vec<Record> {
    let Event::DeploymentFinished { deployment, .. } = event else {
        return Vec::from_iter(record_of(state, event));
    };
    let apps =
        deployment.affected().into_iter().filter(|id| deployment.target.apps.contains_key(id));
    apps.map(|id| Record::of(&id, Activity::DeploymentFinished)).collect()
}

fn record_of(state: &State, event: &Event) -> Option<Record> {
    let of_agent = |id, activity| Record::new(activity).on(&state.agent_name(id));
    Some(match event {
        Event::NodeAdmitted { node_id } => {
            Record::new(Activity::NodeJoined).on(&state.nodes.get(node_id)?.name)
        }
        Event::KeysReplaced => Record::new(Activity::KeysRotated),
        Event::NodeRemoved { name, .. } => Record::new(Activity::NodeRemoved).on(name),
        Event::AgentReachable { agent_id, reachable: true } => {
            of_agent(agent_id, Activity::NodeOnline)
        }
        Event::AgentReachable { agent_id, .. } => of_agent(agent_id, Activity::NodeOffline),
        Event::AgentDraining { agent_id, draining: true } => {
            of_agent(agent_id, Activity::DrainStarted)
        }
        Event::AgentDraining { agent_id, .. } => of_agent(agent_id, Activity::DrainEnded),
        Event::VolumeFailedOver { volume_id, to } => {
            let volume = state.volumes.get(volume_id)?;
            let activity = Activity::VolumeFailedOver { volume: volume.name.clone() };
            Record::of(&AppId::new(&volume.scope), activity).on(&state.agent_name(to))
        }
        Event::BackupFinished { error } => {
            let failure = error.clone().map(|error| Activity::BackupFailed { error });
            Record::of(&AppId::new("/"), failure.unwrap_or(Activity::BackupFinished))
        }
        Event::DeploymentRolledBack { reason: RollbackReason::Overdue { app_id, .. }, .. } => {
            Record::of(app_id, Activity::DeploymentTimedOut)
        }
        Event::AppScaled { app_id, before, instances, reason } => Record::of(
            app_id,
            Activity::Autoscaled { before: *before, after: *instances, reason: reason.clone() },
        ),
        Event::TaskExited { app_id, exit } => {
            let activity = Activity::TaskExited {
                task: exit.task_id.clone(),
                code: exit.exit_code,
                reason: exit.reason,
                cause: cause(exit.reason, &exit.message),
            };
            Record::of(app_id, activity).on(&exit.host)
        }
        Event::TaskStatusChanged {
            app_id, healthy: Some(healthy), was_healthy, instance, ..
        } if was_healthy.unwrap_or(true) != *healthy => {
            let activity = if *healthy { Activity::TaskHealthy } else { Activity::TaskUnhealthy };
            Record::of(app_id, activity).on(&instance.task.as_ref()?.host)
        }
        // A backup consists of several runs, whose results say nothing about it.
        Event::RunEnded { job, run }
            if job.as_str() != BACKUP_JOB
                && state.jobs.get(job)?.job.trigger != Trigger::Single =>
        {
            let duration_ms = run.ended.since_ms(run.started.unwrap_or(run.ended));
            let activity = Activity::RunEnded {
                outcome: run.outcome,
                duration_ms,
                code: run.exit_code,
                reason: run.reason,
                cause: cause(run.reason, &run.message),
            };
            let node = run.last.as_ref().map(|(.., host)| host.clone());
            Record { node, ..Record::of(&job.path(), activity) }
        }
        _ => return None,
    })
}

fn cause(reason: Option<ExitReason>, message: &str) -> Option<String> {
    matches!(reason?, ExitReason::ImagePullFailed | ExitReason::StartFailed | ExitReason::Rejected)
        .then(|| message.into())
}
