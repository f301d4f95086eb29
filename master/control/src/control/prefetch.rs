//! Pulls the images of an update before the deployer begins it.
//!
//! The state records only that an update waits. A new leader repeats the requests, and agents that
//! already have the images respond at once.

use super::Control;
use crate::backoff::RETRY_DELAY;
use crate::streams::{OpenStream, StreamError};
use bramble_core::command::Command;
use bramble_core::deploy::{self, ImagePull, NeededPrefetch};
use bramble_core::level::Gate;
use bramble_core::model::{AgentId, AppId, AppRecord, ImageWait, InstanceId, State, TaskId, Time};
use bramble_protocol::message::StreamRequest;
use futures_util::future::try_join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

/// Maximum number of apps whose images are pulled at the same time.
const CONCURRENT_APPS_MAX: usize = 16;

#[derive(Clone)]
enum Failure {
    /// An agent could not pull an image.
    Pull(AgentId, String),
    /// There was no agent to ask, or one did not respond.
    NoAgent,
}

#[derive(Default)]
pub(super) struct Prefetches {
    /// By app and version.
    started: BTreeMap<(AppId, Time), Prefetch>,
    finished: Arc<Notify>,
}

struct Prefetch {
    progress: String,
    outcome: Arc<OnceLock<Result<(), Failure>>>,
    _task: AbortOnDropHandle<()>,
}

/// The result of one pass.
#[derive(Default)]
pub(super) struct Pending {
    /// The apps whose update must wait.
    apps: BTreeSet<AppId>,
    /// The commands that record waits and failed pulls.
    pub commands: Vec<Command>,
    /// When the next failed pull is retried.
    pub retry_at: Option<Time>,
}

impl Pending {
    /// Returns whether a command of the deployer must wait for an image. This covers the time until the wait
    /// is recorded.
    pub fn delays(&self, state: &State, command: &Command) -> bool {
        let app_id = match command {
            Command::AddInstances { app_id, .. } => Some(app_id),
            Command::Decommission { ids } => {
                ids.first().and_then(|id| state.instances.get(id)).map(|instance| &instance.app_id)
            }
            _ => None,
        };
        app_id.is_some_and(|id| self.apps.contains(id) && state.runs_until_pulled(id).is_none())
    }
}

impl Prefetches {
    /// Starts the pulls that updates need, and cancels those that none needs.
    pub fn update(&mut self, control: &Control, state: &State, now: Time) -> Pending {
        let mut earlier = std::mem::take(&mut self.started);
        let mut running =
            earlier.values().filter(|prefetch| prefetch.outcome.get().is_none()).count();
        let (mut pending, mut progress) = (Pending::default(), BTreeMap::new());
        let deployments = state.deployments.values();
        let needed = deployments.flat_map(|deployment| {
            deploy::needs_prefetch(deployment, state).map(move |needed| (deployment, needed))
        });
        for (deployment, NeededPrefetch { record, stable }) in needed {
            let (app_id, version) = (record.app.id.clone(), record.app.version);
            let record_wait = |wait| {
                let (id, app_id) = (deployment.id.clone(), record.app.id.clone());
                state.supports(Gate::ImageWaits).then_some(Command::AwaitImages {
                    id,
                    app_id,
                    wait,
                })
            };
            if deployment.awaits_images(&app_id).is_none() {
                pending.commands.extend(record_wait(ImageWait::Pulling(stable)));
            }
            // A pull that reached no agent starts over.
            let is_useful = |prefetch: &Prefetch| {
                !matches!(prefetch.outcome.get(), Some(Err(Failure::NoAgent)))
            };
            let prefetch = match earlier.remove(&(app_id.clone(), version)).filter(is_useful) {
                Some(prefetch) => prefetch,
                None if record.delay.until <= now && running < CONCURRENT_APPS_MAX => {
                    running += 1;
                    self.start(control, state, record, now)
                }
                None => {
                    let retry_at = Some(record.delay.until).filter(|at| *at > now);
                    pending.retry_at = pending.retry_at.into_iter().chain(retry_at).min();
                    pending.apps.insert(app_id);
                    continue;
                }
            };
            match prefetch.outcome.get().cloned() {
                Some(Ok(())) => pending.commands.extend(record_wait(ImageWait::Done)),
                Some(Err(Failure::Pull(agent_id, message))) => {
                    tracing::warn!(%app_id, %agent_id, "the update waits for its image: {message}");
                    let task_id = new_task_id(&app_id);
                    pending.apps.insert(app_id.clone());
                    let failure =
                        Command::FailPrefetch { app_id, version, task_id, agent_id, message };
                    pending.commands.push(failure);
                    continue;
                }
                None | Some(Err(Failure::NoAgent)) => {
                    let old_task =
                        state.instances_of(&app_id).find_map(|instance| instance.task.as_ref());
                    progress.extend(old_task.map(|task| {
                        (app_id.clone(), (task.id.clone(), prefetch.progress.clone()))
                    }));
                    pending.apps.insert(app_id.clone());
                }
            }
            self.started.insert((app_id, version), prefetch);
        }
        // A cancelled pull makes room for one that had to wait.
        if earlier.values().any(|prefetch| prefetch.outcome.get().is_none()) {
            self.finished.notify_one();
        }
        control.leader_state.diagnostics.record_prefetches(progress);
        pending
    }

