//! Queries for the output of several tasks, and its lines.

mod batch;
mod splitter;

pub use batch::{LogBatch, LogLine, LogSource, earliest};
pub use splitter::LineSplitter;

use bramble_core::model::{AppId, TaskId, Time};
use serde::{Deserialize, Serialize};

/// The media type of a merged log that consists of frames with a [`LogItem`] each. It spares the CLI a JSON object
/// for each line.
pub const LOG_ITEMS: &str = "application/vnd.bramble.log-items";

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
    /// Whether the sender reads [`LogFrame::Batch`], which feature level 12 does not.
    #[serde(default)]
    pub reads_batches: bool,
}

impl LogQuery {
    /// Returns whether each selected stream is standard error.
    pub fn streams(&self) -> impl Iterator<Item = bool> {
        [false, true].into_iter().filter(|stream| self.is_stderr.is_none_or(|only| only == *stream))
    }

    /// Applies `until` and `text`. A reader applies `since` by seeking.
    pub fn admits(&self, line: LogLine<'_>) -> bool {
        self.until.is_none_or(|until| line.at <= until)
            && self
                .text
                .as_ref()
                .is_none_or(|text| String::from_utf8_lossy(line.text).to_lowercase().contains(text))
    }
}

/// A line as feature level 12 sends and expects it.
#[derive(Debug, Serialize, Deserialize)]
pub struct SingleLine {
    pub task: TaskId,
    pub is_stderr: bool,
    pub at: Time,
    #[serde(with = "crate::codec::octets")]
    pub text: Vec<u8>,
}

/// The frames of an agent's response to a [`LogQuery`].
#[derive(Debug, Serialize, Deserialize)]
pub enum LogFrame {
    Lines(Vec<SingleLine>),
    /// Ends the existing lines. If the query follows, it lists the tasks that the response covers.
    CaughtUp(Vec<TaskId>),
    Batch(LogBatch),
}

/// A part of a merged log.
#[derive(Debug, Serialize, Deserialize)]
pub enum LogItem {
    Lines(LogBatch),
    /// The name of a node whose lines are missing.
    Unreachable(String),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selectors_match_whole_parts() {
        let task = TaskId::new("shop_web.instance-a1._app.10");
        let of_app = |id| TaskSelector::of_app(&AppId::new(id)).matches(&task);
        assert_eq!(["/shop/web", "/shop", "/shop/we"].map(of_app), [true, false, false]);
        let of_id = |id| TaskSelector::of_id(&format!("shop_web.instance-{id}")).matches(&task);
        assert_eq!(["a1", "a", "a1._app.1", "a1._app.10"].map(of_id), [true, false, false, true]);
    }
}
