//! Rules for tasks with persistent volumes, which run without a lease.
//!
//! Such a task can run only on this node, so the agent can guarantee by itself that two tasks never
//! use the same volume. A lease gives the same guarantee across nodes.

use super::Reconciler;
use crate::reconciler::driver::Driver;
use bramble_core::model::{Assignment, TaskId};
use std::sync::Arc;

impl<P: Driver> Reconciler<P> {
    /// Waives the lease of irreplaceable tasks, which only an operator can replace. A task started
    /// with a lease keeps it even if a leader running another bramble version assigns it without
    /// one, because the task's executor enforces the deadline.
    pub(super) fn adjust_leases(&self, assignments: &mut [Assignment]) {
        for task in assignments {
            let current = self
                .task_table
                .assignments
                .get(&task.task_id)
                .map(|current| &current.spec.disconnect);
            task.spec.disconnect.fenced |= current.is_some_and(|current| current.fenced);
            if task.spec.disconnect.irreplaceable && current.is_none_or(|current| !current.leased) {
                task.spec.waive_lease();
            }
        }
    }

    /// Returns whether another task may still be using this task's volumes or writable layer. Those
    /// of a container without an assignment are unknown, so it counts as using all of them.
    pub(super) fn volume_is_busy(&self, task: &Assignment) -> bool {
        (task.spec.mounted_volumes().next().is_some() || task.spec.layer.is_some())
            && (!self.discarding.is_empty()
                || self.controls.iter().any(|(id, other)| {
                    *id != task.task_id && other.assigned.borrow().conflicts_with(task)
                }))
    }

    /// Returns whether to keep an assignment that the leader has removed. A node that is shutting
    /// down keeps a stopped stateful task until its replacement is assigned, so that the node has a
    /// task to start at boot.
    pub(super) fn retains_across_reboot(&self, id: &TaskId, upserts: &[Arc<Assignment>]) -> bool {
        let Some(task) = self.task_table.assignments.get(id).filter(|_| self.shutting_down) else {
            return false;
        };
        task.run
            && task.spec.disconnect.irreplaceable
            && !upserts.iter().any(|new| new.conflicts_with(task))
    }

    /// Returns the assignments whose volumes are taken over by tasks in `upserts`.
    pub(super) fn superseded_by(&self, upserts: &[Arc<Assignment>]) -> Vec<TaskId> {
        let superseded = |current: &&Arc<Assignment>| {
            upserts.iter().any(|new| new.task_id != current.task_id && new.conflicts_with(current))
        };
        self.task_table
            .assignments
            .values()
            .filter(superseded)
            .map(|current| current.task_id.clone())
            .collect()
    }
}
