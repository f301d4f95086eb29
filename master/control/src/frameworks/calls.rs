//! Carries out the calls of schedulers.

use super::delivery::LEADER_CHANGE_GRACE_MS;
use super::launch::Launcher;
use super::{Frameworks, Outbox, Scheduler, Sessions};
use crate::leader::LeaderStateSource;
use crate::propose::{Propose, ProposeError};
use crate::store::Store;
use bramble_core::command::{Command, FrameworkChange, FrameworkRejection, Rejection, TaskLaunch};
use bramble_core::model::{
    AgentId, Framework, FrameworkId, FrameworkInfo, MesosState, MesosStatus, StatusReason, Time,
};
use bramble_protocol::mesos::Field;
use bramble_protocol::mesos::call::SchedulerCall;
use bramble_protocol::mesos::event::{self, HEARTBEAT_SECONDS, event};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use thiserror::Error;

/// Maximum number and size of the tasks in one command.
const LAUNCH_TASKS_MAX: usize = 200;
const LAUNCH_BYTES_MAX: usize = 1024 * 1024;

#[derive(Debug, Error)]
pub enum CallError {
    #[error("Framework is not subscribed")]
    NotSubscribed,
    #[error("The stream ID in this request does not match the framework's current stream ID")]
    WrongStream,
    #[error("The caller is not the container of this executor")]
    NotExecutor,
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

/// The parts of a master that calls use.
#[derive(Clone)]
pub struct Calls {
    pub frameworks: Arc<Frameworks>,
    pub store: Arc<Store>,
    pub propose: Arc<dyn Propose>,
    pub leader_state: LeaderStateSource,
}

impl Calls {
    /// The time to allow for a client to find another node, if its stream ended through no fault of
    /// its own.
    pub const FAILOVER_GRACE_MS: u64 = LEADER_CHANGE_GRACE_MS;

    pub(super) async fn commit(
        &self,
        id: &FrameworkId,
        change: FrameworkChange,
    ) -> Result<(), CallError> {
        self.propose.propose(Command::ChangeFramework { id: id.clone(), change }).await?;
        Ok(())
    }

    pub(super) fn sessions<R>(
        &self,
        change: impl FnOnce(&mut Sessions) -> R,
    ) -> Result<R, CallError> {
        self.frameworks.update(change).ok_or(ProposeError::NotLeader.into())
    }

    /// Makes `outbox` the stream of a framework, and ends its previous one. A refusal is sent as an
    /// event.
    ///
    /// # Errors
    /// This master is not the leader.
    pub async fn subscribe(
        &self,
        (id, info): (&FrameworkId, FrameworkInfo),
        suppressed_roles: &[String],
        (stream_id, outbox): (String, Arc<Outbox>),
        master_info: Value,
    ) -> Result<(), CallError> {
        self.sessions(|sessions| sessions.failover_deadlines.remove(id))?;
        match self.commit(id, FrameworkChange::Subscribe(info.clone())).await {
            Err(CallError::Propose(ProposeError::Rejected(Rejection::Framework(rejection)))) => {
                let is_removed = matches!(rejection, FrameworkRejection::Removed(_));
                // Clients recognize this text, and then forget their id.
                let message = if is_removed {
                    "Framework has been removed".into()
                } else {
                    rejection.to_string()
                };
                outbox.send(&event::error(message));
                outbox.finish();
                return Ok(());
            }
            result => result?,
        }
        let body = json!({
            "framework_id": event::id(id),
            "heartbeat_interval_seconds": HEARTBEAT_SECONDS,
            "master_info": master_info,
        });
        outbox.send(&event("SUBSCRIBED", body));
        tracing::info!(framework_id = %id, name = info.name, "framework subscribed");
        self.sessions(|sessions| {
            let (sent, launching, executors) = <_>::default();
            let scheduler = Scheduler { stream_id, outbox, sent, launching, executors };
            if let Some(previous) = sessions.schedulers.insert(id.clone(), scheduler) {
                previous.outbox.send(&event::error("Framework failed over"));
                previous.outbox.finish();
            }
            sessions.allocator.subscribe(id, &info.roles, self.store.now());
            if !suppressed_roles.is_empty() {
                sessions.allocator.suppress(id, suppressed_roles);
            }
        })
    }

