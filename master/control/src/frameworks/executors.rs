//! Carries out the calls of custom executors, which their endpoints on the agents pass on. An executor that an
//! earlier version has started calls the API itself.

use super::{CallError, Calls, ExecutorSession, Outbox};
use bramble_core::command::FrameworkChange;
use bramble_core::model::{ExecutorUpdate, FrameworkId, InstanceId, TaskId};
use bramble_protocol::mesos::call::ExecutorCall;
use bramble_protocol::mesos::event;
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;

impl Calls {
    /// Serves a call from the container `caller`. A subscription makes `outbox` its stream.
    ///
    /// # Errors
    /// The caller is not this executor, or a change was not committed.
    pub async fn executor(
        &self,
        caller: &TaskId,
        (framework_id, executor_id, call): (FrameworkId, String, ExecutorCall<'_>),
        outbox: &Arc<Outbox>,
    ) -> Result<(), CallError> {
        let found = self.store.read(|state| {
            let ((instance, _), framework) = (state.task(caller)?, state.framework(&framework_id)?);
            let executor = framework
                .executors
                .get(&instance.id)
                .filter(|executor| executor.id == executor_id)?;
            let (agent, info) =
                (state.agents.get(&executor.agent_id)?, (&framework_id, &framework.info));
            let is_subscription = matches!(call, ExecutorCall::Subscribe { .. });
            let greeting = is_subscription
                .then(|| event::executor_subscribed(state, info, agent, &executor.info));
            Some((instance.id.clone(), agent.id.clone(), greeting))
        });
        let (instance_id, agent_id, greeting) = found.ok_or(CallError::NotExecutor)?;
        match call {
            ExecutorCall::Subscribe { received, updates } => {
                let mut events = Vec::from_iter(greeting);
                for update in updates {
                    events.push(self.record(&framework_id, &instance_id, update).await?);
                }
                events.iter().for_each(|event| outbox.send(event));
                let session = ExecutorSession {
                    framework: framework_id,
                    outbox: outbox.clone(),
                    launched: received,
                    killed: BTreeSet::new(),
                    is_shut_down: false,
                };
                let previous =
                    self.sessions(|sessions| sessions.executors.insert(instance_id, session))?;
                if let Some(previous) = previous {
                    previous.outbox.finish();
                }
                Ok(())
            }
            ExecutorCall::Update(update) => {
                let acknowledgement = self.record(&framework_id, &instance_id, update).await?;
                self.sessions(|sessions| {
                    sessions
                        .executors
                        .get(&instance_id)
                        .inspect(|session| session.outbox.send(&acknowledgement));
                })
            }
            ExecutorCall::Message { data } => self.sessions(|sessions| {
                let message = event::message(&agent_id, &executor_id, data);
                sessions
                    .schedulers
                    .get(&framework_id)
                    .inspect(|scheduler| scheduler.outbox.send(&message));
            }),
            ExecutorCall::Heartbeat => Ok(()),
        }
    }

    /// Commits an update, and returns its acknowledgement.
    async fn record(
        &self,
        framework: &FrameworkId,
        executor: &InstanceId,
        update: ExecutorUpdate,
    ) -> Result<Value, CallError> {
        let (acknowledgement, status) =
            (event::acknowledged(&update), update.status(self.store.now()));
        let ExecutorUpdate { task_id, uuid, .. } = update;
        self.commit(
            framework,
            FrameworkChange::Report { executor: executor.clone(), uuid, task_id, status },
        )
        .await?;
        Ok(acknowledgement)
    }
}
