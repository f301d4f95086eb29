//! Maps a task's exit to a terminal state and message, using the wording of Mesos' command
//! executor.

use super::exit::{ContainerExit, PodExits};
use crate::ledger::StopReason;
use bramble_core::model::{
    BYTES_PER_MIB, ContainerStatus, ExitReason, PodTask, TaskSpec, TaskState,
};

/// An exit code above this value means that the process was killed by a signal.
const SIGNAL_BASE: i32 = 128;
const SIGNAL_MAX: i32 = 64;

/// Message for a task that was stopped because its lease expired.
pub const LEASE_EXPIRED: &str = "stopped: the lease expired because no master was reachable";

/// How a task exited, or why it could not start, as reported to users.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TerminalStatus {
    pub state: TaskState,
    pub reason: ExitReason,
    pub message: String,
    pub exit_code: Option<i32>,
    /// For a pod that was started, the final status of each container.
    pub containers: Vec<ContainerStatus>,
    /// The last lines that a failed task wrote to its standard error.
    pub last_output: String,
}

impl TerminalStatus {
    /// The task was stopped on purpose, so no launch backoff applies.
    pub fn killed(reason: ExitReason, message: impl Into<String>) -> Self {
        Self::new(TaskState::Killed, reason, message.into())
    }

    /// The task could not be started, so the launch backoff applies.
    pub fn failed(message: impl Into<String>) -> Self {
        Self::new(TaskState::Failed, ExitReason::StartFailed, message.into())
    }

    /// The task requests something that this node does not allow, so a retry would fail too.
    pub fn error(message: impl Into<String>) -> Self {
        Self::new(TaskState::Error, ExitReason::Rejected, message.into())
    }

    /// Prefixes the message with the name of the pod container that it concerns.
    pub fn of_container(self, name: &str) -> Self {
        Self { message: format!("container {name}: {}", self.message), ..self }
    }

    /// Names the page size if it is a likely cause of the failure. Programs that were linked for 4 KB
    /// pages, as most 32-bit ARM programs are, crash or are refused by their loader or allocator.
    pub(super) fn explain_page_size(&mut self, page_bytes: u64) {
        const SYMPTOMS: [&str; 3] = ["page-aligned", "page size", "Segmentation fault"];
        let has_symptom = self.exit_code == Some(SIGNAL_BASE + libc::SIGSEGV)
            || SYMPTOMS.iter().any(|symptom| self.last_output.contains(symptom));
        if page_bytes > 4096 && has_symptom {
            self.message += &format!(
                ". This node's kernel has {} KB pages, with which most 32-bit images and some others \
                 fail. On a Raspberry Pi 5, add kernel=kernel8.img to config.txt and reboot",
                page_bytes >> 10
            );
        }
    }

    /// The task was stopped before its command started.
    pub(super) fn never_ran(stop_reason: Option<&StopReason>) -> Self {
        Self::killed(ExitReason::Stopped, "stopped before it ran").or_stopped_for(stop_reason)
    }

    /// Replaces the status with a kill for `stop_reason`, if the agent had one.
    fn or_stopped_for(self, stop_reason: Option<&StopReason>) -> Self {
        stop_reason.map_or(self, |reason| Self::killed(reason.exit_reason(), reason.text()))
    }

    fn new(state: TaskState, reason: ExitReason, message: String) -> Self {
        let (containers, last_output) = (Vec::new(), String::new());
        Self { state, reason, message, exit_code: None, containers, last_output }
    }
}

