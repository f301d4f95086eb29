//! Simulated custom executors, behind the real session of their endpoint. They finish their tasks and exit whether
//! or not a leader is there.

use crate::determinism;
use crate::host::SimulatedHost;
use bramble_agent::executor::mesos::Session;
use bramble_core::model::{Assignment, ExecutorUpdate, FrameworkId, MesosState, OwnerId, TaskId};
use bramble_master::frameworks::{CallError, Calls, Outbox};
use bramble_protocol::mesos::call::{self, ExecutorCall};
use bramble_protocol::mesos::encoding::take_record;
use bramble_protocol::mesos::event::{event, id};
use rand::RngExt;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::sleep;

pub const ID: &str = "runner";
pub const COMMAND: &str = "run 1500 ms";
/// The longest task, and the longest pause of an endpoint, in milliseconds of virtual time.
const TASK_MS_MAX: u64 = 1000;
const PAUSE_MS_MAX: u64 = 400;

/// The executors of one host. Their pending updates are on its disk.
#[derive(Default)]
pub struct Executors {
    by_container: BTreeMap<TaskId, Executor>,
    /// The tasks whose TASK_FINISHED an endpoint has acknowledged.
    pub finished: BTreeSet<String>,
}

struct Executor {
    framework: FrameworkId,
    session: Session,
    /// When each task finishes, or `None` once it has.
    tasks: BTreeMap<String, Option<Duration>>,
}

fn up_to(milliseconds: u64) -> Duration {
    Duration::from_millis(rand::rng().random_range(1..=milliseconds))
}

impl Executors {
    pub fn create(&mut self, container: &Assignment) {
        if let (true, OwnerId::Framework(framework)) =
            (container.spec.is_mesos_executor(), container.app_id.owner())
        {
            let executor = Executor {
                framework: FrameworkId::new(framework),
                session: Session::default(),
                tasks: BTreeMap::new(),
            };
            self.by_container.insert(container.task_id.clone(), executor);
        }
    }

    pub fn remove(&mut self, container: &TaskId) {
        self.by_container.remove(container);
    }

    pub fn journal(&self, container: &TaskId) -> Vec<ExecutorUpdate> {
        let pending = self
            .by_container
            .get(container)
            .into_iter()
            .flat_map(|executor| executor.session.pending());
        pending.map(|(_, update)| update.clone()).collect()
    }

    /// Finishes the tasks of a running executor that are due.
    pub fn advance(&mut self, container: &TaskId, now: Duration) {
        let Some(Executor { session, tasks, .. }) = self.by_container.get_mut(container) else {
            return;
        };
        for (task_id, due) in tasks {
            if due.take_if(|due| *due <= now).is_some() {
                let (task_id, uuid) = (task_id.clone(), task_id.clone());
                self.finished.insert(task_id.clone());
                session.store(&ExecutorUpdate {
                    task_id,
                    state: MesosState::Finished,
                    uuid,
                    healthy: None,
                    details: "{}".into(),
                });
            }
        }
    }
}

/// Connects the endpoints on a host to this master whenever it leads.
pub async fn connect(host: SimulatedHost, calls: Calls) {
    let mut links: BTreeMap<TaskId, JoinHandle<()>> = BTreeMap::new();
    loop {
        sleep(up_to(PAUSE_MS_MAX)).await;
        links.retain(|_, link| !link.is_finished());
        let containers: Vec<TaskId> = host.executors().by_container.keys().cloned().collect();
        for container in containers {
            let link =
                Link { host: host.clone(), calls: calls.clone(), container: container.clone() };
            links.entry(container).or_insert_with(|| tokio::spawn(link.run()));
        }
    }
}

struct Link {
    host: SimulatedHost,
    calls: Calls,
    container: TaskId,
}

impl Link {
    async fn run(self) {
        let outbox = Arc::new(Outbox::default());
        tokio::select! {
            biased;
            _ = self.receive(&outbox) => {}
            _ = self.forward(&outbox) => {}
        }
        self.calls.store.read(|state| self.calls.frameworks.disconnect(state, &outbox, 0));
    }

    /// Returns `None` unless the container is running.
    fn with_executor<R>(&self, change: impl FnOnce(&mut Executor) -> R) -> Option<R> {
        let is_running = self.host.running_containers().get(&self.container)?.has_started();
        self.host
            .executors()
            .by_container
            .get_mut(&self.container)
            .filter(|_| is_running)
            .map(change)
    }

    async fn call(&self, call: ExecutorCall<'_>, outbox: &Arc<Outbox>) -> Option<()> {
        let framework = self.with_executor(|executor| executor.framework.clone())?;
        let result: Result<(), CallError> =
            self.calls.executor(&self.container, (framework, ID.into(), call), outbox).await;
        result.ok()
    }

    async fn receive(&self, outbox: &Arc<Outbox>) -> Option<()> {
        let mut body =
            event("SUBSCRIBE", self.with_executor(|executor| executor.session.subscription())?);
        (body["framework_id"], body["executor_id"]) = (id(ID), id(ID));
        self.call(call::executor(&body).expect("the subscription is valid").2, outbox).await?;
        loop {
            let event = take_record(&mut outbox.next().await?.to_vec())?;
            self.with_executor(|executor| {
                let task_id = event["launch"]["task"]["task_id"]["value"].as_str();
                if let (true, Some(task_id)) = (executor.session.receive(&event), task_id) {
                    executor
                        .tasks
                        .entry(task_id.into())
                        .or_insert(Some(determinism::now() + up_to(TASK_MS_MAX)));
                }
            })?;
        }
    }

    async fn forward(&self, outbox: &Arc<Outbox>) -> Option<()> {
        loop {
            sleep(up_to(PAUSE_MS_MAX)).await;
            if let Some((number, update)) =
                self.with_executor(|executor| executor.session.pending().front().cloned())?
            {
                self.call(ExecutorCall::Update(update), outbox).await?;
                self.with_executor(|executor| executor.session.commit(number))?;
            }
        }
    }
}
