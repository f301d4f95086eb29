//! Switches the terminal to raw mode for `exec -t`, and disables echo while a secret is typed. The
//! previous mode is always restored.

use anyhow::{Context, Result, bail};
use nix::sys::termios::{self, LocalFlags, SetArg, Termios};
use std::io::{BufRead, IsTerminal, Write, stderr, stdin};

/// Restores the terminal when dropped.
pub struct RawTerminal {
    original: Termios,
}

impl RawTerminal {
    /// Sets standard input to raw mode. Returns `None` if it is not a terminal.
    pub fn enter() -> Result<Option<Self>> {
        if !stdin().is_terminal() {
            return Ok(None);
        }
        let original = termios::tcgetattr(stdin()).context("failed to read the terminal mode")?;
        let mut raw = original.clone();
        termios::cfmakeraw(&mut raw);
        termios::tcsetattr(stdin(), SetArg::TCSANOW, &raw)
            .context("failed to set the terminal to raw mode")?;
        Ok(Some(Self { original }))
    }
}

impl Drop for RawTerminal {
    fn drop(&mut self) {
        // Fails only if the terminal is gone.
        let _ = termios::tcsetattr(stdin(), SetArg::TCSANOW, &self.original);
    }
}

/// Turns off the terminal's echo until dropped.
pub struct EchoGuard {
    original: Termios,
}

impl EchoGuard {
    /// Disables echo on standard input.
    pub fn begin() -> Result<Self> {
        let original = termios::tcgetattr(stdin()).context("failed to read the terminal mode")?;
        let mut no_echo = original.clone();
        no_echo.local_flags.remove(LocalFlags::ECHO);
        termios::tcsetattr(stdin(), SetArg::TCSAFLUSH, &no_echo)
            .context("failed to disable terminal echo")?;
        Ok(Self { original })
    }
}

impl Drop for EchoGuard {
    fn drop(&mut self) {
        // Fails only if the terminal is gone.
        let _ = termios::tcsetattr(stdin(), SetArg::TCSANOW, &self.original);
    }
}

/// Prompts for a line with echo disabled. Ctrl-C cancels the prompt and restores the terminal.
pub async fn prompt_hidden(prompt: &str) -> Result<String> {
    let _echo_guard = EchoGuard::begin()?;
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

nix::ioctl_read_bad!(window_size, libc::TIOCGWINSZ, libc::winsize);

/// Returns the terminal's rows and columns, or 24 x 80 without a terminal.
#[allow(unsafe_code)]
pub fn size() -> (u16, u16) {
    let mut size = libc::winsize { ws_row: 0, ws_col: 0, ws_xpixel: 0, ws_ypixel: 0 };
    // SAFETY: TIOCGWINSZ writes one winsize through the pointer, which lives until the call ends.
    let result = unsafe { window_size(libc::STDIN_FILENO, &raw mut size) };
    if result.is_ok() && size.ws_row > 0 { (size.ws_row, size.ws_col) } else { (24, 80) }
}
