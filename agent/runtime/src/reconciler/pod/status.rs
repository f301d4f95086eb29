//! Tracks the status of each container of a pod.

use bramble_core::model::{ContainerStatus, PodTask, TaskState};

/// Merges the updates in `reported` into the known states of a pod's containers. Non-terminal
/// containers without an update take the pod's state. Returns an empty list for an app.
pub(in crate::reconciler) fn merge_container_statuses(
    previous: &[ContainerStatus],
    pod: &[PodTask],
    reported: &[ContainerStatus],
    state: TaskState,
    message: &str,
) -> Vec<ContainerStatus> {
    let initial_status = |task: &PodTask| ContainerStatus {
        name: task.name.clone(),
        state: TaskState::Staging,
        message: String::new(),
        healthy: None,
        exit_code: None,
    };
    let mut containers: Vec<ContainerStatus> = match previous {
        [] => pod.iter().map(initial_status).collect(),
        previous => previous.to_vec(),
    };
    for container in &mut containers {
        if let Some(reported) = reported.iter().find(|reported| reported.name == container.name) {
            *container = ContainerStatus {
                healthy: reported.healthy.or(container.healthy),
                ..reported.clone()
            };
        } else if !container.state.is_terminal() {
            container.state = state;
            if state.is_terminal() {
                container.message = message.to_string();
            }
        }
    }
    containers
}
