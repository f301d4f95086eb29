//! Plans and deploys a Compose project. The response asks for the files and builds that only the client can supply,
//! and the client repeats its request with them (docs/internals/projects.md).

mod commit;
mod conversion;
mod paths;

use crate::authorization;
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::native::projects::contents::Contents;
use crate::native::projects::local_files::{Files, Sent};
use crate::native::projects::selection::{Opened, open, translation_error};
use crate::native::projects::{edit, group_of};
use crate::native::{invalid, planning};
use bramble_compose::{
    Cluster, Identity, Input, Options, Plan, Refusal, Request, Source, load_stored,
};
use bramble_core::deploy::awaits_lost_node;
use bramble_core::model::{AppId, GroupId, LocalPaths, State, qualified_name};
use bramble_core::volumes::Paused;
use bramble_protocol::native::{
    Checkout, LocalFiles, Needs, ProjectSource, Pull, UpRequest, UpResponse,
};
use bramble_protocol::operations as op;
use serde_json::json;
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
        // The client's pause must outlast its connection, because the deployment does.
        let leader_state = call.api().leader_state();
        let _pause = request.options.protect.then(|| leader_state.pauses.hold(Paused::Apps));
        let mut up = Up::open(&call, &op, &request).await?;
        if !op.dry_run
            && (has_awaited_teardown(&call, &up.group).await | up.remove_stale_copies().await?)
        {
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
        if wanted.protect && op.dry_run {
            // The client checks the plan before it pauses the services.
            cluster.paused = cluster.apps.iter().map(|app| app.id.clone()).collect();
        }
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
        let own_node = checkout.and_then(|checkout| paths::own_node(call, checkout, &cluster));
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
            .map_err(|refusal| match refusal {
                Refusal::BindsInUse if wanted.protect => conversion::pause_has_ended(),
                other => refused(other),
            })?;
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
        if let Some(source) = previous.clone()
            && !opened.project.unknown_keys().is_empty()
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
        self.check_conversion(&draft)?;
        if self.request.options.protect && self.op.dry_run {
            self.response.plan.warnings = draft.warnings;
            return Ok(self.response);
        }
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
                    self.response.definition = json!(draft.apps);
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
            let run = plan.take_for_run(&self.opened.identity.app_id(service), &self.cluster);
            self.response.definition = json!(run.ok_or_else(unnamed)?);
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
}

fn refused(refusal: Refusal) -> ApiError {
    translation_error(refusal.into())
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
