//! Deploys and updates projects step by step, while the masters are too old to do it in one command.

use super::definition::{self, Definition};
use super::project_args::UpdateOptions;
use super::submit::{self, Submitted, aftermath};
use crate::api::Client;
use crate::api::marathon::{App, DeploymentResult};
use crate::api::{ClientError, full_body};
use crate::commands::wait::{self, Until, WaitArgs};
use crate::commands::workloads::groups::{self, Action};
use crate::commands::workloads::names;
use crate::output::note;
use anyhow::{Context, Result, bail, ensure};
use bramble_compose::Plan;
use bramble_protocol::native::{AppImage, ProjectRequest, Recreate, UpdateState, UpdateView};
use bramble_protocol::operations as op;
use bramble_protocol::timestamp;
use http::StatusCode;
use serde_json::json;

/// `has_digests` is whether the cluster records the digests of images.
pub(super) async fn submit(
    client: &Client,
    plan: &Plan,
    request: &ProjectRequest,
    has_digests: bool,
    force: bool,
) -> Result<Submitted> {
    let options = &request.options;
    ensure!(
        !options.no_start,
        "creating stopped services needs a newer version of bramble on all masters"
    );
    for (name, value) in
        request.secrets.iter().filter_map(|(name, value)| Some((name, value.as_ref()?)))
    {
        client
            .upload(op::PutSecret::new(name).if_changed(true), full_body(value))
            .await
            .with_context(|| format!("secret {name}"))?;
    }
    if plan.apps.is_empty() {
        return Ok(Submitted::of_project(&<_>::default()));
    }
    let mut definition = definition::classify(plan.definition())?;
    if options.recreate == Recreate::None {
        keep_existing(client, &mut definition).await?;
    }
    let is_locked = |error: &anyhow::Error| {
        error.downcast_ref::<ClientError>().and_then(ClientError::status)
            == Some(StatusCode::CONFLICT)
    };
    // Forcing a deployment that changes nothing would only cancel the one in progress.
    let mut submitted = match submit::submit(client, &mut definition, options.unchecked).await {
        Err(error) if force && is_locked(&error) => {
            submit::submit(client, &mut definition, true).await?
        }
        submitted => submitted?,
    };
    let result = submitted.response.parse().unwrap_or_default();
    let ids = &mut submitted.pending;
    let mut restarted = Vec::new();
    if has_digests {
        restarted = update_unchanged(client, ids, &result, options.restart_reloaded, force).await?;
        restarted.extend(restart_for_secrets(client, ids, force).await?);
    }
    if options.recreate == Recreate::All {
        let mut unchanged = client.apps().await?.parse()?.apps;
        unchanged.retain(|app| ids.contains(&app.id) && app.version < result.version);
        restarted.extend(unchanged.iter().map(|app| app.id.clone()));
        groups::apply(client, Action::Restart, unchanged, true, &WaitArgs::until(Until::Started))
            .await?;
    }
    ids.retain(|id| !restarted.contains(id));
    Ok(submitted)
}

/// Replaces the services that exist by their deployed definitions.
async fn keep_existing(client: &Client, definition: &mut Definition) -> Result<()> {
    let existing = client.apps().await?.parse()?.apps;
    for (id, app) in definition.apps() {
        let Some(deployed) = existing.iter().find(|deployed| deployed.id == id) else { continue };
        *app = client.app_version(&id, &deployed.version).await?.json;
        // With a version, the request would be a rollback. Without a count, a stopped service starts.
        for key in ["version", "versionInfo", "instances"] {
            app.as_object_mut().map(|fields| fields.remove(key));
        }
    }
    Ok(())
}

