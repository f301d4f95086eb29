//! Measures the resource usage of this node and its tasks, and the traffic through its gateway.

mod history;
mod host;

pub use host::measure as measure_host;

use crate::hardware::Hardware;
use crate::reconciler::ReconcilerHandle;
use crate::runtime::Runtime;
use bramble_core::model::{AppId, TaskNetwork};
use bramble_net::{read_frame, write_frame};
use bramble_protocol::gateway::{AppTraffic, FromGateway, GATEWAY_SOCKET, ToGateway};
use bramble_protocol::usage::{HostUsage, Span, TaskUsage, UsageReport, UsageStep};
use history::History;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UnixStream;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval, timeout};

/// Maximum wait for the gateway's traffic counters.
const GATEWAY_TIMEOUT: Duration = Duration::from_secs(1);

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

/// CPU time of exited tasks, retained so that an app's total never decreases.
#[derive(Default)]
pub(crate) struct ExitedUsage {
    last: Vec<TaskUsage>,
    busy_ms: BTreeMap<AppId, u64>,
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
            let used = ids.filter_map(|(id, app, is_on_host)| {
                let used = meter.runtime.usage(id.as_str())?;
                Some(TaskUsage {
                    id,
                    app,
                    busy_ms: used.busy_ms,
                    memory_bytes: used.memory_bytes,
                    pids: used.pids,
                    network: used.network.filter(|_| !is_on_host),
                })
            });
            (measure_host(&meter.data_dir, &meter.sysfs), used.collect())
        };
        let (host, tasks): (HostUsage, Vec<TaskUsage>) =
            tokio::task::spawn_blocking(read).await.unwrap_or_default();
        let vitals = self.hardware.borrow().vitals.clone();
        let exited_busy_ms = self.ended(&tasks);
        UsageReport { host, tasks, exited_busy_ms, vitals, traffic }
    }

    fn ended(&self, now: &[TaskUsage]) -> BTreeMap<AppId, u64> {
        let mut exited = self.ended.lock();
        for task in std::mem::replace(&mut exited.last, now.to_vec()) {
            if !now.iter().any(|current| current.id == task.id) {
                *exited.busy_ms.entry(task.app).or_default() += task.busy_ms;
            }
        }
        exited.busy_ms.clone()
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
        loop {
            steps.tick().await;
            let now = self.measure().await;
            self.history.lock().record(now);
        }
    }

    async fn traffic(&self) -> Option<BTreeMap<AppId, AppTraffic>> {
        let mut stream = UnixStream::connect(self.run_dir.join(GATEWAY_SOCKET)).await.ok()?;
        write_frame(&mut stream, &ToGateway::Counts).await.ok()?;
        match read_frame(&mut stream).await.ok()? {
            Some(FromGateway::Traffic(traffic)) => Some(traffic.apps),
            _ => None,
        }
    }
}
