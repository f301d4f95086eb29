//! Reduces records to the fields that earlier feature levels stored. The replay of stored logs depends on
//! these functions, so they must not change.

use crate::model::{
    Agent, AgentId, ExitReason, LocalVolume, Reservation, State, TaskStatus, VolumeId,
};
use crate::replay::{DOCKER_LIFECYCLE, EXIT_REASONS, NETWORKS, REACH, VOLUME_RECORDS, VOLUMES};
use std::borrow::Cow;

/// Removes the node from a reservation, unless the level stores it there.
pub(super) fn stored_reservation(state: &State, reservation: Reservation) -> Reservation {
    if !state.follows(VOLUME_RECORDS) {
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
        reach: if state.follows(REACH) { agent.reach } else { <_>::default() },
        tunnel: agent.tunnel.filter(|_| state.follows(NETWORKS)),
        storage: agent.storage.filter(|_| state.follows(VOLUMES)),
        level: if state.follows(DOCKER_LIFECYCLE) { agent.level } else { 0 },
        registry_logins: if state.follows(crate::replay::DEPLOY_ROLE) {
            agent.registry_logins
        } else {
            Vec::new()
        },
        ..agent
    }
}

/// Removes the parts of a status update that the level does not store.
pub(super) fn stored_status<'a>(state: &State, status: &'a TaskStatus) -> Cow<'a, TaskStatus> {
    if state.follows(DOCKER_LIFECYCLE) {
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
    reason.filter(|_| state.follows(EXIT_REASONS))
}

/// Returns the message of a run whose node was lost, if the level has its own.
pub(super) fn node_lost_message(state: &State) -> Option<&'static str> {
    (!state.follows(EXIT_REASONS))
        .then_some("its machine went away: it may have ended its work or not")
}

/// Marks a volume without a record for deletion by its agent.
pub(super) fn release_unrecorded(state: &mut State, node: Option<&AgentId>, volume: LocalVolume) {
    if let Some(agent_id) = node.filter(|_| !state.follows(VOLUMES)) {
        let released = state.legacy_released.entry(agent_id.clone()).or_default();
        released.insert(volume.id, volume.size_bytes);
    }
}
