//! The autoscaler: computes an app's instance count from its load over the last minute.

mod policy;

pub(crate) use policy::conflicts;
pub use policy::policy;

use crate::model::{AppRecord, AuditEntry, CustomMetric, DeploymentId, State, Time};
use crate::replay;
use std::collections::VecDeque;

/// Load up to this multiple of the target is treated as noise.
const TOLERANCE: f64 = 1.1;
/// Load above this multiple of the target scales up without waiting for the average.
const SURGE: f64 = 1.5;
/// Milliseconds over which loads are averaged.
const AVERAGE_WINDOW_MS: u64 = 5_000;
/// How long load must stay low before the app scales down.
const SCALE_DOWN_WINDOW_MS: u64 = 60_000;
/// How long a manually set instance count overrides autoscaling.
const MANUAL_OVERRIDE_MS: u64 = 5 * 60_000;

/// An app's autoscaling bounds and per-instance targets.
#[derive(Clone, Debug, PartialEq)]
pub struct Policy {
    pub min: u32,
    pub max: u32,
    pub targets: Vec<(Measure, f64)>,
    pub metric: Option<CustomMetric>,
    /// Idle time after which the app scales to zero until the next request.
    pub idle_ms: Option<u64>,
}

/// A built-in autoscaling metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Measure {
    /// Requests per second.
    Rate,
    /// Concurrent requests.
    Concurrency,
    /// Mean response time in milliseconds.
    Latency,
    /// CPU utilization, as a percentage of an instance's `cpus`.
    Cpu,
    /// Memory utilization, as a percentage of an instance's `mem`.
    Memory,
}

/// One load sample, aggregated over all instances of an app.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Load {
    pub rate: f64,
    pub concurrency: f64,
    pub latency_ms: f64,
    pub cpu_percent: f64,
    pub memory_percent: f64,
    /// The app's custom metric, aggregated over all instances.
    pub metric: f64,
    /// Whether requests or connections were active, started, or may be waiting for a starting
    /// instance. Tracked for apps that can scale to zero.
    pub busy: bool,
    /// The number of running instances.
    pub running: u32,
    /// Whether every node reported. Otherwise the real load may be higher.
    pub complete: bool,
}

/// A new instance count, with the reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScaleDecision {
    pub instances: u32,
    pub reason: String,
}

/// The load samples of the last minute, each expressed as the number of instances that it needs.
#[derive(Clone, Debug, Default)]
pub struct LoadHistory {
    samples: VecDeque<LoadSample>,
    /// When the app became idle.
    idle_since: Option<Time>,
}

#[derive(Clone, Copy, Debug)]
struct LoadSample {
    at: Time,
    need: f64,
    /// The moving average of `need`.
    average: f64,
    complete: bool,
}

impl LoadHistory {
    /// Records a load sample, and returns a decision if the count should change from `instances`.
    pub fn next(
        &mut self,
        policy: &Policy,
        now: Time,
        instances: u32,
        load: &Load,
    ) -> Option<ScaleDecision> {
        let (need, reason) = need(policy, load);
        self.record(now, need, load.complete);
        // An app that reports pending work, such as a queue, is not idle even without requests.
        let is_idle = load.complete && !load.busy && load.metric == 0.0 && load.running > 0;
        self.idle_since = self.idle_since.filter(|_| is_idle).or(is_idle.then_some(now));
        // An app that a user stopped must not be started automatically.
        if instances == 0 {
            return None;
        }
        let scaling = |count: u32| ScaleDecision { instances: count, reason: reason.clone() };
        let idle_for_ms = self.idle_since.map(|since| now.since_ms(since));
        if let Some(idle_ms) =
            policy.idle_ms.filter(|idle| idle_for_ms.is_some_and(|ms| ms >= *idle))
        {
            self.idle_since = None;
            let reason = format!("no requests for {} s", idle_ms / 1000);
            return Some(ScaleDecision { instances: 0, reason });
        }
        if instances < policy.min {
            let reason = format!("below the minimum of {} instances", policy.min);
            return Some(ScaleDecision { instances: policy.min, reason });
        }
        let desired = self.scale_up_need(instances).map(|need| count(need / TOLERANCE));
        if let Some(desired) =
            desired.map(|desired| desired.min(policy.max)).filter(|desired| *desired > instances)
        {
            return Some(scaling(desired));
        }
        let sufficient = count(self.peak_need(now)?).clamp(policy.min, policy.max);
        (sufficient < instances).then(|| scaling(sufficient))
    }

