//! Plans and deploys a Compose project. The response asks for the files and builds that only the client can supply,
//! and the client repeats its request with them (docs/internals/projects.md).

use super::apply::Deployment;
use super::contents::Contents;
use super::local_files::{Files, Sent, VOLUME_LABEL_WAS_BOUND};
use super::request::{ApplyOptions, ProjectRequest};
use super::selection::{Opened, open, translation_error};
use super::{edit, group_of, protect};
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::native::{invalid, outcome, planning, volumes};
use crate::{authorization, relay};
use bramble_compose::{
    Cluster, Identity, Input, Options, Plan, Refusal, Request, Source, load_stored,
};
use bramble_core::command::Rejection;
use bramble_core::deploy::{Watch, awaits_lost_node};
use bramble_core::model::{
    AppId, DeploymentId, GroupId, LocalPaths, RevisionCause, State, TaskState, qualified_name,
};
use bramble_master::propose::ProposeError;
use bramble_protocol::native::{
    BindRequest, Binding, BoundPath, Checkout, LocalFiles, Needs, PathKind, PlannedAction,
    ProjectPlan, ProjectSource, Pull, Recreate, UpRequest, UpResponse,
};
use bramble_protocol::operations as op;
use bramble_protocol::timestamp;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

const TEARDOWN_WAIT_MAX: Duration = Duration::from_secs(60);

/// The deployment continues if the client disconnects.
pub(crate) async fn up(
    call: &RequestContext,
    op: op::DeployProject,
    request: UpRequest,
) -> Result<UpResponse, ApiError> {
    let call = call.clone();
    let deployment = async move {
        let mut up = Up::open(&call, &op, &request).await?;
        if !op.dry_run && has_awaited_teardown(&call, &up.group).await {
            up = Up::open(&call, &op, &request).await?;
        }
        let response = Box::pin(up.run()).await?;
        if response.needs.is_some() {
            call.audit.omit();
        }
        Ok(response)
    };
    tokio::spawn(deployment).await.map_err(|_| ApiError::TooManyRequests)?
}

/// Lets an interrupted `stop` or `down` finish, because its steps would make a plan stale.
async fn has_awaited_teardown(call: &RequestContext, group: &GroupId) -> bool {
    let is_idle = |state: &State| {
        let mut unfinished = state.operations_of(group).filter(|(_, it)| it.outcome.is_none());
        unfinished.all(|(_, it)| it.desired.is_up() || awaits_lost_node(state, it)).then_some(())
    };
    let store = &call.api().store;
    let waits = store.read(is_idle).is_none();
    store.wait_for(TEARDOWN_WAIT_MAX, is_idle).await;
    waits
}

struct Up<'a> {
    call: &'a RequestContext,
    op: &'a op::DeployProject,
    request: &'a UpRequest,
    group: GroupId,
    cluster: Arc<Cluster>,
    opened: Opened,
    options: Options,
    /// The source of the current revision.
    previous: Option<ProjectSource>,
    /// Whether the paths are bound on a node other than the client's.
    is_remote: bool,
    response: UpResponse,
}

impl<'a> Up<'a> {
    async fn open(
        call: &'a RequestContext,
        op: &'a op::DeployProject,
        request: &'a UpRequest,
    ) -> Result<Self, ApiError> {
        let (selector, wanted) = (&request.project, &request.options);
        let mut cluster = planning::cluster(call);
        cluster.removes_orphans = wanted.remove_orphans;
        let cluster = Arc::new(cluster);
        let opened = open(call, &cluster, selector, op.force).await?;
        let group = group_of(&opened.identity.group);
        authorization::permit_scope(call, group.as_str())?;
        let checkout = selector.checkout.as_ref();
        for (flag, is_set) in
            [("--local-paths", wanted.local_paths.is_some()), ("--build", wanted.build)]
        {
            if is_set && checkout.is_none() {
                return Err(ApiError::Project(format!("{flag} needs the project's directory")));
            }
        }
        let own_node = checkout.and_then(|checkout| own_node(call, checkout, &cluster));
        let default = if wanted.prefers_binds && own_node.is_some() {
            LocalPaths::Bind
        } else {
            LocalPaths::Copy
        };
        let in_file = if checkout.is_some() {
            opened.project.local_paths().map_err(translation_error)?
        } else {
            None
        };
        let local_paths = opened
            .identity
            .local_paths(&cluster, wanted.local_paths.or(in_file), default)
            .map_err(refused)?;
        let revision =
            call.api().store.read(|state| state.projects.get(&group)?.revisions.last().cloned());
        let mut previous =
            Contents::load(call, &group, revision.as_ref())?.and_then(|contents| contents.source);
        previous.iter_mut().for_each(|source| edit::follow_binding(call, &group, source));
        let mut options = Options {
            services: selector.services.clone(),
            without_dependencies: wanted.without_dependencies,
            scale: wanted.scale.clone(),
            local_paths,
            own_node,
            pulls_all: wanted.pull == Pull::Always,
            tolerates_unknown_images: op.dry_run,
            force: op.force,
            deployed_keys: Vec::new(),
        };
        if let Some(source) = previous.clone().filter(|_| !opened.project.unknown_keys().is_empty())
        {
            let name = opened.identity.name.clone();
            let keys = move || {
                load_stored(&source, &name, &[]).map(|project| project.unknown_keys().to_vec())
            };
            options.deployed_keys = planning::blocking(keys).await?.unwrap_or_default();
        }
        let Identity { group: name_of_group, name, .. } = opened.identity.clone();
        let response = UpResponse { group: name_of_group, name, ..UpResponse::default() };
        Ok(Self {
            call,
            op,
            request,
            group,
            cluster,
            opened,
            options,
            previous,
            is_remote: false,
            response,
        })
    }

