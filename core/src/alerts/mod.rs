//! Alerts: the affected node, app, job or volume, the problem, and the remedy.

use crate::model::{
    AgentId, AppId, AppRecord, HostAlert, Instance, JobName, JobRecord, Occurrence, ReplicaState,
    State, Time, Trigger, Vitals, VolumeFormat, VolumeRecord,
};
use std::collections::{BTreeMap, BTreeSet};

/// How long an instance may stay unscheduled before it raises an alert.
const PENDING_ALERT_MS: u64 = 10_000;

/// How long a job run may stay unscheduled before it raises an alert. The limit is higher than for
/// apps because hundreds of runs may be due at once and queue up.
const RUN_PENDING_ALERT_MS: u64 = 60_000;

/// The window in which repeated failures count.
const FAILURE_WINDOW_MS: u64 = 5 * 60_000;

/// This many leader changes within an hour raise an alert. A rolling upgrade causes fewer.
const LEADER_CHANGES_ALERT: u32 = 6;

/// The problem that an alert reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AlertKind {
    NodeUnreachable,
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
    AppPending {
        for_secret: bool,
    },
    /// A canary or blue/green deployment awaits promotion.
    AwaitingPromotion,
    /// The last run failed after all retries, or its outcome is unknown.
    JobFailed,
    /// A run cannot be scheduled.
    JobPending,
    /// A replicated volume has fewer current copies than it should.
    VolumeDegraded,
    SlowDisk,
    /// The node is short of memory, or cannot keep its tasks from taking all of it.
    Memory,
    /// The subject is the master that has seen the most leader changes.
    FrequentElections {
        count: u32,
    },
}

/// The subject of an alert.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AlertSubject {
    Node { id: AgentId, name: String },
    App(AppId),
    Job(JobName),
    Volume(String),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Alert {
    pub subject: AlertSubject,
    pub kind: AlertKind,
    /// Human-readable details.
    pub detail: String,
}

impl AlertSubject {
    /// Returns the display name.
    pub fn name(&self) -> &str {
        match self {
            AlertSubject::Node { name, .. } | AlertSubject::Volume(name) => name,
            AlertSubject::App(id) => id.as_str(),
            AlertSubject::Job(name) => name.as_str(),
        }
    }
}

impl AlertKind {
    /// Every value of [`Self::kind`], for metrics.
    pub const KINDS: [&'static str; 15] = [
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
        "volume-degraded",
        "slow-disk",
        "memory",
        "elections",
    ];

    /// Returns the machine-readable name.
    pub fn kind(self) -> &'static str {
        match self {
            AlertKind::NodeUnreachable => "machine-away",
            AlertKind::Undervoltage => "undervoltage",
            AlertKind::Throttled => "throttled",
            AlertKind::DiskFull => "disk-full",
            AlertKind::HostNetwork => "host-network",
            AlertKind::Storage => "storage",
            AlertKind::AppFails { .. } => "app-fails",
            AlertKind::AppPending { .. } => "app-waits",
            AlertKind::AwaitingPromotion => "waits-for-you",
            AlertKind::JobFailed => "job-failed",
            AlertKind::JobPending => "job-waits",
            AlertKind::VolumeDegraded => "volume-degraded",
            AlertKind::SlowDisk => "slow-disk",
            AlertKind::Memory => "memory",
            AlertKind::FrequentElections { .. } => "elections",
        }
    }
}

impl Alert {
    fn new(subject: AlertSubject, kind: AlertKind) -> Self {
        Self { subject, kind, detail: String::new() }
    }