    /// # Errors
    /// The stream id is not that of the framework's subscription, or a change was not committed.
    pub async fn scheduler(
        &self,
        id: &FrameworkId,
        stream_id: &str,
        call: SchedulerCall<'_>,
    ) -> Result<(), CallError> {
        let now = self.store.now();
        let outbox = {
            let guard = self.frameworks.lock();
            let scheduler = guard.as_ref().and_then(|sessions| sessions.schedulers.get(id));
            let scheduler = scheduler.ok_or(CallError::NotSubscribed)?;
            (scheduler.stream_id == stream_id)
                .then(|| scheduler.outbox.clone())
                .ok_or(CallError::WrongStream)?
        };
        let executor = |agent_id, name: &str| {
            self.store.read(|state| Some(state.framework(id)?.executor(agent_id, name)?.0.clone()))
        };
        match call {
            SchedulerCall::Accept { offers, tasks, refuse_ms } => {
                self.accept(id, &outbox, (&offers, &tasks), refuse_ms).await
            }
            SchedulerCall::Decline { offers, refuse_ms } => {
                self.sessions(|Sessions { allocator, .. }| {
                    for offer in offers {
                        if let Ok(pool) = allocator.take(id, &[offer]) {
                            allocator.settle(pool, &[], refuse_ms, now);
                        }
                    }
                })
            }
            SchedulerCall::Revive { roles } => {
                self.sessions(|sessions| sessions.allocator.revive(id, &roles, now))
            }
            SchedulerCall::Suppress { roles } => {
                self.sessions(|sessions| sessions.allocator.suppress(id, &roles))
            }
            SchedulerCall::Kill { task_id } => {
                match self
                    .store
                    .read(|state| Some(state.framework(id)?.tasks.get(&task_id)?.killing))
                {
                    Some(false) => return self.commit(id, FrameworkChange::Kill { task_id }).await,
                    Some(true) => {}
                    None => self.reconcile(id, &outbox, &[task_id]),
                }
                Ok(())
            }
            SchedulerCall::Acknowledge { task_id, number } => self.acknowledge(id, task_id, number),
            SchedulerCall::Reconcile { tasks } => {
                self.reconcile(id, &outbox, &tasks);
                Ok(())
            }
            SchedulerCall::Message { agent_id, executor_id, data } => {
                let instance_id = executor(&agent_id, &executor_id);
                self.sessions(|sessions| {
                    if let Some(executor) = instance_id.and_then(|id| sessions.executors.get(&id)) {
                        executor.outbox.send(&event("MESSAGE", json!({ "data": data })));
                    }
                })
            }
            SchedulerCall::Shutdown { agent_id, executor_id } => {
                match executor(&agent_id, &executor_id) {
                    Some(executor) => self.commit(id, FrameworkChange::Shutdown { executor }).await,
                    None => Ok(()),
                }
            }
            SchedulerCall::Teardown => {
                // The scheduler needs no error event for its own request.
                self.sessions(|sessions| {
                    sessions.schedulers.remove(id);
                    sessions.allocator.disconnect(id);
                })?;
                outbox.finish();
                self.commit(id, FrameworkChange::Remove).await
            }
            SchedulerCall::Request => Ok(()),
        }
    }

    /// The scheduler does not wait for the commit. If that fails, the update is sent again.
    fn acknowledge(
        &self,
        id: &FrameworkId,
        task_id: String,
        number: Option<u64>,
    ) -> Result<(), CallError> {
        let set_resend = |sessions: &mut Sessions,
                          id: &FrameworkId,
                          task_id: &str,
                          number: u64,
                          at| {
            let sent = sessions.schedulers.get_mut(id)?.sent.get_mut(task_id)?;
            std::mem::replace(&mut Some(sent).filter(|sent| sent.number == number)?.resend_at, at)
        };
        let Some(number) = number else { return Ok(()) };
        let was_pending = self
            .frameworks
            .lock()
            .as_mut()
            .and_then(|sessions| set_resend(sessions, id, &task_id, number, None));
        if was_pending.is_some() {
            let (calls, id) = (self.clone(), id.clone());
            tokio::spawn(async move {
                let change = FrameworkChange::Acknowledge { task_id: task_id.clone(), number };
                if calls.commit(&id, change).await.is_err() {
                    calls.frameworks.update(|sessions| {
                        set_resend(sessions, &id, &task_id, number, was_pending)
                    });
                }
            });
        }
        Ok(())
    }

    /// Sends the latest state of the given tasks, or of all active ones.
    fn reconcile(&self, id: &FrameworkId, outbox: &Outbox, tasks: &[String]) {
        let now = self.store.now();
        self.store.read(|state| {
            let Some(framework) = state.framework(id) else { return };
            let all = framework.tasks.keys().filter(|_| tasks.is_empty());
            all.chain(tasks)
                .for_each(|task_id| outbox.send(&reconciliation(framework, task_id, now)));
        });
    }

