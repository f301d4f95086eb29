//! Decides what to do with each task left by a previous agent process.

use super::driver::RecoveredTask;
use super::terminal_status::{TerminalStatus, executor_died, host_rebooted, terminal_status};
use crate::ledger::TaskRecord;
use bramble_core::model::{Assignment, TaskState};

/// The action to take for one task after an agent restart.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Recovery<C> {
    /// The container exists, so adopt it.
    AdoptCreated(C),
    AdoptRunning(C),
    /// The task exited, and the exit has not been reported.
    Report(TerminalStatus),
    /// The exit was already reported; only cleanup remains.
    AlreadyReported,
    /// The task has never run: start it from the beginning.
    StartFresh,
    /// The container belongs to no assignment, or to a task that has ended: stop it without a report.
    Discard(C),
    /// Only files are left, of a task that is not assigned.
    Clean,
}

/// Chooses the recovery action from the assignment, the ledger record and the state of the host.
pub(super) fn recovery<C>(
    assignment: Option<&Assignment>,
    record: Option<&TaskRecord>,
    recovered: Option<RecoveredTask<C>>,
    boot_id: &str,
) -> Recovery<C> {
    if record.is_some_and(|record| record.state.is_terminal()) {
        return match recovered {
            // A terminal status was already reported, so any remaining container must be stopped.
            Some(RecoveredTask::Created(container) | RecoveredTask::Running(container)) => {
                Recovery::Discard(container)
            }
            _ => Recovery::AlreadyReported,
        };
    }
    let Some(assignment) = assignment else {
        return match recovered {
            Some(RecoveredTask::Created(container) | RecoveredTask::Running(container)) => {
                Recovery::Discard(container)
            }
            _ => Recovery::Clean,
        };
    };
    match recovered {
        Some(RecoveredTask::Created(container)) => Recovery::AdoptCreated(container),
        Some(RecoveredTask::Running(container)) => Recovery::AdoptRunning(container),
        Some(RecoveredTask::Exited(exit)) => {
            let reason = record.and_then(|record| record.stop_reason.as_ref());
            Recovery::Report(terminal_status(&exit, &assignment.spec, reason))
        }
        // Even a dead executor leaves its run directory behind. If that is missing, /run was
        // cleared, so report a reboot.
        None if record.is_some_and(|record| {
            record.state == TaskState::Running && record.stop_reason.is_none()
        }) =>
        {
            Recovery::Report(host_rebooted())
        }
        Some(RecoveredTask::Dead) | None => recover_missing(record, boot_id),
    }
}

