//! Compose projects: selects the group that a file is deployed to, and handles orphans (services
//! that were removed from the file).
//!
//! Apps are labelled with their project. Earlier releases set no label and always named the group
//! after the file's directory, so an unlabelled group is matched to a file by comparing services.

use super::build::{BuildArgs, Builder};
use super::compose_files::{self, FileArgs, InputFile};
use super::local_paths::{Deployed, LABEL_LOCAL_PATHS};
use super::resources::{Provisioner, written_volumes};
use super::translation;
use crate::api::Client;
use crate::api::marathon::App;
use crate::commands::data::project_files::REPOSITORY;
use crate::output::note;
use anyhow::{Context, Result, bail, ensure};
use bramble_compose::{Input, LocalPaths, PathUse, Project, Translation, project_id};
use bramble_core::model::{LABEL_PROJECT, LABEL_WORKING_DIR, Role, role_at};
use bramble_protocol::native::WhoAmI;
use bramble_protocol::operations as op;
use clap::Args;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// The flags that select a project.
#[derive(Args, Debug, Default)]
pub struct SourceArgs {
    #[command(flatten)]
    pub files: FileArgs,
    /// Compose project name [default: COMPOSE_PROJECT_NAME, `name` in the file, or its directory]
    #[arg(short, long, value_name = "NAME")]
    pub project_name: Option<String>,
}

/// The flags that say how a project is deployed.
#[derive(Args, Debug, Default)]
pub struct DeployOptions {
    /// Print what would be created, changed, restarted and removed, and change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Remove the project's apps that are not in the Compose file; their named volumes are kept
    #[arg(long)]
    remove_orphans: bool,
    /// Mount a project's local paths from this node (`bind`), or send their files (`copy`) [default: the
    /// project's mode; for a new project, `bind` with `compose up` as root on a node]
    #[arg(long, value_name = "MODE")]
    local_paths: Option<LocalPaths>,
    /// Send local files even if the app has changed them too
    #[arg(long)]
    overwrite_files: bool,
    /// With `always`, look up the tags of a project's images, and update the services whose tag has moved
    #[arg(long, value_name = "POLICY", value_parser = ["always", "missing"])]
    pull: Option<String>,
    #[command(flatten)]
    build: BuildArgs,
}

#[derive(Args, Debug, Default)]
pub struct ProjectArgs {
    /// Override a deployment in progress
    #[arg(long)]
    pub force: bool,
    #[command(flatten)]
    pub source: SourceArgs,
    #[command(flatten)]
    pub options: DeployOptions,
    /// Set for `bramble compose`.
    #[arg(skip)]
    pub selection: Option<Selection>,
    /// Set by [`translate`] if a change may cancel the deployments that lock its apps.
    #[arg(skip)]
    pub overrides_own_deployment: bool,
}

/// The services that a command deploys.
#[derive(Debug, Default)]
pub struct Selection {
    /// All services if empty.
    pub services: Vec<String>,
    pub without_dependencies: bool,
    /// Set by [`translate`]: how many arguments of the first service belong to its entrypoint.
    pub entrypoint_arguments: usize,
}

/// A loaded project, and the group that it is deployed to.
pub(super) struct Identity {
    pub loaded: Project,
    pub path: PathBuf,
    /// Without the leading slash.
    pub group: String,
    /// The value of the project's label.
    project: String,
    /// The name with the underscores that the group's name lacks, for the names of networks.
    pub spelling: String,
    working_dir: Option<String>,
    pub cluster: Cluster,
    /// The response to `GET /v2/apps`.
    deployed: Value,
}