    /// Describes the problem.
    pub fn describe(&self) -> String {
        match self.kind {
            AlertKind::NodeUnreachable => "node is unreachable".into(),
            AlertKind::Undervoltage => "undervoltage detected".into(),
            AlertKind::Throttled => "throttled by heat or undervoltage".into(),
            AlertKind::DiskFull => "disk is almost full".into(),
            AlertKind::HostNetwork => "container networking is degraded".into(),
            AlertKind::Storage => "data on disk is missing or damaged".into(),
            AlertKind::AppFails { machines: 0 | 1 } => "tasks are failing".into(),
            AlertKind::AppFails { machines: node_count } => {
                format!("tasks are failing on {node_count} nodes")
            }
            AlertKind::AppPending { for_secret: false } => {
                "waiting for a node with enough capacity".into()
            }
            AlertKind::AppPending { for_secret: true } => "waiting for a missing secret".into(),
            AlertKind::AwaitingPromotion => "new version is awaiting promotion".into(),
            AlertKind::JobFailed if self.detail.is_empty() => {
                "the last run of this job failed".into()
            }
            AlertKind::JobFailed => format!("the last run of this job failed: {}", self.detail),
            AlertKind::JobPending => "job run is waiting for a node with enough capacity".into(),
            AlertKind::VolumeDegraded => format!("volume is degraded: {}", self.detail),
            AlertKind::SlowDisk => "disk is slow".into(),
            AlertKind::Memory => "node is short of memory".into(),
            AlertKind::FrequentElections { count } => {
                format!("the leader changed {count} times in the last hour")
            }
        }
    }

    /// Returns the suggested fix.
    pub fn remedy(&self) -> String {
        let name = self.subject.name().trim_start_matches('/');
        match self.kind {
            AlertKind::NodeUnreachable => {
                format!(
                    "check its power and network; to remove it permanently: bramble rm-node \
                     {name}"
                )
            }
            AlertKind::Undervoltage => "use a stronger power supply and a short cable".into(),
            AlertKind::Throttled => "improve cooling, or use a stronger power supply".into(),
            AlertKind::DiskFull => "bramble images prune; bramble volume ls".into(),
            AlertKind::HostNetwork
            | AlertKind::Storage
            | AlertKind::SlowDisk
            | AlertKind::Memory => "bramble doctor".into(),
            AlertKind::FrequentElections { .. } => {
                "check the power and network of the masters, and connect them by cable if possible"
                    .into()
            }
            AlertKind::AppFails { .. } | AlertKind::AppPending { .. } | AlertKind::JobPending => {
                format!("bramble why {name}")
            }
            AlertKind::AwaitingPromotion => {
                format!("bramble promote {name}, or bramble withdraw {name}")
            }
            AlertKind::JobFailed => format!("bramble job logs {name}"),
            AlertKind::VolumeDegraded => format!("bramble volume inspect {name}"),
        }
    }
}

/// Returns all current alerts. `vitals` covers the nodes that have reported them.
pub fn active_alerts(state: &State, vitals: &BTreeMap<AgentId, Vitals>, now: Time) -> Vec<Alert> {
    let agent_alerts = state.agents.values().flat_map(|agent| {
        let subject = AlertSubject::Node { id: agent.id.clone(), name: agent.name.clone() };
        let kinds = match agent.reachable {
            true => vitals.get(&agent.id).map(node_alerts).unwrap_or_default(),
            false => vec![AlertKind::NodeUnreachable],
        };
        kinds.into_iter().map(move |kind| Alert::new(subject.clone(), kind))
    });
    let apps = state.apps.values().filter_map(|record| {
        let kind = app_alert(state, record, now)?;
        Some(Alert::new(AlertSubject::App(record.app.id.clone()), kind))
    });
    let failed = state.jobs.values().filter(|record| has_failed(record));
    let jobs = failed.map(|record| {
        let subject = AlertSubject::Job(record.job.name.clone());
        let detail = record.runs.back().map(|run| run.message.clone()).unwrap_or_default();
        Alert { subject, kind: AlertKind::JobFailed, detail }
    });
    let waiting: BTreeSet<&JobName> = state
        .instances
        .values()
        .filter_map(|instance| job_pending_too_long(state, instance, now))
        .collect();
    let pending_alert =
        |name: &JobName| Alert::new(AlertSubject::Job(name.clone()), AlertKind::JobPending);
    let waiting = waiting.into_iter().map(pending_alert);
    let volumes = state.volumes.values().filter_map(|volume| {
        let (subject, kind) =
            (AlertSubject::Volume(volume.name.clone()), AlertKind::VolumeDegraded);
        Some(Alert { subject, kind, detail: degradation(state, volume)? })
    });
    let elections = election_alert(state, vitals);
    agent_alerts.chain(elections).chain(apps).chain(jobs).chain(waiting).chain(volumes).collect()
}

