//! `outdated` and `update`: finds the image tags that have moved, and deploys their new digests.

use super::project_args::UpdateOptions;
use crate::api::Client;
use crate::api::marathon::App;
use crate::api::with_retries;
use crate::commands::args::GlobalArgs;
use crate::commands::wait::{self, Until, WaitArgs};
use crate::commands::workloads::names;
use crate::output::{note, print, print_json};
use crate::table::{Table, short_digest};
use anyhow::{Result, anyhow, ensure};
use bramble_protocol::native::PullRequest;
use bramble_protocol::native::{AppImage, PullPolicy, UpdateState};
use bramble_protocol::operations as op;
use clap::Args;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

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
    pub names: Vec<String>,
    #[command(flatten)]
    pub options: UpdateOptions,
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

pub async fn outdated(client: &Client, global: &GlobalArgs, args: OutdatedArgs) -> Result<u8> {
    let (apps, mut images) = (
        named_apps(client, &args.names).await?,
        client.call(op::ListAppImages::new()).await?.parse()?,
    );
    images.retain(|image| args.names.is_empty() || apps.iter().any(|app| app.id == image.app));
    let is_complete = look_up(client, &mut images, true).await?;
    images.retain(|image| image.is_outdated() || image.reloaded);
    let mut table = Table::new(&["APP", "IMAGE", "RUNNING", "AVAILABLE"]);
    for image in &images {
        let available = if image.reloaded {
            "loaded".into()
        } else {
            short_digest(image.pulled_digest.as_ref())
        };
        table.row(vec![
            image.app.clone(),
            image.image.clone(),
            short_digest(image.digest.as_ref()),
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
    let (apps, mut images) = (
        named_apps(client, &args.names).await?,
        client.call(op::ListAppImages::new()).await?.parse()?,
    );
    images.retain(|image| apps.iter().any(|app| app.id == image.app));
    ensure!(look_up(client, &mut images, false).await?, "nothing was updated");
    images.retain(|image| image.is_outdated() || image.reloaded);
    for name in update_targets(&args.names, apps) {
        Box::pin(update_together(client, &name, &images, &args.options)).await?;
    }
    match (global.json, images.is_empty()) {
        (true, _) => print_json(&json!(images)),
        (false, true) => print("all images are up to date\n"),
        (false, false) => print("done\n"),
    }
    .map(|()| 0)
}

/// Returns the named projects, and then the other apps in the order of their dependencies.
fn update_targets(names: &[String], mut apps: Vec<App>) -> Vec<String> {
    let mut targets = Vec::new();
    for group in names.iter().map(|name| format!("/{}", bramble_compose::project_id(name))) {
        let count = apps.len();
        apps.retain(|app| !app.id.starts_with(&format!("{group}/")));
        targets.extend((apps.len() < count).then_some(group));
    }
    targets.extend(names::in_start_order(apps).into_iter().flatten().map(|app| app.id));
    targets
}

/// Updates an app or a project in one deployment, and waits for the leader's verdict.
async fn update_together(
    client: &Client,
    target: &str,
    images: &[AppImage],
    options: &UpdateOptions,
) -> Result<()> {
    let images = Vec::from_iter(
        images
            .iter()
            .filter(|image| image.app == target || image.app.starts_with(&format!("{target}/"))),
    );
    if images.is_empty() {
        return Ok(());
    }
    images.iter().for_each(|image| note!("updating {} to the new {}", image.app, image.image));
    let request = op::UpdateAppImages::new(target)
        .force(options.force)
        .rollback(options.rollback)
        .timeout(Some(options.timeout));
    let started = client.call(request).await?.parse()?;
    let ids = Vec::from_iter(images.iter().map(|image| image.app.as_str()));
    // The leader enforces the timeout.
    let verdict = WaitArgs { timeout: u64::MAX, ..WaitArgs::until(Until::Updated) };
    wait::wait_for_deployment(client, &started.deployment_id, &started.version, &ids, &verdict)
        .await?;
    let all = with_retries(|| client.call(op::ListAppImages::new())).await?.parse()?;
    let updates = all.into_iter().filter_map(|image| Some((image.app, image.update?)));
    let updates = BTreeMap::from_iter(
        updates.filter(|(_, update)| update.deployment_id == started.deployment_id),
    );
    let wait = WaitArgs { timeout: options.timeout, ..WaitArgs::until(Until::Settled) };
    let Some(failure) = updates.values().find_map(|update| update.failure.as_ref()) else {
        ensure!(
            updates.values().all(|update| update.state == UpdateState::Succeeded),
            "{target}: the update was rolled back or superseded"
        );
        return wait::wait_for_deployment(
            client,
            &started.deployment_id,
            &started.version,
            &ids,
            &wait,
        )
        .await;
    };
    let is_rolled_back =
        |id: &String| updates.get(id).is_some_and(|update| update.state == UpdateState::RolledBack);
    for rollback in client
        .deployments()
        .await?
        .parse()?
        .iter()
        .filter(|deployment| deployment.affected_apps.iter().any(is_rolled_back))
    {
        if let Err(error) = wait::wait_for_deployment(client, &rollback.id, "", &[], &wait).await {
            note!("warning: the rollback has not finished: {error}");
        }
    }
    Err(anyhow!(
        "{failure}{}",
        String::from_iter(updates.iter().map(|(id, update)| super::submit::aftermath(id, update)))
    ))
}
