//! Tracks the status of each container of a pod.

use bramble_core::model::{ContainerStatus, PodTask, TaskState};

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
