//! Limits on new definitions that depend on the whole cluster. The leader checks them before it
//! proposes a change.

use super::error::ApiError;
use bramble_core::command::{AppChange, Command, GroupChange, VolumeChange};
use bramble_core::model::{AgentId, App, AppId, GroupId, Resources, State, VolumeReports};
use bramble_core::remedy::{Operation, Remedy};
use bramble_core::services::new_port_conflict;
use bramble_core::volumes::orphans_named;
use bramble_protocol::rest::error::FieldError;
use std::collections::{BTreeMap, BTreeSet};

/// Total size of all current app, pod and job definitions. Every master holds them in memory.
const DEFINITIONS_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Changes that add fewer bytes skip the total size check, because computing the total is slow and
/// small fixes must remain possible.
const GROWTH_BYTES_MIN: usize = 8 * 1024;
/// Each task costs its node and the leader several copies of its definition. A large definition
/// must therefore request this multiple of its size as memory, which bounds the total on any node.
const MEMORY_PER_BYTE: u64 = 16;
/// Definitions up to this size are exempt from the memory requirement, because they cost less than
/// the task's executor.
const LARGE_BYTES: usize = 64 * 1024;

/// Checks the definitions in a command against the cluster-wide limits.
///
/// # Errors
/// The total size of all definitions would exceed the limit, a large definition requests too little
/// memory, a value is hidden, or a port is taken.
pub(super) fn check(state: &State, command: &Command) -> Result<(), ApiError> {
    let definitions = command.definitions();
    let refuse = |path: &str, message: String| {
        Err(ApiError::NotValid { details: vec![FieldError::new(path, message)] })
    };
    if let Some(field) = definitions.iter().find_map(|app| app.masked_field()) {
        let message = "is hidden, because the role view has read this definition. Enter the value, or read the \
             definition with the role deploy";
        return refuse(&field, message.into());
    }
    if let Some(message) = port_conflict(state, command) {
        return refuse("/", message);
    }
    if let Some(message) = definitions.iter().find_map(|app| outgrows_node(state, app)) {
        let remedy = Remedy::edit("request less, or free resources there")
            .and_run("or move the data", Operation::MoveVolume { volume: None, node: None });
        return Err(ApiError::Argument(message).with_remedy(remedy));
    }
    if let Some(message) = definitions.iter().find_map(|app| lacks_memory(state, app)) {
        return refuse("/mem", message);
    }
    let replaced = definitions.iter().filter_map(|app| state.apps.get(&app.id)).map(|r| &*r.app);
    let replaced = match command {
        Command::PutJob { job, .. } => size(state.jobs.get(&job.name).map(|r| &*r.job.app)),
        _ => size(replaced),
    };
    let growth = size(definitions).saturating_sub(replaced);
    if growth < GROWTH_BYTES_MIN {
        return Ok(());
    }
    let jobs = state.jobs.values().map(|record| &*record.job.app);
    if size(state.apps.values().map(|record| &*record.app).chain(jobs)) + growth
        > DEFINITIONS_BYTES_MAX
    {
        let limit = DEFINITIONS_BYTES_MAX >> 20;
        let message = format!(
            "all definitions together would exceed {limit} MiB. Remove apps or jobs, or move large \
             values from env and labels into files"
        );
        return refuse("/", message);
    }
    Ok(())
}

/// Returns an error message if a command gives an app a port that another one has afterwards.
fn port_conflict(state: &State, command: &Command) -> Option<String> {
    let (groups, changes) = match command {
        Command::ChangeApps { changes, .. } => (&[][..], changes),
        Command::ChangeGroup { groups, apps, .. } => (&groups[..], apps),
        _ => return None,
    };
    let is_removed = |id: &AppId| {
        let is_ancestor =
            |group: &GroupId| GroupId::ancestors(id.as_str()).any(|path| path == group.as_str());
        groups
            .iter()
            .any(|change| matches!(change, GroupChange::Remove(group) if is_ancestor(group)))
    };
    let changed: BTreeSet<&AppId> = changes
        .iter()
        .filter(|change| !matches!(change, AppChange::Restart(_) | AppChange::Reuse { .. }))
        .map(AppChange::app_id)
        .collect();
    let definitions = command.definitions();
    definitions.iter().find_map(|app| {
        let kept = state.apps.iter().filter(|(id, _)| !changed.contains(id) && !is_removed(id));
        let others = kept.map(|(_, record)| &*record.app).chain(definitions.iter().copied());
        let (port, other) = new_port_conflict(state, app, others)?;
        Some(format!(
            "{}: port {port} is in use by {other}. Publish another port, or remove {other} first",
            app.id
        ))
    })
}