    fn record(&mut self, at: Time, need: f64, complete: bool) {
        let recent = self
            .samples
            .iter()
            .rev()
            .take_while(|sample| at.since_ms(sample.at) < AVERAGE_WINDOW_MS);
        let (sum, number) =
            recent.fold((need, 1.0), |(sum, n), sample| (sum + sample.need, n + 1.0));
        self.samples.push_back(LoadSample { at, need, average: sum / number, complete });
        // One sample from before the window shows that the whole window is covered.
        while self.samples.get(1).is_some_and(|next| at.since_ms(next.at) >= SCALE_DOWN_WINDOW_MS) {
            self.samples.pop_front();
        }
    }

    /// Returns the needed instance count if the load exceeds what `instances` should handle.
    fn scale_up_need(&self, instances: u32) -> Option<f64> {
        let (last, before) = (self.samples.back()?, self.samples.iter().nth_back(1));
        let limit = f64::from(instances) * SURGE;
        if last.need > limit && before.is_some_and(|before| before.need > limit) {
            return Some(last.need);
        }
        (last.average > f64::from(instances) * TOLERANCE).then_some(last.average)
    }

    /// Returns the peak needed instance count of the last minute, if the samples for that minute
    /// are complete.
    fn peak_need(&self, now: Time) -> Option<f64> {
        let covers_window = now.since_ms(self.samples.front()?.at) >= SCALE_DOWN_WINDOW_MS;
        let complete = covers_window && self.samples.iter().all(|sample| sample.complete);
        // The average does not reflect the most recent samples yet.
        let need = |sample: &LoadSample| {
            if now.since_ms(sample.at) < AVERAGE_WINDOW_MS {
                sample.average.max(sample.need)
            } else {
                sample.average
            }
        };
        complete.then(|| self.samples.iter().map(need).fold(0.0, f64::max))
    }
}

fn count(need: f64) -> u32 {
    // The cast saturates.
    need.ceil() as u32
}

/// Returns how many instances the load needs to meet the targets, and a description of the load.
fn need(policy: &Policy, load: &Load) -> (f64, String) {
    let per_target = policy.targets.iter().map(|(measure, target)| {
        let running = f64::from(load.running.max(1));
        match measure {
            Measure::Rate => (
                load.rate / target,
                format!("{:.0} requests/s (target {target} per instance)", load.rate),
            ),
            Measure::Concurrency => (
                load.concurrency / target,
                format!(
                    "{:.1} concurrent requests (target {target} per instance)",
                    load.concurrency
                ),
            ),
            Measure::Latency => (
                // Latency is not proportional to load, so remove one instance at a time and at most
                // double.
                match load.latency_ms / target {
                    ratio if ratio > TOLERANCE => running * ratio.min(2.0),
                    // Requests that get no response do not count as fast.
                    0.0 if load.concurrency > 0.0 => running,
                    ratio if ratio < 0.5 => running - 1.0,
                    _ => running,
                },
                format!("latency {:.0} ms (target {target} ms)", load.latency_ms),
            ),
            Measure::Cpu => (
                load.cpu_percent / target,
                format!("cpu at {:.0}% (target {target}%)", load.cpu_percent / running),
            ),
            Measure::Memory => (
                load.memory_percent / target,
                format!("memory at {:.0}% (target {target}%)", load.memory_percent / running),
            ),
        }
    });
    let custom_metric = policy.metric.as_ref().map(|CustomMetric { name, target, .. }| {
        let value = load.metric;
        let formatted = if value < 1e12 { format!("{value:.1}") } else { format!("{value:.1e}") };
        (value / target, format!("{name} is {formatted} (target {target} per instance)"))
    });
    per_target.chain(custom_metric).max_by(|(a, _), (b, _)| a.total_cmp(b)).unwrap_or_default()
}

