//! Pipeline-safe output: a reader that closes the pipe is not an error.
//!
//! `print!` would panic on a closed pipe. Restoring the default SIGPIPE action is not an option,
//! because a lost connection could then kill the process without a message.

use anyhow::{Context, Result};
use serde_json::Value;
use std::io::{self, ErrorKind, IsTerminal, Write, stderr, stdout};

/// Prints `text` with control characters escaped.
///
/// # Errors
/// Writing to standard output fails for a reason other than a closed pipe.
pub fn print(text: &str) -> Result<()> {
    write(escape(text).as_bytes()).map(|_| ())
}

/// Prints a line to standard error with control characters escaped. Takes the same arguments as
/// `format!`.
#[macro_export]
macro_rules! note {
    ($($format:tt)*) => {
        $crate::output::print_note(&format!($($format)*))
    };
}
pub use note;

/// The implementation of [`note`]. A message that cannot be written is dropped.
pub fn print_note(text: &str) {
    let _ = write_to(Stream::Err, format!("{}\n", escape(text)).as_bytes());
}

/// Escapes control characters other than newlines and tabs, so that text from users and tasks
/// cannot control the terminal. Uses JSON escape sequences, so JSON output stays valid.
pub fn escape(text: &str) -> String {
    escape_except(text, &['\n', '\t'])
}

/// Like [`escape`], for text that must stay on one line.
pub fn escape_line(text: &str) -> String {
    escape_except(text, &[])
}

fn escape_except(text: &str, allowed: &[char]) -> String {
    let mut out = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            c if !c.is_control() || allowed.contains(&c) => out.push(c),
            '\n' => out.push_str("\\n"),
            '\t' => out.push_str("\\t"),
            c => out.push_str(&format!("\\u{:04x}", u32::from(c))),
        }
    }
    out
}

/// Prints an API response as JSON.
///
/// # Errors
/// As [`print`].
pub fn print_json(value: &Value) -> Result<()> {
    print(&format!("{}\n", serde_json::to_string_pretty(value)?))
}

/// Prints `text` and ignores errors, because a node must keep running when its log disk is full.
pub fn print_best_effort(text: &str) {
    let _ignored = print(text);
}

/// An output stream of this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stream {
    Out,
    Err,
}

/// Writes bytes to standard output. Returns `false` if the reader has closed the pipe.
///
/// # Errors
/// Same as [`print`].
pub fn write(bytes: &[u8]) -> Result<bool> {
    write_to(Stream::Out, bytes)
}

/// Writes bytes to standard output or standard error. Returns `false` if the reader has closed the
/// pipe.
///
/// # Errors
/// The write fails for a reason other than a closed pipe.
pub fn write_to(stream: Stream, bytes: &[u8]) -> Result<bool> {
    let (result, name) = match stream {
        Stream::Out => (put(stdout().lock(), bytes), "standard output"),
        Stream::Err => (put(stderr().lock(), bytes), "standard error"),
    };
    match result {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(error).with_context(|| format!("failed to write to {name}")),
    }
}

fn put(mut out: impl Write + IsTerminal, bytes: &[u8]) -> io::Result<()> {
    // A Windows console rejects invalid UTF-8.
    if cfg!(windows) && out.is_terminal() {
        out.write_all(String::from_utf8_lossy(bytes).as_bytes())?;
    } else {
        out.write_all(bytes)?;
    }
    out.flush()
}