/// Converts an exit into a terminal status. `stop_reason` is why the agent stopped the task, if
/// that is worth reporting.
pub fn terminal_status(
    exit: &ContainerExit,
    spec: &TaskSpec,
    stop_reason: Option<&StopReason>,
) -> TerminalStatus {
    let exit = match exit {
        ContainerExit::ExecutorDied => return executor_died(stop_reason),
        ContainerExit::Pod(exits) => return pod_terminal_status(exits, spec, stop_reason),
        ContainerExit::Exited(exit) => exit,
    };
    let failed = |reason, message| TerminalStatus::new(TaskState::Failed, reason, message);
    let status = if exit.lease_over {
        lease_expired().or_stopped_for(stop_reason)
    } else if exit.stopped {
        TerminalStatus::killed(ExitReason::Stopped, exit_text(exit.code))
            .or_stopped_for(stop_reason)
    } else if let Some(failure) = &exit.failure {
        return TerminalStatus::failed(failure.as_str());
    } else if exit.code == 0 {
        // An OOM kill of a child is not a failure if the main process still exits with 0.
        TerminalStatus::new(TaskState::Finished, ExitReason::Exited, exit_text(0))
    } else if exit.oom && exit.code == SIGNAL_BASE + libc::SIGKILL {
        failed(ExitReason::OutOfMemory, oom_text(spec.mem_limit_bytes))
    } else {
        let reason = signal_of(exit.code).map_or(ExitReason::Exited, |_| ExitReason::Signaled);
        // That may have been long ago, or be the cause.
        let note = if exit.oom {
            ". Before that, one of its processes was killed for lack of memory"
        } else {
            ""
        };
        failed(reason, exit_text(exit.code) + note)
    };
    TerminalStatus { exit_code: Some(exit.code), ..status }
}

/// Computes a pod's terminal status. The pod fails if a container failed on its own, and the
/// message names that container.
fn pod_terminal_status(
    exits: &PodExits,
    spec: &TaskSpec,
    stop_reason: Option<&StopReason>,
) -> TerminalStatus {
    let is_lease_over =
        |exit: &ContainerExit| matches!(exit, ContainerExit::Exited(exit) if exit.lease_over);
    let status = match first_failure(exits, &spec.pod, stop_reason) {
        None => {
            let message = "every container exited with status 0".into();
            let finished = TerminalStatus::new(TaskState::Finished, ExitReason::Exited, message);
            TerminalStatus { exit_code: Some(0), ..finished }
        }
        Some((name, status)) if status.state == TaskState::Failed => status.of_container(name),
        Some(_) if exits.exits.iter().flatten().any(is_lease_over) => {
            lease_expired().or_stopped_for(stop_reason)
        }
        Some(_) => {
            TerminalStatus::killed(ExitReason::Stopped, "stopped").or_stopped_for(stop_reason)
        }
    };
    let containers = container_statuses(exits, &spec.pod, stop_reason);
    TerminalStatus { containers: containers.into_iter().flatten().collect(), ..status }
}

/// Returns the name and status of the first container of a pod that did not succeed.
fn first_failure<'a>(
    exits: &PodExits,
    pod: &'a [PodTask],
    stop_reason: Option<&StopReason>,
) -> Option<(&'a str, TerminalStatus)> {
    let index = exits.first_failure?;
    let (exit, task) = (exits.exits.get(index)?.as_ref()?, pod.get(index)?);
    Some((&task.name, terminal_status(exit, &task.spec, stop_reason)))
}

/// Returns the status of each exited container of a pod, evaluated as a standalone task.
pub(super) fn container_statuses(
    exits: &PodExits,
    pod: &[PodTask],
    stop_reason: Option<&StopReason>,
) -> Vec<Option<ContainerStatus>> {
    let sibling_failed = first_failure(exits, pod, stop_reason)
        .filter(|(_, status)| status.state == TaskState::Failed)
        .map(|(name, _)| StopReason::Other(format!("container {name} failed")));
    let status = |(index, task): (usize, &PodTask)| {
        let sibling_failed = sibling_failed.as_ref().filter(|_| exits.first_failure != Some(index));
        let exit = exits.exits.get(index)?.as_ref()?;
        let TerminalStatus { state, message, exit_code, .. } =
            terminal_status(exit, &task.spec, stop_reason.or(sibling_failed));
        Some(ContainerStatus { name: task.name.clone(), state, message, healthy: None, exit_code })
    };
    pod.iter().enumerate().map(status).collect()
}

/// Returns the status of a task whose executor disappeared without a reboot. As in Mesos, this is a
/// failure rather than a loss, because the agent knows that the container is gone.
pub fn executor_died(stop_reason: Option<&StopReason>) -> TerminalStatus {
    TerminalStatus::new(TaskState::Failed, ExitReason::ExecutorDied, "executor died".into())
        .or_stopped_for(stop_reason)
}

