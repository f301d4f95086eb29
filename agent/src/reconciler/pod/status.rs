//! Pure functions that compute the reported status of a pod and its containers.

use super::PodExits;
use crate::reconciler::driver::ContainerExit;
use crate::reconciler::terminal_status::{LEASE_EXPIRED, TerminalStatus, terminal_status};
use bramble_core::model::{ContainerStatus, PodTask, TaskSpec, TaskState};

/// Message for a pod whose containers all exited successfully.
const ALL_FINISHED: &str = "every container exited with status 0";
/// Message for a pod that was stopped, if no other reason is given.
const STOPPED: &str = "stopped";

/// Computes a pod's terminal status. The pod fails if a container failed on its own, and the
/// message names that container.
pub(in crate::reconciler) fn pod_terminal_status(
    ends: &PodExits,
    spec: &TaskSpec,
    stop_reason: Option<&str>,
) -> TerminalStatus {
    let containers = ended(ends, &spec.pod, stop_reason);
    let culprit = ends.first_failure.and_then(|at| containers.get(at)?.as_ref());
    let (state, message, exit_code) = match culprit {
        None => (TaskState::Finished, ALL_FINISHED.to_string(), Some(0)),
        Some(one) if one.state == TaskState::Failed => {
            (TaskState::Failed, format!("container {}: {}", one.name, one.message), one.exit_code)
        }
        Some(_) if ends.exits.iter().flatten().any(is_lease_over) => {
            (TaskState::Killed, stop_reason.unwrap_or(LEASE_EXPIRED).to_string(), None)
        }
        Some(_) => (TaskState::Killed, stop_reason.unwrap_or(STOPPED).to_string(), None),
    };
    let containers = containers.into_iter().flatten().collect();
    TerminalStatus { state, message, exit_code, containers, last_output: String::new() }
}

fn is_lease_over(ending: &ContainerExit) -> bool {
    matches!(ending, ContainerExit::Exited(exit) if exit.lease_over)
}

/// Returns the status of each exited container, evaluated as if it were a standalone task.
pub(super) fn ended(
    ends: &PodExits,
    pod: &[PodTask],
    stop_reason: Option<&str>,
) -> Vec<Option<ContainerStatus>> {
    let judged = |at: usize, reason: Option<&str>| {
        let ending = ends.exits.get(at)?.as_ref()?;
        Some(terminal_status(ending, &pod.get(at)?.spec, reason))
    };
    let failed = ends.first_failure.filter(|at| {
        judged(*at, stop_reason).is_some_and(|terminal| terminal.state == TaskState::Failed)
    });
    let stopped_by = failed.and_then(|at| Some(format!("container {} failed", pod.get(at)?.name)));
    let status = |(at, task): (usize, &PodTask)| {
        let reason = match failed {
            Some(culprit) if culprit != at => stop_reason.or(stopped_by.as_deref()),
            _ => stop_reason,
        };
        let TerminalStatus { state, message, exit_code, .. } = judged(at, reason)?;
        Some(ContainerStatus { name: task.name.clone(), state, message, healthy: None, exit_code })
    };
    pod.iter().enumerate().map(status).collect()
}

/// Merges the updates in `told` into the known states of a pod's containers. Non-terminal
/// containers without an update take the pod's state. Returns an empty list for an app.
pub(in crate::reconciler) fn merge_container_statuses(
    known: &[ContainerStatus],
    pod: &[PodTask],
    told: &[ContainerStatus],
    state: TaskState,
    message: &str,
) -> Vec<ContainerStatus> {
    let fresh = |task: &PodTask| ContainerStatus {
        name: task.name.clone(),
        state: TaskState::Staging,
        message: String::new(),
        healthy: None,
        exit_code: None,
    };
    let mut containers: Vec<ContainerStatus> = match known {
        [] => pod.iter().map(fresh).collect(),
        known => known.to_vec(),
    };
    for container in &mut containers {
        if let Some(told) = told.iter().find(|told| told.name == container.name) {
            *container =
                ContainerStatus { healthy: told.healthy.or(container.healthy), ..told.clone() };
        } else if !container.state.is_terminal() {
            container.state = state;
            if state.is_terminal() {
                container.message = message.to_string();
            }
        }
    }
    containers
}
