//! Queries for the output of several tasks, and its lines.

use crate::timestamp;
use bramble_core::model::{AppId, TaskId, Time};
use serde::{Deserialize, Serialize};

/// Longer lines are split, as in Docker.
const LINE_BYTES_MAX: usize = 16 * 1024;
/// The length of `2026-01-02T03:04:05.678Z`.
const STAMP_BYTES: usize = 24;

/// Matches the parts of a task ID, `OWNER.instance-INSTANCE.CONTAINER.INCARNATION`. A missing part matches any.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskSelector {
    pub owner: String,
    pub instance: Option<String>,
    pub container: Option<String>,
    pub incarnation: Option<String>,
}

impl TaskSelector {
    pub fn of_app(id: &AppId) -> Self {
        Self { owner: id.as_str().trim_start_matches('/').replace('/', "_"), ..Self::default() }
    }

    /// Selects by the ID of a task or an instance.
    pub fn of_id(id: &str) -> Self {
        let (owner, parts) = split_id(id);
        let [instance, container, incarnation] = parts.map(|part| part.map(String::from));
        Self { owner: owner.into(), instance, container, incarnation }
    }

    pub fn matches(&self, task: &TaskId) -> bool {
        let (owner, parts) = split_id(task.as_str());
        let mut pairs = [&self.instance, &self.container, &self.incarnation].into_iter().zip(parts);
        owner == self.owner && pairs.all(|(own, part)| own.is_none() || own.as_deref() == part)
    }
}

fn split_id(id: &str) -> (&str, [Option<&str>; 3]) {
    let (owner, rest) = id.rsplit_once(".instance-").unwrap_or((id, ""));
    let mut parts = rest.split('.');
    (owner, [parts.next(), parts.next(), parts.next()])
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogQuery {
    pub tasks: Vec<TaskSelector>,
    /// Selects only standard error, or only standard output.
    pub is_stderr: Option<bool>,
    /// Continues until the selected tasks that are running have exited.
    pub follow: bool,
    /// The number of last lines for each selector, after filtering.
    pub tail: Option<u32>,
    pub since: Option<Time>,
    pub until: Option<Time>,
    /// A text in lower case that lines must contain in any case.
    pub text: Option<String>,
}

impl LogQuery {
    /// Returns whether each selected stream is standard error.
    pub fn streams(&self) -> impl Iterator<Item = bool> {
        [false, true].into_iter().filter(|stream| self.is_stderr.is_none_or(|only| only == *stream))
    }

    /// Applies `until` and `text`. A reader applies `since` by seeking.
    pub fn admits(&self, line: &LogLine) -> bool {
        self.until.is_none_or(|until| line.at <= until)
            && self.text.as_ref().is_none_or(|text| {
                String::from_utf8_lossy(&line.text).to_lowercase().contains(text)
            })
    }
}

/// A line with its newline, or a part of one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogLine {
    pub task: TaskId,
    pub is_stderr: bool,
    /// 0 if no time was recorded.
    pub at: Time,
    #[serde(with = "crate::codec::octets")]
    pub text: Vec<u8>,
}

/// The frames of an agent's response to a [`LogQuery`].
#[derive(Debug, Serialize, Deserialize)]
pub enum LogFrame {
    Lines(Vec<LogLine>),
    /// Ends the existing lines. If the query follows, it lists the tasks that the response covers.
    CaughtUp(Vec<TaskId>),
}

/// Splits a log whose lines start with their time.
pub struct LineSplitter {
    /// The unfinished line, with the time of the previous one.
    pending: LogLine,
    starts_line: bool,
}

impl LineSplitter {
    pub fn new(task: TaskId, is_stderr: bool) -> Self {
        Self {
            pending: LogLine { task, is_stderr, at: Time(0), text: Vec::new() },
            starts_line: true,
        }
    }

    /// Sets the time of the lines before the first one that has its own.
    #[must_use]
    pub fn undated_at(mut self, time: Time) -> Self {
        self.pending.at = time;
        self
    }

    pub fn push(&mut self, bytes: &[u8]) -> Vec<LogLine> {
        let mut lines = Vec::new();
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.pending.text.extend_from_slice(piece);
            while self.pending.text.len() > LINE_BYTES_MAX {
                let starts_character = |at: &usize| self.pending.text[*at] & 0xc0 != 0x80;
                let end = (LINE_BYTES_MAX - 3..=LINE_BYTES_MAX).rfind(starts_character);
                let rest = self.pending.text.split_off(end.unwrap_or(LINE_BYTES_MAX));
                lines.extend(self.flush());
                self.pending.text = rest;
            }
            if piece.ends_with(b"\n") {
                lines.extend(self.flush());
            }
        }
        lines
    }

    /// Returns the unfinished line, if any.
    pub fn flush(&mut self) -> Option<LogLine> {
        let mut text =
            Some(std::mem::take(&mut self.pending.text)).filter(|text| !text.is_empty())?;
        let stamp = text.get(..=STAMP_BYTES).filter(|_| self.starts_line);
        if let Some(at) =
            stamp.and_then(|stamp| timestamp::parse(str::from_utf8(stamp).ok()?.strip_suffix(' ')?))
        {
            self.pending.at = at;
            text.drain(..=STAMP_BYTES);
        }
        self.starts_line = text.ends_with(b"\n");
        Some(LogLine { text, ..self.pending.clone() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_lines_are_split_between_characters_and_keep_their_time() {
        let long = format!("{}\n", "é".repeat(10_000));
        let log =
            format!("old\n{} {long}{} end", timestamp::format(Time(4)), timestamp::format(Time(5)));
        let mut splitter = LineSplitter::new(TaskId::new("t"), false);
        let mut lines =
            Vec::from_iter(log.as_bytes().chunks(7).flat_map(|chunk| splitter.push(chunk)));
        lines.extend(splitter.flush());
        assert_eq!(Vec::from_iter(lines.iter().map(|line| line.at.0)), [0, 4, 4, 5]);
        assert_eq!(
            String::from_iter(lines.iter().map(|line| str::from_utf8(&line.text).unwrap())),
            format!("old\n{long}end")
        );
    }

    #[test]
    fn selectors_match_whole_parts() {
        let task = TaskId::new("shop_web.instance-a1._app.10");
        let of_app = |id| TaskSelector::of_app(&AppId::new(id)).matches(&task);
        assert_eq!(["/shop/web", "/shop", "/shop/we"].map(of_app), [true, false, false]);
        let of_id = |id| TaskSelector::of_id(&format!("shop_web.instance-{id}")).matches(&task);
        assert_eq!(["a1", "a", "a1._app.1", "a1._app.10"].map(of_id), [true, false, false, true]);
    }
}
