//! Serves a log stream: the existing content, then new lines while the task runs.

use super::{LogReader, StreamError};
use crate::reconciler::TaskStates;
use crate::sandboxes::{MergedLog, Sandboxes};
use bramble_core::converge::ObservedState;
use bramble_core::model::{TaskId, Time};
use bramble_net::write_frame;
use bramble_protocol::logs::{LogFrame, LogLine, LogQuery, SingleLine};
use bramble_protocol::message::StreamReply;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncWrite, AsyncWriteExt};

/// Poll interval for a followed log. inotify is not used because a rotated log is a new file, and
/// watches are limited and shared with the user's processes. A poll costs only two system calls,
/// and runs only while a client follows the log.
const FOLLOW_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A request for a task's log.
pub(super) struct LogRequest {
    pub task_id: TaskId,
    /// `stdout` or `stderr`.
    pub name: &'static str,
    pub follow: bool,
    pub tail_lines: Option<u32>,
    pub since: Option<Time>,
    pub timestamps: bool,
}

pub(super) async fn serve(
    sandboxes: &Sandboxes,
    task_states: &TaskStates,
    request: LogRequest,
    send: &mut (impl AsyncWrite + Unpin),
) -> Result<(), StreamError> {
    let reader = match open(sandboxes, &request).await? {
        Ok(reader) => reader,
        Err(reply) => return Ok(write_frame(send, &reply).await?),
    };
    write_frame(send, &StreamReply::Ready).await?;
    let mut reader = Some(reader);
    loop {
        // Check the state before reading, so that the read includes the final lines of a task that
        // has exited.
        let active = is_active(task_states, &request.task_id);
        let bytes = read(&mut reader).await?;
        if !bytes.is_empty() {
            send.write_all(&bytes).await.map_err(StreamError::Write)?;
            continue;
        }
        send.flush().await.map_err(StreamError::Write)?;
        if !request.follow || !active {
            return Ok(());
        }
        tokio::time::sleep(FOLLOW_POLL_INTERVAL).await;
    }
}

pub(super) async fn serve_query(
    sandboxes: Sandboxes,
    task_states: Arc<TaskStates>,
    query: LogQuery,
    send: &mut (impl AsyncWrite + Unpin),
) -> Result<(), StreamError> {
    // A search may take longer than the master waits for the reply.
    write_frame(send, &StreamReply::Ready).await?;
    let (follows, reads_batches) = (query.follow, query.reads_batches);
    let is_active = Box::new(move |id: &TaskId| is_active(&task_states, id));
    let mut log = blocking(move || MergedLog::open(&sandboxes, query, is_active)).await??;
    let mut covered = Some(if follows { std::mem::take(&mut log.tasks) } else { Vec::new() });
    loop {
        let lines;
        (lines, log) = blocking(move || (log.read(), log)).await?;
        if !lines.is_empty() {
            let single = |LogLine { source, at, text }: LogLine<'_>| SingleLine {
                task: source.task.clone(),
                is_stderr: source.is_stderr,
                at,
                text: text.into(),
            };
            let frame = if reads_batches {
                LogFrame::Batch(lines)
            } else {
                LogFrame::Lines(lines.iter().map(single).collect())
            };
            write_frame(send, &frame).await?;
        } else if let Some(tasks) = covered.take() {
            write_frame(send, &LogFrame::CaughtUp(tasks)).await?;
        } else if log.is_finished() {
            return Ok(());
        } else {
            tokio::time::sleep(FOLLOW_POLL_INTERVAL).await;
        }
    }
}

/// Opens the log, or returns the error response to send.
async fn open(
    sandboxes: &Sandboxes,
    request: &LogRequest,
) -> Result<Result<LogReader, StreamReply>, StreamError> {
    let id = &request.task_id;
    let missing = || StreamReply::NotFound(format!("task {id} has no sandbox on this node"));
    let Ok(sandbox) = sandboxes.sandbox(id) else { return Ok(Err(missing())) };
    let LogRequest { name, tail_lines, since, timestamps, .. } = *request;
    let open = move |sandbox: &Path| {
        let mut reader = LogReader::open(sandbox, name, tail_lines)?;
        if timestamps {
            reader.enable_timestamps();
        }
        since.map_or(Ok(()), |time| reader.skip_before(time)).map(|()| reader)
    };
    let opened = blocking(move || sandbox.is_dir().then(|| open(&sandbox)));
    Ok(match opened.await? {
        None => Err(missing()),
        Some(Ok(reader)) => Ok(reader),
        Some(Err(error)) => Err(StreamReply::Failed(bramble_core::error_chain::chain(&error))),
    })
}

