//! Serves an exec stream, forwarding input frames to the command and its output frames back.

use super::StreamError;
use crate::runtime::{ExecSession, ExecStreams};
use bramble_net::{FrameError, read_frame, write_frame};
use bramble_protocol::message::{ExecInput, ExecOutput};
use std::pin::Pin;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;

/// Bytes of output in one frame.
const OUTPUT_BYTES: usize = 64 * 1024;
/// Maximum number of queued output frames.
const OUTPUTS_MAX: usize = 8;
/// Maximum number of queued terminal resizes.
const RESIZES_MAX: usize = 8;
/// Maximum wait for output after the command exits, since a surviving child may hold the pipes open
/// forever.
const OUTPUT_DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

type Reader = Pin<Box<dyn AsyncRead + Send>>;
type Writer = Pin<Box<dyn AsyncWrite + Send>>;

pub(super) async fn serve(
    mut session: ExecSession,
    bulk: bool,
    receive: impl AsyncRead + Unpin,
    send: &mut (impl AsyncWrite + Unpin),
) -> Result<(), StreamError> {
    let (stdin, stdout, stderr) = split(session.take_streams());
    let (outputs, frames) = mpsc::channel(OUTPUTS_MAX);
    let (resizes, mut sizes) = mpsc::channel(RESIZES_MAX);
    let command = async {
        let reading = async {
            tokio::join!(
                read_all(
                    stdout,
                    &outputs,
                    if bulk { ExecOutput::Bulk } else { ExecOutput::Stdout }
                ),
                read_all(stderr, &outputs, ExecOutput::Stderr),
            );
        };
        tokio::pin!(reading);
        let mut output_done = false;
        let exit = loop {
            tokio::select! {
                exit = session.wait() => break exit,
                () = &mut reading, if !output_done => output_done = true,
                Some((rows, columns)) = sizes.recv() => {
                    if let Err(error) = session.resize(rows, columns) {
                        tracing::debug!(%error, "failed to resize terminal");
                    }
                }
            }
        };
        if !output_done {
            drain(reading, &outputs).await;
        }
        if let Some(error_output) = session.error_output() {
            // Fails only if the stream has closed.
            let _ =
                outputs.send(ExecOutput::Stderr(format!("{error_output}\r\n").into_bytes())).await;
        }
        let last = match exit {
            Ok(code) => ExecOutput::Exited(code),
            Err(error) => ExecOutput::Failed(bramble_core::error_chain::chain(&error)),
        };
        let _ = outputs.send(last).await;
    };
    tokio::select! {
        // Wait for both the command to exit and its output to be written.
        (result, ()) = async { tokio::join!(write_all(frames, send), command) } => result,
        // When the reader is gone, dropping the session kills the command.
        Err(error) = forward_input(receive, stdin, resizes) => Err(error.into()),
    }
}

/// Waits for the rest of the output of a command that has exited. Unless the reader is holding it up,
/// later output comes from a child that outlived the command, and is dropped.
async fn drain(
    mut reading: Pin<&mut impl Future<Output = ()>>,
    outputs: &mpsc::Sender<ExecOutput>,
) {
    while tokio::time::timeout(OUTPUT_DRAIN_TIMEOUT, &mut reading).await.is_err()
        && outputs.capacity() == 0
    {}
}

/// Splits a session's streams into stdin, stdout and stderr.
fn split(streams: Option<ExecStreams>) -> (Option<Writer>, Option<Reader>, Option<Reader>) {
    match streams {
        None => (None, None, None),
        Some(ExecStreams::Pipes { stdin, stdout, stderr }) => {
            (Some(Box::pin(stdin)), Some(Box::pin(stdout)), Some(Box::pin(stderr)))
        }
        Some(ExecStreams::Terminal(terminal)) => {
            (Some(Box::pin(terminal.clone())), Some(Box::pin(terminal)), None)
        }
    }
}

async fn read_all(
    reader: Option<Reader>,
    outputs: &mpsc::Sender<ExecOutput>,
    output: fn(Vec<u8>) -> ExecOutput,
) {
    let Some(mut reader) = reader else { return };
    let mut buffer = vec![0; OUTPUT_BYTES];
    // A read error on a pipe or terminal is treated as EOF.
    while let Ok(count @ 1..) = reader.read(&mut buffer).await {
        if outputs.send(output(buffer[..count].to_vec())).await.is_err() {
            return;
        }
    }
}

async fn write_all(
    mut frames: mpsc::Receiver<ExecOutput>,
    send: &mut (impl AsyncWrite + Unpin),
) -> Result<(), StreamError> {
    while let Some(frame) = frames.recv().await {
        let last = matches!(frame, ExecOutput::Exited(_) | ExecOutput::Failed(_));
        write_frame(send, &frame).await?;
        if last {
            break;
        }
    }
    Ok(())
}

/// Forwards input to the command. Resolves only on error, because the command keeps running after
/// EOF.
async fn forward_input(
    mut receive: impl AsyncRead + Unpin,
    mut stdin: Option<Writer>,
    resizes: mpsc::Sender<(u16, u16)>,
) -> Result<(), FrameError> {
    while let Some(input) = read_frame(&mut receive).await? {
        match input {
            ExecInput::Stdin(bytes) | ExecInput::Bulk(bytes) => {
                if let Some(writer) = &mut stdin
                    && (writer.write_all(&bytes).await.is_err() || writer.flush().await.is_err())
                {
                    // The command has closed its stdin, but its output must still be forwarded.
                    stdin = None;
                }
            }
            ExecInput::StdinClosed => stdin = None,
            ExecInput::Resize { rows, columns } => {
                // Only the latest size matters, so a resize may be dropped if the queue is full.
                let _ = resizes.try_send((rows, columns));
            }
        }
    }
    drop(stdin);
    std::future::pending().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_reader_gets_all_output_of_a_command_that_has_exited() {
        let (outputs, mut frames) = mpsc::channel(1);
        // The pipe stays open, as if a child had inherited it.
        let (mut pipe, stdout) = tokio::io::duplex(4 * OUTPUT_BYTES);
        pipe.write_all(&[7; 4 * OUTPUT_BYTES]).await.unwrap();
        let command = async move {
            let reading = read_all(Some(Box::pin(stdout)), &outputs, ExecOutput::Stdout);
            drain(std::pin::pin!(reading), &outputs).await;
        };
        let reader = async {
            let mut bytes = 0;
            while let Some(ExecOutput::Stdout(output)) = frames.recv().await {
                bytes += output.len();
                tokio::time::sleep(OUTPUT_DRAIN_TIMEOUT * 5 / 2).await;
            }
            bytes
        };
        assert_eq!(tokio::join!(command, reader).1, 4 * OUTPUT_BYTES);
    }
}
