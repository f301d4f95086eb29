//! In-memory usage history of this node and its apps: the last hour at high resolution and the last
//! day at low resolution.

use bramble_core::model::AppId;
use bramble_protocol::gateway::AppTraffic;
use bramble_protocol::usage::{Span, UsageReport, UsageStep};
use std::collections::{BTreeMap, VecDeque};

/// Maximum number of tracked apps. The history of each app uses 5 kB of memory.
const APPS_MAX: usize = 200;

/// Usage history of the node and of each app.
#[derive(Debug, Default)]
pub struct History {
    host: TimeSeries,
    apps: BTreeMap<AppId, TimeSeries>,
    last: Option<UsageReport>,
}

/// The usage of one app or node, as one sample per time step, newest first.
#[derive(Debug, Default)]
struct TimeSeries {
    hour: VecDeque<UsageStep>,
    day: VecDeque<UsageStep>,
    /// Fine-grained steps recorded since the last step was added to `day`.
    pending: Vec<UsageStep>,
}

impl History {
    /// Records the measurement taken at the end of a step.
    pub fn record(&mut self, now: UsageReport) {
        let Some(last) = self.last.replace(now.clone()) else { return };
        let step_ms = Span::Hour.step_s() * 1000;
        let cpu_milli = |before: u64, now: u64| clamp(now.saturating_sub(before) * 1000 / step_ms);
        let host = &now.host;
        let used = host.memory_bytes.saturating_sub(host.memory_available_bytes);
        let mut total = UsageStep {
            cpu_milli: cpu_milli(last.host.busy_ms, host.busy_ms),
            memory_kib: clamp(used >> 10),
            ..UsageStep::default()
        };
        let mut apps: BTreeMap<AppId, UsageStep> = BTreeMap::new();
        for task in &now.tasks {
            let before = last.tasks.iter().find(|before| before.id == task.id);
            let step = apps.entry(task.app.clone()).or_default();
            step.cpu_milli += cpu_milli(before.map_or(0, |before| before.busy_ms), task.busy_ms);
            step.memory_kib += clamp(task.memory_bytes >> 10);
        }
        for (app, traffic) in &now.traffic {
            let requests = traffic_since(last.traffic.get(app), traffic);
            total.add(&UsageStep { latency_ms: 0, ..requests });
            if requests.requests > 0 || apps.contains_key(app) {
                apps.entry(app.clone()).or_default().add(&requests);
            }
        }
        self.host.push(total);
        for app in apps.keys() {
            if self.apps.len() < APPS_MAX && !self.apps.contains_key(app) {
                self.apps.insert(app.clone(), TimeSeries::default());
            }
        }
        self.apps.iter_mut().for_each(|(app, series)| {
            series.push(apps.get(app).copied().unwrap_or_default());
        });
        self.apps.retain(|_, series| !series.is_idle());
    }

    /// Returns the steps of an app, or of the host if `app` is `None`, newest first.
    pub fn steps(&self, app: Option<&AppId>, span: Span) -> Vec<UsageStep> {
        let series = match app {
            Some(app) => self.apps.get(app),
            None => Some(&self.host),
        };
        let steps =
            series.map(|series| if span == Span::Hour { &series.hour } else { &series.day });
        steps.into_iter().flatten().copied().collect()
    }
}

impl TimeSeries {
    fn push(&mut self, step: UsageStep) {
        self.hour.push_front(step);
        self.hour.truncate(Span::Hour.steps());
        self.pending.push(step);
        let steps_per_window = (Span::Day.step_s() / Span::Hour.step_s()) as usize;
        if self.pending.len() >= steps_per_window {
            self.day.push_front(mean(&self.pending));
            self.day.truncate(Span::Day.steps());
            self.pending.clear();
        }
    }

    /// Returns whether every recorded step is zero.
    fn is_idle(&self) -> bool {
        let idle = |step: &UsageStep| *step == UsageStep::default();
        self.hour.iter().all(idle) && self.day.iter().all(idle)
    }
}

