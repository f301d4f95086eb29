//! Runs a command in a task, for backup commands and restic.

use super::error::LastLines;
use crate::backup::FullBackupError;
use crate::leader::Leader;
use crate::streams::{AgentStream, StreamError};
use bramble_core::model::{AgentId, TaskId};
use bramble_net::{read_frame, write_frame};
use bramble_protocol::message::{ExecInput, ExecOutput, StreamRequest};

/// How much of the end of a command's error output is retained, in bytes.
const ERROR_BYTES_MAX: usize = 16 * 1024;
/// How many of its last lines an error message quotes, and how much of each.
const QUOTED_LINES: usize = 3;
const QUOTED_CHARS: usize = 300;
const INPUT_BYTES: usize = 64 * 1024;

/// The standard input of a command. The command is killed when both halves are dropped.
pub struct Input {
    send: bramble_net::SendStream,
}

pub struct Output {
    receive: bramble_net::RecvStream,
    errors: Vec<u8>,
}

pub async fn exec(
    leader: &Leader,
    agent_id: &AgentId,
    task_id: &TaskId,
    command: Vec<String>,
) -> Result<(Input, Output), FullBackupError> {
    let request = StreamRequest::Exec {
        options: <_>::default(),
        task_id: task_id.clone(),
        command,
        tty: false,
        rows: 0,
        columns: 0,
        bulk: true,
    };
    let AgentStream { send, receive } = leader.open(agent_id, request).await?;
    Ok((Input { send }, Output { receive, errors: Vec::new() }))
}

impl Input {
    /// Returns false if the command has exited. Its output then has the reason.
    pub async fn write(&mut self, bytes: &[u8]) -> bool {
        for chunk in bytes.chunks(INPUT_BYTES) {
            if write_frame(&mut self.send, &ExecInput::Bulk(chunk.to_vec())).await.is_err() {
                return false;
            }
        }
        true
    }

    pub async fn close(&mut self) {
        let _exited = write_frame(&mut self.send, &ExecInput::StdinClosed).await;
    }
}

impl Output {
    /// Returns the next part of the standard output, or `None` once the command has succeeded.
    pub async fn next(&mut self) -> Result<Option<Vec<u8>>, FullBackupError> {
        loop {
            match read_frame(&mut self.receive).await.ok().flatten() {
                Some(ExecOutput::Stdout(bytes) | ExecOutput::Bulk(bytes)) => {
                    return Ok(Some(bytes));
                }
                Some(ExecOutput::Stderr(bytes)) => {
                    self.errors.extend(bytes);
                    self.errors.drain(..self.errors.len().saturating_sub(ERROR_BYTES_MAX));
                }
                Some(ExecOutput::Exited(0)) => return Ok(None),
                Some(ExecOutput::Exited(code)) => {
                    return Err(FullBackupError::Exited { code, stderr: self.last_lines() });
                }
                Some(ExecOutput::Failed(reason)) => return Err(StreamError::Failed(reason).into()),
                None => return Err(FullBackupError::TaskStopped { stderr: self.last_lines() }),
            }
        }
    }

    /// Returns the lines of the error output, unless some were dropped.
    pub fn all_errors(&self) -> Option<String> {
        (self.errors.len() < ERROR_BYTES_MAX)
            .then(|| String::from_utf8_lossy(&self.errors).into_owned())
    }

    pub fn last_lines(&self) -> LastLines {
        let errors = String::from_utf8_lossy(&self.errors);
        let lines: Vec<&str> =
            errors.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
        let last = lines[lines.len().saturating_sub(QUOTED_LINES)..].iter();
        LastLines(last.map(|line| line.chars().take(QUOTED_CHARS).collect()).collect())
    }
}
