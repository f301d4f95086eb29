//! Makes services survive the loss of their node, by replicating their volumes.

use super::control::Services;
use crate::call::RequestContext;
use crate::change;
use crate::error::ApiError;
use crate::native::volumes;
use bramble_compose::Plan;
use bramble_core::command::AppChange;
use bramble_core::level::Gate;
use bramble_core::model::{
    App, AppId, FAILOVER_VOTERS_MIN, REPLICATION_INTERVAL_DEFAULT_MS, State, Volume, VolumeFormat,
    VolumeId, VolumeMode, VolumeRecord, is_system_path, loop_file_bytes,
};
use bramble_core::remedy::Operation;
use bramble_master::raft_members::voter_count;
use bramble_protocol::journal::Verb;
use bramble_protocol::native::{ProtectedVolume, ProtectionPlan, Target, VolumeSettings};
use bramble_protocol::operations as op;
use std::collections::{BTreeMap, BTreeSet};

const COPIES: u32 = 2;

fn voters(call: &RequestContext) -> usize {
    call.api().roster().map_or(0, |roster| voter_count(&roster.membership.members()))
}

fn manual_failover(voters: usize) -> Option<String> {
    (voters < FAILOVER_VOTERS_MIN).then(|| {
        format!(
            "failover is manual, because the cluster needs {FAILOVER_VOTERS_MIN} voters to keep its quorum without a node, and \
             has {voters}. After a loss, fail each volume over yourself"
        )
    })
}

/// Returns the settings that a volume lacks.
fn missing_settings(volume: Option<&VolumeRecord>, is_automatic: bool) -> VolumeSettings {
    let replication = volume.and_then(|volume| volume.replication);
    let lacks_failover =
        is_automatic && replication.is_none_or(|it| it.failover_after_ms.is_none());
    VolumeSettings {
        copies: replication.is_none_or(|it| it.copies < COPIES).then_some(COPIES),
        failover: lacks_failover.then(|| "auto".into()),
        ..VolumeSettings::default()
    }
}

fn needs_nodes(state: &State) -> Result<(), ApiError> {
    if state.agents.len() < COPIES as usize {
        return Err(ApiError::Project("a replica needs a second node. Add one first".into()));
    }
    Ok(())
}

/// Adds replication to the volumes of the services that ask for it. A volume's own settings take precedence.
pub(super) fn complete_plan(call: &RequestContext, plan: &mut Plan) -> Result<(), ApiError> {
    if !plan.protected.is_empty()
        && !call.api().store.read(|state| state.supports(Gate::ProjectOperations))
    {
        return Err(ApiError::UpgradeFirst("protected services"));
    }
    let names = plan.protected_volumes();
    let manual = manual_failover(voters(call));
    let mut changes = false;
    for (name, volume) in plan
        .resources
        .volumes
        .iter_mut()
        .filter(|(name, it)| names.contains(*name) && !it.is_external)
    {
        let missing = call.api().store.read(|state| {
            missing_settings(state.volume_named(name).map(|(_, it)| it), manual.is_none())
        });
        for (key, value) in
            [("copies", missing.copies.map(|it| it.to_string())), ("failover", missing.failover)]
        {
            if let Some(value) = value
                && !volume.settings.contains_key(key)
            {
                volume.settings.insert(key.into(), value);
                changes = true;
            }
        }
    }
    if changes {
        call.api().store.read(needs_nodes)?;
        plan.warnings.extend(manual);
    }
    Ok(())
}

