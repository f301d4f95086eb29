//! How a container, or each container of a pod, exited.

use bramble_protocol::executor::ExitRecord;

/// The outcome of a container's exit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ContainerExit {
    Exited(ExitRecord),
    /// The executor died without an exit record. No container processes remain.
    ExecutorDied,
    /// Every container of a pod has exited.
    Pod(PodExits),
}

/// The exits of a pod's containers so far, in definition order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodExits {
    pub exits: Vec<Option<ContainerExit>>,
    /// Index of the first container that failed, which causes the others to be stopped.
    pub first_failure: Option<usize>,
}

impl PodExits {
    pub(super) fn record(&mut self, index: usize, exit: ContainerExit) {
        if self.first_failure.is_none() && !is_success(&exit) {
            self.first_failure = Some(index);
        }
        self.exits[index] = Some(exit);
    }
}

/// Returns whether a container exited successfully.
pub(super) fn is_success(container_exit: &ContainerExit) -> bool {
    match container_exit {
        ContainerExit::Exited(exit) => exit.code == 0 && !exit.stopped && exit.failure.is_none(),
        ContainerExit::Pod(exits) => exits.first_failure.is_none(),
        ContainerExit::ExecutorDied => false,
    }
}
