//! Maps a task's exit to a terminal state and message, using the wording of Mesos' command
//! executor.

use super::driver::ContainerExit;
use super::pod::pod_terminal_status;
use bramble_core::model::{BYTES_PER_MIB, ContainerStatus, EXITED_WITH, TaskSpec, TaskState};

/// An exit code above this value means that the process was killed by a signal.
const SIGNAL_BASE: i32 = 128;
const SIGNAL_MAX: i32 = 64;

/// Message for a task that was stopped because its lease expired.
pub const LEASE_EXPIRED: &str = "stopped: the lease expired because no master was reachable";

/// How a task exited, or why it could not start, as reported to users.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TerminalStatus {
    pub state: TaskState,
    pub message: String,
    pub exit_code: Option<i32>,
    /// For a pod that was started, the final status of each container.
    pub containers: Vec<ContainerStatus>,
    /// The last lines that a failed task wrote to its standard error.
    pub last_output: String,
}

impl TerminalStatus {
    /// The task was stopped on purpose, so no launch backoff applies.
    pub fn killed(message: impl Into<String>) -> Self {
        Self::new(TaskState::Killed, message.into(), None)
    }

    /// The task failed, so the launch backoff applies.
    pub fn failed(message: impl Into<String>) -> Self {
        Self::new(TaskState::Failed, message.into(), None)
    }

    /// The task requests something that this node does not allow, so a retry would fail too.
    pub fn error(message: impl Into<String>) -> Self {
        Self::new(TaskState::Error, message.into(), None)
    }

    /// Prefixes the message with the name of the pod container that it concerns.
    pub fn of_container(self, name: &str) -> Self {
        Self { message: format!("container {name}: {}", self.message), ..self }
    }

    fn new(state: TaskState, message: String, exit_code: Option<i32>) -> Self {
        Self { state, message, exit_code, containers: Vec::new(), last_output: String::new() }
    }
}

/// Converts an exit into a terminal status. `stop_reason` is why the agent stopped the task, if
/// that is worth reporting.
///
/// A dead executor is a failure, not a loss (in Mesos, "executor terminated" is TASK_FAILED),
/// because the agent is running and knows that the container is gone.
pub fn terminal_status(
    ending: &ContainerExit,
    spec: &TaskSpec,
    stop_reason: Option<&str>,
) -> TerminalStatus {
    let exit = match ending {
        ContainerExit::ExecutorDied => return executor_died(stop_reason),
        ContainerExit::Pod(ends) => return pod_terminal_status(ends, spec, stop_reason),
        ContainerExit::Exited(exit) => exit,
    };
    if exit.lease_over {
        let killed = TerminalStatus::killed(stop_reason.unwrap_or(LEASE_EXPIRED));
        return TerminalStatus { exit_code: Some(exit.code), ..killed };
    }
    if exit.stopped {
        let message = stop_reason.map_or_else(|| exit_text(exit.code), str::to_string);
        return TerminalStatus { exit_code: Some(exit.code), ..TerminalStatus::killed(message) };
    }
    if let Some(failure) = &exit.failure {
        return TerminalStatus::failed(failure.as_str());
    }
    let (state, message) = match exit.code {
        0 => (TaskState::Finished, exit_text(0)),
        // An OOM kill of a child is not a failure if the main process still exits with 0.
        _ if exit.oom => (TaskState::Failed, oom_text(spec.mem_limit_bytes)),
        code => (TaskState::Failed, exit_text(code)),
    };
    TerminalStatus::new(state, message, Some(exit.code))
}

/// Returns the status of a task whose executor disappeared without a reboot.
pub fn executor_died(stop_reason: Option<&str>) -> TerminalStatus {
    match stop_reason {
        Some(reason) => TerminalStatus::killed(reason),
        None => TerminalStatus::failed("executor died"),
    }
}

/// Returns the status of a task that was running when the host went down.
pub fn host_rebooted() -> TerminalStatus {
    TerminalStatus::killed("the node rebooted")
}

