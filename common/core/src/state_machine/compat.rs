//! The behaviour of earlier feature levels, and the migrations when the level rises.
//!
//! Masters of all versions must compute the same state from the same log, so none of this may change.

use super::retention;
use crate::command::Rejection;
use crate::event::Event;
use crate::level::{
    DOCKER_LIFECYCLE, EXIT_REASONS, NETWORKS, REACH, SUBNETS, VOLUME_RECORDS, VOLUMES,
};
use crate::model::{
    Agent, AgentId, ExitReason, LocalVolume, Reservation, State, TaskStatus, VolumeId,
};
use std::borrow::Cow;

/// Records that every master supports `level`. The level is never lowered, because a master without
/// it could not read the log.
pub(super) fn raise_level(state: &mut State, level: u32) -> Result<Vec<Event>, Rejection> {
    let before = state.level;
    state.level = before.max(level);
    if !SUBNETS.is_in(before) && state.supports(SUBNETS) {
        let agents: Vec<AgentId> = state.agents.keys().cloned().collect();
        agents.iter().for_each(|agent_id| state.allocate_subnet(agent_id));
    }
    if !NETWORKS.is_in(before) && state.supports(NETWORKS) {
        state.overlay.since = Some(state.now);
    }
    if !VOLUMES.is_in(before) && state.supports(VOLUMES) {
        record_reservations(state);
    }
    if !VOLUME_RECORDS.is_in(before) && state.supports(VOLUME_RECORDS) {
        complete_volume_records(state);
    }
    Ok(Vec::new())
}

/// Adds a record for each persistent volume.
fn record_reservations(state: &mut State) {
    let all = state.legacy_reservations();
    let all =
        all.map(|(app_id, reservation, node)| (app_id.clone(), reservation.clone(), node.clone()));
    for (app_id, reservation, node) in all.collect::<Vec<_>>() {
        state.record_reservation(&app_id, &reservation, &node);
    }
}

/// Moves the location, retention and release of volumes into their records.
fn complete_volume_records(state: &mut State) {
    for (instance_id, data) in std::mem::take(&mut state.legacy_retained) {
        retention::retain(state, instance_id, data);
    }
    for (agent_id, sizes) in std::mem::take(&mut state.legacy_released) {
        for (id, bytes) in sizes {
            retention::release_orphan(state, agent_id.clone(), &id, bytes);
        }
    }
    for reservation in
        state.instances.values_mut().filter_map(|instance| instance.reservation.as_mut())
    {
        (reservation.legacy_agent, reservation.legacy_host) = (None, None);
    }
}

/// Removes the node from a reservation, unless the level stores it there.
pub(super) fn stored_reservation(state: &State, reservation: Reservation) -> Reservation {
    if !state.supports(VOLUME_RECORDS) {
        return reservation;
    }
    Reservation { volumes: reservation.volumes, ..Reservation::default() }
}

/// Returns the reservations that are stored outside the volumes' records.
pub(super) fn reservations_mut(state: &mut State) -> impl Iterator<Item = &mut Reservation> {
    let active = state.instances.values_mut().filter_map(|instance| instance.reservation.as_mut());
    active.chain(state.legacy_retained.values_mut().map(|data| &mut data.reservation))
}

/// Makes the reservation that names its own node follow a volume to its new owner.
pub(super) fn follow_owner(state: &mut State, id: &VolumeId, to: &AgentId) {
    let host = state.agent_name(to);
    for reservation in
        reservations_mut(state).filter(|held| held.legacy_agent.is_some() && held.holds(id))
    {
        (reservation.legacy_agent, reservation.legacy_host) =
            (Some(to.clone()), Some(host.clone()));
    }
}

pub(super) fn forget_copies(
    state: &mut State,
    agent_id: &AgentId,
    is_gone: impl Fn(&VolumeId) -> bool,
) {
    let Some(released) = state.legacy_released.get_mut(agent_id) else { return };
    released.retain(|id, _| !is_gone(id));
    if released.is_empty() {
        state.legacy_released.remove(agent_id);
    }
}

/// Removes the fields of an agent's record that the level does not store.
pub(super) fn stored_agent(state: &State, agent: Agent) -> Agent {
    Agent {
        reach: if state.supports(REACH) { agent.reach } else { <_>::default() },
        tunnel: agent.tunnel.filter(|_| state.supports(NETWORKS)),
        storage: agent.storage.filter(|_| state.supports(VOLUMES)),
        level: if state.supports(DOCKER_LIFECYCLE) { agent.level } else { 0 },
        registry_logins: if state.supports(crate::level::DEPLOY_ROLE) {
            agent.registry_logins
        } else {
            Vec::new()
        },
        ..agent
    }
}

/// Removes the parts of a status update that the level does not store.
pub(super) fn stored_status<'a>(state: &State, status: &'a TaskStatus) -> Cow<'a, TaskStatus> {
    if state.supports(DOCKER_LIFECYCLE) {
        return Cow::Borrowed(status);
    }
    let mut status = TaskStatus { image_digests: <_>::default(), ..status.clone() };
    if let Some(probes) = &mut status.probes {
        probes.awaits_image_check = false;
        probes
            .health
            .iter_mut()
            .filter(|check| check.alive.is_none())
            .for_each(|check| check.cause = None);
    }
    Cow::Owned(status)
}

pub(super) fn stored_reason(state: &State, reason: Option<ExitReason>) -> Option<ExitReason> {
    reason.filter(|_| state.supports(EXIT_REASONS))
}

/// Returns the message of a run whose node was lost, if the level has its own.
pub(super) fn node_lost_message(state: &State) -> Option<&'static str> {
    (!state.supports(EXIT_REASONS))
        .then_some("its machine went away: it may have ended its work or not")
}

/// Marks a volume without a record for deletion by its agent.
pub(super) fn release_unrecorded(state: &mut State, node: Option<&AgentId>, volume: LocalVolume) {
    if let Some(agent_id) = node.filter(|_| !state.supports(VOLUMES)) {
        let released = state.legacy_released.entry(agent_id.clone()).or_default();
        released.insert(volume.id, volume.size_bytes);
    }
}
