//! Derives records from the events of the state machine. Only the leader does, so each is recorded once.

use super::Journal;
use crate::store::{Published, Store};
use bramble_core::event::Event;
use bramble_core::model::{AppId, BACKUP_JOB, ExitReason, RollbackReason, State, Trigger};
use bramble_protocol::journal::{Activity, Actor, Record};
use std::collections::BTreeSet;
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;

const REQUESTERS_MAX: usize = 256;

impl Journal {
    /// Names the user of the next record with this activity and node, or withdraws that with `None`.
    pub fn attribute(&self, record: &Record, actor: Option<Actor>) {
        let mut requesters = self.requesters.lock();
        match actor {
            Some(actor) => drop(requesters.insert(key_of(record), actor)),
            None => drop(requesters.remove(&key_of(record))),
        }
        if requesters.len() > REQUESTERS_MAX {
            requesters.pop_first();
        }
    }
    pub async fn record_changes(&self, store: &Store, mut changes: Receiver<Published>) {
        loop {
            match changes.recv().await {
                Ok(Published { events, .. }) => {
                    let records = store.read(|state| {
                        Vec::from_iter(events.iter().flat_map(|event| records_of(state, event)))
                    });
                    for record in records {
                        let actor = record
                            .activity
                            .is_about_node()
                            .then(|| self.requesters.lock().remove(&key_of(&record)));
                        self.record(Record { actor: actor.flatten(), ..record });
                    }
                }
                Err(RecvError::Lagged(count)) => {
                    tracing::warn!(count, "the journal has missed changes")
                }
                Err(RecvError::Closed) => return,
            }
        }
    }
}

fn key_of(record: &Record) -> (String, String) {
    let subject = match &record.activity {
        Activity::VolumeFailedOver { volume } => volume.clone(),
        _ => record.node.clone().unwrap_or_default(),
    };
    (record.activity.kind(), subject)
}

fn records_of(state: &State, event: &Event) -> Vec<Record> {
    if let Event::AgentReachable { agent_id, reachable: false } = event {
        let apps = state.tasks_on(agent_id).filter(|(instance, _)| instance.owner.is_app());
        let apps = BTreeSet::from_iter(apps.map(|(instance, _)| &instance.app_id));
        let node = state.agent_name(agent_id);
        let outages =
            apps.into_iter().map(|id| Record::of(id, Activity::TaskUnreachable).on(&node));
        return record_of(state, event).into_iter().chain(outages).collect();
    }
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
        // A node that rejoins replaces its earlier identity.
        Event::NodeRemoved { name, .. } if state.nodes.values().any(|node| node.name == *name) => {
            return None;
        }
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
