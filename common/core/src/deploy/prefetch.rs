//! Finds the updates that must pull their images before they begin.
//!
//! An update that stops old tasks before the new ones are ready would otherwise add the time of the
//! pull to its downtime, and would take the app down if the image does not exist.

use super::instance_sets::InstanceSets;
use super::resize;
use super::upgrade::Bounds;
use crate::level;
use crate::model::{
    ActionKind, AgentId, App, AppRecord, Deployment, Offer, SecretUse, State, Task, TaskState,
    Time, qualified_name,
};
use crate::scheduler::forecast;

/// An image that a new task needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImagePull {
    pub reference: String,
    pub digests: Vec<String>,
    pub force_pull: bool,
    /// The secret with the registry's credentials.
    pub login_secret: Option<String>,
}

/// Returns the apps whose current step needs a prefetch, each with a task that it protects.
pub fn needs_prefetch<'a>(
    deployment: &'a Deployment,
    state: &'a State,
) -> impl Iterator<Item = (&'a AppRecord, &'a Task)> {
    let restarts =
        deployment.current_actions().iter().filter(|action| action.kind == ActionKind::Restart);
    restarts.filter(|_| state.supports(level::PREFETCH)).filter_map(|action| {
        let record = state.apps.get(&action.app_id)?;
        let app = &*record.app;
        let is_staged = deployment.rollouts.get(&app.id).is_some_and(|rollout| rollout.is_staged());
        if is_staged || Bounds::of(app).min_healthy >= app.instances {
            return None;
        }
        let pulls = image_pulls(state, app);
        let is_new_to = |old: &App| {
            let differs = |pull: &ImagePull| {
                old.images().all(|image| {
                    qualified_name(&state.reference_to_run(old, &image))
                        != qualified_name(&pull.reference)
                })
            };
            pulls.iter().any(|pull| pull.force_pull || differs(pull))
        };
        let sets = InstanceSets::of(state, &app.id);
        let outdated =
            sets.old.iter().filter(|instance| state.app_of(instance).is_some_and(is_new_to));
        let task = outdated
            .filter_map(|instance| state.instances.get(&instance.id)?.task.as_ref())
            .find(|task| task.state == TaskState::Running)?;
        resize::moves(state, app, &sets).is_none().then_some((record, task))
    })
}

/// Returns the images of an app, or of a pod's containers.
pub fn image_pulls(state: &State, app: &App) -> Vec<ImagePull> {
    let pull = |reference: &str, force_pull: bool, secret: &Option<String>| ImagePull {
        reference: state.reference_to_run(app, reference),
        digests: state.image_digests(reference),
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
/// keeps failing, unless no other agent fits.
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
    placements.into_keys().collect()
}