/// Returns the status of a task that was running when the host went down.
pub fn host_rebooted() -> TerminalStatus {
    TerminalStatus::killed(ExitReason::NodeRebooted, "the node rebooted")
}

fn lease_expired() -> TerminalStatus {
    TerminalStatus::killed(ExitReason::Disconnected, LEASE_EXPIRED)
}

fn signal_of(exit_code: i32) -> Option<i32> {
    Some(exit_code - SIGNAL_BASE).filter(|signal| (1..=SIGNAL_MAX).contains(signal))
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
    let Some(signal) = signal_of(code) else { return format!("Command exited with status {code}") };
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
        let oom = |code| ExitRecord { oom: true, ..exit(code) };
        let not_started = ExitRecord { failure: Some("no such user".into()), ..exit(1) };
        let unhealthy = StopReason::unhealthy(None);
        let unhealthy = Some(&unhealthy);
        use ExitReason::*;
        use TaskState::{Failed, Finished, Killed};
        let cases = [
            (exit(0), None, Finished, Exited, "Command exited with status 0", Some(0)),
            (exit(1), None, Failed, Exited, "Command exited with status 1", Some(1)),
            (
                oom(3),
                None,
                Failed,
                Exited,
                "Command exited with status 3. Before that, one of its processes was killed for lack of memory",
                Some(3),
            ),
            (exit(255), None, Failed, Exited, "Command exited with status 255", Some(255)),
            (
                exit(139),
                None,
                Failed,
                Signaled,
                "Command terminated with signal Segmentation fault",
                Some(139),
            ),
            (exit(165), None, Failed, Signaled, "Command terminated with signal 37", Some(165)),
            (
                stopped(143),
                None,
                Killed,
                Stopped,
                "Command terminated with signal Terminated",
                Some(143),
            ),
            (stopped(0), None, Killed, Stopped, "Command exited with status 0", Some(0)),
            (stopped(137), unhealthy, Killed, HealthCheckFailed, "health check failed", Some(137)),
            (exit(1), unhealthy, Failed, Exited, "Command exited with status 1", Some(1)),
            (
                oom(137),
                None,
                Failed,
                OutOfMemory,
                "Memory limit exceeded: Requested: 1MB",
                Some(137),
            ),
            (oom(0), None, Finished, Exited, "Command exited with status 0", Some(0)),
            (not_started, None, Failed, StartFailed, "no such user", None),
        ];
        let spec = assignment("a", true).spec;
        for (exit, stop_reason, state, reason, message, exit_code) in cases {
            let status = terminal_status(&ContainerExit::Exited(exit.clone()), &spec, stop_reason);
            let expected =
                TerminalStatus { exit_code, ..TerminalStatus::new(state, reason, message.into()) };
            assert_eq!(status, expected, "{exit:?}");
        }
    }

    #[test]
    fn a_dead_executor_is_a_failure_unless_it_was_being_stopped() {
        let spec = assignment("a", true).spec;
        let status = terminal_status(&ContainerExit::ExecutorDied, &spec, None);
        assert_eq!((status.state, status.message.as_str()), (TaskState::Failed, "executor died"));
        let status =
            terminal_status(&ContainerExit::ExecutorDied, &spec, Some(&StopReason::NodeShutdown));
        assert_eq!((status.state, status.message.as_str()), (TaskState::Killed, "node went down"));
    }

    #[test]
    fn a_crash_on_large_pages_names_the_page_size() {
        for (page_bytes, exit_code, output, is_named) in [
            (16384, 139, "", true),
            (16384, 127, "libc.so.6: ELF load command address/offset not page-aligned", true),
            (16384, 134, "<jemalloc>: Unsupported system page size", true),
            (16384, 1, "no such file", false),
            (4096, 139, "", false),
        ] {
            let mut status = TerminalStatus::failed("exited");
            (status.exit_code, status.last_output) = (Some(exit_code), output.into());
            status.explain_page_size(page_bytes);
            assert_eq!(status.message.contains("16 KB pages"), is_named, "{output}");
        }
    }
}
