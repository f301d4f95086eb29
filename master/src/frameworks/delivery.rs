//! Sends schedulers and executors what the replicated state holds for them, and finds those that
//! have stayed away too long.

use super::{ExecutorSession, Frameworks, Scheduler, SentUpdate, Sessions};
use bramble_core::command::{Command, FrameworkChange};
use bramble_core::model::{Framework, Goal, InstanceId, State, TaskState, Time};
use bramble_protocol::mesos::event::{self, event, id};
use serde_json::{Value, json};

/// The time after which an unacknowledged update is first sent again. It doubles, as in Mesos.
const RESEND_MS: u64 = 10_000;
const RESEND_MAX_MS: u64 = 600_000;
/// The time between attempts while a scheduler reads slowly.
const BUSY_RETRY_MS: u64 = 100;
/// How long a new leader waits for a scheduler at least.
pub(super) const LEADER_CHANGE_GRACE_MS: u64 = 120_000;
/// How long a running executor may leave its tasks unclaimed.
const REGISTRATION_MS: u64 = 60_000;

impl Frameworks {
    /// Returns the commands that are due, and when to call this again.
    pub fn deliver(&self, state: &State, now: Time) -> (Vec<Command>, Option<Time>) {
        let mut guard = self.lock();
        let Some(sessions) = guard.as_mut() else { return (Vec::new(), None) };
        let Sessions { allocator, schedulers, executors, .. } = sessions;
        let mut wakes = Vec::new();
        schedulers.retain(|id, scheduler| {
            let Some(framework) = state.framework(id) else {
                scheduler.outbox.send(&event::error("Framework has been removed"));
                scheduler.outbox.finish();
                allocator.disconnect(id);
                return false;
            };
            wakes.extend(scheduler.deliver(framework, now));
            true
        });
        executors.retain(|id, executor| executor.deliver(state, id));
        let commands = sessions.expire(state, now);
        let deadlines =
            sessions.failover_deadlines.values().chain(sessions.registration_deadlines.values());
        (commands, wakes.iter().chain(deadlines).filter(|at| **at > now).min().copied())
    }
}

impl Sessions {
    fn expire(&mut self, state: &State, now: Time) -> Vec<Command> {
        let (failovers, registrations) = (
            std::mem::take(&mut self.failover_deadlines),
            std::mem::take(&mut self.registration_deadlines),
        );
        let mut commands = Vec::new();
        for (id, framework) in state.active_frameworks() {
            let mut propose =
                |change| commands.push(Command::ChangeFramework { id: id.clone(), change });
            if !self.schedulers.contains_key(id) {
                let timeout_ms = framework.info.failover_timeout_ms.max(LEADER_CHANGE_GRACE_MS);
                let deadline = failovers.get(id).copied().unwrap_or(now.plus_ms(timeout_ms));
                self.failover_deadlines.insert(id.clone(), deadline);
                if deadline <= now {
                    propose(FrameworkChange::Remove);
                }
            }
            let absent = framework.executors.keys().filter(|id| !self.executors.contains_key(*id));
            for executor in absent.filter(|id| keeps_tasks_waiting(state, framework, id)) {
                let deadline =
                    registrations.get(executor).copied().unwrap_or(now.plus_ms(REGISTRATION_MS));
                self.registration_deadlines.insert(executor.clone(), deadline);
                if deadline <= now {
                    propose(FrameworkChange::Shutdown { executor: executor.clone() });
                }
            }
        }
        commands
    }
}

/// Returns whether a running executor has a task to launch or to kill.
fn keeps_tasks_waiting(state: &State, framework: &Framework, executor: &InstanceId) -> bool {
    let container = state.instances.get(executor).filter(|it| it.goal == Goal::Running);
    let container = container.and_then(|instance| instance.task.as_ref());
    let mut tasks = framework.tasks.values().filter(|task| task.instance_id == *executor);
    container.is_some_and(|it| it.state == TaskState::Running && !state.is_unreachable(it))
        && tasks.any(|task| task.undelivered.is_some() || task.killing)
}

impl Scheduler {
    /// Sends each task's oldest update. Returns when one has to be sent again.
    fn deliver(&mut self, framework: &Framework, now: Time) -> Option<Time> {
        let oldest = |task_id: &String| framework.unacknowledged.get(task_id)?.front();
        self.sent
            .retain(|task_id, sent| oldest(task_id).is_some_and(|it| it.number == sent.number));
        for (task_id, update) in
            framework.unacknowledged.iter().filter_map(|(id, all)| Some((id, all.front()?)))
        {
            let first = || SentUpdate { number: update.number, resend_at: Some(now), attempts: 0 };
            let sent = self.sent.entry(task_id.clone()).or_insert_with(first);
            if sent.resend_at.is_none_or(|at| at > now) {
                continue;
            }
            if self.outbox.is_busy(now) {
                return Some(now.plus_ms(BUSY_RETRY_MS));
            }
            self.outbox.send(&event::reliable_update(task_id, update));
            sent.resend_at =
                Some(now.plus_ms((RESEND_MS << sent.attempts.min(8)).min(RESEND_MAX_MS)));
            sent.attempts += 1;
        }
        self.executors.retain(|instance_id, (agent_id, executor_id)| {
            let has_exited = !framework.executors.contains_key(instance_id);
            if has_exited {
                // The exit status is not recorded, which Mesos reports as -1.
                let body = json!({ "agent_id": id(agent_id), "executor_id": id(executor_id), "status": -1 });
                self.outbox.send(&event("FAILURE", body));
            }
            !has_exited
        });
        for (instance_id, executor) in &framework.executors {
            if !self.executors.contains_key(instance_id) {
                self.executors
                    .insert(instance_id.clone(), (executor.agent_id.clone(), executor.id.clone()));
            }
        }
        self.sent.values().filter_map(|sent| sent.resend_at).min()
    }
}

impl ExecutorSession {
    /// Returns whether the executor still exists.
    fn deliver(&mut self, state: &State, instance_id: &InstanceId) -> bool {
        let goal = state.instances.get(instance_id).map(|instance| instance.goal);
        if goal != Some(Goal::Running) && !std::mem::replace(&mut self.is_shut_down, true) {
            self.outbox.send(&json!({ "type": "SHUTDOWN" }));
        }
        let (Some(framework), Some(_)) = (state.frameworks.get(&self.framework), goal) else {
            self.outbox.finish();
            return false;
        };
        self.launched
            .retain(|id| framework.tasks.get(id).is_some_and(|it| it.undelivered.is_some()));
        self.killed.retain(|id| framework.tasks.get(id).is_some_and(|it| it.killing));
        for (task_id, task) in framework.tasks.iter().filter(|it| it.1.instance_id == *instance_id)
        {
            if let Some(info) =
                task.undelivered.as_ref().filter(|_| self.launched.insert(task_id.clone()))
            {
                let info: Value = serde_json::from_str(info).unwrap_or_default();
                self.outbox.send(&event("LAUNCH", json!({ "task": info })));
            }
            if task.killing && self.killed.insert(task_id.clone()) {
                self.outbox.send(&event("KILL", json!({ "task_id": id(task_id) })));
            }
        }
        true
    }
}