/// Loads a project and finds its group.
///
/// # Errors
/// The file is invalid, or its group may belong to another project.
pub(super) async fn identify(
    client: &Client,
    files: &[InputFile],
    args: &SourceArgs,
    services: &[String],
) -> Result<Identity> {
    let (loaded, path) =
        compose_files::load(files, &args.files, (args.project_name.as_deref(), services))?;
    let project_name = loaded.name().map(str::to_string);
    // For compatibility, a file in the root directory is deployed under its project name.
    let directory = path.file_name().unwrap_or_default().to_string_lossy();
    let directory = Some(&*directory).filter(|name| !name.is_empty()).or(project_name.as_deref());
    let directory = directory.unwrap_or("compose");
    let spellings = [project_name.as_deref(), Some(directory), args.project_name.as_deref()];
    let directory = project_id(directory);
    let project_name = project_name.as_deref().map(project_id);
    let explicit_name = args.project_name.as_deref().map(project_id);
    let file = bramble_compose::services(&loaded, &directory).context("translation failed")?;
    let response = client.apps().await?;
    let cluster = Cluster::read(client, response.parse()?.apps).await;
    let group = match &explicit_name {
        Some(group) => group.clone(),
        None => cluster.group_for(&file, project_name.as_deref(), &directory, |service| {
            loaded.is_inactive(service)
        })?,
    };
    // A project without a name is identified by its directory, because names such as `deploy`
    // repeat.
    let working_dir = project_name.is_none().then(|| {
        path.canonicalize().unwrap_or_else(|_| path.clone()).to_string_lossy().into_owned()
    });
    if let (Some(working_dir), None) = (&working_dir, &explicit_name) {
        cluster.check_working_dir(&group, working_dir)?;
    }
    // Deploying to the directory's group claims that group for the project named in the file.
    let project = project_name.filter(|_| group == directory).unwrap_or_else(|| group.clone());
    let spelling = spellings
        .into_iter()
        .flatten()
        .find(|name| project_id(name) == group)
        .unwrap_or(&group)
        .to_string();
    Ok(Identity {
        loaded,
        path,
        group,
        project,
        spelling,
        working_dir,
        cluster,
        deployed: response.json,
    })
}

