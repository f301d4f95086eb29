//! Usage history of this node and its apps: the last hour at high resolution and the last
//! day at low resolution.

use bramble_core::model::AppId;
use bramble_protocol::codec;
use bramble_protocol::gateway::AppTraffic;
use bramble_protocol::usage::{Span, UsageReport, UsageStep};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::time::SystemTime;

/// Maximum number of tracked apps. The history of each app uses 5 kB of memory.
const APPS_MAX: usize = 200;
/// The saved history, relative to the data directory.
pub(super) const FILE: &str = "agent/usage.cbor";

/// Usage history of the node and of each app.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct History {
    host: TimeSeries,
    apps: BTreeMap<AppId, TimeSeries>,
    #[serde(skip)]
    last: Option<UsageReport>,
    /// The end of the newest step.
    recorded_at: Option<SystemTime>,
}

/// The usage of one app or node, as one sample per time step, newest first.
#[derive(Debug, Default, Serialize, Deserialize)]
struct TimeSeries {
    #[serde(with = "rows")]
    hour: VecDeque<UsageStep>,
    #[serde(with = "rows")]
    day: VecDeque<UsageStep>,
    /// Fine-grained steps recorded since the last step was added to `day`.
    pending: Vec<UsageStep>,
}

/// Encodes steps without their field names, which would be most of the hourly write.
mod rows {
    use super::{UsageStep, VecDeque};
    use serde::{Deserialize, Deserializer, Serializer};

    pub fn serialize<S: Serializer>(
        steps: &VecDeque<UsageStep>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        let row = |step: &UsageStep| {
            [step.cpu_milli, step.memory_kib, step.requests, step.errors, step.latency_ms]
        };
        serializer.collect_seq(steps.iter().map(row))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<VecDeque<UsageStep>, D::Error> {
        let step = |[cpu_milli, memory_kib, requests, errors, latency_ms]: [u32; 5]| UsageStep {
            cpu_milli,
            memory_kib,
            requests,
            errors,
            latency_ms,
        };
        Ok(Vec::deserialize(deserializer)?.into_iter().map(step).collect())
    }
}

impl History {
    /// A missing or damaged file gives an empty history.
    pub fn load(data_dir: &Path) -> Self {
        codec::from_bytes(&std::fs::read(data_dir.join(FILE)).unwrap_or_default())
            .unwrap_or_default()
    }

    /// Adds empty steps for the time in which the node was off. Without a hardware clock, that time shows only
    /// when NTP has corrected the clock, so every measurement checks for it.
    fn fill_gap(&mut self, at: SystemTime) {
        let elapsed =
            self.recorded_at.replace(at).and_then(|before| at.duration_since(before).ok());
        let day_s = Span::Day.step_s() * (Span::Day.steps() as u64 + 1);
        let steps = elapsed.unwrap_or_default().as_secs().min(day_s) / Span::Hour.step_s();
        let measured = u64::from(self.last.is_some());
        for series in self.apps.values_mut().chain([&mut self.host]) {
            (measured..steps).for_each(|_| series.push(UsageStep::default()));
        }
    }

    /// Records the measurement taken at the end of a step.
    pub fn record(&mut self, now: UsageReport, at: SystemTime) {
        self.fill_gap(at);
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
    use std::time::{Duration, UNIX_EPOCH};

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
    fn a_saved_history_continues_after_a_gap() {
        let (mut history, web) = (History::default(), AppId::new("/web"));
        let at = |step: u64| UNIX_EPOCH + Duration::from_secs(step * 30);
        (0..=3000).for_each(|step| history.record(usage_report(step * 15_000, 0), at(step)));
        let (data, bytes) = (tempfile::tempdir().unwrap(), codec::to_bytes(&history).unwrap());
        assert!(bytes.len() < 6000, "{}", bytes.len());
        std::fs::create_dir(data.path().join("agent")).unwrap();
        std::fs::write(data.path().join(FILE), bytes).unwrap();
        let mut loaded = History::load(data.path());
        loaded.record(usage_report(0, 0), at(3040));
        let day = loaded.steps(Some(&web), Span::Day);
        assert_eq!(day[..2], [UsageStep::default(); 2]);
        assert_eq!(day[2..], history.steps(Some(&web), Span::Day)[..142]);
    }

    #[test]
    fn steps_become_coarser_with_age_and_idle_apps_are_forgotten() {
        let (mut history, web) = (History::default(), AppId::new("/web"));
        for step in 0..=200 {
            history.record(usage_report(step * 15_000, step * 100), UNIX_EPOCH);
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
        history.record(usage_report(201 * 15_000, 7), UNIX_EPOCH);
        assert_eq!(history.steps(Some(&web), Span::Hour)[0].requests, 7);
        let steps = Span::Day.steps() * 20 + 20;
        (0..steps).for_each(|_| history.record(UsageReport::default(), UNIX_EPOCH));
        assert!(history.steps(Some(&web), Span::Day).is_empty() && history.apps.is_empty());
    }
}
