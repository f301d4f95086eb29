//! Alerts: the affected node, app or job, the problem, and the remedy.

use crate::model::{
    AgentId, AppId, AppRecord, Instance, JobName, JobRecord, State, Time, Trigger, Trouble, Vitals,
};
use std::collections::{BTreeMap, BTreeSet};

/// How long an instance may stay unscheduled before it raises an alert.
const WAITS_TOO_LONG_MS: u64 = 10_000;

/// The same for job runs. It is longer because hundreds may be due at once and queue up.
const RUN_WAITS_TOO_LONG_MS: u64 = 60_000;

/// The window in which repeated failures count.
const FAILED_LATELY_MS: u64 = 5 * 60_000;

/// The problem that an alert reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Concern {
    MachineAway,
    Undervoltage,
    Throttled,
    DiskFull,
    /// The host's firewall or kernel breaks container networking.
    HostNetwork,
    /// Data on the node is missing or damaged.
    Storage,
    /// The app's tasks fail repeatedly, on this many nodes.
    AppFails {
        machines: usize,
    },
    /// No node has capacity, or a secret is missing.
    AppWaits {
        for_secret: bool,
    },
    /// A canary or blue/green deployment awaits promotion.
    WaitsForYou,
    /// The last run failed after all retries, or its outcome is unknown.
    JobFailed,
    /// A run cannot be scheduled.
    JobWaits,
}

/// The subject of an alert.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    Machine { id: AgentId, name: String },
    App(AppId),
    Job(JobName),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Attention {
    pub subject: Subject,
    pub concern: Concern,
    /// Human-readable details.
    pub detail: String,
}

impl Subject {
    /// Returns the display name.
    pub fn name(&self) -> &str {
        match self {
            Subject::Machine { name, .. } => name,
            Subject::App(id) => id.as_str(),
            Subject::Job(name) => name.as_str(),
        }
    }
}

impl Concern {
    /// Every value of [`Self::kind`], for metrics.
    pub const KINDS: [&'static str; 11] = [
        "machine-away",
        "undervoltage",
        "throttled",
        "disk-full",
        "host-network",
        "storage",
        "app-fails",
        "app-waits",
        "waits-for-you",
        "job-failed",
        "job-waits",
    ];

    /// Returns the machine-readable name.
    pub fn kind(self) -> &'static str {
        match self {
            Concern::MachineAway => "machine-away",
            Concern::Undervoltage => "undervoltage",
            Concern::Throttled => "throttled",
            Concern::DiskFull => "disk-full",
            Concern::HostNetwork => "host-network",
            Concern::Storage => "storage",
            Concern::AppFails { .. } => "app-fails",
            Concern::AppWaits { .. } => "app-waits",
            Concern::WaitsForYou => "waits-for-you",
            Concern::JobFailed => "job-failed",
            Concern::JobWaits => "job-waits",
        }
    }
}

impl Attention {
    fn new(subject: Subject, concern: Concern) -> Self {
        Self { subject, concern, detail: String::new() }
    }

    /// Describes the problem.
    pub fn describe(&self) -> String {
        match self.concern {
            Concern::MachineAway => "node is unreachable".into(),
            Concern::Undervoltage => "undervoltage detected".into(),
            Concern::Throttled => "throttled by heat or undervoltage".into(),
            Concern::DiskFull => "disk is almost full".into(),
            Concern::HostNetwork => "container networking is degraded".into(),
            Concern::Storage => "data on disk is missing or damaged".into(),
            Concern::AppFails { machines: 0 | 1 } => "tasks are failing".into(),
            Concern::AppFails { machines } => format!("tasks are failing on {machines} nodes"),
            Concern::AppWaits { for_secret: false } => {
                "waiting for a node with enough capacity".into()
            }
            Concern::AppWaits { for_secret: true } => "waiting for a missing secret".into(),
            Concern::WaitsForYou => "new version is awaiting promotion".into(),
            Concern::JobFailed if self.detail.is_empty() => {
                "the last run of this job failed".into()
            }
            Concern::JobFailed => format!("the last run of this job failed: {}", self.detail),
            Concern::JobWaits => "job run is waiting for a node with enough capacity".into(),
        }
    }

    /// Returns the suggested fix.
    pub fn remedy(&self) -> String {
        let name = self.subject.name().trim_start_matches('/');
        match self.concern {
            Concern::MachineAway => {
                format!(
                    "check its power and network; to remove it permanently: bramble rm-node \
                     {name}"
                )
            }
            Concern::Undervoltage => "use a stronger power supply and a short cable".into(),
            Concern::Throttled => "improve cooling, or use a stronger power supply".into(),
            Concern::DiskFull => "bramble images prune; bramble volume ls".into(),
            Concern::HostNetwork | Concern::Storage => "bramble doctor".into(),
            Concern::AppFails { .. } | Concern::AppWaits { .. } | Concern::JobWaits => {
                format!("bramble why {name}")
            }
            Concern::WaitsForYou => format!("bramble promote {name}, or bramble withdraw {name}"),
            Concern::JobFailed => format!("bramble job logs {name}"),
        }
    }
}