/// Translates a Compose project, builds its images and creates what its apps need. Prints the notes, and
/// returns the definition to deploy.
///
/// # Errors
/// As [`identify`], or a request fails.
pub(crate) async fn translate(
    client: &Client,
    files: &[InputFile],
    args: &mut ProjectArgs,
) -> Result<Value> {
    let named = args.selection.as_ref().map_or(&[][..], |selection| &selection.services);
    let Identity { loaded, path, group, project, spelling, working_dir, cluster, deployed } =
        identify(client, files, &args.source, named).await?;
    let options = &args.options;
    let mut facts =
        translation::with_nodes(client, translation::cluster(client, deployed, true).await?, true)
            .await?;
    let referenced = bramble_compose::mounted_paths(&loaded, &group)?;
    let earlier = Deployed { client, group: &group, cluster: &facts };
    let copies = earlier.copies().await?;
    let mode = earlier
        .mode(options.local_paths.or(loaded.local_paths()?), args.selection.is_some(), &copies)
        .await?;
    let mut storage = facts.storage.clone();
    if let Some(storage) = &mut storage {
        let is_local = |path: &str| !path.starts_with('/');
        let needs_images = referenced.iter().any(|(path, usage)| {
            *usage == PathUse::Config || (*usage == PathUse::Mount && is_local(path))
        });
        let mounted =
            referenced.iter().filter(|(path, usage)| *usage == PathUse::Mount && is_local(path));
        let mut sources: Vec<String> = mounted.map(|(path, _)| path.clone()).collect();
        // Without the permission, a project that already has uploaded files fails at the upload.
        if !needs_images
            || has_uploaded_files(&facts.apps, &group)
            || may_load_images(client).await?
        {
            compose_files::find_local_paths(storage, referenced, (files, &path), &facts.apps);
        } else {
            note!(
                "warning: local files are not sent, because that requires the operate role for the whole cluster"
            );
        }
        sources.extend(storage.relative_sources.values().cloned());
        if mode == LocalPaths::Bind && !sources.is_empty() {
            storage.binding = Some(earlier.binding(&path, sources).await?);
        }
        if options.dry_run && needs_images {
            note!(
                "note: local paths are {}",
                if mode == LocalPaths::Bind { "bound on this node" } else { "copied" }
            );
        }
    }
    facts.storage = storage;
    facts.removes_orphans = options.remove_orphans;
    let earlier = Deployed { client, group: &group, cluster: &facts };
    let mut translation = translation::translate(
        client,
        Input::Compose { project: &loaded, name: &spelling },
        &facts,
    )
    .await?;
    for app in &mut translation.apps {
        app["labels"][LABEL_PROJECT] = json!(project);
        if let Some(working_dir) = &working_dir {
            app["labels"][LABEL_WORKING_DIR] = json!(working_dir);
        }
        if mode == LocalPaths::Bind {
            app["labels"][LABEL_LOCAL_PATHS] = json!("bind");
        }
    }
    let apps = &translation.apps;
    earlier.warn_of_abandoned(&copies, apps);
    let (desired, deployed) = (services(apps), cluster.services_in(&group));
    let omitted = deployed.keys().filter(|name| !desired.contains_key(*name));
    let (inactive, orphans): (Vec<&str>, Vec<&str>) =
        omitted.partition(|service| loaded.is_inactive(service));
    if let ([name, ..], [orphan, ..], true) = (&inactive[..], &orphans[..], options.remove_orphans)
    {
        bail!(
            "--remove-orphans would also remove /{group}/{name}, whose profile is not active. Add \
             its --profile, or run `bramble rm /{group}/{orphan}`"
        );
    }
    if !options.remove_orphans && !args.force {
        orphans.iter().try_for_each(|name| {
            check_second_writer(&format!("/{group}/{name}"), &facts.apps, apps)
        })?;
    }
    for name in &orphans {
        match options.remove_orphans {
            true if options.dry_run => {}
            true => note!("note: removing /{group}/{name}, which is not in the file"),
            false => note!(
                "note: /{group}/{name} is not in the file and keeps running. Remove it with \
                 --remove-orphans or `bramble rm /{group}/{name}`"
            ),
        }
    }
    let has_orphans = !orphans.is_empty();
    let keeps_others = !inactive.is_empty() || (has_orphans && !options.remove_orphans);
    let is_partial = !named.is_empty();
    if let Some(selection) = args.selection.as_ref().filter(|_| is_partial) {
        ensure!(
            !options.remove_orphans || !has_orphans,
            "--remove-orphans applies to the whole project: name no service"
        );
        selection.restrict(&mut translation, &group)?;
    }
    let Translation { mut apps, builds, resources, mut always_pulled, .. } = translation;
    let (project, dry_run) = (Some((group.as_str(), project.as_str())), options.dry_run);
    let provisioner = Provisioner {
        client,
        project,
        directory: &path,
        dry_run,
        files: facts.is_current.then_some(options.overwrite_files),
    };
    provisioner.pin_to_host_data(&resources.apps_with_host_data, &facts.apps, &mut apps).await?;
    if options.pull.as_deref() == Some("always") {
        always_pulled.extend(
            apps.iter()
                .filter_map(|app| Some(app["container"]["docker"]["image"].as_str()?.to_string())),
        );
    }
    always_pulled.retain(|image| builds.iter().all(|build| build.image != *image));
    // The checks before the build need the volumes that the apps have now.
    bramble_compose::add_image_volumes(&mut apps, &BTreeMap::new(), &facts.apps);
    let force =
        args.force || replaces_own_deployment(client, &group, args.selection.is_some()).await?;
    let prepared = Box::pin(provisioner.prepare(&resources, &mut apps, force)).await?;
    Builder { args: &options.build, directory: &path, dry_run }
        .run(client, &builds, &mut apps)
        .await?;
    translation::complete_from_images(client, &facts, &mut apps, &always_pulled, dry_run).await?;
    if !resources.binds.is_empty() && !dry_run {
        earlier.bind(&resources.binds).await?;
    }
    Box::pin(provisioner.apply(prepared)).await?;
    args.overrides_own_deployment = force;
    if let Some(selection) = &mut args.selection {
        selection.entrypoint_arguments =
            selection.services.first().map_or(0, |service| loaded.entrypoint_arguments(service));
    }
    // Deploying a group replaces all of its apps; deploying an array replaces only those listed.
    Ok(match (keeps_others || is_partial, has_orphans) {
        (true, _) => json!(apps),
        (false, true) => json!({ "id": format!("/{group}"), "apps": apps }),
        (false, false) => Translation::definition(apps),
    })
}