/// Restarts those of the apps whose tasks have an earlier value of a secret, and returns them.
async fn restart_for_secrets(client: &Client, ids: &[String], force: bool) -> Result<Vec<String>> {
    let (secrets, mut stale) =
        (client.call(op::ListSecrets::new()).await?.parse()?.secrets, Vec::new());
    for id in ids {
        let own = secrets.iter().filter(|secret| secret.apps.contains(id));
        let Some(changed) = own.filter_map(|secret| timestamp::parse(&secret.changed_at)).max()
        else {
            continue;
        };
        stale.extend(client.app(id).await?.parse()?.app.filter(|app| {
            let current = app.tasks.iter().filter(|task| wait::is_current(app, task));
            app.instances > 0
                && current
                    .filter_map(|task| timestamp::parse(&task.started_at))
                    .any(|at| at < changed)
        }));
    }
    let restarted = stale.iter().map(|app| app.id.clone()).collect();
    groups::apply(client, Action::Restart, stale, force, &WaitArgs::until(Until::Started)).await?;
    Ok(restarted)
}

/// Updates those of the apps `ids` for which a newer image has been pulled, or with `loaded_too` has been
/// loaded. `own` is the deployment that has just started. Returns the apps once they are healthy.
async fn update_unchanged(
    client: &Client,
    ids: &[String],
    own: &DeploymentResult,
    loaded_too: bool,
    force: bool,
) -> Result<Vec<String>> {
    let mut images = client.call(op::ListAppImages::new()).await?.parse()?;
    images.retain(|image| {
        ids.contains(&image.app)
            && ((image.digest.is_some() && image.is_outdated()) || (loaded_too && image.reloaded))
    });
    if images.is_empty() {
        return Ok(Vec::new());
    }
    let (own_id, wait) = (wait::deployment_of(own), WaitArgs::until(Until::Started));
    let deployments = client.deployments().await?.parse()?;
    let is_changed = |image: &AppImage| {
        let mut own = deployments.iter().filter(|deployment| deployment.id == own_id);
        own.any(|deployment| deployment.affected_apps.contains(&image.app))
    };
    // New tasks get a loaded image anyway.
    images.retain(|image| image.is_outdated() || !is_changed(image));
    let replaces_own = images.iter().any(is_changed);
    if replaces_own {
        let ids: Vec<&str> = ids.iter().map(String::as_str).collect();
        let _the_new_image_may_fix_it =
            wait::wait_for_deployment(client, &own_id, &own.version, &ids, &wait).await;
    }
    let force = force || replaces_own;
    let args = UpdateOptions { rollback: false, force, timeout: wait.timeout };
    update_in_order(client, client.apps().await?.parse()?.apps, &images, &args).await?;
    Ok(images.into_iter().map(|image| image.app).collect())
}

/// Updates one app at a time, so that a failure leaves the others as they are.
pub(super) async fn update_in_order(
    client: &Client,
    apps: Vec<App>,
    images: &[AppImage],
    args: &UpdateOptions,
) -> Result<()> {
    let wait = WaitArgs { timeout: args.timeout, ..WaitArgs::until(<_>::default()) };
    for App { id, .. } in names::in_start_order(apps).iter().flatten() {
        let Some(image) = images.iter().find(|image| image.app == *id) else { continue };
        note!("updating {id} to the new {}", image.image);
        let started = client.call(op::UpdateAppImages::new(id).force(args.force)).await?.parse()?;
        let Err(error) = wait::wait_for_deployment(
            client,
            &started.deployment_id,
            &started.version,
            &[id],
            &wait,
        )
        .await
        else {
            continue;
        };
        let Some(previous) = started.previous_version else { return Err(error) };
        let mut update = UpdateView {
            deployment_id: started.deployment_id,
            state: UpdateState::Failed,
            failure: None,
            previous_version: previous.clone(),
            may_migrate_data: started.may_migrate_data,
            restore_commands: started.restore_commands,
        };
        ensure!(!update.may_migrate_data || args.rollback, "{error:#}{}", aftermath(id, &update));
        // The leader rolls back by itself after its own time limit.
        if client.app(id).await?.parse()?.app.is_some_and(|app| app.version == started.version) {
            let result =
                client.update_app(id, &json!({ "version": previous }), true).await?.parse()?;
            wait::wait_for_deployment(client, &result.deployment_id, &result.version, &[], &wait)
                .await?;
        }
        update.state = UpdateState::RolledBack;
        bail!("{error:#}{}", aftermath(id, &update));
    }
    Ok(())
}
