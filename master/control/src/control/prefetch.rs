//! Pulls the images of an update before the deployer stops the old tasks.
//!
//! Progress is only in the leader's memory. A new leader repeats the requests, and agents that
//! already have the images respond at once.

use super::Control;
use crate::streams::{OpenStream, StreamError};
use bramble_core::command::Command;
use bramble_core::deploy::{self, ImagePull};
use bramble_core::model::{AgentId, AppId, AppRecord, InstanceId, State, TaskId, Time};
use bramble_protocol::message::StreamRequest;
use futures_util::future::try_join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

/// Maximum number of apps whose images are pulled at the same time.
const CONCURRENT_APPS_MAX: usize = 16;

/// The agent that failed to pull an image, and its error.
type Failure = (AgentId, String);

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
    /// The commands that record failed pulls.
    pub failures: Vec<Command>,
    /// When the next failed pull is retried.
    pub retry_at: Option<Time>,
}

impl Pending {
    /// Returns whether a command of the deployer must wait for an image.
    pub fn delays(&self, state: &State, command: &Command) -> bool {
        let app_id = match command {
            Command::AddInstances { app_id, .. } => Some(app_id),
            Command::Decommission { ids } => {
                ids.first().and_then(|id| state.instances.get(id)).map(|instance| &instance.app_id)
            }
            _ => None,
        };
        app_id.is_some_and(|id| self.apps.contains(id))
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
        for (record, old_task) in
            deployments.flat_map(|deployment| deploy::needs_prefetch(deployment, state))
        {
            let (app_id, version) = (record.app.id.clone(), record.app.version);
            let prefetch = match earlier.remove(&(app_id.clone(), version)) {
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
                Some(Ok(())) => {}
                Some(Err((agent_id, message))) => {
                    tracing::warn!(%app_id, %agent_id, "the update waits for its image: {message}");
                    let task_id = new_task_id(&app_id);
                    pending.apps.insert(app_id.clone());
                    let failure =
                        Command::FailPrefetch { app_id, version, task_id, agent_id, message };
                    pending.failures.push(failure);
                    continue;
                }
                None => {
                    progress
                        .insert(app_id.clone(), (old_task.id.clone(), prefetch.progress.clone()));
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
            let failure = try_join_all(pulls).await.err().filter(|_| !may_lack_credentials);
            result.get_or_init(|| failure.map_or(Ok(()), Err));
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
            Err(StreamError::NotFound(reason)) => return Err((agent_id.clone(), reason)),
            // The agent is disconnected or has an older version. Its task pulls the image.
            Err(error) => tracing::info!(%agent_id, %error, "updating without a prefetch"),
        }
    }
    Ok(())
}

/// Returns an ID for the task that would have failed.
fn new_task_id(app_id: &AppId) -> TaskId {
    InstanceId::compose(app_id, &Uuid::new_v4().to_string()).task(1)
}
