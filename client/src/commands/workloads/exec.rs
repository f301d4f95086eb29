//! `exec`: runs a command inside a task and forwards its input, output and exit code.

use crate::api::{Client, full_body, response_error};
use crate::commands::terminal;
use crate::output::{Stream, note, write, write_to};
use crate::platform::Resizes;
use anyhow::{Context, Result, bail};
use bramble_io as frame;
use bramble_protocol::message::{ExecInput, ExecOutput};
use bramble_protocol::native::EXEC_UPGRADE;
use bramble_protocol::operations as op;
use clap::Args;
use http::StatusCode;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};

/// Maximum number of input bytes per frame.
const INPUT_BYTES: usize = 64 * 1024;
/// Each read of a file costs a round trip to another thread.
const READ_AHEAD_BYTES: usize = 512 * 1024;
/// Exit code when the reader closes standard output. Matches termination by SIGPIPE.
const EXIT_BROKEN_PIPE: u8 = 128 + 13;

#[derive(Args, Debug)]
pub struct ExecArgs {
    /// Allocate a pseudo-terminal
    #[arg(short, long)]
    tty: bool,
    /// Accepted for compatibility with Docker; standard input is always attached
    #[arg(short, long)]
    interactive: bool,
    #[command(flatten)]
    options: ExecOptions,
    /// Task ID, task ID prefix or app ID
    task: String,
    /// The command and its arguments
    #[arg(
        required = true,
        trailing_var_arg = true,
        allow_hyphen_values = true,
        value_name = "CMD"
    )]
    command: Vec<String>,
}

/// The flags that `exec`, `compose exec` and `compose run` share.
#[derive(Args, Debug)]
pub struct ExecOptions {
    /// Run as this user, by name or number
    #[arg(short, long, value_name = "USER[:GROUP]")]
    pub user: Option<String>,
    /// Set a variable (repeatable). Without a value, it is taken from this shell
    #[arg(short, long, value_name = "NAME[=VALUE]")]
    env: Vec<String>,
    /// Run in this directory
    #[arg(short, long, value_name = "DIR")]
    pub workdir: Option<String>,
    /// Do not allocate a pseudo-terminal
    #[arg(short = 'T', long = "no-tty", alias = "no-TTY")]
    pub no_tty: bool,
}

impl ExecOptions {
    pub fn variables(&self) -> impl Iterator<Item = (&str, String)> {
        self.env.iter().filter_map(|entry| match entry.split_once('=') {
            Some((name, value)) => Some((name, value.into())),
            None => Some((entry.as_str(), std::env::var(entry).ok()?)),
        })
    }
}

pub async fn run(client: &Client, args: ExecArgs) -> Result<u8> {
    let task = super::names::resolve_one(client, &args.task).await;
    command(client, &task, &args.command, &args.options, args.tty && !args.options.no_tty).await
}

pub async fn command(
    client: &Client,
    task: &str,
    command: &[String],
    options: &ExecOptions,
    tty: bool,
) -> Result<u8> {
    let exec = op::ExecInTask {
        env: options.variables().map(|(name, value)| format!("{name}={value}")).collect(),
        user: options.user.clone(),
        workdir: options.workdir.clone(),
        ..op::ExecInTask::new(task).arg(command).tty(tty)
    };
    connect_terminal(client, exec).await
}

/// Connects this process's standard streams to those of an interactive run, until it exits.
pub async fn attach(client: &Client, task: &str, tty: bool) -> Result<u8> {
    connect_terminal(client, op::ExecInTask::new(task).builtin(Some("attach")).tty(tty)).await
}

async fn connect_terminal(client: &Client, exec: op::ExecInTask) -> Result<u8> {
    let tty = exec.tty;
    let connection = open(client, exec).await?;
    let _raw = if tty { terminal::enter_raw_mode()? } else { None };
    exchange(connection, tokio::io::stdin(), tty, write).await
}

pub(super) async fn open(client: &Client, exec: op::ExecInTask) -> Result<TokioIo<Upgraded>> {
    let (rows, columns) = terminal::size();
    let route = exec.bulk(true).rows(Some(rows)).columns(Some(columns)).into();
    let headers = [("Connection", "Upgrade"), ("Upgrade", EXEC_UPGRADE)];
    let response = client.open(&route, &headers, full_body(&[])).await?;
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        return Err(response_error(response).await.into());
    }
    let upgraded =
        hyper::upgrade::on(response).await.context("failed to upgrade the connection")?;
    Ok(TokioIo::new(upgraded))
}

