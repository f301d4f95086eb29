//! Standard output for use in pipelines: a reader that closes the pipe is not an error.
//!
//! `print!` would panic then; and with the default action for SIGPIPE, a lost connection could end
//! the process without a message.

use anyhow::{Context, Result};
use serde_json::Value;
use std::io::{self, ErrorKind, Write, stderr, stdout};

/// Print `text`, with control characters escaped.
///
/// # Errors
/// Standard output cannot be written, for another reason than a closed reader.
pub fn print(text: &str) -> Result<()> {
    write(escape(text).as_bytes()).map(|_| ())
}

/// Print a line to standard error, with control characters escaped. Takes the arguments of `format!`.
macro_rules! note {
    ($($format:tt)*) => {
        $crate::output::print_note(&format!($($format)*))
    };
}
pub(crate) use note;

/// The implementation of [`note`]. A message that cannot be written is dropped.
pub fn print_note(text: &str) {
    let _ = write_to(Stream::Err, format!("{}\n", escape(text)).as_bytes());
}

/// Escape control characters except newlines and tabs, so that text from users and tasks cannot
/// control the terminal. The notation is JSON's, so JSON output stays valid.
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

/// Print `text` if possible: a node must continue when the disk of its log is full.
pub fn print_best_effort(text: &str) {
    let _untold = print(text);
}

/// Where text is printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stream {
    Out,
    Err,
}

/// Write bytes to standard output; `false` once the reader has closed it.
///
/// # Errors
/// As [`print`].
pub fn write(bytes: &[u8]) -> Result<bool> {
    write_to(Stream::Out, bytes)
}

/// Write bytes to one of the two streams.
///
/// # Errors
/// The stream cannot be written, for another reason than a closed reader.
pub fn write_to(stream: Stream, bytes: &[u8]) -> Result<bool> {
    let written = match stream {
        Stream::Out => put(stdout().lock(), bytes),
        Stream::Err => put(stderr().lock(), bytes),
    };
    match written {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(error).context("failed to write to standard output"),
    }
}

fn put(mut out: impl Write, bytes: &[u8]) -> io::Result<()> {
    out.write_all(bytes)?;
    out.flush()
}
