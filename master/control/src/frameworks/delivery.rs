//! Sends schedulers and executors what the replicated state holds for them, and finds what has
//! to be stopped.

use super::launch::UNREACHABLE_MS;
use super::{ExecutorSession, Frameworks, Scheduler, SentUpdate, Sessions};
use bramble_core::command::{Command, FrameworkChange};
use bramble_core::model::{Framework, FrameworkTask, Goal, InstanceId, State, TaskState, Time};
use bramble_protocol::mesos::event::{self, event, id};
use serde_json::{Value, json};
use tokio::time::Instant;

/// The time after which an unacknowledged update is first sent again. It doubles, as in Mesos.
const RESEND_MS: u64 = 10_000;
const RESEND_MAX_MS: u64 = 600_000;
/// The time between attempts while a scheduler reads slowly.
const BUSY_RETRY_MS: u64 = 100;
/// How long a new leader waits for a scheduler at least.
pub(super) const LEADER_CHANGE_GRACE_MS: u64 = 120_000;
/// How long a running executor may leave its tasks unclaimed.
const REGISTRATION_MS: u64 = 60_000;

/// A timeout on the monotonic clock. Cluster time jumps when a node's clock is set, which must not
/// end any tasks.
#[derive(Clone, Copy)]
pub(super) struct Countdown {
    started: Instant,
    timeout_ms: u64,
}

impl Countdown {
    pub fn start(timeout_ms: u64) -> Self {
        Self { started: Instant::now(), timeout_ms }
    }

    fn remaining_ms(&self, now: Instant) -> u64 {
        let elapsed_ms = u64::try_from((now - self.started).as_millis()).unwrap_or(u64::MAX);
        self.timeout_ms.saturating_sub(elapsed_ms)
    }
}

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
        let instant = Instant::now();
        wakes.extend(sessions.report_lost_agents(state, now));
        let mut commands = sessions.expire(state, instant);
        for (id, framework) in state.active_frameworks() {
            let changes = idle_executors(state, framework).into_iter();
            commands
                .extend(changes.map(|change| Command::ChangeFramework { id: id.clone(), change }));
        }
        commands.extend(sessions.stop_overdue_tasks(state, now, instant));
        let deadlines =
            sessions.failover_deadlines.values().chain(sessions.registration_deadlines.values());
        let deadlines = deadlines.chain(sessions.completion_deadlines.values());
        wakes.extend(deadlines.map(|deadline| now.plus_ms(deadline.remaining_ms(instant))));
        (commands, wakes.into_iter().filter(|at| *at > now).min())
    }
}

impl Sessions {
    /// Sends FAILURE for each agent that was removed or is given up. Returns when the next one may be.
    fn report_lost_agents(&mut self, state: &State, now: Time) -> Option<Time> {
        if self.schedulers.is_empty() {
            self.agents.clear();
            return None;
        }
        let lost_at = |agent| Some(state.unreachable_since.get(agent)?.plus_ms(UNREACHABLE_MS));
        let present = state.agents.keys().filter(|agent| lost_at(*agent).is_none_or(|at| at > now));
        if !present.clone().eq(&self.agents) {
            let before = std::mem::replace(&mut self.agents, present.cloned().collect());
            for agent_id in before.difference(&self.agents) {
                let failure = event("FAILURE", json!({ "agent_id": id(agent_id) }));
                self.schedulers.values().for_each(|scheduler| scheduler.outbox.send(&failure));
            }
        }
        state.unreachable_since.keys().filter_map(lost_at).filter(|at| *at > now).min()
    }

    /// The cluster time matters only when this leader first sees a task run.
    fn stop_overdue_tasks(&mut self, state: &State, now: Time, instant: Instant) -> Vec<Command> {
        let remaining_ms = |task: &FrameworkTask| {
            let limit_ms = task.max_completion_ms.filter(|_| !task.killing)?;
            let started_at = state.instances.get(&task.instance_id)?.task.as_ref()?.started_at?;
            Some(limit_ms.saturating_sub(now.since_ms(started_at)))
        };
        let (known, mut commands) = (std::mem::take(&mut self.completion_deadlines), Vec::new());
        for (id, framework) in state.active_frameworks() {
            for (task_id, task) in &framework.tasks {
                let Some(remaining_ms) = remaining_ms(task) else { continue };
                let first = Countdown { started: instant, timeout_ms: remaining_ms };
                let deadline = known.get(&task.instance_id).copied().unwrap_or(first);
                self.completion_deadlines.insert(task.instance_id.clone(), deadline);
                if deadline.remaining_ms(instant) == 0 {
                    let change = FrameworkChange::TimeOut { task_id: task_id.clone() };
                    commands.push(Command::ChangeFramework { id: id.clone(), change });
                }
            }
        }
        commands
    }

