//! `exec`: runs a command inside a task and forwards its input, output and exit code.

use crate::api::{Client, encode, full_body, response_error};
use crate::commands::terminal;
use crate::output::{Stream, write, write_to};
use crate::platform::Resizes;
use anyhow::{Context, Result, bail};
use bramble_portable as frame;
use bramble_protocol::message::{ExecInput, ExecOutput};
use bramble_protocol::native::EXEC_UPGRADE;
use clap::Args;
use http::{Method, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt, AsyncWrite};

/// Maximum number of input bytes per frame.
const INPUT_BYTES: usize = 16 * 1024;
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

pub async fn run(client: &Client, args: ExecArgs) -> Result<u8> {
    let (rows, columns) = terminal::size();
    let mut path = format!(
        "/v1/bramble/tasks/{}/exec?tty={}&rows={rows}&columns={columns}",
        encode(args.task.trim_start_matches('/')),
        args.tty
    );
    for argument in &args.command {
        path.push_str(&format!("&arg={}", encode(argument)));
    }
    let headers = [("Connection", "Upgrade"), ("Upgrade", EXEC_UPGRADE)];
    let response = client.open(Method::POST, &path, &headers, full_body(&[])).await?;
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        return Err(response_error(response).await.into());
    }
    let upgraded =
        hyper::upgrade::on(response).await.context("failed to upgrade the connection")?;
    let (mut reader, writer) = tokio::io::split(TokioIo::new(upgraded));
    let raw = if args.tty { terminal::enter_raw_mode()? } else { None };
    let input = tokio::spawn(send_input(writer, args.tty));
    let result = receive(&mut reader).await;
    input.abort();
    drop(raw);
    result
}

const CLOSED_MESSAGE: &str =
    "the connection closed before the command exited: the node stopped, or your access was revoked";

/// Prints the command's output until it exits, and returns its exit code.
async fn receive(reader: &mut (impl tokio::io::AsyncRead + Unpin)) -> Result<u8> {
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
async fn send_input(mut writer: impl AsyncWrite + Unpin, tty: bool) -> Result<()> {
    let mut stdin = tokio::io::stdin();
    let mut resized = Resizes::listen().context("failed to watch the terminal's size")?;
    let mut buffer = vec![0; INPUT_BYTES];
    let mut stdin_open = true;
    loop {
        tokio::select! {
            read = stdin.read(&mut buffer), if stdin_open => match read.context("failed to read standard input")? {
                0 => {
                    stdin_open = false;
                    frame::write_frame(&mut writer, &ExecInput::StdinClosed).await?;
                }
                count => {
                    let bytes = buffer[..count].to_vec();
                    frame::write_frame(&mut writer, &ExecInput::Stdin(bytes)).await?;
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
