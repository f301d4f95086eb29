//! Switches the terminal to raw mode for `exec -t`, and disables echo while a secret is typed. The
//! previous mode is always restored.

use crate::output::{Stream, write_to};
use crate::platform::{InputMode, ModeGuard, terminal_size};
use anyhow::{Context, Result, bail};
use std::io::{BufRead, IsTerminal, Write, stderr, stdin};

/// Sets standard input to raw mode until the result is dropped. Returns `None` if it is not a
/// terminal.
pub fn enter_raw_mode() -> Result<Option<ModeGuard>> {
    let guard = stdin().is_terminal().then(|| ModeGuard::set(InputMode::Raw));
    guard.transpose().context("failed to set the terminal to raw mode")
}

/// Prompts for a line, and returns it without surrounding spaces.
pub fn prompt_line(prompt: &str) -> Result<String> {
    write_to(Stream::Err, prompt.as_bytes())?;
    let mut line = String::new();
    stdin().lock().read_line(&mut line).context("failed to read input")?;
    Ok(line.trim().to_string())
}

/// Asks a question that defaults to no.
pub fn confirm(question: &str) -> Result<bool> {
    Ok(["y", "Y", "yes"].contains(&&*prompt_line(&format!("{question} [y/N] "))?))
}

/// Prompts for a line with echo disabled. Ctrl-C cancels the prompt and restores the terminal.
pub async fn prompt_hidden(prompt: &str) -> Result<String> {
    let _echo_guard =
        ModeGuard::set(InputMode::Hidden).context("failed to disable terminal echo")?;
    let mut output = stderr();
    write!(output, "{prompt}")
        .and_then(|()| output.flush())
        .context("failed to write the prompt")?;
    let input = tokio::task::spawn_blocking(|| {
        let mut line = String::new();
        stdin().lock().read_line(&mut line).map(|_| line)
    });
    let input = tokio::select! {
        input = input => Some(input),
        _ = tokio::signal::ctrl_c() => None,
    };
    // Print a newline, because the user's Enter key was not echoed.
    writeln!(output).context("failed to write the prompt")?;
    let Some(input) = input else { bail!("canceled; nothing was changed") };
    let mut line = input.context("failed to read input")?.context("failed to read input")?;
    let length = line.trim_end_matches(['\r', '\n']).len();
    line.truncate(length);
    Ok(line)
}

#[derive(Debug, thiserror::Error)]
#[error("canceled")]
pub struct Interrupted;

/// Ends `work` at Ctrl-C. After a hidden prompt or a volume operation, the signal no longer ends the process by itself.
pub async fn unless_interrupted<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::select! {
        // A signal is lost until its future has been polled, so that comes before any work.
        biased;
        _ = tokio::signal::ctrl_c() => Err(Interrupted.into()),
        result = Box::pin(work) => result,
    }
}

/// Returns the terminal's rows and columns, or 24 x 80 without a terminal.
pub fn size() -> (u16, u16) {
    terminal_size().unwrap_or((24, 80))
}
