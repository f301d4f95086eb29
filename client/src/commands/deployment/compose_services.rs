//! Finds the deployed services that a Compose command applies to.

use super::facts::{self, Needs};
use super::project_args::SourceArgs;
use super::project_source::{Loaded, read_files, stored_name};
use crate::api::ApiResponse;
use crate::api::Client;
use crate::api::marathon::App;
use anyhow::{Context, Result, bail, ensure};
use bramble_compose::{Cluster, Identity, project_id};
use bramble_protocol::native::ProjectView;

/// The deployed apps of a project.
pub(super) struct Deployed {
    pub group: String,
    /// The apps that a command applies to.
    pub apps: Vec<App>,
    /// The apps of services that the file lacks, or whose profile is not active.
    pub others: Vec<(App, bool)>,
    /// The app IDs of the services that a command applies to, whether or not they are deployed.
    pub selected_ids: Vec<String>,
    /// The named volumes of those services. `None` without a file.
    pub volume_names: Option<Vec<String>>,
    pub record: Option<ProjectView>,
    /// Whether this host has the files from which the project was last deployed.
    pub has_originals: bool,
}

/// A named project's own source takes precedence over a file that happens to be in the current directory.
async fn identify(
    client: &Client,
    cluster: &Cluster,
    args: &SourceArgs,
    services: &[String],
) -> Result<(Identity, Option<Loaded>)> {
    if let Some(name) = stored_name(None, args) {
        return Ok((Identity::named(&name, cluster), None));
    }
    let mut loaded =
        read_files(None, args).and_then(|files| Loaded::of_files(&files, args, services));
    let directory = loaded.as_ref().ok().and_then(|loaded| loaded.directory()?.canonicalize().ok());
    let record = args
        .project_name
        .as_deref()
        .filter(|_| !args.files.names_files())
        .and_then(|name| cluster.record(&project_id(name)));
    if let Some(spec) = record
        .filter(|spec| directory.is_none() || spec.directory.as_ref().map(Into::into) != directory)
    {
        loaded = Loaded::stored(client, &spec.name, args, services).await.or(loaded);
    }
    let loaded = loaded?;
    Ok((loaded.identify(args, cluster)?, Some(loaded)))
}

/// Returns the apps of `services`, or of all active services. With a project name, no file is needed.
pub(super) async fn deployed(
    client: &Client,
    source: &SourceArgs,
    services: &[String],
) -> Result<Deployed> {
    let mut cluster = facts::cluster(client, Needs::NAMES).await?;
    let apps: Vec<App> =
        ApiResponse::lenient(<_>::default(), cluster.apps.clone().into()).parse()?;
    let (identity, file) = Box::pin(identify(client, &cluster, source, services)).await?;
    let has_originals = !identity.has_moved(&cluster)
        && file.as_ref().is_some_and(|file| file.has_local_paths(&identity.group));
    let Identity { group, name: spelling, .. } = identity;
    let loaded = file.as_ref().map(|file| &file.project);
    let name = |app: &App| app.id.strip_prefix(&format!("/{group}/")).map(str::to_string);
    let in_file = loaded.map(|loaded| loaded.service_names().map(project_id).collect());
    let known: Vec<String> = in_file.unwrap_or_else(|| {
        let recorded = cluster.record(&group).into_iter().flat_map(|spec| spec.services.values());
        apps.iter()
            .filter_map(name)
            .chain(recorded.map(|service| project_id(&service.name)))
            .collect()
    });
    if let Some(unknown) = services.iter().find(|service| !known.contains(&project_id(service))) {
        bail!("no such service: {unknown}");
    }
    let wanted = if services.is_empty() {
        known
    } else {
        services.iter().map(|service| project_id(service)).collect()
    };
    let members = apps.into_iter().filter_map(|app| Some((name(&app)?, app)));
    let (selected, others): (Vec<_>, Vec<_>) = members.partition(|(name, _)| wanted.contains(name));
    let is_orphan =
        |name: &str| services.is_empty() && loaded.is_some_and(|loaded| !loaded.is_inactive(name));
    let others = others.into_iter().map(|(name, app)| (app, is_orphan(&name))).collect();
    let selected_ids: Vec<String> = wanted.iter().map(|name| format!("/{group}/{name}")).collect();
    let named_ids = (!services.is_empty()).then_some(&selected_ids[..]);
    let volume_names = loaded
        .map(|loaded| bramble_compose::named_volumes(loaded, &spelling, named_ids))
        .transpose()?;
    let apps = selected.into_iter().map(|(_, app)| app).collect();
    Ok(Deployed {
        record: cluster.projects.projects.remove(&group),
        group,
        apps,
        others,
        selected_ids,
        volume_names,
        has_originals,
    })
}

/// Returns the ID of a running task of a service.
pub(super) async fn task_of(
    client: &Client,
    source: &SourceArgs,
    service: &str,
    index: usize,
) -> Result<String> {
    let mut tasks = Vec::new();
    for app in deployed(client, source, &[service.into()]).await?.apps {
        tasks = client.app_tasks(&app.id).await?.parse()?.tasks;
    }
    tasks.retain(|task| task.state == "TASK_RUNNING");
    tasks.sort_by(|a, b| a.id.cmp(&b.id));
    ensure!(!tasks.is_empty(), "service {service:?} is not running");
    let task = index.checked_sub(1).and_then(|index| tasks.get(index));
    task.map(|task| task.id.clone()).with_context(|| {
        format!("--index: service {service:?} has {} running task(s)", tasks.len())
    })
}