    /// Returns when a pull has finished since the last call.
    pub async fn wait(&self) {
        self.finished.notified().await;
    }

    fn start(&self, control: &Control, state: &State, record: &AppRecord, now: Time) -> Prefetch {
        let agents =
            deploy::prefetch_agents(state, control.leader_state.offers.current(), record, now);
        let pulls = deploy::image_pulls(state, &record.app);
        let images: Vec<&str> = pulls.iter().map(|pull| pull.reference.as_str()).collect();
        let progress = format!("keeps running until {} is pulled", images.join(", "));
        let request = |ImagePull { reference, digests, force_pull, login_secret }| {
            let login = control.vault.registry_login(state, login_secret);
            StreamRequest::PullImage { reference, digests, force_pull, login }
        };
        let requests: Vec<StreamRequest> = pulls.into_iter().map(request).collect();
        // A task can fetch its registry credentials into its sandbox, which does not exist yet.
        let may_lack_credentials = !record.app.fetch.is_empty();
        let (streams, finished) = (control.streams.clone(), self.finished.clone());
        let outcome: Arc<OnceLock<_>> = Arc::default();
        let result = outcome.clone();
        let task = tokio::spawn(async move {
            let pulls: Vec<_> =
                agents.iter().map(|agent| pull(&*streams, agent, &requests)).collect();
            let outcome = match try_join_all(pulls).await {
                Ok(pulled) if !pulled.is_empty() => Ok(()),
                Err(Failure::Pull(..)) if may_lack_credentials => Ok(()),
                Err(failure @ Failure::Pull(..)) => Err(failure),
                Ok(_) | Err(Failure::NoAgent) => {
                    tokio::time::sleep(RETRY_DELAY).await;
                    Err(Failure::NoAgent)
                }
            };
            result.get_or_init(|| outcome);
            finished.notify_one();
        });
        Prefetch { progress, outcome, _task: AbortOnDropHandle::new(task) }
    }
}

async fn pull(
    streams: &dyn OpenStream,
    agent_id: &AgentId,
    requests: &[StreamRequest],
) -> Result<(), Failure> {
    for request in requests {
        match streams.open(agent_id, request.clone()).await {
            Ok(_) => {}
            Err(StreamError::NotFound(reason)) => {
                return Err(Failure::Pull(agent_id.clone(), reason));
            }
            // The agent refuses the request, as a restricted one does. Its task pulls the image.
            Err(StreamError::Failed(reason)) => {
                tracing::info!(%agent_id, reason, "updating without a prefetch")
            }
            Err(
                StreamError::AgentNotConnected(_)
                | StreamError::NoResponse { .. }
                | StreamError::ConnectionLost,
            ) => {
                return Err(Failure::NoAgent);
            }
        }
    }
    Ok(())
}

/// Returns an ID for the task that would have failed.
fn new_task_id(app_id: &AppId) -> TaskId {
    InstanceId::compose(app_id, &Uuid::new_v4().to_string()).task(1)
}
