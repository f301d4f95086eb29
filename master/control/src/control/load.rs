//! Computes the load of apps from gateway and cgroup counters.

use super::Control;
use bramble_core::model::{AgentId, AppId, Goal, State, TaskId, Time};
use bramble_core::scaling::Load;
use bramble_protocol::message::StreamRequest;
use bramble_protocol::usage::{AppTraffic, UsageReport};
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// An agent that takes longer to respond is skipped in this round.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(800);
/// Milliseconds during which a new task's CPU usage is attributed to startup rather than load.
const WARMUP_MS: u64 = 30_000;

/// An agent's counters and when they were read. `None` if the agent did not respond.
pub(super) type AgentSample = (AgentId, Instant, Option<UsageReport>);

/// Collects the counters of all connected agents.
pub(super) async fn measure(control: &Control) -> Vec<AgentSample> {
    let agents = control.streams.connected();
    let query = async |agent: AgentId| {
        let response = async {
            let opened = control.streams.open(&agent, StreamRequest::Measure).await;
            opened.ok()?.read_response::<UsageReport>().await.ok()
        };
        let mut response = tokio::time::timeout(RESPONSE_TIMEOUT, response).await.ok().flatten();
        if let Some(report) = &mut response {
            control.store.read(|state| {
                report.traffic.retain(|app, _| state.is_concerned(&agent, app));
                report.exited_busy_ms.retain(|app, _| state.is_concerned(&agent, app));
                if state.is_restricted(&agent) {
                    report.tasks.retain(|usage| {
                        state.tasks_on(&agent).any(|(instance, task)| {
                            instance.app_id == usage.app
                                && usage.id.as_str().starts_with(task.id.as_str())
                        })
                    });
                }
            });
        }
        (agent, Instant::now(), response)
    };
    join_all(agents.into_iter().map(query)).await
}

/// Computes an app's load between two measurements.
pub(super) fn load(
    state: &State,
    now: Time,
    app: &AppId,
    previous_samples: &[AgentSample],
    current_samples: &[AgentSample],
) -> Load {
    let tasks: BTreeMap<&TaskId, bool> = state
        .instances_of(app)
        .filter_map(|instance| instance.task.as_ref())
        .filter_map(|task| Some((&task.id, now.since_ms(task.started_at?) >= WARMUP_MS)))
        .collect();
    let running = u32::try_from(tasks.len()).unwrap_or(u32::MAX);
    let was_queried = |agent: &AgentId| current_samples.iter().any(|(id, ..)| id == agent);
    let desired = || state.instances_of(app).filter(|candidate| candidate.goal == Goal::Running);
    let complete = desired()
        .filter_map(|candidate| candidate.task.as_ref())
        .all(|task| was_queried(&task.agent_id));
    let mut started =
        desired().filter_map(|candidate| state.app_of(candidate).zip(candidate.task.as_ref()));
    let busy = !started.any(|(app, task)| app.is_ready(task));
    let mut load = Load { running, complete, busy, ..Load::default() };
    let (mut requests, mut total_latency_ms) = (0.0, 0.0);
    let (mut stable_samples, mut startup_samples) = (Vec::new(), Vec::new());
    let mut memory = 0;
    for (agent, at, report) in current_samples {
        let previous = previous_samples.iter().find(|(id, ..)| id == agent);
        let (Some(now), Some((_, since, Some(previous_report)))) = (report, previous) else {
            load.complete = false;
            continue;
        };
        let seconds = (*at - *since).as_secs_f64().max(0.001);
        let no_traffic = AppTraffic::default();
        let traffic = |usage: &UsageReport| usage.traffic.get(app).cloned();
        let (new, old) =
            (traffic(now).unwrap_or_default(), traffic(previous_report).unwrap_or(no_traffic));
        load.busy |= new.open > 0 || new.begun != old.begun;
        let (responses, ms) =
            (new.requests.checked_sub(old.requests), new.total_ms.checked_sub(old.total_ms));
        let (Some(responses), Some(ms)) = (responses, ms) else {
            // The agent's gateway restarted, which reset its counters.
            load.complete = false;
            continue;
        };
        load.rate += responses as f64 / seconds;
        let in_flight_delta = |total: u64| total.saturating_sub(old.in_flight_ms.unwrap_or(0));
        load.concurrency += new.in_flight_ms.map_or(ms, in_flight_delta) as f64 / 1000.0 / seconds;
        requests += responses as f64;
        total_latency_ms += ms as f64;
        for task in now.tasks.iter().filter(|task| task.app == *app) {
            memory += task.memory_bytes;
            let old = previous_report.tasks.iter().find(|old| old.id == task.id);
            let busy = old.and_then(|old| task.busy_ms.checked_sub(old.busy_ms));
            let cores_milli = busy.unwrap_or(0) as f64 / seconds;
            match tasks.get(&task.id) {
                Some(true) => stable_samples.push(cores_milli),
                _ => startup_samples.push(cores_milli),
            }
        }
    }
    // Cap the CPU usage of new tasks at the average of the others.
    let mean = stable_samples.iter().sum::<f64>() / stable_samples.len().max(1) as f64;
    let used = stable_samples
        .iter()
        .chain(startup_samples.iter().map(|sample| if *sample > mean { &mean } else { sample }));
    if let Some(record) = state.apps.get(app) {
        let allocated = record.app.resources;
        load.cpu_percent = percent(used.sum(), allocated.cpus_milli);
        load.memory_percent = percent(memory as f64, allocated.mem_bytes);
    }
    if requests > 0.0 {
        load.latency_ms = total_latency_ms / requests;
    }
    load
}

