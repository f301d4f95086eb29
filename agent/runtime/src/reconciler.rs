//! Starts and stops containers until this node runs what the cluster assigned to it.
//!
//! A single async task owns all state: assignments, container states and report sequence numbers.
//! It handles events sequentially, so no lock is needed. It never talks to a master: assignment
//! sets arrive through [`ReconcilerHandle`], and reports leave through the [`Outbox`].

mod adopt;
mod assignment_diff;
mod concurrency;
mod driver;
mod event;
mod event_loop;
mod exit;
mod handle;
mod outbox;
mod pod;
mod task_runner;
mod task_table;
mod terminal_status;
mod watching;

#[cfg(test)]
pub(crate) mod fake;
#[cfg(test)]
mod tests;

pub use assignment_diff::{AssignmentDiff, diff_assignments};
pub use driver::{Container, Driver, Progress, RecoveredTask};
pub use event::{ApplyOutcome, LocalTask, ReconcileError};
pub use event_loop::{Reconciler, UNPLUGGED};
pub use exit::{ContainerExit, PodExits};
pub use handle::{ReconcilerHandle, TaskStates};
pub use outbox::{Outbox, key_of};
pub use pod::{Pod, PodPart, TaskContainers, assemble, member, owners};
pub use task_table::Allocated;
pub use terminal_status::TerminalStatus;
