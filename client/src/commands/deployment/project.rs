//! Plans a Compose project for the cluster, and shows or executes the plan.

use super::build::Builder;
use super::definition::{self, Definition};
use super::facts::{self, Needs};
use super::project_args::{ProjectArgs, Pull, Verb};
use super::project_source::{self, Loaded, Origin};
use super::resources::{self, Images, Provisioner};
use super::submit::Submitted;
use super::{binds, compose_files, dry_run};
use crate::api::Client;
use crate::commands::args::GlobalArgs;
use crate::commands::data::project_files::ProjectImages;
use crate::output::note;
use anyhow::{Context, Result, bail, ensure};
use bramble_compose::{Cluster, Identity, Input, Options, PathUse, Plan, Request, Source};
use bramble_core::model::{LocalPaths, qualified_name};
use bramble_protocol::native::{
    ApplyOptions, LocalFiles, PlannedAction, ProjectRequest, ProjectSource, Recreate,
};
use bramble_protocol::operations as op;
use std::path::Path;

pub(super) struct Planned<'a> {
    client: &'a Client,
    args: &'a ProjectArgs,
    pub loaded: Loaded,
    pub identity: Identity,
    pub cluster: Cluster,
    pub plan: Plan,
    files: Images,
    store: ProjectImages<'a>,
}

/// Plans a deployment, and prints its notes. It builds the project's images, and changes nothing else.
pub(super) async fn plan<'a>(
    client: &'a Client,
    loaded: Loaded,
    args: &'a ProjectArgs,
) -> Result<Planned<'a>> {
    let title = loaded.title.clone();
    Box::pin(plan_loaded(client, loaded, args)).await.context(title)
}

async fn plan_loaded<'a>(
    client: &'a Client,
    loaded: Loaded,
    args: &'a ProjectArgs,
) -> Result<Planned<'a>> {
    let dry_run = args.options.dry_run;
    let mut cluster = facts::cluster(client, Needs::ALL).await?;
    cluster.removes_orphans = args.options.remove_orphans;
    let identity = loaded.identify(&args.source, &cluster)?;
    let own_node = facts::own_node(client, &cluster).await?;
    let is_on_only_node = own_node.is_some() && !cluster.has_several_nodes;
    let mut options = options(args, &loaded, &identity, &cluster, own_node)?;
    if !loaded.project.unknown_keys().is_empty() {
        options.deployed_keys = project_source::deployed_keys(client, &identity).await;
    }
    let mut local = match loaded.directory() {
        Some(directory) => local_files(&loaded, directory, &identity, &options, &cluster)?,
        None => {
            cluster.use_stored(&loaded.source);
            loaded.source.local.clone()
        }
    };
    local.paths.get_or_insert_default();
    let request = Request {
        input: Input::Compose { project: &loaded.project, name: &identity.name },
        identity: Some(&identity),
        options: &options,
    };
    cluster.storage.local.clone_from(&local);
    let mut draft = facts::plan(request, &cluster)?;
    let mut files = Images::new();
    let store = ProjectImages::new(client, &identity.group);
    if let Some(directory) = loaded.directory() {
        if is_edited(&cluster, &identity) && args.selection.command != Verb::Run {
            loaded.confirm_discard(client, &identity.name, args.options.yes || dry_run).await?;
        }
        if dry_run
            && (local.binding.is_some()
                || !draft.resources.files.is_empty()
                || draft.resources.volumes.values().any(|volume| volume.local_path.is_some()))
        {
            note!(
                "note: local paths are {}",
                if local.binding.is_some() { "bound on this node" } else { "copied" }
            );
        }
        files = resources::pack(&draft.resources, directory, &identity.group)?;
        local.sent = files
            .iter()
            .map(|(source, (reference, _))| (source.key(), reference.clone()))
            .collect();
        cluster.storage.local.clone_from(&local);
        if !draft.builds.is_empty() {
            let builder = Builder { args: &args.options.build, directory, store: &store, dry_run };
            local.built =
                builder.run(client, &draft.builds, &facts::plan(request, &cluster)?.apps).await?;
            cluster.storage.local.clone_from(&local);
            draft = facts::plan(request, &cluster)?;
        }
    } else {
        ensure!(!args.options.build.build, "--build needs the project's directory");
    }
    if args.options.pull == Some(Pull::Never) {
        require_images(client, &draft).await?;
    }
    let plan = facts::complete(client, request, &mut cluster, &draft, dry_run).await?;
    if loaded.directory().is_some() {
        binds::check_required(&plan.resources, is_on_only_node)?;
    }
    definition::classify(plan.definition())?.warn(&loaded.title);
    let loaded = Loaded { source: ProjectSource { local, ..loaded.source }, ..loaded };
    Ok(Planned { client, args, loaded, identity, cluster, plan, files, store })
}