    async fn accept(
        &self,
        id: &FrameworkId,
        outbox: &Arc<Outbox>,
        (offers, tasks): (&[String], &[(String, Field<'_>)]),
        refuse_ms: u64,
    ) -> Result<(), CallError> {
        let now = self.store.now();
        let pool = match self.sessions(|sessions| sessions.allocator.take(id, offers))? {
            Ok(pool) => pool,
            Err(error) => {
                let message = format!("Task launched with invalid offers: {error}");
                self.drop_tasks(id, outbox, tasks.iter().map(|task| &task.0), &message);
                return Ok(());
            }
        };
        // The tasks cannot be checked, but they are not invalid: the scheduler should try another offer.
        let Some(agent) = (self.leader_state)().offers.of(&pool.offer.agent_id) else {
            let message = format!("Agent {} is disconnected", pool.offer.agent_id);
            self.frameworks.update(|sessions| sessions.allocator.settle(pool, &[], 0, now));
            self.drop_tasks(id, outbox, tasks.iter().map(|task| &task.0), &message);
            return Ok(());
        };
        let reserve = |task_id: &str| {
            let mut guard = self.frameworks.lock();
            let scheduler = guard.as_mut().and_then(|sessions| sessions.schedulers.get_mut(id));
            scheduler.is_some_and(|scheduler| scheduler.launching.insert(task_id.into()))
        };
        let (mut launches, mut reserved) = (Vec::new(), BTreeSet::new());
        let mut launcher = Launcher::new(&pool.offer, agent);
        for (task_id, task) in tasks {
            let is_new = reserve(task_id);
            reserved.extend(is_new.then(|| task_id.clone()));
            match self.store.read(|state| launcher.add(state, (task_id, task), is_new)) {
                Ok(launch) => launches.push(launch),
                Err(error) => {
                    let reason = Some(StatusReason::TaskInvalid);
                    let status =
                        MesosStatus::new(MesosState::Error, reason, &error.to_string(), now);
                    let mut update = event::update(task_id, &status, None);
                    update["update"]["status"]["agent_id"] = event::id(&pool.offer.agent_id);
                    self.frameworks.count_refused(status.state);
                    outbox.send(&update);
                }
            }
        }
        let (calls, id, outbox, used) = (self.clone(), id.clone(), outbox.clone(), launcher.used);
        // The offers must be settled even if the scheduler does not wait for the response.
        let commit = tokio::spawn(async move {
            let result = calls.launch(&id, &outbox, &pool.offer.agent_id, launches).await;
            calls.frameworks.update(|sessions| {
                sessions.allocator.settle(pool, &used, refuse_ms, calls.store.now());
                if let Some(scheduler) = sessions.schedulers.get_mut(&id) {
                    scheduler.launching.retain(|task_id| !reserved.contains(task_id));
                }
            });
            result
        });
        commit.await.unwrap_or(Err(ProposeError::NotLeader.into()))
    }

    /// Commits tasks in commands of bounded size.
    async fn launch(
        &self,
        id: &FrameworkId,
        outbox: &Outbox,
        agent_id: &AgentId,
        mut tasks: Vec<TaskLaunch>,
    ) -> Result<(), CallError> {
        while !tasks.is_empty() {
            let mut bytes = 0;
            let fitting = tasks.iter().take(LAUNCH_TASKS_MAX).take_while(|task| {
                bytes += serde_json::to_vec(task).map_or(0, |encoded| encoded.len());
                bytes <= LAUNCH_BYTES_MAX
            });
            let rest = tasks.split_off(fitting.count().max(1));
            let mut ids: Vec<String> = tasks.iter().map(|task| task.id.clone()).collect();
            if let Err(error) =
                self.commit(id, FrameworkChange::Launch { agent_id: agent_id.clone(), tasks }).await
            {
                // These tasks may yet be committed, so only a reconciliation can tell.
                if matches!(
                    error,
                    CallError::Propose(ProposeError::Unavailable(_) | ProposeError::NotLeader)
                ) {
                    ids.clear();
                }
                self.drop_tasks(
                    id,
                    outbox,
                    ids.iter().chain(rest.iter().map(|task| &task.id)),
                    &error.to_string(),
                );
                return Err(error);
            }
            tasks = rest;
        }
        Ok(())
    }

    /// Tells a scheduler that tasks were not launched.
    fn drop_tasks<'a>(
        &self,
        id: &FrameworkId,
        outbox: &Outbox,
        tasks: impl Iterator<Item = &'a String>,
        message: &str,
    ) {
        let state =
            self.store.read(|state| Some(state.framework(id)?.info.or_lost(MesosState::Dropped)));
        let reason = Some(StatusReason::InvalidOffers);
        let status =
            MesosStatus::new(state.unwrap_or(MesosState::Lost), reason, message, self.store.now());
        for task_id in tasks {
            self.frameworks.count_refused(status.state);
            outbox.send(&event::update(task_id, &status, None));
        }
    }
}

fn reconciliation(framework: &Framework, task_id: &str, now: Time) -> Value {
    let reason = Some(StatusReason::Reconciliation);
    let Some(task) = framework.any_task(task_id) else {
        // The terminal update of a task that is no longer remembered may still be on its way.
        let last = framework.unacknowledged.get(task_id).and_then(|updates| updates.back());
        let state =
            last.map_or(framework.info.or_lost(MesosState::Unknown), |task| task.status.state);
        return event::update(
            task_id,
            &MesosStatus::new(state, reason, "Reconciliation: Task is unknown", now),
            None,
        );
    };
    let message = "Reconciliation: Latest task state".into();
    let status = MesosStatus { reason, message, at: now, ..task.status.clone() };
    event::update(
        task_id,
        &status,
        Some((&task.agent_id, &task.instance_id, task.executor_id.as_deref())),
    )
}
