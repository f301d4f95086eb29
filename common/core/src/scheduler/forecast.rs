//! Predicts where an app's instances would be placed, and what blocks the others.
//!
//! This module answers "where would it run?" and "why is it not running?". It uses only the
//! scheduler's rules and changes nothing.

use super::{Offer, Policy, Reason, enrich_offers, place, without_reserved};
use crate::model::{
    AgentId, App, AppId, Demand, Goal, Ineligibility, Instance, InstanceId, PortRange, ProjectSpec,
    Reservation, State, TaskPlacement, VolumeConflict,
};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of instances considered, so that a mistyped count of millions cannot keep the
/// leader busy.
pub const INSTANCES_CONSIDERED_MAX: u32 = 1000;

/// The predicted placement of an app's unscheduled instances.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Forecast {
    /// The number of instances to place.
    pub desired: u32,
    /// How many of them each agent would get.
    pub placements: BTreeMap<AgentId, u32>,
    /// The number of instances that would not fit.
    pub unplaced: u32,
    /// For each agent, the reasons why another instance does not fit, in the order of
    /// [`Reason::FUNNEL`]; empty if all instances fit.
    pub blockers: Vec<(AgentId, Vec<Reason>)>,
    /// Agents without a current offer, because they are unreachable or reconnecting.
    pub without_offer: Vec<AgentId>,
}

/// Predicts where the instances of this definition of `app` would run. Resources of the tasks that
/// it replaces count as free.
pub fn forecast(state: &State, offers: Vec<Offer>, app: &App) -> Forecast {
    let (retained, replaced) = split(state, app);
    let desired = app.instances.saturating_sub(count(&retained));
    simulate(state, offers, app, (retained, replaced), desired, state.ineligible_agents(&app.id))
}

/// Predicts where the pending instances would be placed. Tasks that are being replaced hold their
/// resources until they have stopped, so new instances may have to wait for them.
pub fn forecast_pending(state: &State, offers: Vec<Offer>, app: &App) -> Forecast {
    let placed = state.instances_of(&app.id).filter(|i| i.task.is_some());
    let (retained, stopping): (Vec<_>, Vec<_>) = placed.partition(|i| i.goal == Goal::Running);
    let waiting = state.instances_of(&app.id).filter(|i| i.is_waiting()).count();
    let waiting = u32::try_from(waiting).unwrap_or(u32::MAX);
    let desired = waiting.max(app.instances.saturating_sub(count(&retained)));
    let mut ineligible = state.ineligible_agents(&app.id);
    if has_settled_volume(state, app) {
        let reservation = unused_reservations(state, app, &retained).next();
        ineligible.extend(lasting_conflicts(state, app, reservation));
    }
    // A followed app that is being deployed is about to run somewhere.
    if app.followed_app().is_none_or(|id| state.deployments_touching(&id).next().is_none()) {
        ineligible.extend(state.affinities().conflicts(app));
    }
    simulate(state, offers, app, (retained, stopping), desired, ineligible)
}

/// Returns whether an app mounts a named volume that stays on its node.
fn has_settled_volume(state: &State, app: &App) -> bool {
    app.named_mounts().filter_map(|mount| state.volume_named(mount.name)).any(|(_, volume)| {
        let is_present = |node| state.is_reachable(node) || state.is_draining(node);
        volume.node.as_ref().is_some_and(is_present) && volume.moving_to().is_none()
    })
}

/// Returns the conflicts with volumes, except those that end by themselves or with a deployment.
fn lasting_conflicts(
    state: &State,
    app: &App,
    reservation: Option<&Reservation>,
) -> BTreeMap<AgentId, Ineligibility> {
    let mut conflicts = state.volume_conflicts(app, reservation);
    conflicts.retain(|_, reason| {
        !matches!(
            reason,
            Ineligibility::Volume(
                VolumeConflict::Busy { .. }
                    | VolumeConflict::Writer { .. }
                    | VolumeConflict::Sharer { .. }
            )
        )
    });
    conflicts
}