/// Chooses the recovery action for an assigned task that has no container.
fn recover_missing<C>(record: Option<&TaskRecord>, boot_id: &str) -> Recovery<C> {
    let Some(record) = record else {
        return Recovery::StartFresh;
    };
    match record.state {
        TaskState::Staging => Recovery::StartFresh,
        // Safe only within the same boot, where a started task would still have its container.
        // After a reboot, the task may have run just before a power cut.
        TaskState::Starting if record.boot_id == boot_id => Recovery::StartFresh,
        _ if record.boot_id != boot_id => Recovery::Report(host_rebooted()),
        _ => Recovery::Report(executor_died(record.stop_reason.as_ref())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reconciler::exit::ContainerExit;
    use crate::samples::assignment;
    use bramble_core::model::ExitReason;
    use bramble_protocol::executor::ExitRecord;

    const CONTAINER: &str = "container";

    fn task_record(state: TaskState, boot_id: &str, stop_reason: Option<&str>) -> TaskRecord {
        TaskRecord {
            sequence: 1,
            state,
            healthy: None,
            ip: None,
            running_since_ms: None,
            boot_id: boot_id.into(),
            stop_reason: stop_reason.map(|text| text.to_string().into()),
            probes: None,
            containers: Vec::new(),
            size: None,
            ran: false,
            restarts: 0,
            last_exit: String::new(),
            image_digests: <_>::default(),
        }
    }

    fn exit(code: i32, stopped: bool) -> RecoveredTask<&'static str> {
        RecoveredTask::Exited(ContainerExit::Exited(ExitRecord {
            code,
            oom: false,
            stopped,
            failure: None,
            lease_over: false,
        }))
    }

    fn failed(reason: ExitReason, message: &str, exit_code: Option<i32>) -> Recovery<&'static str> {
        Recovery::Report(TerminalStatus {
            state: TaskState::Failed,
            exit_code,
            ..TerminalStatus::killed(reason, message)
        })
    }

    fn killed(reason: ExitReason, message: &str) -> Recovery<&'static str> {
        Recovery::Report(TerminalStatus::killed(reason, message))
    }

    #[test]
    fn assigned_tasks_after_a_restart() {
        use TaskState::{Finished, Running, Staging, Starting};
        let running = || Some(task_record(Running, "now", None));
        let down = || Some(task_record(Running, "now", Some("node went down")));
        let before = || Some(task_record(Running, "before", None));
        let cases = [
            ("never begun", None, None, Recovery::StartFresh),
            ("was pulling", Some(task_record(Staging, "now", None)), None, Recovery::StartFresh),
            ("was starting", Some(task_record(Starting, "now", None)), None, Recovery::StartFresh),
            (
                "half made",
                Some(task_record(Starting, "now", None)),
                Some(RecoveredTask::Dead),
                Recovery::StartFresh,
            ),
            ("starting when the power went", Some(task_record(Starting, "before", None)), None, {
                killed(ExitReason::NodeRebooted, "the node rebooted")
            }),
            (
                "created",
                Some(task_record(Starting, "now", None)),
                Some(RecoveredTask::Created(CONTAINER)),
                { Recovery::AdoptCreated(CONTAINER) },
            ),
            ("running", running(), Some(RecoveredTask::Running(CONTAINER)), {
                Recovery::AdoptRunning(CONTAINER)
            }),
            ("ran on, its report was lost", None, Some(RecoveredTask::Running(CONTAINER)), {
                Recovery::AdoptRunning(CONTAINER)
            }),
            ("ended by itself", running(), Some(exit(3, false)), {
                failed(ExitReason::Exited, "Command exited with status 3", Some(3))
            }),
            (
                "executor died",
                running(),
                Some(RecoveredTask::Dead),
                failed(ExitReason::ExecutorDied, "executor died", None),
            ),
            (
                "run directory cleared",
                running(),
                None,
                killed(ExitReason::NodeRebooted, "the node rebooted"),
            ),
            (
                "went down and was not told",
                down(),
                None,
                killed(ExitReason::NodeShutdown, "node went down"),
            ),
            ("rebooted", before(), None, killed(ExitReason::NodeRebooted, "the node rebooted")),
            ("rebooted, run dir on disk", before(), Some(RecoveredTask::Dead), {
                killed(ExitReason::NodeRebooted, "the node rebooted")
            }),
            (
                "told already",
                Some(task_record(Finished, "now", None)),
                None,
                Recovery::AlreadyReported,
            ),
            (
                "told already, traces left",
                Some(task_record(Finished, "now", None)),
                { Some(exit(0, false)) },
                Recovery::AlreadyReported,
            ),
        ];
        let task = assignment("a", true);
        for (name, record, recovered, expected) in cases {
            let actual = recovery(Some(&task), record.as_ref(), recovered, "now");
            assert_eq!(actual, expected, "{name}");
        }
    }

    #[test]
    fn unassigned_tasks_after_a_restart() {
        let running = task_record(TaskState::Running, "now", None);
        let cases = [
            ("lives", Some(RecoveredTask::Running(CONTAINER)), Recovery::Discard(CONTAINER)),
            ("waits", Some(RecoveredTask::Created(CONTAINER)), Recovery::Discard(CONTAINER)),
            ("ended", Some(exit(0, true)), Recovery::Clean),
            ("dead", Some(RecoveredTask::Dead), Recovery::Clean),
            ("only known by the ledger", None, Recovery::Clean),
        ];
        for (name, recovered, expected) in cases {
            assert_eq!(recovery(None, Some(&running), recovered, "now"), expected, "{name}");
        }
    }
}
