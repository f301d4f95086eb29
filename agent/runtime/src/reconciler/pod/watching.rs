//! Watches a running pod: the checks of each container, and which containers have exited.

use super::member;
use crate::checks::{CheckEvent, Checks, InitialCheckState};
use crate::reconciler::driver::Driver;
use crate::reconciler::event::TaskEvent;
use crate::reconciler::exit::PodExits;
use crate::reconciler::terminal_status::container_statuses;
use bramble_core::model::{Assignment, ContainerStatus, ProbeReport, TaskState};
use futures_util::future::select_all;
use std::sync::Arc;
use tokio::sync::{Semaphore, watch};

/// Monitors the checks and exits of a pod's containers.
pub(in crate::reconciler) struct PodWatch {
    pod: Arc<Assignment>,
    exits: watch::Receiver<PodExits>,
    members: Vec<Member>,
}

struct Member {
    checks: Checks,
    has_health: bool,
    healthy: Option<bool>,
}

impl PodWatch {
    /// Starts the checks of all running containers.
    pub(in crate::reconciler) fn begin<P: Driver>(
        driver: &Arc<P>,
        pod: Arc<Assignment>,
        ip: Option<String>,
        resumed: &InitialCheckState,
        gate: &Arc<Semaphore>,
        mut exits: watch::Receiver<PodExits>,
    ) -> Self {
        let members =
            pod.spec.pod.iter().zip(split_by_container(resumed, &pod)).map(|(task, resumed)| {
                let healthy = resumed.healthy;
                let container = Arc::new(member(&pod, task));
                let has_health = !container.spec.health_checks.is_empty();
                let (driver, gate) = (Arc::clone(driver), Arc::clone(gate));
                let checks = Checks::start(driver, container, ip.clone(), resumed, gate);
                Member { checks, has_health, healthy }
            });
        let members = members.collect();
        if exits.borrow().exits.iter().any(Option::is_some) {
            exits.mark_changed();
        }
        Self { pod, exits, members }
    }

    /// Stops probing.
    pub(in crate::reconciler) fn end(&mut self) {
        self.members.iter_mut().for_each(|member| member.checks.stop());
    }

    /// Waits for the next event from any container. Cancel-safe.
    pub(in crate::reconciler) async fn next(&mut self) -> TaskEvent {
        let events = self.members.iter_mut().map(|member| Box::pin(member.checks.next()));
        let event = tokio::select! {
            Ok(()) = self.exits.changed() => None,
            (event, at, _) = select_all(events) => Some((at, event)),
        };
        match event {
            None => self.handle_exits(),
            Some((at, CheckEvent::Changed { healthy, .. })) => self.members[at].healthy = healthy,
            Some((at, CheckEvent::Kill)) => {
                return TaskEvent::Unhealthy {
                    container: Some(self.pod.spec.pod[at].name.clone()),
                };
            }
        }
        self.status_event()
    }

    /// Stops the checks of exited or stopping containers, so that their failures are not reported.
    fn handle_exits(&mut self) {
        let exits = self.exits.borrow_and_update();
        for (member, exit) in self.members.iter_mut().zip(&exits.exits) {
            if exit.is_some() || exits.first_failure.is_some() {
                member.checks.stop();
            }
        }
    }

    fn status_event(&self) -> TaskEvent {
        let exits = self.exits.borrow();
        let exit_statuses = container_statuses(&exits, &self.pod.spec.pod, None);
        let containers = self.pod.spec.pod.iter().zip(&self.members).zip(exit_statuses);
        let containers = containers.map(|((task, member), exit_status)| {
            let running = || ContainerStatus {
                name: task.name.clone(),
                state: TaskState::Running,
                message: String::new(),
                healthy: None,
                exit_code: None,
            };
            ContainerStatus { healthy: member.healthy, ..exit_status.unwrap_or_else(running) }
        });
        TaskEvent::Containers {
            containers: containers.collect(),
            healthy: pod_health(&self.members, &exits),
            probes: self.probes(),
        }
    }

    /// Returns the probe states of all containers, in definition order.
    fn probes(&self) -> ProbeReport {
        let mut all = ProbeReport::default();
        for reported in self.members.iter().map(|member| member.checks.reported()) {
            all.health.extend(reported.health.iter().cloned());
            all.readiness.extend(reported.readiness.iter().cloned());
            all.check = all.check.or(reported.check);
        }
        all
    }
}

/// Returns unhealthy if any running container is, and healthy if all running containers with health
/// checks are.
fn pod_health(members: &[Member], exits: &PodExits) -> Option<bool> {
    let running = members.iter().zip(&exits.exits).filter(|(_, exit)| exit.is_none());
    let healths: Vec<Option<bool>> =
        running.filter(|(m, _)| m.has_health).map(|(m, _)| m.healthy).collect();
    if healths.contains(&Some(false)) {
        return Some(false);
    }
    (!healths.is_empty() && healths.iter().all(|healthy| *healthy == Some(true))).then_some(true)
}

/// Splits the pod's saved probe state by container.
fn split_by_container(resumed: &InitialCheckState, pod: &Assignment) -> Vec<InitialCheckState> {
    let mut reported = resumed.probes.clone().unwrap_or_default();
    let part = |task: &bramble_core::model::PodTask| {
        let spec = &task.spec;
        let is_complete = reported.health.len() >= spec.health_checks.len()
            && reported.readiness.len() >= spec.readiness.len();
        let probes = is_complete.then(|| ProbeReport {
            awaits_image_check: false,
            health: reported.health.drain(..spec.health_checks.len()).collect(),
            readiness: reported.readiness.drain(..spec.readiness.len()).collect(),
            check: None,
        });
        let healthy = match &probes {
            Some(reported) if !reported.health.is_empty() => container_health(reported),
            _ => None,
        };
        InitialCheckState { healthy, probes, running_since_ms: resumed.running_since_ms }
    };
    pod.spec.pod.iter().map(part).collect()
}

fn container_health(report: &ProbeReport) -> Option<bool> {
    if report.health.iter().any(|health| health.alive == Some(false)) {
        return Some(false);
    }
    report.health.iter().all(|health| health.alive == Some(true)).then_some(true)
}