/// Predicts where services would run once all their tasks, and those of the `removed` ones, have stopped. It
/// ignores the obstacles that the deployment itself removes, such as a missing secret.
pub fn forecast_project(
    state: &State,
    offers: Vec<Offer>,
    spec: &ProjectSpec,
    started: &[&App],
    removed: &[&AppId],
) -> super::Placement {
    let ids = Vec::from_iter(started.iter().map(|app| &app.id).chain(removed.iter().copied()));
    let mut offers = without_reserved(state, offers);
    return_resources(
        &mut offers,
        &Vec::from_iter(ids.iter().flat_map(|id| state.instances_of(id))),
    );
    let mut demands = Vec::new();
    for app in started {
        let retained = state.retained_where(|_, id| *id == app.id);
        let retained =
            retained.values().map(|data| &data.reservation).filter(|held| state.fits(held, app));
        let mut reservations = unused_reservations(state, app, &[]).chain(retained);
        for number in 0..app.instances.min(INSTANCES_CONSIDERED_MAX) {
            let reservation = reservations.next();
            let mut ineligible = lasting_conflicts(state, app, reservation);
            ineligible
                .extend(state.draining.keys().map(|id| (id.clone(), Ineligibility::Draining)));
            demands.push(Demand {
                instance_id: InstanceId::compose(&app.id, &number.to_string()),
                app,
                reservation: reservation.and_then(|held| state.reserved_node(held)),
                placed: Vec::new(),
                placed_across_versions: None,
                missing_secrets: Vec::new(),
                ineligible,
                avoided: BTreeMap::new(),
                preferred: state.home_in(spec, app).cloned(),
            });
        }
    }
    // The services that have no choice of node go first.
    demands.sort_by_key(|demand| demand.app.constraints.is_empty() && !demand.app.has_local_data());
    let offers = enrich_offers(&state_without_replaced(state, &ids, &[]), offers, &demands);
    place(&offers, &demands, &Policy::default())
}

fn simulate(
    state: &State,
    offers: Vec<Offer>,
    app: &App,
    (retained, replaced): (Vec<&Instance>, Vec<&Instance>),
    desired: u32,
    ineligible: BTreeMap<AgentId, Ineligibility>,
) -> Forecast {
    let mut offers = without_reserved(state, offers);
    let without_offer = state.agents.keys().filter(|id| !offers.iter().any(|o| o.agent_id == **id));
    let without_offer = without_offer.cloned().collect();
    let mut forecast = Forecast { without_offer, desired, ..Forecast::default() };
    return_resources(&mut offers, &replaced);
    // Constraints count the same tasks as in the scheduler.
    let is_misplaced = |i: &Instance| i.task.as_ref().is_some_and(|task| task.misplaced.is_some());
    let current = retained.iter().copied().filter(|i| state.is_current(i) && !is_misplaced(i));
    let current: Vec<&Instance> = current.collect();
    let placed = task_placements(state, &current);
    let across_versions = state.places_across_versions(&app.id, retained.iter().copied());
    let mut reservations = unused_reservations(state, app, &retained);
    let missing = state.missing_secrets(app);
    let mut demands: Vec<Demand<'_>> = (0..forecast.desired.min(INSTANCES_CONSIDERED_MAX))
        .map(|number| Demand {
            instance_id: InstanceId::compose(&app.id, &number.to_string()),
            app,
            reservation: reservations.next().and_then(|held| state.reserved_node(held)),
            placed: placed.clone(),
            placed_across_versions: across_versions.clone(),
            missing_secrets: missing.clone(),
            ineligible: ineligible.clone(),
            avoided: BTreeMap::new(),
            preferred: None,
        })
        .collect();
    exceed_quota(state, app, &replaced, &mut demands);
    let offers =
        enrich_offers(&state_without_replaced(state, &[&app.id], &retained), offers, &demands);
    let placement = place(&offers, &demands, &Policy::default());
    for decision in &placement.decisions {
        *forecast.placements.entry(decision.agent_id.clone()).or_default() += 1;
    }
    forecast.unplaced = u32::try_from(placement.refused.len()).unwrap_or(u32::MAX);
    // Use the reasons for the last rejected instance, when the cluster was fullest.
    forecast.blockers =
        placement.refused.into_iter().last().map(|r| r.per_agent).unwrap_or_default();
    forecast
}