fn is_edited(cluster: &Cluster, identity: &Identity) -> bool {
    let project = cluster.projects.projects.get(&identity.group);
    project.and_then(|project| project.revisions.last()).is_some_and(|revision| revision.edited)
}

fn options(
    args: &ProjectArgs,
    loaded: &Loaded,
    identity: &Identity,
    cluster: &Cluster,
    own_node: Option<String>,
) -> Result<Options> {
    let selection = &args.selection;
    let is_like_docker = selection.command != Verb::Deploy && own_node.is_some();
    let default = if is_like_docker { LocalPaths::Bind } else { LocalPaths::Copy };
    ensure!(
        args.options.local_paths.is_none() || loaded.directory().is_some(),
        "--local-paths needs the project's directory"
    );
    let requested = args
        .options
        .local_paths
        .or(loaded.project.local_paths()?)
        .filter(|_| loaded.directory().is_some());
    Ok(Options {
        services: selection.services.clone(),
        without_dependencies: selection.without_dependencies,
        scale: selection.scale.clone(),
        local_paths: identity.local_paths(cluster, requested, default)?,
        own_node,
        pulls_all: args.options.pull == Some(Pull::Always),
        tolerates_unknown_images: args.options.dry_run,
        force: args.force,
        deployed_keys: Vec::new(),
    })
}

/// Looks at the paths that the project refers to.
fn local_files(
    loaded: &Loaded,
    directory: &Path,
    identity: &Identity,
    options: &Options,
    cluster: &Cluster,
) -> Result<LocalFiles> {
    let referenced = bramble_compose::mounted_paths(&loaded.project, &identity.group)?;
    let mounted = referenced
        .iter()
        .filter(|(path, usage)| *usage == PathUse::Mount && !path.starts_with('/'));
    let mut sources = Vec::from_iter(mounted.map(|(path, _)| path.clone()));
    let mut texts =
        loaded.source.compose_files.iter().filter_map(|name| loaded.source.files.get(name));
    let uses_pwd = texts.any(|text| text.contains("$PWD") || text.contains("${PWD"));
    let mut local = LocalFiles::default();
    compose_files::find_local_paths(&mut local, referenced, uses_pwd, directory, &cluster.apps);
    sources.extend(local.relative_sources.values().cloned());
    if options.local_paths == LocalPaths::Bind && !sources.is_empty() {
        // A directory that the first deployment creates must not make the second one a revision.
        let missing =
            sources.iter().filter(|path| !compose_files::locate(directory, path).exists());
        local.paths.get_or_insert_default().extend(
            missing.map(|path| (path.clone(), bramble_protocol::native::PathKind::Directory)),
        );
        local.binding = Some(binds::binding(
            identity.binding_node(cluster, options.own_node.as_deref())?,
            directory,
            sources,
        )?);
    }
    Ok(local)
}

async fn require_images(client: &Client, plan: &Plan) -> Result<()> {
    let present = client.call(op::ListImages::new()).await?.parse()?;
    for image in plan.lookups(true).iter().flat_map(|lookup| &lookup.images) {
        ensure!(
            present.iter().any(|view| view.reference == qualified_name(image)),
            "no node has {image}. Load it, or remove --pull never"
        );
    }
    Ok(())
}

