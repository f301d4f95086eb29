//! Watches a running task of one or several containers: its checks, and the ends of a pod's
//! containers.

use super::TaskNews;
use super::performer::{Container, Performer};
use super::pod::PodWatch;
use crate::checks::{Checks, Resumed, Verdict};
use bramble_core::model::Assignment;
use std::sync::Arc;
use tokio::sync::Semaphore;

pub(super) enum Watch {
    App(Checks),
    Pod(PodWatch),
}

impl Watch {
    /// Starts all checks of a running task.
    pub(super) fn begin<P: Performer>(
        performer: &Arc<P>,
        assignment: &Arc<Assignment>,
        container: &P::Container,
        resumed: Resumed,
        gate: &Arc<Semaphore>,
    ) -> Self {
        let (mut assignment, ip) = (Arc::clone(assignment), container.ip());
        if let Some(check) = container.image_check() {
            Arc::make_mut(&mut assignment).spec.health_checks = vec![check];
        }
        match container.ends() {
            Some(ends) => {
                Watch::Pod(PodWatch::begin(performer, assignment, ip, &resumed, gate, ends))
            }
            None => {
                let (performer, gate) = (Arc::clone(performer), Arc::clone(gate));
                Watch::App(Checks::begin(performer, assignment, ip, resumed, gate))
            }
        }
    }

    /// Stops probing: a task that is being stopped fails its checks, which is not reported.
    pub(super) fn end(&mut self) {
        match self {
            Watch::App(checks) => checks.end(),
            Watch::Pod(pod) => pod.end(),
        }
    }

    /// Waits for the next event; forever if there is nothing to watch. The future may be dropped
    /// and called again.
    pub(super) async fn next(&mut self) -> TaskNews {
        match self {
            Watch::App(checks) => match checks.next().await {
                Verdict::Turned { healthy, probes } => TaskNews::Probed { healthy, probes },
                Verdict::Kill => TaskNews::Unhealthy { container: None },
            },
            Watch::Pod(pod) => pod.next().await,
        }
    }
}
