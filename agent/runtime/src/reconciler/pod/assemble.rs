//! Reassembles pods from the containers left by a previous agent process.

use super::{Pod, PodPart, TaskContainers};
use crate::reconciler::driver::{Container, RecoveredTask};
use crate::reconciler::exit::{ContainerExit, PodExits, is_success};
use bramble_core::model::{Assignment, TaskId};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maps each pod container's ID to its pod's assignment.
pub fn owners(
    assignments: &BTreeMap<TaskId, Arc<Assignment>>,
) -> BTreeMap<&TaskId, &Arc<Assignment>> {
    let pods = assignments.values();
    pods.flat_map(|pod| pod.spec.pod.iter().map(move |task| (&task.task_id, pod))).collect()
}

/// Groups recovered containers by pod. Other containers are passed through unchanged.
pub fn assemble<C: Container>(
    assignments: &BTreeMap<TaskId, Arc<Assignment>>,
    mut recovered: BTreeMap<TaskId, RecoveredTask<C>>,
) -> BTreeMap<TaskId, RecoveredTask<TaskContainers<C>>> {
    let mut assembled = BTreeMap::new();
    for (id, pod) in assignments.iter().filter(|(_, task)| !task.spec.pod.is_empty()) {
        let parts = pod.spec.pod.iter().map(|task| recovered.remove(&task.task_id)).collect();
        if let Some(recovered) = assemble_pod(pod, parts) {
            assembled.insert(id.clone(), recovered);
        }
    }
    let standalone = recovered.into_iter().map(|(id, recovered)| {
        let recovered = match recovered {
            RecoveredTask::Created(container) => {
                RecoveredTask::Created(TaskContainers::One(container))
            }
            RecoveredTask::Running(container) => {
                RecoveredTask::Running(TaskContainers::One(container))
            }
            RecoveredTask::Exited(exit) => RecoveredTask::Exited(exit),
            RecoveredTask::Dead => RecoveredTask::Dead,
        };
        (id, recovered)
    });
    assembled.extend(standalone);
    assembled
}

/// Derives a pod's state from its containers. If some have no files or no executor, the agent
/// exited while creating the pod. However, if any container has run, all of them were created, and
/// the missing ones count as exited.
fn assemble_pod<C: Container>(
    pod: &Assignment,
    parts: Vec<Option<RecoveredTask<C>>>,
) -> Option<RecoveredTask<TaskContainers<C>>> {
    if parts.iter().all(Option::is_none) {
        return None;
    }
    let is_present =
        |part: &Option<RecoveredTask<C>>| !matches!(part, None | Some(RecoveredTask::Dead));
    if !parts.iter().all(is_present) && !parts.iter().any(has_run) {
        return Some(RecoveredTask::Dead);
    }
    let created = parts.iter().any(|part| matches!(part, Some(RecoveredTask::Created(_))));
    let parts: Vec<PodPart<C>> = parts
        .into_iter()
        .map(|part| match part {
            Some(RecoveredTask::Created(container) | RecoveredTask::Running(container)) => {
                PodPart::Live(container)
            }
            Some(RecoveredTask::Exited(exit)) => PodPart::Exited(exit),
            Some(RecoveredTask::Dead) | None => PodPart::Exited(ContainerExit::ExecutorDied),
        })
        .collect();
    if let Some(exits) = exits_if_all_exited(&parts) {
        return Some(RecoveredTask::Exited(ContainerExit::Pod(exits)));
    }
    let containers = TaskContainers::Pod(Pod::new(pod, parts));
    Some(if created {
        RecoveredTask::Created(containers)
    } else {
        RecoveredTask::Running(containers)
    })
}

fn has_run<C>(part: &Option<RecoveredTask<C>>) -> bool {
    match part {
        Some(RecoveredTask::Running(_)) => true,
        Some(RecoveredTask::Exited(ContainerExit::Exited(exit))) => exit.failure.is_none(),
        _ => false,
    }
}

fn exits_if_all_exited<C>(parts: &[PodPart<C>]) -> Option<PodExits> {
    let exits: Option<Vec<Option<ContainerExit>>> = parts
        .iter()
        .map(|part| match part {
            PodPart::Exited(exit) => Some(Some(exit.clone())),
            PodPart::Live(_) => None,
        })
        .collect();
    let exits = exits?;
    let first_failure = exits.iter().flatten().position(|exit| !is_success(exit));
    Some(PodExits { exits, first_failure })
}