/// Fails if a command would create an empty volume although a node has data with that name, as after
/// the restore of an older backup.
pub(super) fn check_orphans(
    state: &State,
    reports: &VolumeReports,
    command: &Command,
    sees_orphans: bool,
) -> Result<(), ApiError> {
    let mounts = command.definitions().into_iter().flat_map(App::named_mounts);
    let mut names: Vec<&str> = mounts.map(|mount| mount.name).collect();
    if let Command::ChangeVolume(VolumeChange::Create(new)) = command {
        names.extend(new.from.is_none().then_some(new.name.as_str()));
    }
    names.retain(|name| state.volume_named(name).is_none());
    let orphan = |name| Some((name, orphans_named(state, reports, name).next()?));
    let Some((name, (id, node))) = names.into_iter().find_map(orphan) else { return Ok(()) };
    let for_others = || {
        format!(
            "a node has orphaned data of a volume named {name}. Ask an administrator to adopt or delete it"
        )
    };
    let adopt = Operation::CreateVolume {
        volume: name.into(),
        options: [("from".into(), id.to_string())].into(),
    };
    let message =
        Remedy::run("use it", adopt).and_run("or delete it", Operation::remove_volume(id)).after(
            format_args!("{} has orphaned data of a volume named {name}", state.agent_name(node)),
        );
    let message = if sees_orphans { message } else { for_others() };
    Err(ApiError::NotValid { details: vec![FieldError::new("/", message)] })
}

/// Returns an error message if `app` requests too little memory for the size of its definition. An
/// app that is already deployed is accepted unless its definition grows or its memory shrinks.
fn lacks_memory(state: &State, app: &App) -> Option<String> {
    let (bytes, memory) = (app.size_bytes(), app.resources.mem_bytes);
    let needed = bytes as u64 * MEMORY_PER_BYTE;
    let is_no_worse = |old: &App| old.size_bytes() >= bytes && old.resources.mem_bytes <= memory;
    let accepted = bytes <= LARGE_BYTES
        || memory >= needed
        || state.apps.get(&app.id).is_some_and(|record| is_no_worse(&record.app));
    (!accepted).then(|| {
        format!(
            "the definition of {} has {} KiB, so mem must be at least {}. Raise it, or move large \
             values from env and labels into files",
            app.id,
            bytes >> 10,
            needed.div_ceil(1 << 20)
        )
    })
}

fn size<'a>(definitions: impl IntoIterator<Item = &'a App>) -> usize {
    definitions.into_iter().map(App::size_bytes).sum()
}

/// Returns an error message if an app that cannot leave its nodes would no longer fit on them. Its
/// tasks stop before their replacements start, so the change would take the app down.
fn outgrows_node(state: &State, app: &App) -> Option<String> {
    let old = &state.apps.get(&app.id).filter(|record| record.app.has_local_data())?.app;
    let size = |app: &App| app.resources.plus(&app.volume_resources());
    let growth =
        Some(size(app).minus(&size(old))).filter(|growth| *growth != Resources::default())?;
    let mut needed: BTreeMap<&AgentId, Resources> = BTreeMap::new();
    for task in state.instances_of(&app.id).filter_map(|instance| instance.task.as_ref()) {
        let sum = needed.entry(&task.agent_id).or_default();
        *sum = sum.plus(&growth);
    }
    let (agent, _) =
        needed.into_iter().filter_map(|(id, needed)| Some((state.agents.get(id)?, needed))).find(
            |(agent, needed)| !agent.total.minus(&state.used_on(&agent.id).resources).holds(needed),
        )?;
    Some(format!("{} does not fit on {}, which holds its volumes", app.id, agent.name))
}
