//! This node's metrics, as Dropwizard JSON with Marathon's names and as Prometheus text.

use super::call::RequestContext;
use super::native::frameworks;
use super::transport::accept::TEXT;
use super::transport::reply::{self, Reply};
use bramble_core::alerts::{Alert, AlertKind};
use bramble_core::model::{AgentId, AppId, KeySpace, Occurrence, State, TaskState};
use bramble_master::masters::LeaderRoute;
use bramble_protocol::gateway::AppTraffic;
use bramble_protocol::native::FrameworkView;
use bramble_protocol::usage::UsageReport;
use bramble_storage::{SYNC_BUCKETS_MS, Statistics};
use http::{HeaderMap, StatusCode, header};
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{Display, Write};
use std::sync::atomic::Ordering;

/// Maximum number of apps with per-app metrics. Further apps are omitted.
const APPS_MAX: usize = 1000;
/// Length of a clock tick in `/proc`, in milliseconds.
const TICK_MS: u64 = 10;

/// Serves the metrics as Prometheus text to scrapers and at `/metrics/prometheus`, and as
/// Dropwizard JSON otherwise.
pub(crate) async fn metrics(call: &RequestContext, text: bool) -> Reply {
    let marathon_metrics = MarathonMetrics::read(call);
    if !text && !is_scraper(&call.headers) {
        return reply::json(StatusCode::OK, &marathon_metrics.dropwizard());
    }
    let mut out = PrometheusText(marathon_metrics.text());
    process_metrics(&mut out, call);
    node_metrics(&mut out, &(call.shared.usage_source)().await);
    master_metrics(&mut out, call);
    if let Some(alerts) = call.shared.api.alerts_to_report().await {
        alert_metrics(&mut out, &alerts);
    }
    reply::typed(StatusCode::OK, "text/plain; version=0.0.4", out.0)
}

fn is_scraper(headers: &HeaderMap) -> bool {
    let is_prometheus = |value: &str| value.contains(TEXT) || value.contains("openmetrics-text");
    headers.get_all(header::ACCEPT).iter().filter_map(|v| v.to_str().ok()).any(is_prometheus)
}

/// Text in Prometheus' format.
struct PrometheusText(String);

impl PrometheusText {
    fn head(&mut self, name: &str, kind: &str, help: &str) {
        // Writing to a String cannot fail.
        let _ = writeln!(self.0, "# HELP {name} {help}\n# TYPE {name} {kind}");
    }

    fn value(&mut self, name: &str, labels: &[(&str, &str)], value: impl Display) {
        let labels: Vec<String> =
            labels.iter().map(|(name, value)| format!("{name}=\"{}\"", escaped(value))).collect();
        let labels =
            if labels.is_empty() { String::new() } else { format!("{{{}}}", labels.join(",")) };
        let _ = writeln!(self.0, "{name}{labels} {value}");
    }

    fn metric(&mut self, name: &str, kind: &str, help: &str, value: impl Display) {
        self.optional_metric(name, kind, help, Some(value));
    }

    /// Writes a metric that is not available on every host.
    fn optional_metric(&mut self, name: &str, kind: &str, help: &str, value: Option<impl Display>) {
        self.head(name, kind, help);
        if let Some(value) = value {
            self.value(name, &[], value);
        }
    }

    /// Writes one histogram. `counts` has one more bucket than `limits_ms` has limits.
    fn histogram(
        &mut self,
        name: &str,
        labels: &[(&str, &str)],
        limits_ms: impl Iterator<Item = u64>,
        counts: &[u64],
        total_ms: u64,
    ) {
        let limits =
            limits_ms.take(counts.len().saturating_sub(1)).map(|ms| seconds(ms).to_string());
        let mut cumulative = 0;
        for (limit, count) in limits.chain(["+Inf".to_string()]).zip(counts) {
            cumulative += count;
            let labels = [labels, &[("le", limit.as_str())]].concat();
            self.value(&format!("{name}_bucket"), &labels, cumulative);
        }
        self.value(&format!("{name}_sum"), labels, seconds(total_ms));
        self.value(&format!("{name}_count"), labels, cumulative);
    }
}