fn percent(used: f64, allocated: u64) -> f64 {
    if allocated == 0 { 0.0 } else { used * 100.0 / allocated as f64 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_core::model::{App, AppRecord, Instance, InstanceId, Task, TaskState};
    use bramble_protocol::usage::TaskUsage;

    /// Returns the load, as reported by `agent`, of an app whose CPU-bound task started at time 0
    /// on `pi`.
    fn reported_by(agent: &str, task_state: TaskState, now: Time) -> Load {
        let (app, task_id) = (AppId::new("/a"), TaskId::new("a"));
        let mut state = State::default();
        let record = AppRecord::new(App::with_defaults(app.clone()));
        let id = InstanceId::compose(&app, "1");
        let mut instance = Instance::waiting(id.clone(), app.clone(), record.app.version, Time(0));
        let task = Task::staging(task_id.clone(), AgentId::new("pi"), "pi", Time(0));
        instance.task = Some(Task { state: task_state, started_at: Some(Time(0)), ..task });
        state.apps.insert(app.clone(), record);
        state.instances.insert(id, instance);
        let started_at = Instant::now();
        let after = |ms: u64| {
            let used = TaskUsage {
                id: task_id.clone(),
                app: app.clone(),
                busy_ms: ms,
                memory_bytes: 0,
                pids: None,
                network: None,
            };
            let waiting = AppTraffic { in_flight_ms: Some(8 * ms), ..AppTraffic::default() };
            let (tasks, traffic) = (vec![used], [(app.clone(), waiting)].into());
            let report = UsageReport { tasks, traffic, ..UsageReport::default() };
            [(AgentId::new(agent), started_at + Duration::from_millis(ms), Some(report))]
        };
        load(&state, now, &app, &after(1000), &after(2000))
    }

    #[test]
    fn warmup_ends_without_a_state_change() {
        assert_eq!(reported_by("pi", TaskState::Running, Time(1)).cpu_percent, 0.0);
        assert_eq!(reported_by("pi", TaskState::Running, Time(WARMUP_MS)).cpu_percent, 100.0);
    }

    #[test]
    fn pending_requests_and_unreachable_nodes_count() {
        let load = reported_by("pi", TaskState::Running, Time(1));
        assert_eq!((load.concurrency, load.complete, load.busy), (8.0, true, false));
        assert!(!reported_by("other", TaskState::Running, Time(1)).complete);
        assert!(reported_by("pi", TaskState::Starting, Time(1)).busy);
    }
}