    fn checkout(&self) -> Option<&'a Checkout> {
        self.request.project.checkout.as_ref()
    }

    fn is_edited(&self) -> bool {
        let project = self.cluster.projects.projects.get(&self.opened.identity.group);
        project.and_then(|project| project.revisions.last()).is_some_and(|revision| revision.edited)
    }

    fn local(&mut self) -> &mut LocalFiles {
        &mut Arc::make_mut(&mut self.cluster).storage.local
    }

    fn planner(
        &self,
    ) -> impl Fn(&Cluster) -> Result<Plan, bramble_compose::TranslateError> + Clone + Send + use<>
    {
        let (project, identity, options) =
            (self.opened.project.clone(), self.opened.identity.clone(), self.options.clone());
        move |cluster: &Cluster| {
            let input = Input::Compose { project: &project, name: &identity.name };
            bramble_compose::plan(
                Request { input, identity: Some(&identity), options: &options },
                cluster,
            )
        }
    }

    async fn draft(&self) -> Result<Plan, ApiError> {
        let (planner, cluster) = (self.planner(), self.cluster.clone());
        planning::blocking(move || planner(&cluster)).await?.map_err(translation_error)
    }

    fn ask(self, needs: Needs) -> Result<UpResponse, ApiError> {
        Ok(UpResponse { needs: Some(needs), ..self.response })
    }

    async fn run(mut self) -> Result<UpResponse, ApiError> {
        let (call, supplied) = (self.call, &self.request.supplied);
        match self.checkout() {
            Some(checkout) => self.locate_paths(checkout)?,
            None => Arc::make_mut(&mut self.cluster).use_stored(&self.opened.source),
        }
        let mut draft = self.draft().await?;
        if self.checkout().is_some() {
            let needs = self.first_needs(&draft);
            if needs != Needs::default() {
                return self.ask(needs);
            }
            self.local().sent = self.files().mounted(&draft)?;
            self.local().built = supplied.built.clone().unwrap_or_default();
            if !draft.builds.is_empty() {
                draft = self.draft().await?;
                if supplied.built.is_none() {
                    self.response.definition = draft.apps.into();
                    let builds = draft.builds.iter().map(|build| AppId::new(&build.app)).collect();
                    return self.ask(Needs { builds, ..Needs::default() });
                }
            }
        }
        if self.request.options.pull == Pull::Never {
            require_images(call, &draft).await?;
        }
        planning::look_up(call, Arc::make_mut(&mut self.cluster), &draft, self.op.dry_run).await?;
        let mut plan = self.draft().await?;
        let mut sent = Sent::default();
        if self.checkout().is_some() {
            sent = Box::pin(self.files().compare(&plan, &self.cluster)).await?;
            if !sent.differences.is_empty() {
                return self.ask(Needs { differences: sent.differences, ..Needs::default() });
            }
        }
        self.response.definition = plan.definition();
        if self.request.options.run {
            let unnamed = || invalid("services", "name the service to run");
            let service = self.request.project.services.first().ok_or_else(unnamed)?;
            self.response.entrypoint_arguments = self.opened.project.entrypoint_arguments(service);
            self.response.definition = plan
                .take_for_run(&self.opened.identity.app_id(service), &self.cluster)
                .ok_or_else(unnamed)?;
        }
        self.deploy(plan, sent).await
    }

    fn files(&self) -> Files<'_> {
        Files {
            call: self.call,
            identity: &self.opened.identity,
            request: self.request,
            previous: self.previous.as_ref().map(|source| &source.local),
            is_remote: self.is_remote,
        }
    }

    /// Decides where the local paths are. A client that is not on the node of the bound paths leaves them as they are.
    fn locate_paths(&mut self, checkout: &Checkout) -> Result<(), ApiError> {
        let sent = checkout.source.local.clone();
        let mut local = LocalFiles {
            paths: Some(sent.paths.unwrap_or_default()),
            file_access: sent.file_access,
            relative_sources: sent.relative_sources,
            ..LocalFiles::default()
        };
        let mut paths = checkout.absolute_paths.clone();
        // An absolute path that a deployed service mounts from its host stays there.
        let is_mounted = |path: &str| self.cluster.mounts_host_path(path);
        for (_, relative) in local.relative_sources.extract_if(.., |source, _| is_mounted(source)) {
            paths.remove(&relative);
        }
        if self.options.local_paths == LocalPaths::Bind && !paths.is_empty() {
            let stored = self
                .previous
                .as_ref()
                .map(|source| &source.local)
                .filter(|it| it.binding.is_some());
            let recorded = stored.and_then(|local| Some(local.binding.as_ref()?.node.as_str()));
            let own_node = self.options.own_node.as_deref();
            let node = self.opened.identity.binding_node(&self.cluster).or(own_node).or(recorded).ok_or_else(|| {
                ApiError::Project("binding local paths needs root on a node that runs tasks. To send their files, add --local-paths copy".into())
            })?;
            self.is_remote = own_node != Some(node);
            let mut binding = Binding { node: node.into(), paths };
            if self.is_remote {
                let known = |path: &String| stored?.binding.as_ref()?.paths.get(path).cloned();
                let paths = binding
                    .paths
                    .keys()
                    .map(|path| Some((path.clone(), known(path)?)))
                    .collect::<Option<_>>();
                binding.paths =
                    paths.ok_or_else(|| refused(Refusal::BoundElsewhere(node.into())))?;
                // A checkout lacks the files that Git ignores, and has other owners.
                local
                    .file_access
                    .extend(stored.into_iter().flat_map(|stored| stored.file_access.clone()));
                local.paths.get_or_insert_default().extend(
                    stored
                        .iter()
                        .flat_map(|stored| stored.paths.iter().flatten())
                        .filter(|(path, _)| binding.paths.contains_key(*path))
                        .map(|(path, kind)| (path.clone(), *kind)),
                );
                self.opened.identity =
                    self.opened.identity.clone().without_directory(&self.cluster);
            }
            // A directory that the first deployment creates must not make the second one a revision.
            for path in binding.paths.keys() {
                local
                    .paths
                    .get_or_insert_default()
                    .entry(path.clone())
                    .or_insert(PathKind::Directory);
            }
            local.binding = Some(binding);
        }
        *self.local() = local;
        Ok(())
    }

    /// Returns the needs that the Compose files alone determine.
    fn first_needs(&self, draft: &Plan) -> Needs {
        let UpRequest { supplied, options, .. } = self.request;
        let secrets = draft.resources.secrets.iter().filter_map(|upload| match &upload.source {
            Source::Path(path) if !supplied.secrets.contains_key(path) => Some(path.clone()),
            _ => None,
        });
        let has_same_text =
            self.previous.as_ref().is_some_and(|stored| stored.has_text_of(&self.opened.source));
        Needs {
            hashes: self.files().unhashed(draft),
            secrets: secrets.collect(),
            confirmation: self.is_edited()
                && !has_same_text
                && !options.run
                && !supplied.discards_edit,
            ..Needs::default()
        }
    }

    fn project_request(&self, plan: &mut Plan, sent: &Sent) -> Result<ProjectRequest, ApiError> {
        let UpRequest { project, options, supplied } = self.request;
        let mut request = ProjectRequest::of_plan(plan, &self.opened.identity, &self.cluster)
            .map_err(translation_error)?;
        for upload in &plan.resources.secrets {
            if let Source::Path(path) = &upload.source
                && let Some(bytes) = supplied.secrets.get(path)
            {
                request.secrets.insert(
                    upload.name.clone(),
                    Some(upload.value(bytes.clone()).map_err(translation_error)?),
                );
            }
        }
        for id in self.call.api().store.read(|state| request.unscheduled(state, &self.group)) {
            if options.remove_orphans {
                request.removed.push(id);
            } else {
                plan.notes.push(format!("{id} is not in the file and keeps its schedule. Remove it with --remove-orphans"));
            }
        }
        // A one-off run leaves a project that was edited in the web UI as it is.
        let keeps_edit = options.run && self.is_edited();
        if keeps_edit {
            request.secrets.values_mut().for_each(|value| *value = None);
        } else if self.checkout().is_some() {
            let local =
                LocalFiles { copied: sent.copied.clone(), ..self.cluster.storage.local.clone() };
            request.source = Some(ProjectSource { local, ..self.opened.source.clone() });
        }
        request.pending_files.clone_from(&sent.pending);
        request.options = ApplyOptions {
            partial: !project.services.is_empty(),
            has_local_files: self.checkout().is_some(),
            binds_paths: self.checkout().is_some() && !self.is_remote,
            unchecked: self.op.force,
            discard_edits: supplied.discards_edit,
            release_images: options.pull == Pull::Always,
            no_start: options.no_start,
            recreate: if keeps_edit { Recreate::None } else { options.recreate },
        };
        Ok(request)
    }

    /// Returns the paths that the client must permit on its node. The request has them even if they are permitted,
    /// unless nothing changes and everything runs.
    fn binds(&self, plan: &Plan, preview: &ProjectPlan) -> Option<BindRequest> {
        let is_running = |id: &str| {
            self.call.api().store.read(|state| {
                state.instances_of(&AppId::new(id)).all(|it| {
                    it.has_succeeded()
                        || it.task.as_ref().is_some_and(|task| task.state == TaskState::Running)
                })
            })
        };
        let is_settled = preview
            .changes
            .iter()
            .all(|it| it.action == PlannedAction::Unchanged && is_running(&it.id));
        if plan.resources.binds.is_empty()
            || self.checkout().is_none()
            || self.is_remote
            || (is_settled && !self.request.options.run)
        {
            return None;
        }
        let paths = plan
            .resources
            .binds
            .iter()
            .map(|(path, writable)| BoundPath { path: path.clone(), writable: *writable });
        let keep =
            self.cluster.bound_paths(&self.opened.identity.group).map(String::from).collect();
        Some(BindRequest { paths: paths.collect(), keep })
    }

    async fn deploy(mut self, mut plan: Plan, sent: Sent) -> Result<UpResponse, ApiError> {
        let (call, dry_run) = (self.call, self.op.dry_run);
        if self.request.options.protect {
            plan.protected.extend(plan.app_ids());
        }
        protect::complete_plan(call, &mut plan)?;
        let request = self.project_request(&mut plan, &sent)?;
        let group = self.group.clone();
        let deployment = Deployment {
            call,
            group: &group,
            request: &request,
            cause: RevisionCause::Files,
            restores: None,
            force: self.op.force,
            dry_run: true,
        };
        let identity = self.opened.identity.clone();
        let was_bound = self
            .cluster
            .record(&identity.group)
            .is_some_and(|spec| spec.local_paths == LocalPaths::Bind)
            || self.cluster.bound_paths(&identity.group).next().is_some();
        let volumes = Vec::from_iter(plan.resources.volumes.iter().filter_map(|(name, volume)| {
            let mut settings = volume.request(name, Some(&identity))?;
            settings.seed = sent.seeds.get(name).map(|(image, _)| image.clone());
            if was_bound && settings.seed.is_some() {
                settings.labels.insert(VOLUME_LABEL_WAS_BOUND.into(), "true".into());
            }
            Some((name, volume, settings))
        }));
        let is_on_only_node = self.options.own_node.is_some() && !self.cluster.has_several_nodes;
        let is_here = |path: &String| {
            !self.is_remote && (is_on_only_node || plan.resources.binds.contains_key(path))
        };
        let required = plan.resources.required_paths.iter().filter(|(path, _)| is_here(path));
        self.response.required_paths =
            required.map(|(path, key)| (path.clone(), key.clone())).collect();
        let has_local_checks =
            !plan.resources.binds.is_empty() || !self.response.required_paths.is_empty();
        let checks_paths = has_local_checks && !self.request.supplied.is_bound;
        let mut result = ProjectPlan::default();
        // Nothing is sent or created for a deployment that would be rejected.
        if dry_run || checks_paths || !sent.uploads.is_empty() || !volumes.is_empty() {
            result = deployment.run().await?;
        }
        let changed =
            result.changes.iter().filter(|change| change.action != PlannedAction::Unchanged);
        let changed = Vec::from_iter(changed.map(|change| AppId::new(&change.id)));
        let locks = call.api().store.read(|state| state.locked_by(&changed));
        if !dry_run && !locks.is_empty() && !deployment.overrides_locks() {
            return Err(ProposeError::Rejected(Rejection::Locked(locks)).into());
        }
        let binds = (checks_paths && !dry_run).then(|| self.binds(&plan, &result)).flatten();
        let uploads = if dry_run { Vec::new() } else { sent.uploads.clone() };
        if binds.is_some()
            || !uploads.is_empty()
            || (checks_paths && !self.response.required_paths.is_empty())
        {
            return self.ask(Needs { binds, uploads, ..Needs::default() });
        }
        let mut notes = plan.notes.clone();
        for (name, volume, settings) in volumes {
            notes.extend(
                volume
                    .from
                    .iter()
                    .map(|id| format!("the volume {name} takes over the data of {id}")),
            );
            if !dry_run {
                let seed_bytes = sent.seeds.get(name).map_or(0, |(_, bytes)| *bytes);
                if volumes::apply(call, name, volume.exists, settings, seed_bytes).await? {
                    self.response.conversions.push(name.clone());
                }
            } else if !volume.settings.is_empty() {
                let all = Vec::from_iter(
                    volume.settings.iter().map(|(key, value)| format!("{key}={value}")),
                );
                notes.push(format!(
                    "the deployment applies {} to the volume {name}",
                    all.join(", ")
                ));
            }
        }
        if dry_run {
            notes.extend(self.describe_local_paths(&plan).into_iter().chain(sent.describe()));
            notes.extend(
                request
                    .secrets
                    .keys()
                    .map(|name| format!("the deployment stores the secret {name}")),
            );
        } else {
            self.files().record_lists(&sent).await?;
            result = Deployment { dry_run: false, ..deployment }.run().await?;
            notes.extend(
                request
                    .removed
                    .iter()
                    .filter(|id| !request.jobs.contains_key(*id))
                    .map(|id| format!("removing {id}, which is not in the file")),
            );
            let apps = BTreeSet::from_iter(plan.app_ids().into_iter().map(AppId::new));
            let deployment = &DeploymentId::new(&result.deployment_id);
            let version = timestamp::parse(&result.version).unwrap_or_default();
            let watch =
                Watch { deployment, version, apps: &apps, until: self.request.options.until };
            if self.response.conversions.is_empty() {
                self.response.progress = outcome::current(call, watch).0;
            }
            result.warnings.extend(volumes::problems_of(call, &apps));
        }
        result.notes.splice(..0, notes);
        result.warnings.splice(..0, plan.warnings.into_iter().chain(sent.warnings));
        Ok(UpResponse { plan: result, ..self.response })
    }

    fn describe_local_paths(&self, plan: &Plan) -> Option<String> {
        let resources = &plan.resources;
        let has_copies = !resources.files.is_empty()
            || resources.volumes.values().any(|it| it.local_path.is_some());
        match &self.cluster.storage.local.binding {
            _ if self.checkout().is_none() => None,
            Some(binding) if self.is_remote => {
                Some(format!("local paths stay bound on {}", binding.node))
            }
            Some(_) => Some("local paths are bound on this node".into()),
            None => has_copies.then(|| "local paths are copied".into()),
        }
    }
}

fn refused(refusal: Refusal) -> ApiError {
    translation_error(refusal.into())
}

/// Returns the node that the client has contacted, if the client is its root and it runs tasks.
fn own_node(call: &RequestContext, checkout: &Checkout, cluster: &Cluster) -> Option<String> {
    let contacted =
        call.contacted_agent.as_ref().map(|id| call.api().store.read(|state| state.agent_name(id)));
    let forwarder = relay::forwarders(&call.headers).next().map(String::from);
    let name = contacted.or(forwarder).unwrap_or_else(|| call.shared.hostname.clone());
    (checkout.is_on_node && cluster.nodes.iter().any(|node| node.name == name)).then_some(name)
}

async fn require_images(call: &RequestContext, plan: &Plan) -> Result<(), ApiError> {
    let present = crate::native::all_images(call).await;
    let mut images = plan.lookups(true).into_iter().flat_map(|lookup| lookup.images);
    match images.find(|image| present.iter().all(|view| view.reference != qualified_name(image))) {
        Some(image) => {
            Err(ApiError::Project(format!("no node has {image}. Load it, or remove --pull never")))
        }
        None => Ok(()),
    }
}
