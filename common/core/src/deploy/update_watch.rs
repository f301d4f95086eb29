//! Decides whether an image update has worked, and rolls it back if it has not.

use super::IdSource;
use super::instance_sets::InstanceSets;
use crate::command::{AppChange, Command};
use crate::model::{
    App, AppRecord, DeploymentId, ImageUpdate, ImageUpdates, State, TaskExit, TaskState, Time,
    UpdateFailure, UpdateOutcome, UpdateWatch,
};
use std::collections::BTreeMap;

/// How long an updated task without checks must keep running, unless its app sets `BRAMBLE_READY_AFTER`.
const STABLE_MS: u64 = 30_000;

#[derive(Clone, Copy)]
struct Watched<'a> {
    record: &'a AppRecord,
    update: &'a ImageUpdate,
    watch: &'a UpdateWatch,
}

/// Returns the commands that end the updates whose outcome is known at `now`.
pub fn conclude_updates(state: &State, now: Time, ids: &mut dyn IdSource) -> Vec<Command> {
    let mut updates: BTreeMap<&DeploymentId, Vec<Watched<'_>>> = BTreeMap::new();
    for record in state.apps.values() {
        if let Some((update, watch)) = record.updates.watched() {
            updates.entry(&watch.deployment_id).or_default().push(Watched {
                record,
                update,
                watch,
            });
        }
    }
    updates.values().flat_map(|apps| conclude(state, apps, now, ids)).collect()
}

fn conclude(
    state: &State,
    apps: &[Watched<'_>],
    now: Time,
    ids: &mut dyn IdSource,
) -> Vec<Command> {
    let Some(Watched { watch, .. }) = apps.first() else { return Vec::new() };
    let is_overdue =
        now.since_ms(watch.started_at) > watch.timeout_ms.saturating_mul(apps.len() as u64);
    // The watch is recorded before the deployment starts.
    if apps.iter().any(|app| app.record.app.version == app.update.previous) && !is_overdue {
        return Vec::new();
    }
    let superseded = Vec::from_iter(
        apps.iter().filter(|app| !app.is_deployed()).map(|app| app.end(UpdateOutcome::Superseded)),
    );
    if !superseded.is_empty() {
        return superseded;
    }
    let awaits_user = state
        .deployments
        .get(&watch.deployment_id)
        .is_some_and(|deployment| deployment.can_be_promoted());
    let timed_out = || {
        let unready =
            apps.iter().filter(|app| is_overdue && !awaits_user && app.stable_at(state).is_none());
        Some((unready.max_by_key(|app| app.has_begun(state))?, UpdateFailure::TimedOut))
    };
    let Some((culprit, failure)) =
        apps.iter().find_map(|app| Some((app, app.failure(state)?))).or_else(timed_out)
    else {
        let has_worked =
            awaits_user || apps.iter().all(|app| app.stable_at(state).is_some_and(|at| at <= now));
        return apps
            .iter()
            .filter(|_| has_worked)
            .map(|app| app.end(UpdateOutcome::Succeeded))
            .collect();
    };
    let rolls_back = |app: &Watched<'_>| {
        watch.always_rolls_back || !app.record.app.may_migrate_data() || !app.has_begun(state)
    };
    let changes = Vec::from_iter(apps.iter().filter(|app| rolls_back(app)).map(
        |Watched { record, update, .. }| AppChange::Reuse {
            id: record.app.id.clone(),
            version: update.previous,
            instances: record.app.instances,
        },
    ));
    let rollback = (!changes.is_empty()).then(|| Command::ChangeApps {
        deployment_id: DeploymentId::new(ids.uuid()),
        changes,
        force: true,
    });
    let outcomes = apps.iter().map(|app| {
        app.end(UpdateOutcome::Failed {
            app: culprit.record.app.id.clone(),
            failure: failure.clone(),
            is_rolled_back: rolls_back(app),
        })
    });
    rollback.into_iter().chain(outcomes).collect()
}

impl Watched<'_> {
    /// Returns whether the app differs from its previous version only by the update.
    fn is_deployed(&self) -> bool {
        self.record.at_version(self.update.previous).is_some_and(|previous| {
            App { image_digests: self.update.digests.clone(), ..previous.clone() }
                .has_config_of(&self.record.app)
        })
    }

    /// Returns whether a task may have run the new image.
    fn has_begun(&self, state: &State) -> bool {
        let sets = InstanceSets::of(state, &self.record.app.id);
        sets.old.is_empty() || !sets.new.is_empty()
    }

    fn failure(&self, state: &State) -> Option<UpdateFailure> {
        let record = self.record;
        let new = InstanceSets::of(state, &record.app.id).new;
        let failed =
            record.last_failure.as_ref().filter(|failure| failure.version > self.update.previous);
        let has_quit = |exit: &&TaskExit| {
            exit.state == TaskState::Finished
                && exit.started_at.unwrap_or(exit.at) >= self.watch.started_at
                && new.iter().any(|instance| exit.task_id.instance().as_ref() == Some(&instance.id))
        };
        let message = failed.map(|failure| &failure.message).or(record
            .exits
            .last()
            .filter(has_quit)
            .map(|exit| &exit.message));
        // Other apps replace an unhealthy task, which counts as a failure then.
        let is_unhealthy = record.app.policy().only_reports_health()
            && new
                .iter()
                .flat_map(|instance| &instance.task)
                .any(|task| task.healthy == Some(false));
        message
            .cloned()
            .map(UpdateFailure::Exited)
            .or(is_unhealthy.then_some(UpdateFailure::Unhealthy))
    }

    /// Returns when the update counts as successful, if all instances are new and ready.
    fn stable_at(&self, state: &State) -> Option<Time> {
        let app = &self.record.app;
        let sets = InstanceSets::of(state, &app.id);
        let unchecked = sets
            .new
            .iter()
            .flat_map(|instance| &instance.task)
            .filter(|task| !app.is_checked() && task.healthy.is_none());
        let last_start = unchecked.filter_map(|task| task.started_at).max();
        let stable_at =
            last_start.map(|at| at.plus_ms(app.policy().ready_after_ms().unwrap_or(STABLE_MS)));
        (sets.old.is_empty() && sets.new_ready_count() >= app.instances)
            .then(|| stable_at.unwrap_or_default())
    }

    fn end(&self, outcome: UpdateOutcome) -> Command {
        let watch = Some(UpdateWatch { outcome: Some(outcome), ..self.watch.clone() });
        let updates = ImageUpdates {
            last: Some(ImageUpdate { watch, ..self.update.clone() }),
            ..<_>::default()
        };
        Command::RecordUpdates { app_id: self.record.app.id.clone(), updates }
    }
}