fn oom_text(limit: Option<u64>) -> String {
    match limit {
        Some(bytes) if bytes % BYTES_PER_MIB == 0 => {
            format!("Memory limit exceeded: Requested: {}MB", bytes / BYTES_PER_MIB)
        }
        Some(bytes) => format!("Memory limit exceeded: Requested: {}KB", bytes / 1024),
        None => "Memory limit exceeded: the node ran out of memory".into(),
    }
}

fn exit_text(code: i32) -> String {
    let signal = code - SIGNAL_BASE;
    if !(1..=SIGNAL_MAX).contains(&signal) {
        return format!("{EXITED_WITH} {code}");
    }
    match signal_name(signal) {
        Some(name) => format!("Command terminated with signal {name}"),
        None => format!("Command terminated with signal {signal}"),
    }
}

/// Returns the strsignal(3) name of a signal that commonly terminates processes.
fn signal_name(signal: i32) -> Option<&'static str> {
    Some(match signal {
        1 => "Hangup",
        2 => "Interrupt",
        3 => "Quit",
        4 => "Illegal instruction",
        6 => "Aborted",
        7 => "Bus error",
        8 => "Floating point exception",
        9 => "Killed",
        10 => "User defined signal 1",
        11 => "Segmentation fault",
        12 => "User defined signal 2",
        13 => "Broken pipe",
        14 => "Alarm clock",
        15 => "Terminated",
        31 => "Bad system call",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::assignment;
    use bramble_protocol::executor::ExitRecord;

    #[test]
    fn exits_are_reported_as_in_mesos() {
        let exit = |code| ExitRecord {
            code,
            oom: false,
            stopped: false,
            failure: None,
            lease_over: false,
        };
        let stopped = |code| ExitRecord { stopped: true, ..exit(code) };
        let killed = TaskState::Killed;
        let failed = TaskState::Failed;
        let unhealthy = Some("health check failed");
        let cases = [
            (exit(0), None, TaskState::Finished, "Command exited with status 0", Some(0)),
            (exit(1), None, failed, "Command exited with status 1", Some(1)),
            (exit(255), None, failed, "Command exited with status 255", Some(255)),
            (exit(139), None, failed, "Command terminated with signal Segmentation fault", {
                Some(139)
            }),
            (exit(165), None, failed, "Command terminated with signal 37", Some(165)),
            (stopped(143), None, killed, "Command terminated with signal Terminated", Some(143)),
            (stopped(0), None, killed, "Command exited with status 0", Some(0)),
            (stopped(137), unhealthy, killed, "health check failed", Some(137)),
            (exit(1), unhealthy, failed, "Command exited with status 1", Some(1)),
            (
                ExitRecord { oom: true, ..exit(137) },
                None,
                failed,
                { "Memory limit exceeded: Requested: 1MB" },
                Some(137),
            ),
            (
                ExitRecord { oom: true, ..exit(0) },
                None,
                TaskState::Finished,
                { "Command exited with status 0" },
                Some(0),
            ),
            (
                ExitRecord { failure: Some("no such user".into()), ..exit(1) },
                None,
                failed,
                { "no such user" },
                None,
            ),
        ];
        let spec = assignment("a", true).spec;
        for (exit, reason, state, message, exit_code) in cases {
            let told = terminal_status(&ContainerExit::Exited(exit.clone()), &spec, reason);
            let expected = TerminalStatus::new(state, message.into(), exit_code);
            assert_eq!(told, expected, "{exit:?}");
        }
    }

    #[test]
    fn a_dead_executor_is_a_failure_unless_it_was_being_stopped() {
        let spec = assignment("a", true).spec;
        let told = terminal_status(&ContainerExit::ExecutorDied, &spec, None);
        assert_eq!((told.state, told.message.as_str()), (TaskState::Failed, "executor died"));
        let told = terminal_status(&ContainerExit::ExecutorDied, &spec, Some("node went down"));
        assert_eq!((told.state, told.message.as_str()), (TaskState::Killed, "node went down"));
    }
}