fn escaped(label: &str) -> String {
    label.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

fn seconds(ms: u64) -> f64 {
    ms as f64 / 1000.0
}

/// Writes the metrics of the bramble process, with the standard `process_*` names.
fn process_metrics(out: &mut PrometheusText, call: &RequestContext) {
    let read =
        |file: &str| std::fs::read_to_string(format!("/proc/self/{file}")).unwrap_or_default();
    out.head("bramble_build_info", "gauge", "The version of bramble.");
    out.value("bramble_build_info", &[("version", env!("CARGO_PKG_VERSION"))], 1);
    let stat = read("stat");
    // The process name is in parentheses and may contain spaces.
    let fields: Vec<&str> =
        stat.rsplit(')').next().unwrap_or_default().split_whitespace().collect();
    let ticks = |index: usize| fields.get(index).and_then(|n| n.parse::<u64>().ok()).unwrap_or(0);
    let cpu_seconds = seconds((ticks(11) + ticks(12)) * TICK_MS);
    out.metric(
        "process_cpu_seconds_total",
        "counter",
        "CPU time used by the bramble process.",
        cpu_seconds,
    );
    let field = |text: &str, name: &str| {
        let line = text.lines().find_map(|line| line.strip_prefix(name));
        line.and_then(|rest| rest.split_whitespace().next()?.parse::<u64>().ok()).unwrap_or(0)
    };
    let memory = field(&read("status"), "VmRSS:") << 10;
    out.metric(
        "process_resident_memory_bytes",
        "gauge",
        "Resident memory of the bramble process.",
        memory,
    );
    let now = call.shared.api.store.date().0 / 1000;
    let start = now.saturating_sub(call.shared.started.elapsed().as_secs());
    out.metric(
        "process_start_time_seconds",
        "gauge",
        "Start time of the bramble process, in Unix seconds.",
        start,
    );
    let bytes_written = field(&read("io"), "write_bytes:");
    out.metric(
        "bramble_written_bytes_total",
        "counter",
        "Bytes written to disk by the bramble process.",
        bytes_written,
    );
    const SYNCS: &str = "bramble_disk_sync_duration_seconds";
    let Statistics { syncs, sync_time, .. } = Statistics::current();
    out.head(SYNCS, "histogram", "Time to make a write of the Raft log or the ledger durable.");
    out.histogram(SYNCS, &[], SYNC_BUCKETS_MS.into_iter(), &syncs, sync_time.as_millis() as u64);
}

/// Writes the metrics of this host and its apps.
fn node_metrics(out: &mut PrometheusText, report: &UsageReport) {
    let host = &report.host;
    out.metric("bramble_machine_cpus", "gauge", "Number of CPU cores on this host.", host.cpus);
    for (name, help, value) in [
        ("memory_bytes", "Total memory of this host.", host.memory_bytes),
        ("memory_available_bytes", "Memory available to processes.", host.memory_available_bytes),
        ("disk_bytes", "Size of the disk that holds this node's data.", host.disk_bytes),
        (
            "disk_free_bytes",
            "Free space on the disk that holds this node's data.",
            host.disk_free_bytes,
        ),
    ] {
        out.metric(&format!("bramble_machine_{name}"), "gauge", help, value);
    }
    let cpu_seconds = seconds(host.busy_ms);
    out.metric(
        "bramble_machine_cpu_seconds_total",
        "counter",
        "Busy CPU time, summed over all cores.",
        cpu_seconds,
    );
    let help = "Bytes written to all disks since boot.";
    out.optional_metric(
        "bramble_machine_disk_written_bytes_total",
        "counter",
        help,
        host.written_bytes,
    );
    let vitals = &report.vitals;
    let help = "Share of the last minute in which all active processes waited for memory.";
    let stalled = vitals.pressure.and_then(|pressure| pressure.memory_stall_percent);
    let stalled = stalled.map(|percent| f64::from(percent) / 100.0);
    out.optional_metric("bramble_machine_memory_pressure_ratio", "gauge", help, stalled);
    let help = "Highest temperature sensor reading on this host.";
    out.optional_metric("bramble_machine_temperature_celsius", "gauge", help, vitals.temperature_c);
    for (name, help, occurrence) in [
        ("undervoltage", "1 while the power supply voltage is too low.", vitals.undervoltage),
        ("throttled", "1 while the CPU is throttled by heat or undervoltage.", vitals.throttled),
    ] {
        let now = occurrence.map(|occurrence| u8::from(occurrence == Occurrence::Now));
        out.optional_metric(&format!("bramble_machine_{name}"), "gauge", help, now);
    }
    let mut apps: BTreeMap<&AppId, (u64, u64, u64)> = BTreeMap::new();
    for task in &report.tasks {
        let (tasks, busy_ms, memory) = apps.entry(&task.app).or_default();
        (*tasks, *busy_ms, *memory) =
            (*tasks + 1, *busy_ms + task.busy_ms, *memory + task.memory_bytes);
    }
    for (app, busy_ms) in &report.exited_busy_ms {
        apps.entry(app).or_default().1 += busy_ms;
    }
    let mut per_app =
        |name: &str, kind: &str, help: &str, value: &dyn Fn(&(u64, u64, u64)) -> f64| {
            out.head(name, kind, help);
            for (app, used) in apps.iter().take(APPS_MAX) {
                out.value(name, &[("app", app.as_str())], value(used));
            }
        };
    per_app("bramble_app_tasks", "gauge", "Number of the app's tasks on this node.", &|used| {
        used.0 as f64
    });
    let help = "CPU time of the app's tasks on this node, including exited tasks.";
    per_app("bramble_app_cpu_seconds_total", "counter", help, &|used| seconds(used.1));
    per_app(
        "bramble_app_memory_bytes",
        "gauge",
        "Memory used by the app's tasks on this node.",
        &|used| used.2 as f64,
    );
    traffic_metrics(out, &report.traffic);
}

fn traffic_metrics(out: &mut PrometheusText, traffic: &BTreeMap<AppId, AppTraffic>) {
    let apps = || traffic.iter().take(APPS_MAX);
    const REQUESTS: &str = "bramble_http_requests_total";
    out.head(REQUESTS, "counter", "Requests that this node proxied to the app.");
    apps().for_each(|(app, stats)| out.value(REQUESTS, &[("app", app.as_str())], stats.requests));
    const ERRORS: &str = "bramble_http_errors_total";
    out.head(ERRORS, "counter", "Proxied requests with a 5xx response.");
    apps().for_each(|(app, stats)| out.value(ERRORS, &[("app", app.as_str())], stats.errors));
    const DURATION: &str = "bramble_http_request_duration_seconds";
    out.head(DURATION, "histogram", "Time until the app started to respond.");
    for (app, stats) in apps() {
        let (labels, limits_ms) =
            ([("app", app.as_str())], (0..u64::BITS).map(|bucket| 1 << bucket));
        out.histogram(DURATION, &labels, limits_ms, &stats.latency, stats.total_ms);
    }
}

/// Writes the metrics of a master. Only the leader reports cluster-wide metrics, so that they are
/// counted once.
fn master_metrics(out: &mut PrometheusText, call: &RequestContext) {
    let (api, is_leader) = (&call.shared.api, call.shared.is_leader());
    if !api.is_master() {
        return;
    }
    out.metric("bramble_raft_leader", "gauge", "1 on the leader.", u8::from(is_leader));
    let (help, changes) =
        ("Leader changes that this master has seen.", Statistics::current().leader_changes);
    out.metric("bramble_raft_leader_changes_total", "counter", help, changes);
    let applied = api.store.read(|state| state.applied_index);
    out.metric(
        "bramble_raft_applied_index",
        "gauge",
        "Index of the last applied Raft log entry.",
        applied,
    );
    if !is_leader {
        return;
    }
    if let LeaderRoute::Local { term } = *api.masters.leader_route().borrow() {
        out.metric("bramble_raft_term", "gauge", "Current Raft term.", term);
    }
    framework_metrics(out, call);
    api.store.read(|state| {
        cluster_metrics(out, state);
        key_metrics(out, state);
    });
}

fn alert_metrics(out: &mut PrometheusText, alerts: &[Alert]) {
    // Prometheus rejects a series that appears twice.
    let series: BTreeSet<_> =
        alerts.iter().map(|alert| (alert.kind, alert.subject.name())).collect();
    out.head("bramble_problems", "gauge", "Number of active alerts by kind.");
    for kind in AlertKind::ALL {
        let count = series.iter().filter(|(other, _)| other == kind).count();
        out.value("bramble_problems", &[("kind", kind.name())], count);
    }
    out.head("bramble_problem", "gauge", "1 for each active alert, labeled with its subject.");
    for (kind, subject) in series.iter().take(APPS_MAX) {
        out.value("bramble_problem", &[("kind", kind.name()), ("subject", subject)], 1);
    }
}

fn key_metrics(out: &mut PrometheusText, state: &State) {
    let mut metric = |name: &str, kind: &str, help: &str, value: fn(&KeySpace) -> u64| {
        out.head(name, kind, help);
        for (id, space) in &state.kv.spaces {
            out.value(name, &[("space", &id.to_string())], value(space));
        }
    };
    metric("bramble_kv_keys", "gauge", "Keys and directories in a key space.", |space| {
        space.keys.len() as u64
    });
    metric("bramble_kv_bytes", "gauge", "Size of the keys and values in a key space.", |space| {
        space.bytes
    });
    metric(
        "bramble_kv_changes_total",
        "counter",
        "Index of a key space's latest change.",
        |space| space.index,
    );
}

fn framework_metrics(out: &mut PrometheusText, call: &RequestContext) {
    let all = frameworks::views(call);
    let mut gauge = |name, help, value: fn(&FrameworkView) -> u64| {
        out.head(name, "gauge", help);
        all.iter().for_each(|framework| {
            out.value(
                name,
                &[("framework", &framework.name), ("id", &framework.id)],
                value(framework),
            )
        });
    };
    gauge("bramble_framework_connected", "1 while the scheduler is subscribed.", |framework| {
        framework.connected.into()
    });
    gauge("bramble_framework_tasks", "Number of active tasks of a framework.", |framework| {
        framework.active_tasks
    });
    out.head(
        "bramble_role_dominant_share",
        "gauge",
        "Largest fraction of any resource that a role holds.",
    );
    for role in call.api().store.read(frameworks::role_views) {
        out.value("bramble_role_dominant_share", &[("role", &role.name)], role.dominant_share);
    }
}

fn cluster_metrics(out: &mut PrometheusText, state: &State) {
    out.head("bramble_machines", "gauge", "Number of nodes by state.");
    let drained = |agent: &AgentId| state.draining.contains_key(agent);
    let unreachable = state.agents.values().filter(|agent| !agent.reachable).count();
    let drained_count = state
        .agents
        .values()
        .filter(|candidate| candidate.reachable && drained(&candidate.id))
        .count();
    let connected = state.agents.len() - unreachable - drained_count;
    for (name, count) in
        [("connected", connected), ("away", unreachable), ("drained", drained_count)]
    {
        out.value("bramble_machines", &[("state", name)], count);
    }
    out.metric(
        "bramble_deployments",
        "gauge",
        "Number of deployments in progress.",
        state.deployments.len(),
    );
    let counts: Vec<_> = state
        .apps
        .values()
        .take(APPS_MAX)
        .map(|record| (record.app.id.as_str(), record.app.instances, state.counts(&record.app.id)))
        .collect();
    out.head("bramble_app_instances_wanted", "gauge", "Desired number of instances.");
    for (app, desired, counts) in &counts {
        let desired = desired.saturating_sub(counts.completed);
        out.value("bramble_app_instances_wanted", &[("app", app)], desired);
    }
    out.head("bramble_app_instances_running", "gauge", "Number of running instances.");
    for (app, _, counts) in &counts {
        out.value("bramble_app_instances_running", &[("app", app)], counts.running);
    }
    out.head(
        "bramble_app_instances_healthy",
        "gauge",
        "Number of instances that pass their health checks.",
    );
    for (app, _, counts) in &counts {
        out.value("bramble_app_instances_healthy", &[("app", app)], counts.healthy);
    }
}

/// Current values of the metrics that use Marathon 1.8's names.
struct MarathonMetrics {
    gauges: Vec<(&'static str, f64)>,
    counters: Vec<(&'static str, u64)>,
}

impl MarathonMetrics {
    fn read(call: &RequestContext) -> MarathonMetrics {
        let shared = &call.shared;
        let mut gauges = call.api().store.read(|state| {
            let in_state = |predicate: fn(TaskState) -> bool| {
                let tasks = state.instances.values().filter_map(|i| i.task.as_ref());
                tasks.filter(|task| predicate(task.state)).count() as f64
            };
            let waiting = state.instances.values().filter(|i| i.is_waiting()).count();
            let reachable = state.agents.values().filter(|a| a.reachable).count();
            vec![
                ("marathon.apps.active.gauge", state.only_apps().count() as f64),
                ("marathon.groups.active.gauge", groups(state.apps.keys()) as f64),
                ("marathon.deployments.active.gauge", state.deployments.len() as f64),
                ("marathon.instances.running.gauge", in_state(|s| s == TaskState::Running)),
                (
                    "marathon.instances.staged.gauge",
                    in_state(|s| matches!(s, TaskState::Staging | TaskState::Starting)),
                ),
                ("marathon.instances.scheduled.gauge", waiting as f64),
                ("bramble.agents.reachable.gauge", reachable as f64),
                ("bramble.log.applied.gauge", state.applied_index as f64),
            ]
        });
        gauges.push(("marathon.uptime.gauge.seconds", shared.started.elapsed().as_secs_f64()));
        gauges.push(("marathon.http.requests.active.gauge", shared.active() as f64));
        let count = |counter: &std::sync::atomic::AtomicU64| counter.load(Ordering::Relaxed);
        let counters = vec![
            ("marathon.http.requests.counter", count(&shared.counts.requests)),
            ("marathon.http.responses.4xx.counter", count(&shared.counts.refused)),
            ("marathon.http.responses.5xx.counter", count(&shared.counts.failed)),
        ];
        MarathonMetrics { gauges, counters }
    }

    fn dropwizard(&self) -> Value {
        let gauges: Map<_, _> =
            self.gauges.iter().map(|(n, v)| ((*n).to_string(), json!({ "value": v }))).collect();
        let counters: Map<_, _> =
            self.counters.iter().map(|(n, v)| ((*n).to_string(), json!({ "count": v }))).collect();
        json!({
            "version": "4.0.0",
            "counters": counters,
            "gauges": gauges,
            "histograms": {},
            "meters": {},
            "timers": {},
        })
    }

    fn text(&self) -> String {
        let mut out = String::new();
        let counters = self.counters.iter().map(|(name, value)| (*name, *value as f64, "counter"));
        let gauges = self.gauges.iter().map(|(name, value)| (*name, *value, "gauge"));
        for (name, value, kind) in gauges.chain(counters) {
            let name = name.replace('.', "_");
            // Writing to a String cannot fail.
            let _ = writeln!(out, "# TYPE {name} {kind}\n{name} {value}");
        }
        out
    }
}

/// Counts the groups that contain apps, including the root group.
fn groups<'a>(apps: impl Iterator<Item = &'a AppId>) -> usize {
    let mut all: BTreeSet<&str> = ["/"].into();
    for id in apps {
        let parents = id.as_str().char_indices().filter(|(at, c)| *c == '/' && *at > 0);
        all.extend(parents.map(|(at, _)| &id.as_str()[..at]));
    }
    all.len()
}