/// Averages CPU and memory, and sums the requests.
fn mean(steps: &[UsageStep]) -> UsageStep {
    let mut sum = UsageStep::default();
    steps.iter().for_each(|step| sum.add(step));
    let count = steps.len().max(1) as u64;
    let mean = |field: fn(&UsageStep) -> u32| {
        clamp(steps.iter().map(|step| u64::from(field(step))).sum::<u64>() / count)
    };
    UsageStep { cpu_milli: mean(|s| s.cpu_milli), memory_kib: mean(|s| s.memory_kib), ..sum }
}

/// Returns the request statistics since the previous step.
fn traffic_since(before: Option<&AppTraffic>, now: &AppTraffic) -> UsageStep {
    // A counter that went down means that the gateway was restarted.
    let zero = AppTraffic::default();
    let before = before.filter(|before| before.requests <= now.requests).unwrap_or(&zero);
    let latency = now.latency.iter().enumerate().map(|(bucket, count)| {
        count.saturating_sub(before.latency.get(bucket).copied().unwrap_or_default())
    });
    let delta = AppTraffic {
        requests: now.requests - before.requests,
        errors: now.errors.saturating_sub(before.errors),
        latency: latency.collect(),
        ..AppTraffic::default()
    };
    let latency = if delta.requests == 0 { Some(0) } else { delta.percentile_ms(99) };
    UsageStep {
        requests: clamp(delta.requests),
        errors: clamp(delta.errors),
        latency_ms: clamp(latency.unwrap_or(1 << delta.latency.len().min(31))),
        ..UsageStep::default()
    }
}

fn clamp(value: u64) -> u32 {
    u32::try_from(value).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_core::model::TaskId;
    use bramble_protocol::usage::{HostUsage, TaskUsage};

    fn usage_report(busy_ms: u64, requests: u64) -> UsageReport {
        let task = |id: &str, divisor| TaskUsage {
            pids: None,
            network: None,
            id: TaskId::new(id),
            app: AppId::new("/web"),
            busy_ms: busy_ms / divisor,
            memory_bytes: 1 << 20,
        };
        let traffic = AppTraffic {
            requests,
            errors: requests / 10,
            latency: vec![0, requests, 0],
            ..AppTraffic::default()
        };
        UsageReport {
            host: HostUsage { busy_ms, memory_bytes: 3 << 10, ..HostUsage::default() },
            tasks: vec![task("a", 2), task("b", 2)],
            traffic: [(AppId::new("/web"), traffic)].into(),
            ..UsageReport::default()
        }
    }

    #[test]
    fn steps_become_coarser_with_age_and_idle_apps_are_forgotten() {
        let (mut history, web) = (History::default(), AppId::new("/web"));
        for step in 0..=200 {
            history.record(usage_report(step * 15_000, step * 100));
        }
        let hour = history.steps(Some(&web), Span::Hour);
        let expected = UsageStep {
            cpu_milli: 500,
            memory_kib: 2048,
            requests: 100,
            errors: 10,
            latency_ms: 2,
        };
        assert_eq!((hour.len(), hour[0]), (Span::Hour.steps(), expected));
        let day = history.steps(Some(&web), Span::Day);
        let expected = UsageStep { requests: 2000, errors: 200, ..expected };
        assert_eq!((day.len(), day[0]), (10, expected));
        let host = history.steps(None, Span::Hour)[0];
        assert_eq!((host.cpu_milli, host.memory_kib, host.requests), (500, 3, 100));
        // The gateway restarts and its counters reset. Then all activity stops.
        history.record(usage_report(201 * 15_000, 7));
        assert_eq!(history.steps(Some(&web), Span::Hour)[0].requests, 7);
        let steps = Span::Day.steps() * 20 + 20;
        (0..steps).for_each(|_| history.record(UsageReport::default()));
        assert!(history.steps(Some(&web), Span::Day).is_empty() && history.apps.is_empty());
    }
}
