//! Runs the planner on this master, for clients that send only text.

use super::{LiveAgents, agents, projects, tunnels, volumes};
use crate::call::RequestContext;
use crate::error::ApiError;
use bramble_compose::{Cluster, Definition, Facts, Plan, TranslateError};
use bramble_core::model::{App, AppId, GroupId, Role};
use bramble_master::image_updates::resolve_all;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::Semaphore;

const CONCURRENT_PLANS_MAX: usize = 2;
const PLANNING_TIMEOUT: Duration = Duration::from_secs(30);

/// The planner's form of each app's current version. Converting all apps would dominate every command about a project.
#[derive(Default)]
pub(crate) struct Definitions(Mutex<BTreeMap<AppId, (Weak<App>, Definition)>>);

impl Definitions {
    fn of(&self, apps: &[Arc<App>]) -> Vec<Definition> {
        let mut known = self.0.lock();
        known.retain(|_, (app, _)| app.strong_count() > 0);
        let definition = |app: &Arc<App>| match known.get(&app.id) {
            Some((version, definition)) if version.as_ptr() == Arc::as_ptr(app) => {
                definition.clone()
            }
            _ => {
                let definition = Definition::from(app.as_ref());
                known.insert(app.id.clone(), (Arc::downgrade(app), definition.clone()));
                definition
            }
        };
        apps.iter().map(definition).collect()
    }
}

/// Returns the facts that the client may see.
pub(super) fn cluster(call: &RequestContext) -> Cluster {
    let limited =
        call.principal.user().filter(|login| !login.permissions.contains_key(&GroupId::root()));
    let filtered = limited.map(|login| {
        call.with_state(
            call.api().store.read(|state| state.filtered_for_user(&login.name, &login.permissions)),
        )
    });
    let tunnels = tunnels::status(call);
    let call = filtered.as_ref().unwrap_or(call);
    let live = LiveAgents::of(call);
    let volumes = volumes::recorded(call, None).into_values().collect();
    let (apps, facts) = call.api().store.read(|state| {
        let tasks = state.instances.values().filter_map(|instance| {
            Some((instance.app_id.to_string(), instance.task.as_ref()?.agent_id.to_string()))
        });
        let facts = Facts {
            apps: Vec::new(),
            tasks: tasks.collect(),
            agents: agents::views(state, &live),
            api_port: Some(call.shared.port),
            tunnels,
            networks: state
                .overlay
                .networks
                .iter()
                .map(|(name, record)| (name.clone(), record.internal))
                .collect(),
            volumes,
            projects: projects::views(state),
        };
        (
            Vec::from_iter(
                state.apps.values().map(|record| record.app.clone()).filter(|app| !app.is_pod()),
            ),
            facts,
        )
    });
    let apps = call.shared.definitions.of(&apps);
    let paused = call.api().store.read(|state| {
        let has_stopped = |id: &&AppId| state.instances_of(id).all(|it| it.task.is_none());
        state.paused_apps.iter().filter(has_stopped).map(AppId::to_string).collect()
    });
    Cluster { paused, ..Facts { apps, ..facts }.into() }
}

/// Translating a large file is slow enough to block the async runtime. The work keeps its slot until it ends, so
/// that slow sources cannot take all processors.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ApiError> {
    static SLOTS: Semaphore = Semaphore::const_new(CONCURRENT_PLANS_MAX);
    let slot = tokio::time::timeout(PLANNING_TIMEOUT, SLOTS.acquire())
        .await
        .map_err(|_| ApiError::TooManyRequests)?;
    let planning = tokio::task::spawn_blocking(move || {
        let _slot = slot;
        work()
    });
    let too_slow = |_| {
        ApiError::Project(format!(
            "planning took more than {} s. Split the project",
            PLANNING_TIMEOUT.as_secs()
        ))
    };
    tokio::time::timeout(PLANNING_TIMEOUT, planning)
        .await
        .map_err(too_slow)?
        .map_err(|_| ApiError::TooManyRequests)
}

/// Plans, gathers the facts that the plan asks for, and plans again. `invalid` converts the planner's errors.
pub(super) async fn complete(
    call: &RequestContext,
    cluster: &mut Arc<Cluster>,
    dry_run: bool,
    plan: impl Fn(&Cluster) -> Result<Plan, TranslateError> + Clone + Send + 'static,
    invalid: impl Fn(TranslateError) -> ApiError,
) -> Result<Plan, ApiError> {
    let run = move |cluster: Arc<Cluster>| blocking(move || plan(&cluster));
    let draft = run.clone()(cluster.clone()).await?.map_err(&invalid)?;
    look_up(call, Arc::make_mut(cluster), &draft, dry_run).await?;
    run(cluster.clone()).await?.map_err(invalid)
}

/// Adds the images of a draft to the facts.
pub(super) async fn look_up(
    call: &RequestContext,
    facts: &mut Cluster,
    draft: &Plan,
    dry_run: bool,
) -> Result<(), ApiError> {
    // Only a user who may deploy can have tags looked up.
    if call
        .principal
        .user()
        .is_none_or(|login| login.permissions.values().max() >= Some(&Role::Deploy))
    {
        for request in draft.lookups(dry_run) {
            crate::authorization::permit_lookups(call, &request.images)?;
            let resolved = resolve_all(&call.api().leader()?, request).await?;
            facts.images.extend(resolved.into_iter().map(|found| (found.image.clone(), found)));
        }
    }
    Ok(())
}