impl Planned<'_> {
    fn provisioner(&self) -> Provisioner<'_> {
        Provisioner {
            client: self.client,
            cluster: &self.cluster,
            identity: Some(&self.identity),
            directory: self.loaded.directory().map(|path| &**path),
            store: &self.store,
            overwrites_files: self.args.options.overwrite_files,
            dry_run: self.args.options.dry_run,
        }
    }

    fn request(&self) -> Result<ProjectRequest> {
        let ProjectArgs { force, options, selection, .. } = self.args;
        let mut request = self.plan.request(&self.identity, &self.cluster)?;
        for upload in &self.plan.resources.secrets {
            if let (Source::Path(path), Some(directory)) = (&upload.source, self.loaded.directory())
            {
                let bytes = std::fs::read(compose_files::locate(directory, path))
                    .with_context(|| format!("failed to read {path}"))?;
                request.secrets.insert(upload.name.clone(), Some(upload.value(bytes)?));
            }
        }
        // A one-off run leaves a project that was edited in the web UI as it is.
        let keeps_edit = selection.command == Verb::Run && is_edited(&self.cluster, &self.identity);
        match &self.loaded.origin {
            Origin::Cluster { basis, .. } => request.basis.clone_from(basis),
            Origin::Directory(_) if keeps_edit => {
                request.secrets.values_mut().for_each(|value| *value = None)
            }
            Origin::Directory(_) if self.loaded.source.is_too_large() => {
                request.source = Some(ProjectSource::default())
            }
            Origin::Directory(_) => request.source = Some(self.loaded.source.clone()),
        }
        request.options = ApplyOptions {
            partial: !selection.services.is_empty(),
            has_local_files: self.loaded.directory().is_some(),
            unchecked: *force,
            discard_edits: is_edited(&self.cluster, &self.identity),
            release_images: options.pull == Some(Pull::Always),
            restart_reloaded: selection.command != Verb::Deploy,
            no_start: selection.command == Verb::Create,
            recreate: if keeps_edit { Recreate::None } else { selection.recreate },
        };
        Ok(request)
    }

    /// Prints what the deployment would do.
    pub async fn show(&self, global: &GlobalArgs) -> Result<u8> {
        let request = self.request()?;
        let provisioner = self.provisioner();
        provisioner.apply(&self.files, provisioner.prepare(&self.plan.resources).await?).await?;
        request
            .secrets
            .keys()
            .for_each(|name| note!("note: the deployment stores the secret {name}"));
        let response = self
            .client
            .send(op::ApplyProject::new(&self.identity.group).dry_run(true), &request)
            .await?;
        let plan = response.parse()?;
        facts::print_notes(&plan.notes, &plan.warnings);
        let mut definition = definition::classify(self.plan.definition())?;
        definition.preserve_instance_counts(self.client).await?;
        let mut json = response.json;
        if let Definition::One { body, .. } | Definition::Apps(body) = definition {
            json["definition"] = body;
        }
        dry_run::print_changes(self.client, global, &plan.changes, &json).await
    }

    /// Creates what the apps need, and starts their deployment.
    pub async fn execute(&self) -> Result<Submitted> {
        let Self { client, args, plan, cluster, .. } = self;
        let group = &self.identity.group;
        let request = self.request()?;
        let force = args.force
            || replaces_own_deployment(client, group, args.selection.command != Verb::Deploy)
                .await?;
        let provisioner = self.provisioner();
        let prepared = Box::pin(provisioner.prepare(&plan.resources)).await?;
        let binds = Some(&plan.resources.binds)
            .filter(|binds| !binds.is_empty() && self.loaded.directory().is_some());
        if binds.is_some() || !prepared.is_empty() || !self.files.is_empty() {
            self.check(&request, force).await?;
        }
        if let Some(binds) = binds {
            binds::bind(client, cluster, group, binds).await?;
        }
        Box::pin(provisioner.apply(&self.files, prepared)).await?;
        let response = client.send(op::ApplyProject::new(group).force(force), &request).await?;
        let mut submitted = Submitted::of_project(&response.parse()?);
        plan.removed.iter().for_each(|id| note!("note: removing {id}, which is not in the file"));
        submitted.group = Some(group.clone());
        Ok(submitted)
    }

    /// Fails if the cluster would reject the deployment.
    async fn check(&self, request: &ProjectRequest, force: bool) -> Result<()> {
        let dry_run = op::ApplyProject::new(&self.identity.group).dry_run(true);
        let mut changes = self.client.send(dry_run, request).await?.parse()?.changes;
        changes.retain(|change| change.action != PlannedAction::Unchanged);
        if force || changes.is_empty() {
            return Ok(());
        }
        let active = self.client.deployments().await?.parse()?;
        let mut locked = active.iter().flat_map(|deployment| &deployment.affected_apps);
        if let Some(id) = locked.find(|id| changes.iter().any(|change| change.id == **id)) {
            bail!(
                "{id} is locked by a deployment in progress. Nothing was changed. Wait for it to finish, or add --force"
            );
        }
        Ok(())
    }
}

/// Returns whether the project's deployments in progress may be replaced, because they affect nothing else
/// and are failing. With `always`, they need not be failing.
pub(super) async fn replaces_own_deployment(
    client: &Client,
    group: &str,
    always: bool,
) -> Result<bool> {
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