/// Sends `input` to the command and passes its standard output to `output`, which returns `false` if it
/// takes no more. Returns the command's exit code.
pub(super) async fn exchange(
    connection: TokioIo<Upgraded>,
    input: impl AsyncRead + Unpin + Send + 'static,
    tty: bool,
    output: impl FnMut(&[u8]) -> Result<bool>,
) -> Result<u8> {
    let (mut reader, writer) = tokio::io::split(connection);
    let resized = Resizes::listen().context("failed to watch the terminal's size")?;
    let input = tokio::io::BufReader::with_capacity(READ_AHEAD_BYTES, input);
    // Sending fails only with the connection, and `receive` reports that.
    let input = tokio::spawn(send_input(input, writer, resized, tty));
    let result = receive(&mut reader, output).await;
    input.abort();
    result
}

const CLOSED_MESSAGE: &str =
    "the connection closed before the command exited: the node stopped, or your access was revoked";

/// Prints the command's output until it exits, and returns its exit code.
async fn receive(
    reader: &mut (impl AsyncRead + Unpin),
    mut write: impl FnMut(&[u8]) -> Result<bool>,
) -> Result<u8> {
    loop {
        let output = frame::read_frame::<ExecOutput>(reader).await;
        if let Err(frame::FrameError::Read(error)) = &output
            && error.kind() == std::io::ErrorKind::UnexpectedEof
        {
            bail!(CLOSED_MESSAGE);
        }
        match output.context("connection lost")? {
            Some(ExecOutput::Stdout(bytes) | ExecOutput::Bulk(bytes)) => {
                if !write(&bytes)? {
                    return Ok(EXIT_BROKEN_PIPE);
                }
            }
            // If standard error is closed, continue: the command's exit code is still needed.
            Some(ExecOutput::Stderr(bytes)) => drop(write_to(Stream::Err, &bytes)),
            Some(ExecOutput::Exited(code)) => return Ok(u8::try_from(code).unwrap_or(1)),
            Some(ExecOutput::Failed(reason)) => bail!("{reason}"),
            None => bail!(CLOSED_MESSAGE),
        }
    }
}

/// Forwards standard input and terminal size changes to the command.
async fn send_input(
    mut stdin: impl AsyncRead + Unpin,
    mut writer: impl AsyncWrite + Unpin,
    mut resized: Resizes,
    tty: bool,
) -> Result<(), frame::FrameError> {
    let mut buffer = vec![0; INPUT_BYTES];
    let mut stdin_open = true;
    loop {
        tokio::select! {
            count = read_input(&mut stdin, &mut buffer), if stdin_open => match count {
                0 => {
                    stdin_open = false;
                    frame::write_frame(&mut writer, &ExecInput::StdinClosed).await?;
                }
                count => {
                    let bytes = buffer[..count].to_vec();
                    frame::write_frame(&mut writer, &ExecInput::Bulk(bytes)).await?;
                }
            },
            () = resized.changed(), if tty => {
                let (rows, columns) = terminal::size();
                frame::write_frame(&mut writer, &ExecInput::Resize { rows, columns }).await?;
            }
            // Returning would close the connection, which ends the command.
            else => std::future::pending().await,
        }
    }
}

/// Reads input, and returns 0 at its end. As with Docker, an error also ends it, because the command
/// would otherwise wait forever.
async fn read_input(stdin: &mut (impl AsyncRead + Unpin), buffer: &mut [u8]) -> usize {
    stdin.read(buffer).await.unwrap_or_else(|error| {
        note!("warning: the input is incomplete, because it could not be read: {error}");
        0
    })
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[tokio::test]
    async fn unreadable_input_is_closed() {
        let directory = tokio::fs::File::open("/").await.expect("opened");
        let (writer, mut node) = tokio::io::duplex(64);
        tokio::spawn(send_input(directory, writer, Resizes::listen().expect("listens"), false));
        let sent = frame::read_frame(&mut node).await.expect("read");
        assert!(matches!(sent, Some(ExecInput::StdinClosed)), "{sent:?}");
    }
}
