//! Decides which services a project's deployment changes and removes, and who may write to their volumes.

use super::{Identity, Options, Plan};
use crate::cluster::Cluster;
use crate::definition::Definition;
use crate::error::Refusal;
use crate::load::Project;
use bramble_core::model::AppId;
use bramble_core::remedy::Operation;
use std::collections::BTreeSet;

pub(super) fn apply(
    plan: &mut Plan,
    project: &Project,
    identity: &Identity,
    options: &Options,
    cluster: &Cluster,
) -> Result<(), Refusal> {
    let whole = plan.clone();
    let omitted = cluster.services(&identity.group).filter(|app| whole.app(app.id()).is_none());
    let (inactive, orphans): (Vec<_>, Vec<_>) =
        omitted.partition(|app| project.is_inactive(app.group_and_name().1));
    for id in orphans.iter().map(|app| app.id()) {
        if !cluster.removes_orphans {
            let remove = Operation::Remove { app: id.to_string(), group: false };
            plan.notes.push(format!("{id} is not in the file and keeps running. Remove it with --remove-orphans or `{remove}`"));
        } else {
            plan.removed.push(AppId::new(id));
            plan.spec.services.remove(&AppId::new(id));
        }
    }
    plan.keeps_others =
        !options.services.is_empty() || inactive.len() + orphans.len() > plan.removed.len();
    if !options.services.is_empty() {
        restrict(plan, identity, options)?;
    }
    for (service, count) in &options.scale {
        let app = plan.apps.iter_mut().find(|app| app.id() == identity.app_id(service));
        app.ok_or_else(|| Refusal::UnknownService(service.clone()))?.instances = Some(*count);
    }
    plan.warnings.extend(abandoned_volumes(&whole, identity, cluster));
    if !options.force {
        plan.accepted_writers = other_writers(plan, &whole, &orphans, identity, cluster)?;
    }
    Ok(())
}

/// Removes the services that are not selected, and what only they need.
fn restrict(plan: &mut Plan, identity: &Identity, options: &Options) -> Result<(), Refusal> {
    let named = options.services.iter().map(|name| {
        plan.app(&identity.app_id(name)).ok_or_else(|| Refusal::UnknownService(name.clone()))
    });
    let mut pending: Vec<&Definition> = named.collect::<Result<_, _>>()?;
    let mut ids = BTreeSet::new();
    while let Some(app) = pending.pop() {
        if ids.insert(app.id().to_string()) && !options.without_dependencies {
            pending.extend(app.dependencies.iter().filter_map(|id| plan.app(id)));
        }
    }
    let Plan { apps, builds, resources, .. } = plan;
    apps.retain(|app| ids.contains(app.id()));
    builds.retain(|build| ids.contains(&build.app));
    resources.files.retain(|files| ids.contains(&files.app));
    resources.volumes.retain(|name, _| apps.iter().any(|app| app.mounts_volume(name)));
    resources.secrets.retain(|upload| apps.iter().any(|app| app.uses_secret(&upload.name)));
    Ok(())
}

/// Returns the apps that keep writing to a volume to which a planned app begins to write.
///
/// # Errors
/// The file does not say that the two share the volume. That is what renaming a database or its project looks
/// like, and two servers would corrupt the data.
fn other_writers(
    plan: &Plan,
    whole: &Plan,
    orphans: &[&Definition],
    identity: &Identity,
    cluster: &Cluster,
) -> Result<BTreeSet<AppId>, Refusal> {
    let writes = |app: &Definition, volume: &str| {
        app.instances != Some(0) && app.written_volumes().any(|name| name == volume)
    };
    let stays = |id: &str| plan.app(id).is_none() && !plan.removed.contains(&AppId::new(id));
    let mut accepted = BTreeSet::new();
    for app in plan.definitions() {
        let deployed = cluster.app(app.id());
        for volume in app
            .written_volumes()
            .filter(|volume| writes(app, volume) && deployed.is_none_or(|old| !writes(old, volume)))
        {
            let is_own = cluster.volumes().any(|existing| {
                existing.name.as_deref() == Some(volume) && identity.owns(&existing.scope)
            });
            let is_shared = is_own
                || plan.resources.volumes.get(volume).is_none_or(|planned| planned.is_external);
            // Starting the project by its name also starts a stopped orphan.
            let mounts = |app: &Definition| app.written_volumes().any(|name| name == volume);
            let may_write = |other: &Definition| {
                let is_orphan = orphans.iter().any(|orphan| orphan.id() == other.id());
                writes(other, volume)
                    || (is_orphan && mounts(other) && !deployed.is_some_and(mounts))
            };
            for other in cluster
                .deployed()
                .filter(|other| may_write(other) && stays(other.id()))
                .map(Definition::id)
            {
                let is_intended = match whole.app(other) {
                    Some(in_file) => writes(in_file, volume),
                    None => is_shared || identity.owns(other),
                };
                if orphans.iter().any(|orphan| orphan.id() == other) {
                    return Err(Refusal::OrphanWrites {
                        app: app.id().into(),
                        volume: volume.into(),
                        other: other.into(),
                    });
                } else if !is_intended {
                    return Err(Refusal::SecondWriter {
                        app: app.id().into(),
                        volume: volume.into(),
                        other: other.into(),
                    });
                }
                accepted.insert(AppId::new(other));
            }
        }
    }
    Ok(accepted)
}

/// Names the volumes that a deployed app mounts and that its new definition does not.
fn abandoned_volumes(plan: &Plan, identity: &Identity, cluster: &Cluster) -> Vec<String> {
    let unused = cluster
        .volumes()
        .filter_map(|volume| volume.name.as_deref())
        .filter(|name| !plan.definitions().any(|app| app.mounts_volume(name)));
    let warning = |name| {
        let app = cluster
            .services(&identity.group)
            .find(|old| plan.app(old.id()).is_some() && old.mounts_volume(name))?;
        Some(format!(
            "{} no longer mounts the volume {name}, which keeps the files that it wrote. Get them with `{}`",
            app.id(),
            Operation::ExportVolume { volume: name.to_string(), snapshot: None }
        ))
    };
    unused.filter_map(warning).collect()
}