/// Returns whether the autoscaler set the app's current instance count.
pub fn was_autoscaled(record: &AppRecord) -> bool {
    let is_scaled = |entry: &AuditEntry| matches!(entry, AuditEntry::Scaled { .. });
    record.notes.iter().any(|note| note.at == record.app.version && is_scaled(&note.entry))
}

/// Returns whether any change supersedes a deployment without force, which is true of autoscaling
/// deployments, and of those that only wait for the health of services.
pub fn is_preemptible(state: &State, id: &DeploymentId) -> bool {
    let Some(deployment) = state.deployments.get(id) else { return false };
    if state.only_awaits_health(deployment) {
        return true;
    }
    let is_autoscaled =
        |record: &AppRecord| record.app.version == deployment.version && was_autoscaled(record);
    state.follows(replay::JOBS)
        && deployment.affected().iter().all(|app| state.apps.get(app).is_some_and(is_autoscaled))
}

/// Returns whether a user recently set the instance count.
pub fn has_manual_override(record: &AppRecord, now: Time) -> bool {
    let app = &record.app;
    let only_scaled = app.last_scaling == app.version && app.last_config_change < app.version;
    only_scaled && !was_autoscaled(record) && now.since_ms(app.version) < MANUAL_OVERRIDE_MS
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A simulated app that scales without delay and is sampled every second.
    struct Simulation {
        history: LoadHistory,
        policy: Policy,
        now: Time,
        instances: u32,
        changes: Vec<(u64, u32)>,
    }

    impl Simulation {
        fn new(targets: &[(Measure, f64)]) -> Simulation {
            let (targets, metric, idle_ms) = (targets.to_vec(), None, None);
            let policy = Policy { min: 1, max: 10, targets, metric, idle_ms };
            Simulation {
                history: LoadHistory::default(),
                policy,
                now: Time(0),
                instances: 1,
                changes: Vec::new(),
            }
        }

        fn second(&mut self, load: Load) {
            self.now = self.now.plus_ms(1000);
            let load = Load { running: self.instances, ..load };
            if let Some(next) = self.history.next(&self.policy, self.now, self.instances, &load) {
                assert_ne!(next.instances, self.instances, "{}", next.reason);
                self.instances = next.instances;
                self.changes.push((self.now.0 / 1000, next.instances));
            }
        }

        fn rate(&mut self, seconds: u64, rate: impl Fn(f64) -> f64) {
            for second in 0..seconds {
                self.second(Load { rate: rate(second as f64), complete: true, ..Load::default() });
            }
        }
    }

    #[test]
    fn a_step_up_is_followed_at_once_and_a_step_down_after_a_minute() {
        let mut sim = Simulation::new(&[(Measure::Rate, 100.0)]);
        sim.rate(100, |_| 0.0);
        sim.rate(100, |_| 500.0);
        assert_eq!(sim.changes, [(102, 5)]);
        sim.rate(100, |_| 0.0);
        let (at, instances) = *sim.changes.last().expect("a change");
        assert!((260..=270).contains(&at), "{:?}", sim.changes);
        assert_eq!(instances, 1);
    }

    #[test]
    fn slowly_oscillating_load_does_not_cause_flapping() {
        let mut sim = Simulation::new(&[(Measure::Rate, 100.0)]);
        // One hour of load with a ten-minute period.
        sim.rate(3600, |second| 250.0 + 200.0 * (second / 600.0 * std::f64::consts::TAU).sin());
        let reversals = sim
            .changes
            .windows(3)
            .filter(|window| (window[0].1 < window[1].1) != (window[1].1 < window[2].1));
        assert!(reversals.count() <= 12, "{:?}", sim.changes);
        // The load fluctuates around the capacity of two instances.
        let mut sim = Simulation::new(&[(Measure::Rate, 100.0)]);
        sim.rate(3600, |second| if (second as u64).is_multiple_of(3) { 235.0 } else { 185.0 });
        assert!(sim.changes.len() <= 2, "{:?}", sim.changes);
    }

    #[test]
    fn incomplete_samples_never_scale_down() {
        let mut sim = Simulation::new(&[(Measure::Rate, 100.0)]);
        sim.rate(10, |_| 500.0);
        for _ in 0..600 {
            sim.second(Load::default());
        }
        assert_eq!(sim.instances, 5);
        sim.rate(70, |_| 0.0);
        assert_eq!(sim.instances, 1);
    }

    #[test]
    fn the_highest_need_counts_and_limits_hold() {
        let mut sim = Simulation::new(&[(Measure::Rate, 100.0), (Measure::Cpu, 50.0)]);
        for _ in 0..5 {
            let load = Load { rate: 100.0, cpu_percent: 200.0, complete: true, ..Load::default() };
            sim.second(load);
        }
        assert_eq!(sim.instances, 4);
        sim.rate(5, |_| 1e9);
        assert_eq!(sim.instances, 10);
        sim.policy.min = 12;
        sim.policy.max = 12;
        sim.rate(1, |_| 0.0);
        assert_eq!(sim.instances, 12);
        sim.instances = 0;
        sim.rate(100, |_| 1e9);
        assert_eq!(sim.instances, 0, "a user stopped it");
    }

    #[test]
    fn latency_scales_up_and_down_gradually() {
        let mut sim = Simulation::new(&[(Measure::Latency, 100.0)]);
        let load = |latency_ms| Load { latency_ms, complete: true, ..Load::default() };
        (0..3).for_each(|_| sim.second(load(900.0)));
        assert!(sim.instances >= 2);
        (0..30).for_each(|_| sim.second(load(900.0)));
        (0..200).for_each(|_| sim.second(Load { concurrency: 3.0, ..load(0.0) }));
        assert_eq!(sim.instances, 10, "hanging requests do not scale down");
        (0..70).for_each(|_| sim.second(load(5.0)));
        assert_eq!(sim.instances, 9);
        (0..1000).for_each(|_| sim.second(load(5.0)));
        assert_eq!(sim.instances, 1);
    }

    #[test]
    fn scales_to_zero_only_when_certainly_idle() {
        let mut sim = Simulation::new(&[(Measure::Rate, 100.0)]);
        sim.policy.idle_ms = Some(5_000);
        let quiet = Load { complete: true, ..Load::default() };
        // Three cases: overlapping long requests, an unresponsive node, and a non-empty queue.
        let busy = Load { busy: true, ..quiet };
        for load in [busy, Load::default(), Load { metric: 3.0, ..quiet }] {
            (0..60).for_each(|_| sim.second(load));
        }
        assert_eq!(sim.changes, []);
        (0..20).for_each(|_| sim.second(quiet));
        assert_eq!(sim.changes, [(186, 0)]);
        (0..200).for_each(|_| sim.second(busy));
        assert_eq!(sim.instances, 0, "only a request wakes the app, not the autoscaler");
    }

    #[test]
    fn custom_metrics_scale_like_built_in_ones() {
        let mut sim = Simulation::new(&[]);
        let (path, name) = ("/metrics".to_string(), "queue".to_string());
        sim.policy.metric = Some(CustomMetric { path, name, shared: false, target: 10.0 });
        let load = |metric, complete| Load { metric, complete, ..Load::default() };
        (0..3).for_each(|_| sim.second(load(45.0, true)));
        assert_eq!(sim.instances, 5);
        (0..200).for_each(|_| sim.second(load(0.0, false)));
        assert_eq!(sim.instances, 5, "a missing metric does not scale down");
        (0..3).for_each(|_| sim.second(load(f64::MAX, true)));
        assert_eq!(sim.instances, 10, "an absurd value stays within the limits");
        (0..200).for_each(|_| sim.second(load(0.0, true)));
        assert_eq!(sim.instances, 1);
    }
}
