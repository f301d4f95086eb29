//! Measures the resource usage of this node and its tasks, and the traffic through its gateway.

mod history;
mod host;

pub(crate) use history::History;
pub use host::measure as measure_host;

use crate::hardware::Hardware;
use crate::reconciler::ReconcilerHandle;
use crate::runtime::Runtime;
use bramble_core::model::{AppId, TaskId, TaskNetwork};
use bramble_protocol::codec;
use bramble_protocol::gateway::{AppTraffic, FromGateway, ToGateway};
use bramble_protocol::usage::{HostUsage, Span, TaskUsage, UsageReport, UsageStep};
use bramble_storage::Timer;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

/// Maximum wait for the gateway's traffic counters.
const GATEWAY_TIMEOUT: Duration = Duration::from_secs(1);
/// How long an app without tasks on this node stays in its metrics.
const EXITED_TTL: Timer = Timer::new("exited-metrics", Duration::from_secs(10 * 60));
const SAVE_INTERVAL: Duration = Duration::from_secs(60 * 60);

/// Collects usage measurements and their history. Cheap to clone.
#[derive(Clone)]
pub struct UsageMeter {
    pub(crate) runtime: Runtime,
    pub(crate) reconciling: ReconcilerHandle,
    pub(crate) data_dir: PathBuf,
    pub(crate) sysfs: PathBuf,
    pub(crate) run_dir: PathBuf,
    pub(crate) hardware: watch::Receiver<Arc<Hardware>>,
    pub(crate) history: Arc<Mutex<History>>,
    pub(crate) ended: Arc<Mutex<ExitedUsage>>,
}

/// CPU time of exited tasks, retained so that an app's total does not decrease when a task restarts.
#[derive(Default)]
pub(crate) struct ExitedUsage {
    last: Vec<TaskUsage>,
    /// Each total has the time of the app's last exit.
    busy_ms: BTreeMap<AppId, (u64, Instant)>,
}

impl ExitedUsage {
    fn update(&mut self, running: &[TaskUsage], now: Instant) -> BTreeMap<AppId, u64> {
        for task in std::mem::replace(&mut self.last, running.to_vec()) {
            if !running.iter().any(|current| current.id == task.id) {
                let earlier_ms = self.busy_ms.get(&task.app).map_or(0, |(ms, _)| *ms);
                self.busy_ms.insert(task.app, (earlier_ms + task.busy_ms, now));
            }
        }
        self.busy_ms.retain(|app, (_, exited_at)| {
            now - *exited_at < EXITED_TTL.duration() || running.iter().any(|task| task.app == *app)
        });
        self.busy_ms.iter().map(|(app, (ms, _))| (app.clone(), *ms)).collect()
    }
}

impl UsageMeter {
    /// Returns the cumulative usage so far.
    pub async fn measure(&self) -> UsageReport {
        let traffic =
            timeout(GATEWAY_TIMEOUT, self.traffic()).await.ok().flatten().unwrap_or_default();
        let tasks = self.reconciling.tasks().await.unwrap_or_default();
        let meter = self.clone();
        let read = move || {
            let ids = tasks.into_iter().flat_map(|local| {
                let (assignment, pod) = (&local.assignment, &local.assignment.spec.pod);
                let app = assignment.app_id.clone();
                let ids = if pod.is_empty() {
                    vec![assignment.task_id.clone()]
                } else {
                    pod.iter().map(|container| container.task_id.clone()).collect()
                };
                let is_on_host = assignment.spec.network == TaskNetwork::Host;
                ids.into_iter().map(move |id| (id, app.clone(), is_on_host))
            });
            let used = ids.filter_map(|(id, app, is_on_host)| meter.read_task(id, app, is_on_host));
            (measure_host(&meter.data_dir, &meter.sysfs), used.collect())
        };
        let (host, tasks): (HostUsage, Vec<TaskUsage>) =
            tokio::task::spawn_blocking(read).await.unwrap_or_default();
        let vitals = self.hardware.borrow().vitals.clone();
        let exited_busy_ms = self.ended.lock().update(&tasks, Instant::now());
        UsageReport { host, tasks, exited_busy_ms, vitals, traffic }
    }

    /// Returns a report with the host and at most this task, whose cost is independent of the other tasks.
    pub async fn measure_task(&self, id: TaskId, app: AppId, is_on_host: bool) -> UsageReport {
        let meter = self.clone();
        let read = move || {
            let tasks = Vec::from_iter(meter.read_task(id, app, is_on_host));
            UsageReport {
                host: measure_host(&meter.data_dir, &meter.sysfs),
                tasks,
                ..<_>::default()
            }
        };
        tokio::task::spawn_blocking(read).await.unwrap_or_default()
    }

    fn read_task(&self, id: TaskId, app: AppId, is_on_host: bool) -> Option<TaskUsage> {
        let used = self.runtime.usage(id.as_str())?;
        let network = if is_on_host { None } else { used.network };
        Some(TaskUsage {
            id,
            app,
            busy_ms: used.busy_ms,
            memory_bytes: used.memory_bytes,
            pids: used.pids,
            network,
        })
    }

    /// Returns the usage history of an app on this node, or of the host if `app` is `None`, newest
    /// first.
    pub fn steps(&self, app: Option<&AppId>, span: Span) -> Vec<UsageStep> {
        self.history.lock().steps(app, span)
    }

    /// Records usage history for as long as the agent runs.
    pub(crate) async fn record_history(self) {
        let mut steps = interval(Duration::from_secs(Span::Hour.step_s()));
        // Each measurement represents one full step, so missed ticks must not fire in a burst.
        steps.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut saved_at = Instant::now();
        loop {
            steps.tick().await;
            let now = self.measure().await;
            let has_tasks = !now.tasks.is_empty();
            self.history.lock().record(now, SystemTime::now());
            if has_tasks && saved_at.elapsed() >= SAVE_INTERVAL {
                saved_at = Instant::now();
                self.save_history().await;
            }
        }
    }

    pub(crate) async fn save_history(&self) {
        let Ok(bytes) = codec::to_bytes(&*self.history.lock()) else { return };
        let path = self.data_dir.join(history::FILE);
        let saving =
            tokio::task::spawn_blocking(move || bramble_storage::write_private(&path, &bytes));
        if let Ok(Err(error)) = saving.await {
            tracing::warn!(%error, "failed to save the usage history");
        }
    }

    async fn traffic(&self) -> Option<BTreeMap<AppId, AppTraffic>> {
        match crate::gateway::request(&self.run_dir, &ToGateway::Counts).await {
            Some(FromGateway::Traffic(traffic)) => Some(traffic.apps),
            _ => None,
        }
    }
}

#[test]
fn an_app_leaves_the_metrics_some_time_after_its_last_task() {
    let task = |id: &str| TaskUsage {
        id: bramble_core::model::TaskId::new(id),
        app: AppId::new("/web"),
        busy_ms: 7,
        memory_bytes: 0,
        pids: None,
        network: None,
    };
    let (mut exited, start) = (ExitedUsage::default(), Instant::now());
    let mut total = |periods, tasks: &[TaskUsage]| {
        exited.update(tasks, start + EXITED_TTL.duration() * periods).into_values().next()
    };
    assert_eq!(total(0, &[task("a")]), None);
    assert_eq!(total(0, &[task("b")]), Some(7));
    assert_eq!(total(5, &[task("b")]), Some(7));
    assert_eq!(total(6, &[]), Some(14));
    assert_eq!(total(7, &[]), None);
}
