//! Alerts about apps, jobs and volumes.

use super::{Alert, AlertKind as Kind, AlertSubject};
use crate::condition::{self, Problem, launch_problem};
use crate::model::{
    AgentId, AppRecord, Instance, JobName, JobRecord, ReplicaState, State, Time, Trigger,
    VolumeFormat, VolumeRecord,
};
use crate::remedy::{Operation, Remedy};
use crate::volumes::{Evacuation, evacuations};
use std::collections::BTreeSet;

/// How long a job run may stay unscheduled before it raises an alert. The limit is higher than for
/// apps because hundreds of runs may be due at once and queue up.
const RUN_PENDING_ALERT_MS: u64 = 60_000;

pub(super) fn alerts(state: &State, now: Time) -> Vec<Alert> {
    let mut alerts = Vec::new();
    for volume in state.volumes.values() {
        let Some(detail) = degradation(state, volume) else { continue };
        alerts.push(AlertSubject::Volume(volume.name.clone()).alert(
            Kind::VolumeDegraded,
            format!("volume is degraded: {detail}"),
            Operation::InspectVolume { volume: volume.name.clone() },
        ));
    }
    alerts.extend(state.draining.keys().flat_map(|node| failed_evacuations(state, node)));
    for health in condition::of_all(state, now) {
        let Some(main) = health.problem else { continue };
        let other = launch_problem(state, health.record, now).filter(|other| *other != main);
        let problems = [main].into_iter().chain(other);
        alerts.extend(problems.map(|problem| app_alert(state, health.record, problem)));
    }
    alerts.extend(
        state
            .apps
            .values()
            .filter_map(|record| undone_update(state, record).or_else(|| missed_update(record))),
    );
    for (name, record) in state.jobs.iter().filter(|(_, record)| has_failed(record)) {
        let message = record.runs.back().map_or("", |run| &run.message);
        let separator = if message.is_empty() { "" } else { ": " };
        alerts.push(AlertSubject::Job(name.clone()).alert(
            Kind::JobFailed,
            format!("the last run of this job failed{separator}{message}"),
            Operation::JobLogs { job: name.to_string(), follow: false },
        ));
    }
    let instances = state.instances.values();
    let pending = instances.filter_map(|instance| job_pending_too_long(state, instance, now));
    alerts.extend(pending.collect::<BTreeSet<_>>().into_iter().map(|name| {
        let what = "job run is waiting for a node that can run it";
        AlertSubject::Job(name.clone()).alert(
            Kind::JobPending,
            what,
            Operation::Why { app: name.to_string() },
        )
    }));
    alerts
}

fn failed_evacuations<'a>(state: &'a State, node: &'a AgentId) -> impl Iterator<Item = Alert> {
    evacuations(state, node).filter_map(|(_, volume, evacuation)| {
        let Evacuation::Failed { failure, .. } = evacuation else { return None };
        let host = state.agent_name(node);
        Some(AlertSubject::Volume(volume.name.clone()).alert(
            Kind::DrainFailed,
            format!("it is still on the draining node {host}, because {}", failure.message),
            Remedy::run(
                "wait for the next attempt, or start one",
                Operation::Drain { node: host, move_volumes: false, wait: true },
            ),
        ))
    })
}

fn app_alert(state: &State, record: &AppRecord, problem: Problem<'_>) -> Alert {
    let app = || short_name(&record.app);
    let mut remedy = Remedy::from(Operation::Why { app: app() });
    let (kind, what) = match (problem, record.failures.len()) {
        (Problem::Crashing | Problem::Unhealthy(_), _) if record.unproven_update().is_some() => {
            remedy = Operation::RollBackApp { app: app(), version: None, force: false }.into();
            for rollback in record.updates.last.iter().flat_map(|update| update.data_rollbacks()) {
                remedy = remedy.and_run("if the old image fails with the migrated data", rollback);
            }
            (Kind::UpdateFailed, "the updated image does not work".into())
        }
        (Problem::Crashing, 0 | 1) => (Kind::AppFails, "tasks are failing".into()),
        (Problem::Crashing, nodes) => {
            (Kind::AppFails, format!("tasks are failing on {nodes} nodes"))
        }
        (Problem::Unhealthy(task), _) => {
            (Kind::AppUnhealthy, format!("a task on {} is unhealthy", task.host))
        }
        (Problem::NodeOffline { node, .. }, _) => {
            let node = state.agent_name(node);
            (Kind::AppDegraded, format!("instances are missing, because {node} is unreachable"))
        }
        (Problem::Unschedulable, _) if state.missing_secrets(&record.app).is_empty() => (
            Kind::AppPending,
            awaited_data(state, record).unwrap_or("waiting for a node that can run it".into()),
        ),
        (Problem::Unschedulable, _) => (Kind::AppPending, "waiting for a missing secret".into()),
        (Problem::AwaitingPromotion, _) => {
            remedy = Remedy::run("continue", Operation::Promote { app: app() })
                .and_run("or roll back", Operation::Withdraw { app: app() });
            (Kind::AwaitingPromotion, "new version is awaiting promotion".into())
        }
    };
    AlertSubject::App(record.app.id.clone()).alert(kind, what, remedy)
}

