//! Monitors a running task: its checks and, for a pod, the exits of its containers.

use super::driver::{Container, Driver};
use super::event::TaskEvent;
use super::pod::PodWatch;
use crate::checks::{CheckEvent, Checks, InitialCheckState};
use bramble_core::model::Assignment;
use std::sync::Arc;
use tokio::sync::Semaphore;

pub(super) enum TaskMonitor {
    App(Checks),
    Pod(PodWatch),
}

impl TaskMonitor {
    /// Starts all checks of a running task.
    pub(super) fn begin<P: Driver>(
        driver: &Arc<P>,
        assignment: &Arc<Assignment>,
        container: &P::Container,
        resumed: InitialCheckState,
        probe_permits: &Arc<Semaphore>,
    ) -> Self {
        let (mut assignment, ip) = (Arc::clone(assignment), container.ip());
        if let Some(check) = container.image_check() {
            let spec = &mut Arc::make_mut(&mut assignment).spec;
            spec.health_checks = vec![check];
            spec.only_reports_health |= spec.docker_lifecycle;
        }
        match container.pod_exits() {
            Some(exits) => TaskMonitor::Pod(PodWatch::begin(
                driver,
                assignment,
                ip,
                &resumed,
                probe_permits,
                exits,
            )),
            None => {
                let (driver, probe_permits) = (Arc::clone(driver), Arc::clone(probe_permits));
                TaskMonitor::App(Checks::start(driver, assignment, ip, resumed, probe_permits))
            }
        }
    }

    /// Stops probing, so that check failures of a stopping task are not reported.
    pub(super) fn end(&mut self) {
        match self {
            TaskMonitor::App(checks) => checks.stop(),
            TaskMonitor::Pod(pod) => pod.end(),
        }
    }

    /// Waits for the next event. Never resolves if there is nothing to monitor. Cancel-safe.
    pub(super) async fn next(&mut self) -> TaskEvent {
        match self {
            TaskMonitor::App(checks) => match checks.next().await {
                CheckEvent::Changed { healthy, probes } => TaskEvent::Probed { healthy, probes },
                CheckEvent::Kill => TaskEvent::Unhealthy { container: None },
            },
            TaskMonitor::Pod(pod) => pod.next().await,
        }
    }
}
