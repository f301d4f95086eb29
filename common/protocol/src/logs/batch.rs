//! A queue of log lines in one buffer, so that a line costs no allocation and no encoding on its way to the client.

use bramble_core::model::{TaskId, Time};
use serde::{Deserialize, Serialize};

/// One stream of a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogSource {
    pub task: TaskId,
    pub is_stderr: bool,
    /// The name of the node, which the leader adds.
    pub node: String,
}

/// A line with its newline, or a part of one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogLine<'a> {
    pub source: &'a LogSource,
    /// 0 if no time was recorded.
    pub at: Time,
    pub text: &'a [u8],
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct LogBatch {
    sources: Vec<LogSource>,
    /// Each line has a header and its text. A malformed line ends the batch.
    #[serde(with = "crate::codec::octets")]
    lines: Vec<u8>,
    /// The bytes of the lines that have been moved to another batch.
    #[serde(skip)]
    moved: usize,
}

/// A little-endian `u128` of the time (64 bits), the index of the source (32) and the length of the text (32).
const HEADER_BYTES: usize = 16;

impl LogBatch {
    pub fn is_empty(&self) -> bool {
        self.front().is_none()
    }

    /// Returns the encoded size of the lines.
    pub fn bytes(&self) -> usize {
        self.lines.len() - self.moved
    }

    pub fn front(&self) -> Option<LogLine<'_>> {
        self.line_at(self.moved)
    }

    fn line_at(&self, offset: usize) -> Option<LogLine<'_>> {
        let (header, rest) = self.lines.get(offset..)?.split_first_chunk::<HEADER_BYTES>()?;
        let header = u128::from_le_bytes(*header);
        Some(LogLine {
            source: self.sources.get((header >> 64) as u32 as usize)?,
            at: Time(header as u64),
            text: rest.get(..(header >> 96) as usize)?,
        })
    }

    pub fn iter(&self) -> impl Iterator<Item = LogLine<'_>> {
        let mut offset = self.moved;
        std::iter::from_fn(move || {
            self.line_at(offset).inspect(|line| offset += HEADER_BYTES + line.text.len())
        })
    }

    pub fn push(&mut self, line: LogLine<'_>) {
        if self.moved == self.lines.len() {
            self.lines.clear();
            self.moved = 0;
        }
        let source = self.sources.iter().rposition(|source| source == line.source);
        let source = source.unwrap_or_else(|| {
            self.sources.push(line.source.clone());
            self.sources.len() - 1
        });
        let header =
            u128::from(line.at.0) | (source as u128) << 64 | (line.text.len() as u128) << 96;
        self.lines.extend_from_slice(&header.to_le_bytes());
        self.lines.extend_from_slice(line.text);
    }

    /// Moves the first line to `other`, and those that follow it and are older than `limit`. All lines are moved if
    /// there is no limit.
    pub fn move_to(&mut self, other: &mut Self, limit: Option<Time>) {
        if limit.is_none() && self.moved == 0 && other.lines.is_empty() {
            return std::mem::swap(self, other);
        }
        let start = self.moved;
        while let Some(line) = self.front()
            && (self.moved == start || limit.is_none_or(|limit| line.at < limit))
        {
            other.push(line);
            self.moved += HEADER_BYTES + line.text.len();
        }
    }

    pub fn set_node(&mut self, name: &str) {
        self.sources.iter_mut().for_each(|source| source.node = name.into());
    }
}

impl<'a> FromIterator<LogLine<'a>> for LogBatch {
    fn from_iter<I: IntoIterator<Item = LogLine<'a>>>(lines: I) -> Self {
        let mut batch = Self::default();
        lines.into_iter().for_each(|line| batch.push(line));
        batch
    }
}

/// Takes the time of each queue's first line. Returns the earliest with the index of its queue, and the earliest of the
/// other queues, which is the limit for [`LogBatch::move_to`].
pub fn earliest(
    times: impl Iterator<Item = Option<Time>>,
) -> (Option<(Time, usize)>, Option<Time>) {
    let (mut first, mut second) = (None::<(Time, usize)>, None::<Time>);
    for (index, time) in times.enumerate().filter_map(|(index, time)| Some((index, time?))) {
        if first.is_none_or(|(earliest, _)| time < earliest) {
            second = first.replace((time, index)).map(|(time, _)| time);
        } else if second.is_none_or(|second| time < second) {
            second = Some(time);
        }
    }
    (first, second)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;

    #[test]
    fn lines_keep_their_source_and_order_and_a_cut_batch_ends_early() {
        let sources = [false, true].map(|is_stderr| LogSource {
            task: TaskId::new("t"),
            is_stderr,
            node: String::new(),
        });
        let lines = [(0, 5), (1, 6), (0, 7), (1, u64::MAX)].map(|(source, ms)| LogLine {
            source: &sources[source],
            at: Time(ms),
            text: b"text\n",
        });
        let sent = codec::to_bytes(&LogBatch::from_iter(lines)).unwrap();
        let mut batch: LogBatch = codec::from_bytes(&sent).unwrap();
        let mut merged = LogBatch::default();
        for (limit, count) in [(Some(Time(0)), 1), (Some(Time(8)), 3), (None, 4)] {
            batch.move_to(&mut merged, limit);
            assert_eq!(Vec::from_iter(merged.iter()), lines[..count]);
            assert_eq!(Vec::from_iter(batch.iter()), lines[count..]);
        }
        merged.lines.pop();
        assert_eq!(merged.iter().count(), 3);
        merged.sources.pop();
        assert_eq!(merged.iter().count(), 1);
    }
}
