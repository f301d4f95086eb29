//! Finds the updates that must pull their images before they begin.
//!
//! Until then, the previous version keeps running, and is launched again if its tasks are lost. An update
//! would otherwise add the time of the pull to its downtime, and would take the app down if the image does not
//! exist or the power fails.

use super::instance_sets::InstanceSets;
use super::upgrade::Bounds;
use super::{Moves, resize, scale};
use crate::model::{
    ActionKind, AgentId, App, AppRecord, Deployment, ImageWait, LaunchDelay, Offer, SecretUse,
    StableVersion, State, Time, qualified_name,
};
use crate::scheduler::forecast;
use std::collections::BTreeSet;

/// An image that a new task needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImagePull {
    pub reference: String,
    pub digests: Vec<String>,
    pub force_pull: bool,
    /// The secret with the registry's credentials.
    pub login_secret: Option<String>,
}

/// An update that cannot begin before its images have been pulled.
pub struct NeededPrefetch<'a> {
    pub record: &'a AppRecord,
    /// The version that runs meanwhile.
    pub stable: StableVersion,
}

/// Returns the apps whose current step needs a prefetch.
pub fn needs_prefetch<'a>(
    deployment: &'a Deployment,
    state: &'a State,
) -> impl Iterator<Item = NeededPrefetch<'a>> {
    let restarts =
        deployment.current_actions().iter().filter(|action| action.kind == ActionKind::Restart);
    restarts.filter_map(|action| {
        let record = state.apps.get(&action.app_id)?;
        let stable = match deployment.image_waits.get(&action.app_id) {
            Some(ImageWait::Pulling(stable)) => *stable,
            Some(ImageWait::Done) => return None,
            None => version_to_keep(deployment, state, record)?,
        };
        Some(NeededPrefetch { record, stable })
    })
}

/// Returns the version that an update would replace with other images, unless the update has begun.
fn version_to_keep(
    deployment: &Deployment,
    state: &State,
    record: &AppRecord,
) -> Option<StableVersion> {
    let app = &*record.app;
    let original = deployment.original.apps.get(&app.id)?;
    let is_staged = deployment.rollouts.get(&app.id).is_some_and(|rollout| rollout.is_staged());
    let pulls = image_pulls(state, app);
    if is_staged || pulls.is_empty() || app.instances == 0 || original.instances == 0 {
        return None;
    }
    let sets = InstanceSets::of(state, &app.id);
    if !sets.new.is_empty() || resize::moves(state, app, &sets).is_some() {
        return None;
    }
    let serving_first = sets.old.iter().min_by_key(|instance| !sets.serves(&instance.id));
    let old = match serving_first {
        Some(instance) => state.app_of(instance)?,
        None if record.known_good.contains(&original.last_config_change) => {
            record.at_version(original.version)?
        }
        None => return None,
    };
    // With `forcePullImage`, a node falls back to the image that it has, so only the downtime is at stake.
    let stops_first = Bounds::of(app).min_healthy < app.instances;
    let is_new = |pull: &ImagePull| {
        let differs = |image: String| {
            qualified_name(&state.reference_to_run(old, &image)) != qualified_name(&pull.reference)
        };
        (pull.force_pull && stops_first) || old.images().all(differs)
    };
    pulls.iter().any(is_new).then(|| StableVersion {
        version: old.version,
        instances: original.instances,
        delay: LaunchDelay::default(),
    })
}

/// Returns the moves that maintain the instance count of the stable version.
pub(super) fn moves(
    state: &State,
    record: &AppRecord,
    stable: StableVersion,
    sets: &InstanceSets<'_>,
) -> Moves {
    let Some(app) = record.at_version(stable.version) else { return Moves::default() };
    let app = App { instances: stable.instances, ..app.clone() };
    let Moves { add, stop, .. } = scale::to_count(state, &app, sets);
    Moves { add_stable: add, stop, ..Moves::default() }
}

/// Returns the images of an app, or of a pod's containers.
pub fn image_pulls(state: &State, app: &App) -> Vec<ImagePull> {
    let pull = |reference: &str, force_pull: bool, secret: &Option<String>| ImagePull {
        reference: state.reference_to_run(app, reference),
        digests: state.loaded_digests(app, reference),
        force_pull,
        login_secret: secret.as_ref().map(|name| app.secret(name, SecretUse::PullConfig).source),
    };
    let docker = app.container.iter().filter_map(|container| container.docker.as_ref());
    let in_pod = app
        .pod
        .iter()
        .flat_map(|pod| &pod.containers)
        .filter_map(|container| container.image.as_ref());
    docker
        .map(|image| pull(&image.image, image.force_pull, &image.pull_config_secret))
        .chain(in_pod.map(|image| {
            pull(&image.id, image.force_pull == Some(true), &image.pull_config_secret)
        }))
        .collect()
}

/// Predicts which agents get the new tasks. Like the scheduler, it avoids agents on which the app
/// keeps failing, unless no other agent fits. If none has room yet, they will take the place of the old tasks.
pub fn prefetch_agents(
    state: &State,
    offers: Vec<Offer>,
    record: &AppRecord,
    now: Time,
) -> Vec<AgentId> {
    let avoided = record.avoided(now);
    let preferred = offers.iter().filter(|offer| !avoided.contains_key(&offer.agent_id)).cloned();
    let mut placements = forecast(state, preferred.collect(), &record.app).placements;
    if placements.is_empty() && !avoided.is_empty() {
        placements = forecast(state, offers, &record.app).placements;
    }
    if placements.is_empty() {
        let tasks =
            state.instances_of(&record.app.id).filter_map(|instance| instance.task.as_ref());
        let reachable = tasks.filter(|task| !state.is_unreachable(task));
        return Vec::from_iter(BTreeSet::from_iter(reachable.map(|task| task.agent_id.clone())));
    }
    placements.into_keys().collect()
}
