//! Decides which networks a user may join or remove.
//!
//! Members of a network reach each other at every port, so joining one requires the operate role
//! for all of its members. An app that an administrator has put on a network may stay there.

use bramble_core::command::{AppChange, Command};
use bramble_core::model::{App, AppId, Attachment, Permissions, Role, State, role_at};
use std::collections::BTreeSet;

/// Returns a network that `command` joins or removes without the permission to do so.
pub(super) fn denied_network(
    state: &State,
    rights: &Permissions,
    command: &Command,
) -> Option<String> {
    let may_operate = |path: &str| role_at(rights, path) >= Some(Role::Deploy);
    if may_operate("/") {
        return None;
    }
    let has_allowlist = |app: &App| role_at(rights, app.id.as_str()) == Some(Role::Deploy);
    let requested: BTreeSet<String> = match command {
        Command::RemoveNetwork { name } => [name.clone()].into(),
        _ => started(state, command)
            .into_iter()
            .filter(|app| !has_allowlist(app))
            .flat_map(|app| newly_joined(state, app))
            .collect(),
    };
    if requested.is_empty() {
        return None;
    }
    let is_foreign = |id: &AppId| !may_operate(id.as_str());
    let mut in_use = state.network_users();
    in_use.retain(|_, users| users.iter().any(is_foreign));
    // An app from before the cluster had networks joins those that it names at its next deployment.
    let foreign = state.apps.values().filter(|record| is_foreign(&record.app.id));
    let named =
        foreign.flat_map(|record| record.app.attachments()).map(|attachment| attachment.network);
    in_use.into_keys().chain(named).find(|network| requested.contains(network))
}

/// Returns the definitions with which a command starts new tasks, except by scaling.
fn started<'a>(state: &'a State, command: &'a Command) -> Vec<&'a App> {
    let current = |id: &AppId| state.apps.get(id).map(|record| &*record.app);
    let is_changed = |app: &&App| current(&app.id).is_none_or(|old| old.config() != app.config());
    match command {
        // Until then, all containers of a node share its bridge.
        _ if state.overlay.since.is_none() => Vec::new(),
        Command::ChangeApps { changes: apps, .. } | Command::ChangeGroup { apps, .. } => {
            let definitions = apps.iter().filter_map(|change| match change {
                AppChange::Create(app) | AppChange::Update(app) | AppChange::Edit(app) => {
                    Some(app).filter(is_changed)
                }
                AppChange::Reuse { id, version, .. } => {
                    state.definition(id, *version).filter(is_changed)
                }
                AppChange::Restart(id) => current(id),
                AppChange::Remove(_) => None,
            });
            definitions.collect()
        }
        Command::RollBack { id, .. } => {
            let Some(deployment) = state.deployments.get(id) else { return Vec::new() };
            let stable = (deployment.rollouts.iter())
                .filter_map(|(id, rollout)| state.apps.get(id)?.at_version(rollout.stable));
            let original = deployment.original.apps.values().map(|app| &**app);
            original.chain(stable).filter(is_changed).collect()
        }
        Command::PutJob { job, .. } => vec![&*job.app],
        Command::RunJob { app: Some(app), .. } => vec![&**app],
        _ => Vec::new(),
    }
}

/// Returns the networks that a definition joins for the first time, or with new DNS names, which
/// could take over the traffic of other members.
fn newly_joined(state: &State, app: &App) -> Vec<String> {
    let mut attachments = app.attachments();
    if attachments.is_empty() {
        return Vec::new();
    }
    let running = state.instances_of(&app.id).filter(|instance| instance.task_address().is_some());
    let versions: BTreeSet<_> = running.map(|instance| instance.version).collect();
    if let Some(record) = state.apps.get(&app.id) {
        let running = versions.into_iter().filter_map(|version| record.at_version(version));
        let held: Vec<Attachment> =
            running.chain([&*record.app]).flat_map(|app| state.attachments_of(app)).collect();
        attachments.retain(|new| {
            !held.iter().any(|old| old.network == new.network && new.names.is_subset(&old.names))
        });
    }
    attachments.into_iter().map(|attachment| attachment.network).collect()
}
