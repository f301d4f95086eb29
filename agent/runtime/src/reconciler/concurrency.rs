//! Concurrency limits for image fetches, container starts and probes on this node.

use bramble_core::model::TaskId;
use std::sync::Arc;
use tokio::sync::{Semaphore, SemaphorePermit, watch};

/// Maximum concurrent container starts. Each takes about 30 ms of CPU, so more would only compete
/// for the same cores.
pub(super) const STARTS_MAX: usize = 8;
/// Maximum concurrent starts of job runs. They are also limited to one per CPU, so that an app
/// that starts meanwhile does not compete with many of them.
const RUN_STARTS_MAX: usize = 6;
/// Maximum concurrent image fetches. More would only compete for bandwidth and disk.
const FETCHES_MAX: usize = 8;
/// Maximum number of probes that run at the same time.
const PROBES_MAX: usize = 64;

pub(super) struct ConcurrencyLimits {
    starts: Semaphore,
    runs: Semaphore,
    /// Number of app tasks that are starting or waiting for a permit.
    apps: watch::Sender<usize>,
    pub(super) fetches: Semaphore,
    pub(super) probes: Arc<Semaphore>,
}

/// A permit to create and start one container. It must be released after the start, or other
/// containers could never start.
pub(super) struct StartPermit<'a> {
    _run_permit: Option<SemaphorePermit<'a>>,
    /// `None` only if the semaphore is closed, which never happens.
    _permit: Option<SemaphorePermit<'a>>,
    _app: Option<AppStart<'a>>,
}

struct AppStart<'a>(&'a watch::Sender<usize>);

impl<'a> AppStart<'a> {
    fn begin(apps: &'a watch::Sender<usize>) -> Self {
        apps.send_modify(|number| *number += 1);
        Self(apps)
    }
}

impl Drop for AppStart<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|number| *number -= 1);
    }
}

impl ConcurrencyLimits {
    pub(super) fn new() -> Self {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        Self {
            starts: Semaphore::new(STARTS_MAX),
            runs: Semaphore::new(processors.min(RUN_STARTS_MAX)),
            apps: watch::Sender::new(0),
            fetches: Semaphore::new(FETCHES_MAX),
            probes: Arc::new(Semaphore::new(PROBES_MAX)),
        }
    }

    /// Waits until a task may start. Apps take priority, because hundreds of job runs may be due at
    /// once.
    pub(super) async fn acquire_start(&self, task: &TaskId) -> StartPermit<'_> {
        if TaskId::is_of_app(task.as_str()) {
            let app = AppStart::begin(&self.apps);
            let permit = self.starts.acquire().await.ok();
            return StartPermit { _run_permit: None, _permit: permit, _app: Some(app) };
        }
        let run_permit = self.runs.acquire().await.ok();
        let _fails_only_without_a_sender =
            self.apps.subscribe().wait_for(|apps| *apps == 0).await.is_ok();
        let permit = self.starts.acquire().await.ok();
        StartPermit { _run_permit: run_permit, _permit: permit, _app: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[tokio::test]
    async fn app_starts_take_priority_over_job_runs() {
        let limits = ConcurrencyLimits::new();
        let (app, run) = (TaskId::new("web.1"), TaskId::new("@jobs_a.1"));
        let app_permit = limits.acquire_start(&app).await;
        let mut pending = Box::pin(limits.acquire_start(&run));
        assert!((&mut pending).now_or_never().is_none());
        drop(app_permit);
        let mut run_permits = vec![pending.await];
        while let Some(another) = limits.acquire_start(&run).now_or_never() {
            run_permits.push(another);
        }
        assert!(run_permits.len() <= RUN_STARTS_MAX);
        assert!(limits.acquire_start(&app).now_or_never().is_some());
        // A cancelled waiter does not block others.
        let all: Vec<StartPermit<'_>> =
            std::iter::from_fn(|| limits.acquire_start(&app).now_or_never()).collect();
        assert_eq!(all.len(), STARTS_MAX - run_permits.len());
        drop((all, run_permits));
        assert!(limits.acquire_start(&run).now_or_never().is_some());
    }
}