fn short_name(app: &crate::model::App) -> String {
    app.id.as_str().trim_start_matches('/').into()
}

/// Describes a wait that no node could end, such as that for a backup or a restore.
pub fn awaited_data(state: &State, record: &AppRecord) -> Option<String> {
    use crate::model::VolumeConflict::{AwaitsRestore, Busy, Reverted};
    let waiting = state.instances_of(&record.app.id).find(|instance| instance.is_waiting())?;
    state.volume_conflicts(&record.app, waiting.reservation.as_ref()).into_values().find_map(
        |ineligible| match ineligible {
            crate::model::Ineligibility::Volume(
                conflict @ (AwaitsRestore(_) | Busy { .. } | Reverted { .. }),
            ) => Some(conflict.describe()),
            _ => None,
        },
    )
}

fn missed_update(AppRecord { app, updates, .. }: &AppRecord) -> Option<Alert> {
    let error = updates.error.as_ref().filter(|_| app.policy().update_schedule().is_some())?;
    Some(AlertSubject::App(app.id.clone()).alert(
        Kind::UpdateFailed,
        format!("the scheduled update could not start: {error}"),
        Remedy::run(
            "wait for the next attempt, or start one",
            Operation::UpdateApp { app: short_name(app) },
        ),
    ))
}

/// Nobody watches a scheduled update, so its rollback is reported until the tag moves again.
fn undone_update(state: &State, record: &AppRecord) -> Option<Alert> {
    let (tried, app) = (record.updates.last.as_ref()?, &record.app);
    let has_failed = tried.watch.as_ref().is_some_and(|watch| {
        matches!(watch.outcome, Some(crate::model::UpdateOutcome::Failed { .. }))
    });
    let is_undone = (has_failed || record.last_rollback.as_ref()?.version > tried.previous)
        && state.updated_app(app)?.image_digests == tried.digests;
    (is_undone && app.policy().update_schedule().is_some()).then(|| {
        let remedy = Remedy::run("try it again", Operation::UpdateApp { app: short_name(app) });
        AlertSubject::App(app.id.clone()).alert(
            Kind::UpdateFailed,
            "the scheduled update was rolled back",
            remedy,
        )
    })
}

/// Describes why a volume lacks current copies. A first copy in progress raises no alert.
pub fn degradation(state: &State, volume: &VolumeRecord) -> Option<String> {
    if let Some(failure) = volume.failure.as_ref().filter(|_| volume.replication.is_none())
        && failure.concerns_replication
    {
        return Some(failure.message.clone());
    }
    if !volume.state.is_provisioned() || volume.format != VolumeFormat::Btrfs {
        return None;
    }
    let problem = volume.active_replicas().find_map(|(agent_id, replica)| {
        let node = state.agent_name(agent_id);
        match replica.state {
            ReplicaState::Stale => Some(format!("the copy on {node} is stale")),
            _ if state.is_reachable(agent_id) => None,
            _ => Some(format!("the copy on {node} is unreachable")),
        }
    });
    let (active, desired) = (volume.active_replicas().count(), volume.desired_replicas());
    problem.or_else(|| {
        let (copies, desired_copies) = (active + 1, desired + 1);
        (active < desired).then(|| {
            format!(
                "it has {copies} of {desired_copies} copies, and no other node has btrfs and \
                 enough disk space"
            )
        })
    })
}

/// Returns the job of a run that has been unschedulable for too long. One-off runs are excluded,
/// because the user who started one is informed directly.
fn job_pending_too_long<'a>(
    state: &'a State,
    instance: &Instance,
    now: Time,
) -> Option<&'a JobName> {
    let run = instance.owner.run().filter(|run| instance.is_waiting() && run.delay.until <= now)?;
    let record = state.jobs.get(&run.job).filter(|entry| entry.job.trigger != Trigger::Single)?;
    let since = instance.since.max(run.delay.until);
    let overdue = now.since_ms(since) > RUN_PENDING_ALERT_MS && !state.waits_for_run(instance);
    overdue.then_some(&record.job.name)
}

/// Returns whether a job's failure raises an alert. The user who started a one-off run has already
/// seen its result.
fn has_failed(record: &JobRecord) -> bool {
    let job = &record.job;
    let is_monitored = job.trigger != Trigger::Single && !job.disabled;
    is_monitored && record.counts.last_succeeded() == Some(false)
}