impl Selection {
    /// Removes the other services, and what only they need.
    fn restrict(
        &self,
        Translation { apps, builds, resources, .. }: &mut Translation,
        group: &str,
    ) -> Result<()> {
        let mut ids = Vec::new();
        let mut pending: Vec<String> =
            self.services.iter().map(|name| format!("/{group}/{}", project_id(name))).collect();
        while let Some(id) = pending.pop() {
            let app = apps.iter().find(|app| app["id"] == *id);
            let app = app.with_context(|| {
                format!("no such service: {}", id.rsplit('/').next().unwrap_or_default())
            })?;
            if !ids.contains(&id) {
                let dependencies = app["dependencies"]
                    .as_array()
                    .into_iter()
                    .flatten()
                    .filter(|_| !self.without_dependencies);
                pending.extend(
                    dependencies
                        .filter_map(Value::as_str)
                        .filter(|id| apps.iter().any(|app| app["id"] == *id))
                        .map(str::to_string),
                );
                ids.push(id);
            }
        }
        apps.retain(|app| ids.iter().any(|id| app["id"] == **id));
        let mounts: Vec<&Value> = apps
            .iter()
            .filter_map(|app| app["container"]["volumes"].as_array())
            .flatten()
            .collect();
        let secrets: Vec<&Value> = apps
            .iter()
            .filter_map(|app| app["secrets"].as_object())
            .flat_map(|all| all.values())
            .collect();
        builds.retain(|build| ids.contains(&build.app));
        resources.files.retain(|files| ids.contains(&files.app));
        resources.apps_with_host_data.retain(|id| ids.contains(id));
        resources
            .volumes
            .retain(|name, _| mounts.iter().any(|mount| mount["external"]["name"] == **name));
        resources
            .secrets
            .retain(|upload| secrets.iter().any(|secret| secret["source"] == *upload.name));
        Ok(())
    }
}

