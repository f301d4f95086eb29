//! Converts stored data when the level rises. No other code knows the old forms.
//!
//! A running cluster migrates through a log entry, so that all masters do it at the same index. The state of a
//! full backup is migrated in memory.

use super::retention;
use crate::model::{
    AgentId, AppRecord, GroupId, InheritedDefaults, LABEL_ENDPOINT_MODE, LABEL_LIFECYCLE,
    LABEL_LOCAL_PATHS, LocalPaths, ProjectSpec, State,
};
use crate::replay::{NETWORKS, SUBNETS, VOLUME_RECORDS, VOLUMES};

/// The level from which the records of apps and projects have the defaults that they keep from earlier releases,
/// and stopped apps have their instance counts.
const RECORDED_DEFAULTS: u32 = 13;

/// Brings a state to `level`. The level is never lowered, because a master without it could not read the log.
pub fn migrate(state: &mut State, level: u32) {
    if state.level < RECORDED_DEFAULTS && level >= RECORDED_DEFAULTS {
        record_defaults(state);
        record_stops(state);
    }
    let before = state.level;
    state.level = before.max(level);
    if !SUBNETS.applies_at(before) && state.follows(SUBNETS) {
        let agents: Vec<AgentId> = state.agents.keys().cloned().collect();
        agents.iter().for_each(|agent_id| state.allocate_subnet(agent_id));
    }
    if !NETWORKS.applies_at(before) && state.follows(NETWORKS) {
        state.overlay.since = Some(state.now);
    }
    if !VOLUMES.applies_at(before) && state.follows(VOLUMES) {
        record_reservations(state);
    }
    if !VOLUME_RECORDS.applies_at(before) && state.follows(VOLUME_RECORDS) {
        complete_volume_records(state);
    }
}

fn record_stops(state: &mut State) {
    let stopped = state.apps.iter().filter(|(_, record)| record.app.instances == 0);
    for id in Vec::from_iter(stopped.map(|(id, _)| id.clone())) {
        if let Some(record) = state.apps.get_mut(&id) {
            record.stopped_from = Some(record.last_count());
        }
    }
}

/// Returns whether the version that a rollback has restored is the target of the next one, even before it is healthy.
pub(super) fn trusts_rollbacks(state: &State) -> bool {
    state.level >= RECORDED_DEFAULTS
}

pub(super) fn records_stops(state: &State) -> bool {
    state.level >= RECORDED_DEFAULTS
}

fn record_defaults(state: &mut State) {
    let apps =
        state.apps.iter().map(|(id, record)| (id.clone(), inherited_defaults(state, record)));
    for (id, inherited) in Vec::from_iter(apps.filter(|(_, inherited)| !inherited.is_empty())) {
        if let Some(record) = state.apps.get_mut(&id) {
            record.inherited = inherited;
        }
    }
    let projects = state
        .projects
        .iter()
        .map(|(id, record)| (id.clone(), local_paths_of(state, id, &record.spec)));
    for (id, mode) in Vec::from_iter(projects) {
        if let Some(record) = state.projects.get_mut(&id) {
            std::sync::Arc::make_mut(record).spec.local_paths = mode;
        }
    }
}

/// Returns the defaults that an app keeps. Until the level rises, its missing labels tell.
pub fn inherited_defaults(state: &State, record: &AppRecord) -> InheritedDefaults {
    if state.level >= RECORDED_DEFAULTS {
        return record.inherited;
    }
    let app = &record.app;
    InheritedDefaults {
        without_docker_socket: app.images().next().is_some()
            && !app.policy().has(LABEL_LIFECYCLE)
            && !app.mounts_docker_socket(),
        task_addresses: app.instances > 1 && !app.policy().has(LABEL_ENDPOINT_MODE),
    }
}

/// Returns a project's mode. Until the level rises, its services tell, because the CLI of 0.3 changed the mode
/// without the record.
pub fn local_paths_of(state: &State, project: &GroupId, spec: &ProjectSpec) -> LocalPaths {
    if state.level >= RECORDED_DEFAULTS || state.services_of(project).next().is_none() {
        spec.local_paths
    } else if state.services_of(project).any(|app| app.labels.contains_key(LABEL_LOCAL_PATHS)) {
        LocalPaths::Bind
    } else {
        LocalPaths::Copy
    }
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