/// All masters see the same elections, so they raise one alert together.
fn election_alert(state: &State, vitals: &BTreeMap<AgentId, Vitals>) -> Option<Alert> {
    let counts = vitals.iter().filter_map(|(id, it)| Some((it.pressure?.leader_changes, id)));
    let (count, id) = counts.max().filter(|(count, _)| *count >= LEADER_CHANGES_ALERT)?;
    let subject = AlertSubject::Node { id: id.clone(), name: state.agent_name(id) };
    Some(Alert::new(subject, AlertKind::FrequentElections { count }))
}

/// Describes why a volume lacks current copies. A first copy in progress raises no alert.
pub fn degradation(state: &State, volume: &VolumeRecord) -> Option<String> {
    if let Some(failure) = volume.failure.as_ref().filter(|_| volume.replication.is_none())
        && failure.concerns_replication
    {
        return Some(failure.message.clone());
    }
    if !volume.provisioned || volume.format != VolumeFormat::Btrfs {
        return None;
    }
    let problem = volume.active_replicas().find_map(|(agent_id, replica)| {
        let node = state.agent_name(agent_id);
        match replica.state {
            ReplicaState::Stale => Some(format!("the copy on {node} is stale")),
            _ if state.is_reachable(agent_id) => None,
            _ => Some(format!("the copy on {node} is unreachable")),
        }
    });
    let (active, desired) = (volume.active_replicas().count(), volume.desired_replicas());
    problem.or_else(|| {
        let (copies, desired_copies) = (active + 1, desired + 1);
        (active < desired).then(|| {
            format!(
                "it has {copies} of {desired_copies} copies, and no other node has btrfs and \
                 enough disk space"
            )
        })
    })
}

/// Returns the job of a run that has been unschedulable for too long. One-off runs are excluded,
/// because the user who started one is informed directly.
fn job_pending_too_long<'a>(
    state: &'a State,
    instance: &Instance,
    now: Time,
) -> Option<&'a JobName> {
    let run = instance.owner.run().filter(|run| instance.is_waiting() && run.delay.until <= now)?;
    let record = state.jobs.get(&run.job).filter(|entry| entry.job.trigger != Trigger::Single)?;
    let since = instance.since.max(run.delay.until);
    let overdue = now.since_ms(since) > RUN_PENDING_ALERT_MS && !state.waits_for_run(instance);
    overdue.then_some(&record.job.name)
}

/// Returns whether a job's failure raises an alert. The user who started a one-off run has already
/// seen its result.
fn has_failed(record: &JobRecord) -> bool {
    let job = &record.job;
    let is_monitored = job.trigger != Trigger::Single && !job.disabled;
    is_monitored && record.counts.last_succeeded() == Some(false)
}

fn node_alerts(vitals: &Vitals) -> Vec<AlertKind> {
    let power = match (vitals.undervoltage, vitals.throttled) {
        (Some(Occurrence::Now), _) => Some(AlertKind::Undervoltage),
        (_, Some(Occurrence::Now)) => Some(AlertKind::Throttled),
        _ => None,
    };
    let disk = vitals.disk_left_mib.map(|_| AlertKind::DiskFull);
    let from_host = |concerns: fn(&HostAlert) -> bool, kind: AlertKind| {
        vitals.alerts.iter().any(concerns).then_some(kind)
    };
    let alerts = [
        power,
        disk,
        from_host(HostAlert::breaks_networking, AlertKind::HostNetwork),
        from_host(HostAlert::concerns_storage, AlertKind::Storage),
        from_host(HostAlert::is_slow_disk, AlertKind::SlowDisk),
        from_host(HostAlert::concerns_memory, AlertKind::Memory),
    ];
    alerts.into_iter().flatten().collect()
}

