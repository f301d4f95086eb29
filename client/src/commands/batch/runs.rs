//! Follows a job run: streams its output and reports its result.

use crate::api::{ApiResponse, Client, ClientError, with_retries};
use crate::commands::args::GlobalArgs;
use crate::commands::workloads::{exec, logs};
use crate::output::{note, print_json};
use crate::signals::ShutdownSignals;
use anyhow::{Result, ensure};
use bramble_core::model::ExitReason;
use bramble_protocol::native::{JobDetails, RunStarted, RunView};
use bramble_protocol::operations as op;
use std::time::Duration;

/// Interval between status checks of a run.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Exit code for a run that produced no exit code. Docker uses the same value for a container that
/// failed to start.
pub const EXIT_NO_RUN: u8 = 125;
/// Exit codes after SIGKILL and after Ctrl-C.
const EXIT_KILLED: u8 = 128 + 9;
const EXIT_INTERRUPTED: u8 = 128 + 2;

/// Fetches a job and its runs.
pub async fn details(client: &Client, job: &str) -> Result<JobDetails> {
    client.call(op::GetJob::new(job)).await?.parse()
}

/// Starts a run with `start`. Ctrl-C is caught before the request is sent, because it would otherwise
/// end the client and leave the run behind. A second Ctrl-C stops waiting for the response.
pub async fn start(
    global: &GlobalArgs,
    start: impl Future<Output = Result<ApiResponse<RunStarted>, ClientError>>,
) -> Result<Attachment> {
    let (mut signals, mut start) = (ShutdownSignals::listen()?, Box::pin(start));
    let mut is_interrupted = false;
    let response = loop {
        tokio::select! {
            response = &mut start => break response?,
            () = signals.received() => {
                ensure!(!is_interrupted, "canceled, but the run may have started; see `bramble job ls`");
                is_interrupted = true;
            }
        }
    };
    if global.json {
        print_json(&response.json)?;
    }
    Ok(Attachment { started: response.parse()?, signals, is_interrupted, input: None })
}

/// A run that this process has started.
pub struct Attachment {
    pub started: RunStarted,
    signals: ShutdownSignals,
    is_interrupted: bool,
    pub input: Option<RunInput>,
}

/// How this process's standard input reaches an interactive run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunInput {
    Pipe,
    Terminal,
}

impl Attachment {
    /// Streams the run's output and returns its exit code. Ctrl-C stops the run.
    pub async fn follow(&mut self, client: &Client) -> Result<u8> {
        let started = &self.started;
        if !self.is_interrupted {
            tokio::select! {
                code = follow(client, started, self.input) => return code,
                () = self.signals.received() => {}
            }
        }
        client.call(op::StopRuns::new(&started.job).run(Some(&started.run))).await?;
        note!("run stopped");
        Ok(EXIT_INTERRUPTED)
    }
}

async fn follow(client: &Client, started: &RunStarted, mut input: Option<RunInput>) -> Result<u8> {
    let mut printed: Option<String> = None;
    let mut last_reported = (0, String::new());
    loop {
        // Retry, because the run continues during a leader election.
        let details = with_retries(|| client.call(op::GetJob::new(&started.job))).await?.parse()?;
        let Some(run) = details.runs.into_iter().find(|run| run.id == started.run) else {
            note!("the run no longer exists");
            return Ok(EXIT_NO_RUN);
        };
        let finished = run.ended.is_some();
        // A run that is waiting for a retry still has the output of its last attempt.
        let has_output = run.state != "starting";
        if let Some(task) =
            run.task.clone().filter(|task| has_output && printed.as_ref() != Some(task))
        {
            // A task that never started has no output.
            if run.started.is_some() {
                match input.take().filter(|_| !finished) {
                    Some(input) => drop(
                        Box::pin(exec::attach(client, &task, input == RunInput::Terminal)).await?,
                    ),
                    None => logs::of_task(client, &task).await?,
                }
            }
            printed = Some(task);
            continue;
        }
        if finished {
            return Ok(exit_code(&run));
        }
        // Compare without digits. Otherwise, every change in the retry countdown or in free
        // resources would print the message again.
        let reason = pending_reason(&run);
        let report_key = (run.tries, reason.replace(|c: char| c.is_ascii_digit() || c == '.', ""));
        if report_key != last_reported && !reason.is_empty() {
            note!("{reason}");
        }
        last_reported = report_key;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the user-facing reason why a run has not started.
fn pending_reason(run: &RunView) -> &str {
    match run.state.as_str() {
        "starting" | "waiting" => &run.message,
        _ => "",
    }
}

/// Returns the user-facing explanation of a run's state.
pub(super) fn message(run: &RunView) -> &str {
    if run.reason == Some(ExitReason::TimeLimitExceeded) {
        "the run exceeded its time limit (maxCompletionTime)"
    } else {
        &run.message
    }
}

fn exit_code(run: &RunView) -> u8 {
    let task_code = run.exit_code.and_then(|code| u8::try_from(code).ok());
    match run.state.as_str() {
        "succeeded" | "unreported" => task_code.unwrap_or(0),
        "killed" => EXIT_KILLED,
        _ if run.reason == Some(ExitReason::TimeLimitExceeded) => {
            note!("{}", message(run));
            EXIT_KILLED
        }
        _ => match task_code.filter(|code| *code != 0) {
            Some(code) => {
                // A plain nonzero exit needs no message besides the command's own output.
                if run.reason != Some(ExitReason::Exited) {
                    note!("{}", run.message);
                }
                code
            }
            None => {
                note!("{}", run.message);
                EXIT_NO_RUN
            }
        },
    }
}