    fn expire(&mut self, state: &State, now: Instant) -> Vec<Command> {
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
                let deadline = failovers.get(id).copied().unwrap_or(Countdown::start(timeout_ms));
                self.failover_deadlines.insert(id.clone(), deadline);
                if deadline.remaining_ms(now) == 0 {
                    propose(FrameworkChange::Remove);
                }
            }
            let absent = framework.executors.keys().filter(|id| !self.executors.contains_key(*id));
            for executor in absent.filter(|id| keeps_tasks_waiting(state, framework, id)) {
                let deadline = registrations
                    .get(executor)
                    .copied()
                    .unwrap_or(Countdown::start(REGISTRATION_MS));
                self.registration_deadlines.insert(executor.clone(), deadline);
                if deadline.remaining_ms(now) == 0 {
                    propose(FrameworkChange::Shutdown { executor: executor.clone() });
                }
            }
        }
        commands
    }
}

/// Shuts down the executors that have no task on a draining agent.
fn idle_executors(state: &State, framework: &Framework) -> Vec<FrameworkChange> {
    let is_idle = |id: &InstanceId| {
        state.instances.get(id).is_some_and(|instance| instance.goal == Goal::Running)
            && framework.tasks.values().all(|task| task.instance_id != *id)
    };
    let idle = framework
        .executors
        .iter()
        .filter(|(id, executor)| state.is_draining(&executor.agent_id) && is_idle(id));
    idle.map(|(id, _)| FrameworkChange::Shutdown { executor: id.clone() }).collect()
}

/// Returns whether a running executor has a task to launch or to kill.
fn keeps_tasks_waiting(state: &State, framework: &Framework, executor: &InstanceId) -> bool {
    let container = state.instances.get(executor).filter(|instance| instance.goal == Goal::Running);
    let container = container.and_then(|instance| instance.task.as_ref());
    let mut tasks = framework.tasks.values().filter(|task| task.instance_id == *executor);
    container.is_some_and(|container| {
        container.state == TaskState::Running && !state.is_unreachable(container)
    }) && tasks.any(|task| task.undelivered.is_some() || task.killing)
}

impl Scheduler {
    /// Sends each task's oldest update. Returns when one has to be sent again.
    fn deliver(&mut self, framework: &Framework, now: Time) -> Option<Time> {
        let oldest = |task_id: &String| framework.unacknowledged.get(task_id)?.front();
        self.sent.retain(|task_id, sent| {
            oldest(task_id).is_some_and(|update| update.number == sent.number)
        });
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
            .retain(|id| framework.tasks.get(id).is_some_and(|task| task.undelivered.is_some()));
        self.killed.retain(|id| framework.tasks.get(id).is_some_and(|task| task.killing));
        for (task_id, task) in
            framework.tasks.iter().filter(|entry| entry.1.instance_id == *instance_id)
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::state;
    use bramble_core::model::{FrameworkId, MesosState, MesosStatus, Resources};
    use std::time::Duration;

    #[tokio::test(start_paused = true)]
    async fn a_framework_is_removed_after_its_timeout_but_not_by_a_clock_jump() {
        let (frameworks, mut state) = (Frameworks::default(), State::default());
        state.frameworks.insert(FrameworkId::new("batch"), Framework::default());
        frameworks.open("1".into());
        for now in [Time(0), Time(1_000 * LEADER_CHANGE_GRACE_MS)] {
            let deadline = now.plus_ms(LEADER_CHANGE_GRACE_MS);
            assert_eq!(frameworks.deliver(&state, now), (Vec::new(), Some(deadline)));
        }
        tokio::time::advance(Duration::from_millis(LEADER_CHANGE_GRACE_MS)).await;
        assert_eq!(frameworks.deliver(&state, Time(0)).0.len(), 1);
    }

    #[test]
    fn a_time_limit_is_not_reached_by_a_clock_jump() {
        let mut state = State::default();
        state::add_app(&mut state, "/a", 1);
        let instance_id = state::running(&mut state, "/a", "1").instance().unwrap();
        let started_at = state.instances[&instance_id].task.as_ref().unwrap().started_at.unwrap();
        let task = json!({
            "name": "", "role": "*", "labels": [], "resources": Resources::default(), "ports": [],
            "agent_id": "a", "instance_id": instance_id, "killing": false, "max_completion_ms": 60_000,
            "status": MesosStatus::new(MesosState::Running, None, "", started_at),
        });
        let mut framework = Framework::default();
        framework.tasks.insert("slow".into(), serde_json::from_value(task).unwrap());
        state.frameworks.insert(FrameworkId::new("batch"), framework);
        let (mut sessions, begin) = (Sessions::default(), Instant::now());
        // The task has already run for 20 s when this leader first sees it.
        for (clock_s, elapsed_s, stopped) in [(20, 0, 0), (3600, 39, 0), (0, 40, 1)] {
            let (now, instant) =
                (started_at.plus_ms(clock_s * 1000), begin + Duration::from_secs(elapsed_s));
            assert_eq!(sessions.stop_overdue_tasks(&state, now, instant).len(), stopped);
        }
    }
}
