//! `outdated` and `update`: finds the image tags that have moved, and deploys their new digests.

use crate::api::Client;
use crate::api::marathon::{App, DeploymentResult};
use crate::commands::args::GlobalArgs;
use crate::commands::args::seconds;
use crate::commands::wait::{self, Until, WaitArgs};
use crate::commands::workloads::{exec, names};
use crate::output::{note, print, print_json};
use crate::table::Table;
use anyhow::{Result, anyhow, ensure};
use bramble_protocol::native::PullRequest;
use bramble_protocol::native::{AppImage, PullPolicy};
use bramble_protocol::operations as op;
use clap::Args;
use serde_json::json;
use std::collections::BTreeSet;

#[derive(Args, Debug)]
pub struct OutdatedArgs {
    /// Apps or projects [default: all apps]
    #[arg(value_name = "NAME", value_parser = crate::commands::args::name)]
    names: Vec<String>,
}

#[derive(Args, Debug)]
pub struct UpdateArgs {
    /// Apps or projects
    #[arg(required = true, value_name = "NAME", value_parser = crate::commands::args::name)]
    names: Vec<String>,
    /// Roll a failing image back even if the app has writable volumes, whose data it may have migrated
    #[arg(long)]
    rollback: bool,
    /// Override a deployment in progress
    #[arg(long)]
    force: bool,
    /// Maximum time for each app to become healthy
    #[arg(long, value_name = "DURATION", value_parser = seconds::<u64>, default_value_t = 300)]
    timeout: u64,
}

async fn named_apps(client: &Client, names: &[String]) -> Result<Vec<App>> {
    let mut all: Vec<App> = Vec::new();
    for name in names {
        let mut apps = names::resolve(client, name).await?;
        if apps.is_empty() {
            apps.extend(client.app(name).await?.parse()?.app);
        }
        apps.retain(|app| all.iter().all(|other| other.id != app.id));
        all.extend(apps);
    }
    Ok(all)
}

/// Looks up the tags of images, and sets their `pulled_digest`. Returns whether all were found.
async fn look_up(client: &Client, images: &mut [AppImage], dry_run: bool) -> Result<bool> {
    let tags: BTreeSet<String> =
        images.iter().filter(|image| !image.loaded).map(|image| image.image.clone()).collect();
    let mut is_complete = true;
    for found in client
        .send(
            op::ResolveImages::new(),
            &PullRequest {
                images: tags.into_iter().collect(),
                policy: PullPolicy::Always,
                dry_run,
            },
        )
        .await?
        .parse()?
    {
        if let Some(error) = &found.error {
            note!("warning: cannot look up {}: {error}", found.image);
            is_complete = false;
        }
        images
            .iter_mut()
            .filter(|image| image.image == found.image)
            .for_each(|image| image.pulled_digest.clone_from(&found.digest));
    }
    Ok(is_complete)
}

fn short(digest: Option<&String>) -> String {
    digest.map_or("-".into(), |digest| {
        digest.trim_start_matches("sha256:").chars().take(12).collect()
    })
}

pub async fn outdated(client: &Client, global: &GlobalArgs, args: OutdatedArgs) -> Result<u8> {
    exec::require_support(client, "outdated needs").await?;
    let (apps, mut images) = (
        named_apps(client, &args.names).await?,
        client.call(op::ListAppImages::new()).await?.parse()?,
    );
    images.retain(|image| args.names.is_empty() || apps.iter().any(|app| app.id == image.app));
    let is_complete = look_up(client, &mut images, true).await?;
    images.retain(|image| image.is_outdated() || image.reloaded);
    let mut table = Table::new(&["APP", "IMAGE", "RUNNING", "AVAILABLE"]);
    for image in &images {
        let available =
            if image.reloaded { "loaded".into() } else { short(image.pulled_digest.as_ref()) };
        table.row(vec![
            image.app.clone(),
            image.image.clone(),
            short(image.digest.as_ref()),
            available,
        ]);
    }
    match (global.json, images.is_empty() && is_complete) {
        (true, _) => print_json(&json!(images))?,
        (false, true) => print("all images are up to date\n")?,
        (false, false) => table.print()?,
    }
    Ok(u8::from(!is_complete))
}

pub async fn update(client: &Client, global: &GlobalArgs, args: UpdateArgs) -> Result<u8> {
    exec::require_support(client, "update needs").await?;
    let (apps, mut images) = (
        named_apps(client, &args.names).await?,
        client.call(op::ListAppImages::new()).await?.parse()?,
    );
    images.retain(|image| apps.iter().any(|app| app.id == image.app));
    ensure!(look_up(client, &mut images, false).await?, "nothing was updated");
    images.retain(|image| image.is_outdated() || image.reloaded);
    update_in_order(client, apps, &images, &args).await?;
    match (global.json, images.is_empty()) {
        (true, _) => print_json(&json!(images)),
        (false, true) => print("all images are up to date\n"),
        (false, false) => print("done\n"),
    }
    .map(|()| 0)
}

/// Updates those of the apps `ids` for which a newer image has been pulled, or with `loaded_too` has been
/// loaded. `own` is the deployment that has just started. Returns the apps once they are healthy.
pub(super) async fn update_unchanged(
    client: &Client,
    (ids, own): (&[String], &DeploymentResult),
    loaded_too: bool,
    force: bool,
) -> Result<Vec<String>> {
    let mut images = client.call(op::ListAppImages::new()).await?.parse()?;
    images.retain(|image| {
        ids.contains(&image.app) && (image.is_outdated() || (loaded_too && image.reloaded))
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
    let args = UpdateArgs { names: Vec::new(), rollback: false, force, timeout: wait.timeout };
    update_in_order(client, client.apps().await?.parse()?.apps, &images, &args).await?;
    Ok(images.into_iter().map(|image| image.app).collect())
}

/// Updates one app at a time, so that a failure leaves the others as they are.
async fn update_in_order(
    client: &Client,
    apps: Vec<App>,
    images: &[AppImage],
    args: &UpdateArgs,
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
        let data = match started.restore_commands.join("; ") {
            commands if commands.is_empty() => "restore it from a backup".into(),
            commands => format!("run `{commands}`"),
        };
        if started.may_migrate_data && !args.rollback {
            return Err(anyhow!(
                "{error:#}\nThe image was not rolled back, because it may have migrated the data. To return to the old \
                 image, run `bramble app rollback {id} {previous} --force`. If the data must return too, {data}"
            ));
        }
        // The leader rolls back by itself after its own time limit.
        if client.app(id).await?.parse()?.app.is_some_and(|app| app.version == started.version) {
            let result =
                client.update_app(id, &json!({ "version": previous }), true).await?.parse()?;
            wait::wait_for_deployment(client, &result.deployment_id, &result.version, &[], &wait)
                .await?;
        }
        let data = if started.may_migrate_data {
            format!(". If the data must return too, {data}")
        } else {
            String::new()
        };
        return Err(anyhow!("{error:#}\n{id} was rolled back to its previous image{data}"));
    }
    Ok(())
}