/// Returns the app's alert, if any.
pub fn app_alert(state: &State, record: &AppRecord, now: Time) -> Option<AlertKind> {
    let id = &record.app.id;
    // A crash-looping task may run briefly between two failures.
    let crash_looping = record.failures.values().map(|failures| failures.count).sum::<u32>() > 1
        && record.failures.values().any(|entry| now.since_ms(entry.last) < FAILURE_WINDOW_MS);
    if crash_looping || (record.delay.until > now && record.last_failure.is_some()) {
        return Some(AlertKind::AppFails { machines: record.failures.len() });
    }
    if state.staged_rollout(id).is_some() {
        return Some(AlertKind::AwaitingPromotion);
    }
    let overdue = state
        .instances_of(id)
        .any(|entry| entry.is_waiting() && now.since_ms(entry.since) > PENDING_ALERT_MS);
    overdue.then(|| AlertKind::AppPending {
        for_secret: !state.missing_secrets(&record.app).is_empty(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Agent, App, HostAlertKind, Instance, InstanceId, Pressure, Resources};

    #[test]
    fn each_alert_has_a_subject_and_a_remedy() {
        let mut state = State::default();
        for name in ["pi-1", "pi-2", "pi-3"] {
            let agent = Agent {
                storage: None,
                id: AgentId::new(name),
                name: name.into(),
                total: Resources::default(),
                ports: Vec::new(),
                attributes: BTreeMap::new(),
                reachable: name != "pi-1",
                reach: Default::default(),
                tunnel: None,
            };
            state.agents.insert(agent.id.clone(), agent);
        }
        let id = AppId::new("/shop/web");
        state.apps.insert(id.clone(), AppRecord::new(App::with_defaults(id.clone())));
        let instance = Instance::waiting(InstanceId::compose(&id, "1"), id, Time(5), Time(5));
        state.instances.insert(instance.id.clone(), instance);
        let unhealthy_vitals = Vitals {
            undervoltage: Some(Occurrence::Now),
            throttled: Some(Occurrence::Now),
            disk_left_mib: Some(100),
            ..Vitals::default()
        };
        let pressure = |leader_changes| Some(Pressure { leader_changes, ..Pressure::default() });
        let alert = |kind| HostAlert { kind, detail: String::new(), command: String::new() };
        let alerts = [HostAlertKind::SlowDisk, HostAlertKind::MemoryPressure].map(alert).to_vec();
        let vitals = [
            (AgentId::new("pi-2"), Vitals { pressure: pressure(7), ..unhealthy_vitals }),
            (AgentId::new("pi-3"), Vitals { pressure: pressure(6), alerts, ..Vitals::default() }),
        ]
        .into();
        let alerts_at = |now: u64| {
            let all = active_alerts(&state, &vitals, Time(now));
            let line = |alert: &Alert| {
                assert!(AlertKind::KINDS.contains(&alert.kind.kind()));
                assert!(!alert.remedy().is_empty() && !alert.describe().is_empty());
                format!("{} {}", alert.subject.name(), alert.kind.kind())
            };
            all.iter().map(line).collect::<Vec<_>>()
        };
        let node_alerts = [
            "pi-1 machine-away",
            "pi-2 undervoltage",
            "pi-2 disk-full",
            "pi-3 slow-disk",
            "pi-3 memory",
            "pi-2 elections",
        ];
        assert_eq!(alerts_at(5_000), node_alerts);
        assert_eq!(alerts_at(20_000), [&node_alerts[..], &["/shop/web app-waits"]].concat());
    }
}