/// Returns all current alerts. `vitals` covers the nodes that have reported them.
pub fn attention(state: &State, vitals: &BTreeMap<AgentId, Vitals>, now: Time) -> Vec<Attention> {
    let machines = state.agents.values().flat_map(|agent| {
        let subject = Subject::Machine { id: agent.id.clone(), name: agent.name.clone() };
        let concerns = match agent.reachable {
            true => vitals.get(&agent.id).map(of_machine).unwrap_or_default(),
            false => vec![Concern::MachineAway],
        };
        concerns.into_iter().map(move |concern| Attention::new(subject.clone(), concern))
    });
    let apps = state.apps.values().filter_map(|record| {
        let concern = of_app(state, record, now)?;
        Some(Attention::new(Subject::App(record.app.id.clone()), concern))
    });
    let failed = state.jobs.values().filter(|record| has_failed(record));
    let jobs = failed.map(|record| {
        let subject = Subject::Job(record.job.name.clone());
        let detail = record.runs.back().map(|run| run.message.clone()).unwrap_or_default();
        Attention { subject, concern: Concern::JobFailed, detail }
    });
    let waiting: BTreeSet<&JobName> =
        state.instances.values().filter_map(|one| waits_too_long(state, one, now)).collect();
    let waits = |name: &JobName| Attention::new(Subject::Job(name.clone()), Concern::JobWaits);
    let waiting = waiting.into_iter().map(waits);
    machines.chain(apps).chain(jobs).chain(waiting).collect()
}

/// Returns the job of a run that has been unschedulable for too long. One-off runs are excluded,
/// because the user who started one is informed directly.
fn waits_too_long<'a>(state: &'a State, one: &Instance, now: Time) -> Option<&'a JobName> {
    let run = one.owner.run().filter(|run| one.is_waiting() && run.delay.until <= now)?;
    let record = state.jobs.get(&run.job).filter(|of| of.job.trigger != Trigger::Single)?;
    let since = one.since.max(run.delay.until);
    let long = now.since_ms(since) > RUN_WAITS_TOO_LONG_MS && !state.waits_for_run(one);
    long.then_some(&record.job.name)
}

/// Returns whether a job's failure raises an alert. The user who started a one-off run has already
/// seen its result.
fn has_failed(record: &JobRecord) -> bool {
    let job = &record.job;
    let counts = job.trigger != Trigger::Single && !job.disabled;
    counts && record.counts.last_succeeded() == Some(false)
}

fn of_machine(vitals: &Vitals) -> Vec<Concern> {
    let power = match (vitals.undervoltage, vitals.throttled) {
        (Some(Trouble::Now), _) => Some(Concern::Undervoltage),
        (_, Some(Trouble::Now)) => Some(Concern::Throttled),
        _ => None,
    };
    let disk = vitals.disk_left_mib.map(|_| Concern::DiskFull);
    let network = vitals.alerts.iter().any(|alert| alert.breaks_networking());
    let storage = vitals.alerts.iter().any(|alert| alert.concerns_storage());
    let alerts = [network.then_some(Concern::HostNetwork), storage.then_some(Concern::Storage)];
    power.into_iter().chain(disk).chain(alerts.into_iter().flatten()).collect()
}

/// Returns the app's alert, if any.
pub fn of_app(state: &State, record: &AppRecord, now: Time) -> Option<Concern> {
    let id = &record.app.id;
    // Between two failures a task may run for a moment.
    let again = record.failures.values().map(|failures| failures.count).sum::<u32>() > 1
        && record.failures.values().any(|one| now.since_ms(one.last) < FAILED_LATELY_MS);
    if again || (record.delay.until > now && record.last_failure.is_some()) {
        return Some(Concern::AppFails { machines: record.failures.len() });
    }
    if state.held(id).is_some() {
        return Some(Concern::WaitsForYou);
    }
    let waits = state
        .instances_of(id)
        .any(|one| one.is_waiting() && now.since_ms(one.since) > WAITS_TOO_LONG_MS);
    waits.then(|| Concern::AppWaits { for_secret: !state.missing_secrets(&record.app).is_empty() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Agent, App, Instance, InstanceId, Resources};

    #[test]
    fn each_concern_names_whom_it_is_about_and_what_to_do() {
        let mut state = State::default();
        for name in ["pi-1", "pi-2", "pi-3"] {
            let agent = Agent {
                id: AgentId::new(name),
                name: name.into(),
                total: Resources::default(),
                ports: Vec::new(),
                attributes: BTreeMap::new(),
                reachable: name != "pi-1",
                reach: Default::default(),
            };
            state.agents.insert(agent.id.clone(), agent);
        }
        let id = AppId::new("/shop/web");
        state.apps.insert(id.clone(), AppRecord::new(App::with_defaults(id.clone())));
        let instance = Instance::waiting(InstanceId::compose(&id, "1"), id, Time(5), Time(5));
        state.instances.insert(instance.id.clone(), instance);
        let weak = Vitals {
            undervoltage: Some(Trouble::Now),
            throttled: Some(Trouble::Now),
            disk_left_mib: Some(100),
            ..Vitals::default()
        };
        let vitals = [(AgentId::new("pi-2"), weak)].into();
        let told = |now: u64| {
            let all = attention(&state, &vitals, Time(now));
            let line = |one: &Attention| {
                assert!(Concern::KINDS.contains(&one.concern.kind()));
                assert!(!one.remedy().is_empty() && !one.describe().is_empty());
                format!("{} {}", one.subject.name(), one.concern.kind())
            };
            all.iter().map(line).collect::<Vec<_>>()
        };
        let machines = ["pi-1 machine-away", "pi-2 undervoltage", "pi-2 disk-full"];
        assert_eq!(told(5_000), machines);
        assert_eq!(told(20_000), [&machines[..], &["/shop/web app-waits"]].concat());
    }
}