/// Returns whether the project's deployments in progress may be replaced, because they affect nothing else
/// and are failing. With `always`, they need not be failing.
async fn replaces_own_deployment(client: &Client, group: &str, always: bool) -> Result<bool> {
    let is_own = |id: &String| id.starts_with(&format!("/{group}/"));
    let deployments = client.deployments().await?.parse()?;
    let own = deployments.iter().filter(|deployment| deployment.affected_apps.iter().any(is_own));
    let ids: Vec<&String> = own.flat_map(|deployment| &deployment.affected_apps).collect();
    if ids.is_empty() || !ids.iter().all(|id| is_own(id)) {
        return Ok(false);
    }
    for id in ids {
        let Some(why) = client
            .call(op::ExplainApp::new(id))
            .await
            .ok()
            .and_then(|response| response.parse().ok())
        else {
            continue;
        };
        let is_failing =
            why.delay_seconds > 0 || why.outlook.unplaced > 0 || !why.alerts.is_empty();
        if always
            || is_failing
            || (why.last_failure.is_some()
                && why.running.saturating_sub(why.not_ready) < why.instances)
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Fails if a new service would write to a volume of a service that is no longer in the file but keeps
/// running. That is what renaming a database looks like, and two servers would corrupt its data.
fn check_second_writer(orphan: &str, deployed: &[Value], desired: &[Value]) -> Result<()> {
    let running = deployed.iter().filter(|app| app["id"] == orphan && app["instances"] != 0);
    let volumes: Vec<&str> = running.flat_map(written_volumes).collect();
    for app in desired.iter().filter(|app| deployed.iter().all(|other| other["id"] != app["id"])) {
        if let Some(volume) =
            written_volumes(app).into_iter().find(|volume| volumes.contains(volume))
        {
            bail!(
                "{} would write to the volume {volume} while {orphan}, which is not in the file, still does. If you \
                 renamed the service, add --remove-orphans. If both are meant to run, add --force",
                app["id"].as_str().unwrap_or_default()
            );
        }
    }
    Ok(())
}

fn has_uploaded_files(apps: &[Value], group: &str) -> bool {
    let prefix = format!("{REPOSITORY}/{group}:");
    let mut mounts = apps.iter().filter_map(|app| app["container"]["volumes"].as_array()).flatten();
    mounts.any(|mount| {
        mount["external"]["name"].as_str().is_some_and(|name| name.starts_with(&prefix))
    })
}

async fn may_load_images(client: &Client) -> Result<bool> {
    let WhoAmI { user, rights } = client.call(op::GetCurrentUser::new()).await?.parse()?;
    Ok(user.is_none() || role_at(&rights, "/") >= Some(Role::Operate))
}

/// The deployed apps, and the IDs of all apps that have volumes, including removed apps.
pub(super) struct Cluster {
    pub apps: Vec<App>,
    with_data: BTreeSet<String>,
}

impl Cluster {
    async fn read(client: &Client, apps: Vec<App>) -> Self {
        // Users who are limited to a group may not list volumes. Their deployed apps are still
        // checked for volumes.
        let volumes = client
            .call(op::ListVolumes::new())
            .await
            .ok()
            .and_then(|response| response.parse().ok());
        let is_stateful =
            |app: &&App| app.container.volumes.iter().any(|volume| volume.persistent.is_some());
        let stateful = apps.iter().filter(is_stateful).map(|app| app.id.clone());
        let with_data = volumes
            .into_iter()
            .flatten()
            .flat_map(|volume| volume.users.into_iter().chain(volume.app))
            .chain(stateful)
            .collect();
        Self { apps, with_data }
    }

    fn apps_in(&self, group: &str) -> Vec<&App> {
        let is_member = |id: &str| {
            id.rsplit_once('/').is_some_and(|(parent, _)| parent.get(1..) == Some(group))
        };
        self.apps.iter().filter(|app| is_member(&app.id)).collect()
    }

    fn services_in(&self, group: &str) -> BTreeMap<&str, &str> {
        let apps = self.apps_in(group).into_iter();
        apps.map(|app| service(&app.id, app.container.docker.image.as_deref())).collect()
    }

    fn owner(&self, group: &str) -> Option<&str> {
        self.apps_in(group)
            .into_iter()
            .find_map(|app| app.labels.get(LABEL_PROJECT))
            .map(String::as_str)
    }

    fn has_data(&self, group: &str, service: &str) -> bool {
        self.with_data.contains(&format!("/{group}/{service}"))
    }

    /// Fails if the group has volume data and was deployed only from other directories.
    fn check_working_dir(&self, group: &str, working_dir: &str) -> Result<()> {
        let prefix = format!("/{group}/");
        let apps = self.apps_in(group).into_iter();
        let known: Vec<_> = apps.filter_map(|app| app.labels.get(LABEL_WORKING_DIR)).collect();
        match known.first() {
            Some(other)
                if known.iter().all(|dir| *dir != working_dir)
                    && self.with_data.iter().any(|app| app.starts_with(&prefix)) =>
            {
                bail!(
                    "/{group} has volume data and was deployed from {other}, so it may be another \
                     project. To update it, add `--project-name {group}`; to deploy separately, \
                     set `name` in the file"
                )
            }
            _ => Ok(()),
        }
    }

    fn group_for(
        &self,
        file: &[Value],
        project_name: Option<&str>,
        directory: &str,
        is_inactive: impl Fn(&str) -> bool,
    ) -> Result<String> {
        let (desired, mut deployed) = (services(file), self.services_in(directory));
        deployed.retain(|service, _| !is_inactive(service));
        let unchanged =
            desired.iter().filter(|(name, image)| deployed.get(*name) == Some(image)).count();
        let has_same_services = !deployed.is_empty() && desired == deployed;
        let has_data = |group: &str| desired.keys().any(|service| self.has_data(group, service));
        let name = project_name.unwrap_or(directory);
        if let Some(owner) = self.owner(name).filter(|owner| *owner != name) {
            bail!(
                "the group /{name} belongs to the project {owner}. Choose another with --project-name"
            );
        }
        let ambiguous = |other: &str| -> Result<String> {
            bail!(
                "/{directory} has different services than this file and may be another \
                 project. To update it, add `--project-name {directory}`; to deploy \
                 separately, add `--project-name {other}`"
            )
        };
        if name == directory {
            let shared = desired.keys().filter(|service| deployed.contains_key(*service)).count();
            let is_other_project = shared > 0
                && (unchanged == 0 || (shared < desired.len() && shared * 2 <= deployed.len()));
            return if is_other_project && has_data(directory) {
                ambiguous("NAME")
            } else {
                Ok(name.into())
            };
        }
        let overlaps = desired.keys().any(|service| deployed.contains_key(service));
        match self.owner(directory) {
            _ if self.owner(name).is_some() => Ok(name.into()),
            Some(owner) => Ok(if owner == name { directory } else { name }.into()),
            None if has_same_services => Ok(directory.into()),
            None if overlaps || (has_data(directory) && !has_data(name)) => ambiguous(name),
            None => Ok(name.into()),
        }
    }
}

/// Maps each service of a translated file to its image name.
fn services(apps: &[Value]) -> BTreeMap<&str, &str> {
    apps.iter()
        .map(|app| {
            let image = app["container"]["docker"]["image"].as_str();
            service(app["id"].as_str().unwrap_or_default(), image)
        })
        .collect()
}

/// Returns an app's service name and its image name, without the tag or digest.
fn service<'a>(id: &'a str, image: Option<&'a str>) -> (&'a str, &'a str) {
    let image = image.unwrap_or_default().rsplit('/').next().unwrap_or_default();
    let name = id.rsplit('/').next().unwrap_or_default();
    (name, image.split([':', '@']).next().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::fixture;

    /// Builds the apps of a group from a string such as `web=nginx:1 db=postgres`.
    fn apps(group: &str, owner: Option<&str>, services: &str) -> Vec<Value> {
        let app = |(name, image)| {
            json!({"id": format!("/{group}/{name}"), "labels": {LABEL_PROJECT: owner},
                "container": {"docker": {"image": image}}})
        };
        services.split(' ').filter_map(|service| service.split_once('=')).map(app).collect()
    }

    #[test]
    fn a_file_is_deployed_to_the_group_of_its_own_project() {
        let photos = "web=immich:1 db=postgres:15";
        for (owner, deployed, project_name, file, group) in [
            (None, photos, Some("photos"), "web=immich:2 db=postgres:15", Some("docker")),
            (None, photos, Some("papers"), "db=postgres", None),
            (None, photos, Some("papers"), "web=paperless db=postgres", None),
            (None, photos, Some("papers"), "ocr=tika", Some("papers")),
            (None, "", Some("photos"), photos, None),
            (Some("photos"), photos, Some("photos"), "other=image", Some("docker")),
            (Some("photos"), photos, Some("papers"), photos, Some("papers")),
            (Some("photos"), photos, None, photos, None),
            (Some("docker"), photos, None, "db=postgres", Some("docker")),
            (Some("docker"), photos, None, "web=other db=postgres cache=redis", Some("docker")),
            (Some("docker"), photos, None, "web=wordpress db=mysql", None),
            (Some("docker"), photos, None, "ocr=paperless db=postgres", None),
        ] {
            let with_data = ["/docker/db".to_string()].into();
            let cluster =
                Cluster { apps: fixture(apps("docker", owner, deployed).into()), with_data };
            let found =
                cluster.group_for(&apps("docker", None, file), project_name, "docker", |_| false);
            assert_eq!(
                found.ok().as_deref(),
                group,
                "{owner:?} {deployed}, then {project_name:?} {file}"
            );
        }
    }
}