async fn read(slot: &mut Option<LogReader>) -> Result<Vec<u8>, StreamError> {
    let mut reader = slot.take().ok_or(StreamError::Stopped)?;
    let (reader, bytes) = blocking(move || {
        let bytes = reader.read();
        (reader, bytes)
    })
    .await?;
    *slot = Some(reader);
    Ok(bytes?)
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, StreamError> {
    tokio::task::spawn_blocking(work).await.map_err(|_| StreamError::Stopped)
}

fn is_active(task_states: &TaskStates, id: &TaskId) -> bool {
    task_states.state_of(id).is_some_and(|observed| observed != ObservedState::Exited)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_net::read_frame;
    use tokio::io::AsyncReadExt;

    struct Fixture {
        _data: tempfile::TempDir,
        sandboxes: Sandboxes,
        states: Arc<TaskStates>,
    }

    fn fixture() -> Fixture {
        let data = tempfile::tempdir().unwrap();
        let sandboxes = Sandboxes::open(data.path(), data.path()).unwrap();
        Fixture { sandboxes, states: Arc::default(), _data: data }
    }

    fn log_request(id: &str, follow: bool, tail_lines: Option<u32>) -> LogRequest {
        LogRequest {
            task_id: TaskId::new(id),
            name: "stdout",
            follow,
            tail_lines,
            since: None,
            timestamps: false,
        }
    }

    /// Serves a log into a pipe; returns the pipe's reading end.
    fn spawn_serve(fixture: &Fixture, request: LogRequest) -> tokio::io::DuplexStream {
        let (mut send, receive) = tokio::io::duplex(64);
        let (sandboxes, task_states) = (fixture.sandboxes.clone(), Arc::clone(&fixture.states));
        tokio::spawn(async move { serve(&sandboxes, &task_states, request, &mut send).await });
        receive
    }

    async fn read_remaining(mut receive: tokio::io::DuplexStream) -> String {
        let mut text = String::new();
        receive.read_to_string(&mut text).await.unwrap();
        text
    }

    #[tokio::test]
    async fn serves_existing_content_without_follow() {
        let env = fixture();
        let (sandbox, _) = env.sandboxes.create(&TaskId::new("a")).unwrap();
        std::fs::write(sandbox.join("stdout"), "one\ntwo\n").unwrap();
        for (tail, expected) in [(None, "one\ntwo\n"), (Some(1), "two\n")] {
            let mut receive = spawn_serve(&env, log_request("a", false, tail));
            let reply: Option<StreamReply> = read_frame(&mut receive).await.unwrap();
            assert_eq!(reply, Some(StreamReply::Ready));
            assert_eq!(read_remaining(receive).await, expected);
        }
    }

    #[tokio::test]
    async fn unknown_tasks_and_hostile_ids_are_not_found() {
        let env = fixture();
        for id in ["nobody", "../../etc"] {
            let mut receive = spawn_serve(&env, log_request(id, false, None));
            let reply: Option<StreamReply> = read_frame(&mut receive).await.unwrap();
            assert!(matches!(reply, Some(StreamReply::NotFound(_))), "{reply:?}");
        }
    }

    #[tokio::test]
    async fn following_ends_with_the_task_and_misses_nothing() {
        let env = fixture();
        let id = TaskId::new("a");
        let (sandbox, _) = env.sandboxes.create(&id).unwrap();
        env.states.set(&id, ObservedState::Running);
        let mut receive = spawn_serve(&env, log_request("a", true, None));
        let reply: Option<StreamReply> = read_frame(&mut receive).await.unwrap();
        assert_eq!(reply, Some(StreamReply::Ready));
        std::fs::write(sandbox.join("stdout"), "one\n").unwrap();
        let mut first = [0; 4];
        receive.read_exact(&mut first).await.unwrap();
        assert_eq!(&first, b"one\n");
        std::fs::rename(sandbox.join("stdout"), sandbox.join("stdout.1")).unwrap();
        std::fs::write(sandbox.join("stdout"), "two\n").unwrap();
        env.states.set(&id, ObservedState::Exited);
        assert_eq!(read_remaining(receive).await, "two\n");
    }
}