pub(crate) async fn protect(
    call: &RequestContext,
    op: op::ProtectServices,
    target: Target,
) -> Result<ProtectionPlan, ApiError> {
    let services = Services::of(call, target).await?;
    let state = call.api().store.read(State::clone);
    let jobs = services
        .ids
        .iter()
        .filter_map(|id| state.jobs.get(&bramble_core::model::JobName::of_service(id)));
    let apps = Vec::from_iter(
        services.records(&state).map(|record| &*record.app).chain(jobs.map(|it| &*it.job.app)),
    );
    if apps.is_empty() {
        return Err(ApiError::Project(format!(
            "{} has no services. Run `{}` first",
            services.group,
            Operation::ProjectUp
        )));
    }
    needs_nodes(&state)?;
    let manual = manual_failover(voters(call));
    let mut plan = ProtectionPlan { is_automatic: manual.is_none(), ..ProtectionPlan::default() };
    plan.apps = services.records(&state).map(|record| record.app.id.clone()).collect();
    let mut mounted: BTreeMap<&VolumeId, &VolumeRecord> = BTreeMap::new();
    for app in &apps {
        mounted.extend(app.named_mounts().filter_map(|mount| state.volume_named(mount.name)));
        mounted.extend(
            state.volumes.iter().filter(|(_, volume)| volume.instance_of.as_ref() == Some(&app.id)),
        );
        for path in app.bound_paths() {
            *plan.bound_paths.entry(path.into()).or_default() |=
                app.written_bound_paths().any(|it| it == path);
            plan.bound_node = app.pinned_node().map(String::from);
        }
        plan.warnings.extend(ties(app));
    }
    plan.is_tied = !plan.warnings.is_empty();
    plan.group = super::name_of(&services.group).into();

    let measured =
        volumes::measured_views(call, |view| mounted.keys().any(|id| id.as_str() == view.id)).await;
    let (mut updates, mut restarts) = (Vec::new(), BTreeSet::new());
    for (id, volume) in mounted {
        crate::authorization::permit_scope(call, &volume.scope)?;
        let settings = missing_settings(Some(volume), manual.is_none());
        let used_bytes = measured
            .iter()
            .filter(|view| view.id == id.as_str())
            .find_map(|view| view.used_bytes)
            .unwrap_or(0);
        let changes = settings != VolumeSettings::default();
        let is_automatic = manual.is_none() || volume.failover_after_ms().is_some();
        // A conversion restarts the tasks, which then have leases.
        if is_automatic && volume.format == VolumeFormat::Btrfs {
            let unleased =
                state.tasks_mounting(id).filter(|(_, task)| task.fenced_after_ms.is_none());
            restarts.extend(
                unleased
                    .map(|(instance, _)| instance.app_id.clone())
                    .filter(|id| state.apps.contains_key(id)),
            );
        }
        plan.volumes.push(ProtectedVolume {
            id: id.to_string(),
            name: volume.name.clone(),
            changes,
            used_bytes,
            copy_bytes: loop_file_bytes(volumes::size_to_replicate(volume, used_bytes)),
            copies: volume.replication.map_or(COPIES, |it| it.copies.max(COPIES)),
            is_automatic,
        });
        updates.extend(changes.then_some((id, volume, settings)));
    }
    let converted = Vec::from_iter(
        updates
            .iter()
            .filter(|(_, it, _)| it.format == VolumeFormat::Directory)
            .map(|(_, it, _)| &*it.name),
    );
    if !converted.is_empty() {
        plan.notes.push(format!(
            "the services that mount {} stop while that data is copied on its own node",
            converted.join(", ")
        ));
    }
    plan.notes.extend(restarts.iter().map(|id| format!("{id} restarts")));
    if manual.is_none() && !(plan.volumes.is_empty() && plan.bound_paths.is_empty()) {
        plan.notes.push(
            "tasks with these volumes stop while their node cannot reach a quorum of masters"
                .into(),
        );
    }
    if !(plan.volumes.is_empty() && plan.bound_paths.is_empty()) {
        plan.notes.push(format!(
            "a failover loses the writes since the last replication round, which by default is up to {} minutes. \
             A volume's interval sets that",
            REPLICATION_INTERVAL_DEFAULT_MS / 60_000
        ));
    }
    plan.warnings.extend(manual);
    plan.restarts = !restarts.is_empty();
    if !op.dry_run {
        plan.warnings.extend(uncopied_paths(&plan));
        crate::audit::record_services(call, Verb::Protected, &plan.apps);
        for (id, _, settings) in updates {
            volumes::update(call, id.as_str(), settings).await?;
        }
        if !restarts.is_empty() {
            let started = change::change_apps(
                call,
                restarts.into_iter().map(AppChange::Restart).collect(),
                false,
            )
            .await?;
            (plan.deployment_id, plan.version) =
                (started.id.to_string(), bramble_protocol::timestamp::format(started.version));
        }
    }
    Ok(plan)
}

/// Only the CLI on their node can read bound paths.
pub(crate) fn uncopied_paths(plan: &ProtectionPlan) -> Option<String> {
    let paths = Vec::from_iter(plan.bound_paths.keys().map(String::as_str)).join(", ");
    Some(format!(
        "the bound paths are not protected: {paths}. Run `{}` as root on {}, in the project's directory",
        Operation::ProtectProject,
        plan.bound_node.as_ref()?
    ))
}

/// Returns the reasons why an app depends on its node although its volumes are replicated.
fn ties(app: &App) -> Vec<String> {
    let id = app.id.owner().to_string();
    let mut ties =
        Vec::from_iter(app.container.iter().flat_map(|container| &container.volumes).filter_map(
            |volume| match volume {
                Volume::Host { host_path, container_path, mode: VolumeMode::ReadWrite }
                    if host_path.starts_with('/') && !is_system_path(host_path) =>
                {
                    Some(import_advice(&app.id, host_path, container_path))
                }
                _ => None,
            },
        ));
    if app.wants_devices() {
        ties.push(format!("{id} stays on its node, because it uses a device"));
    } else if let Some(node) = app.pinned_node()
        && app.bound_paths().next().is_none()
    {
        ties.push(format!("{id} stays pinned to {node}"));
    }
    ties
}

fn import_advice(id: &AppId, host_path: &str, container_path: &str) -> String {
    let base = host_path.rsplit('/').find(|part| !part.is_empty()).unwrap_or("data");
    let volume = format!(
        "{}_{}",
        id.segments().next().unwrap_or_default(),
        bramble_compose::project_id(base)
    );
    let import = Operation::ImportVolume { volume: volume.clone() };
    let directory = bramble_core::remedy::quoted(host_path);
    format!(
        "{} writes to {host_path}, which is not replicated. Stop it, run `tar -C {directory} -c . | {import}` on its node, mount the external \
         volume as `{volume}:{container_path}`, and repeat this command",
        id.owner()
    )
}