/// Makes the demands ineligible that the quota of the app's role has no room for.
fn exceed_quota(state: &State, app: &App, replaced: &[&Instance], demands: &mut [Demand<'_>]) {
    let role = app.sharing_role();
    let Some(settings) = state.roles.get(role) else { return };
    let replaced: BTreeSet<&InstanceId> = replaced.iter().map(|instance| &instance.id).collect();
    let kept = state.instances.values().filter(|instance| !replaced.contains(&instance.id));
    let kept = kept
        .filter(|instance| state.app_of(instance).is_some_and(|own| own.sharing_role() == role));
    let tasks = kept
        .filter_map(|instance| instance.task.as_ref())
        .filter(|task| !state.is_unreachable(task));
    let mut left = tasks.fold(settings.quota, |left, task| left.minus(&task.resources));
    for demand in demands {
        if !left.holds(&app.resources) {
            let quota = Ineligibility::Quota { role: role.into() };
            demand.ineligible.extend(state.agents.keys().map(|id| (id.clone(), quota.clone())));
        }
        left = left.minus(&app.resources);
    }
}

/// Splits the scheduled instances into those that this definition retains and those that it
/// replaces.
fn split<'a>(state: &'a State, app: &'a App) -> (Vec<&'a Instance>, Vec<&'a Instance>) {
    let current = state.apps.get(&app.id).map(|record| &record.app);
    let unchanged = current.filter(|current| current.has_config_of(app));
    let placed = state.instances_of(&app.id).filter(|i| i.task.is_some());
    placed.partition(|i| i.goal == Goal::Running && unchanged.is_some() && state.is_current(i))
}

/// Returns the app's reservations that no instance in `retained` uses. Its next tasks are placed
/// there.
fn unused_reservations<'a>(
    state: &'a State,
    app: &'a App,
    retained: &[&Instance],
) -> impl Iterator<Item = &'a Reservation> {
    let retained: Vec<InstanceId> = retained.iter().map(|i| i.id.clone()).collect();
    state
        .instances_of(&app.id)
        .filter(move |i| i.goal != Goal::Decommissioned && !retained.contains(&i.id))
        .filter_map(|i| i.reservation.as_ref())
        .filter(|r| state.fits(r, app))
}

pub(crate) fn return_resources(offers: &mut [Offer], instances: &[&Instance]) {
    for task in instances.iter().filter_map(|i| i.task.as_ref()) {
        let Some(offer) = offers.iter_mut().find(|o| o.agent_id == task.agent_id) else { continue };
        offer.free = offer.free.plus(&task.resources);
        offer.ports.extend(task.ports.iter().map(|port| PortRange { begin: *port, end: *port }));
        offer.ports.sort_unstable();
        offer.mark_devices(&task.devices, false);
    }
}

/// Returns the placements of instances, in placement order.
fn task_placements(state: &State, instances: &[&Instance]) -> Vec<TaskPlacement> {
    let mut tasks: Vec<_> = instances.iter().filter_map(|i| i.task.as_ref()).collect();
    tasks.sort_by_key(|task| task.staged_at);
    tasks.into_iter().map(|task| state.place_of(task)).collect()
}

/// The part of the state on which ports depend, without the replaced instances of some apps.
fn state_without_replaced(state: &State, apps: &[&AppId], retained: &[&Instance]) -> State {
    let others = state.instances.values().filter(|i| !apps.contains(&&i.app_id));
    let instances = others.chain(retained.iter().copied());
    State {
        agents: state.agents.clone(),
        agent_settings: state.agent_settings.clone(),
        instances: instances.map(|i| (i.id.clone(), i.clone())).collect(),
        ..State::default()
    }
}

fn count<T>(list: &[T]) -> u32 {
    u32::try_from(list.len()).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests;
