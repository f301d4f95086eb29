//! One stream of lines from an agent.

use crate::Api;
use crate::error::ApiError;
use crate::limits::RELAY_BYTES;
use crate::native::open;
use bramble_core::model::{AgentId, TaskId, Time};
use bramble_master::streams::{AgentStream, StreamError};
use bramble_protocol::logs::{
    LineSplitter, LogBatch, LogFrame, LogItem, LogLine, LogQuery, LogSource, SingleLine,
};
use bramble_protocol::message::StreamRequest;
use futures_util::stream::{self, BoxStream, StreamExt};
/// The length of `2026-01-02T03:04:05.678Z` and a space.
const STAMP_BYTES: usize = 25;

/// The log of one task with a timestamp before each line. The agent neither splits nor filters it.
struct StampedLog {
    source: LogSource,
    query: LogQuery,
    splitter: LineSplitter,
    time: Time,
    starts_line: bool,
}

impl StampedLog {
    /// Adds the lines of a chunk to `lines`. `None` is the end of the log.
    fn parse(&mut self, chunk: Option<&[u8]>, lines: &mut LogBatch) {
        let add = |mut text: &[u8]| {
            if std::mem::replace(&mut self.starts_line, text.ends_with(b"\n"))
                && let Some((stamp, rest)) = text.split_at_checked(STAMP_BYTES)
                && let Some(stamp) = str::from_utf8(stamp).ok().and_then(|it| it.strip_suffix(' '))
                && let Some(time) = Time::from_timestamp(stamp)
            {
                (self.time, text) = (time, rest);
            }
            let line = LogLine { source: &self.source, at: self.time, text };
            if self.query.admits(line) {
                lines.push(line);
            }
        };
        match chunk {
            Some(bytes) => self.splitter.push(bytes, add),
            None => self.splitter.flush(add),
        }
    }
}

pub(super) struct Input {
    node: String,
    stream: Option<AgentStream>,
    stamped: Option<StampedLog>,
    pub lines: LogBatch,
    /// Whether the stream has failed, and that has not been reported yet.
    has_failed: bool,
    /// Set once the existing lines have been received: the tasks that this input covers.
    pub covered: Option<Vec<TaskId>>,
}

impl Input {
    /// Reads all selected tasks of a node.
    pub async fn of_node(api: &Api, agent: &AgentId, query: &LogQuery) -> Self {
        Self::open(
            api,
            agent,
            StreamRequest::QueryLogs(LogQuery { reads_batches: true, ..query.clone() }),
        )
        .await
    }

    /// Reads one stream of a task, which agents of all versions can.
    pub async fn of_task(
        api: &Api,
        (task, agent): &(TaskId, AgentId),
        stderr: bool,
        query: &LogQuery,
    ) -> Self {
        let LogQuery { follow, tail: tail_lines, since, .. } = *query;
        let request = StreamRequest::Logs {
            task_id: task.clone(),
            stderr,
            follow,
            tail_lines,
            since,
            timestamps: true,
        };
        let input = Self::open(api, agent, request).await;
        let stamped = StampedLog {
            source: LogSource { task: task.clone(), is_stderr: stderr, node: input.node.clone() },
            query: query.clone(),
            splitter: LineSplitter::default(),
            time: Time(0),
            starts_line: true,
        };
        // Nothing marks the end of its existing lines.
        Self { stamped: Some(stamped), covered: follow.then(Vec::new), ..input }
    }

    async fn open(api: &Api, agent: &AgentId, request: StreamRequest) -> Self {
        let node = api.store.read(|state| state.agent_name(agent));
        let lines = LogBatch::default();
        let mut input =
            Self { node, stream: None, stamped: None, lines, has_failed: false, covered: None };
        match open(api, agent, request).await {
            Ok(stream) => input.stream = Some(stream),
            Err(ApiError::Stream(StreamError::NotFound(_))) => {}
            Err(_) => input.close(false),
        }
        input
    }

    fn close(&mut self, is_complete: bool) {
        self.stream = None;
        self.has_failed = !is_complete;
    }

    /// Must be called only when there are no lines.
    async fn receive(&mut self) {
        let Some(AgentStream { receive, .. }) = &mut self.stream else { return };
        if let Some(stamped) = &mut self.stamped {
            let chunk = receive.read_chunk(RELAY_BYTES).await;
            stamped.parse(chunk.as_ref().ok().and_then(Option::as_deref), &mut self.lines);
            if !matches!(chunk, Ok(Some(_))) {
                self.close(chunk.is_ok());
            }
            return;
        }
        match bramble_net::read_frame(receive).await {
            Ok(Some(LogFrame::Batch(lines))) => self.lines = lines,
            Ok(Some(LogFrame::Lines(lines))) => {
                self.lines = LogBatch::default();
                for SingleLine { task, is_stderr, at, text } in lines {
                    let source = &LogSource { task, is_stderr, node: String::new() };
                    self.lines.push(LogLine { source, at, text: &text });
                }
            }
            Ok(Some(LogFrame::CaughtUp(tasks))) => self.covered = Some(tasks),
            end => self.close(end.is_ok() && self.covered.is_some()),
        }
        self.lines.set_node(&self.node);
    }

    /// Waits for the next of the existing lines. Returns a notice if the node has failed.
    pub async fn fill(&mut self) -> Option<LogItem> {
        while self.lines.is_empty() && self.stream.is_some() && self.covered.is_none() {
            self.receive().await;
        }
        self.take_notice()
    }

    fn take_notice(&mut self) -> Option<LogItem> {
        std::mem::take(&mut self.has_failed).then(|| LogItem::Unreachable(self.node.clone()))
    }

    /// Follows the log, once its existing lines have been taken.
    pub fn into_items(mut self) -> BoxStream<'static, LogItem> {
        self.lines = LogBatch::default();
        let next = |mut input: Self| async move {
            while input.lines.is_empty() {
                if input.stream.is_none() {
                    return Some((input.take_notice()?, input));
                }
                input.receive().await;
            }
            Some((LogItem::Lines(std::mem::take(&mut input.lines)), input))
        };
        stream::unfold(self, next).boxed()
    }
}

#[test]
fn the_parts_of_a_long_line_keep_its_time() {
    let mut log = StampedLog {
        source: LogSource { task: TaskId::new("t"), is_stderr: false, node: String::new() },
        query: LogQuery::default(),
        splitter: LineSplitter::default(),
        time: Time(0),
        starts_line: true,
    };
    let (long, [four, five]) = ("x".repeat(20_000), [4, 5].map(|ms| Time(ms).to_timestamp()));
    let (text, mut lines) = (format!("old\n{four} {long}\n{five} end"), LogBatch::default());
    text.as_bytes()
        .chunks(7)
        .map(Some)
        .chain([None])
        .for_each(|chunk| log.parse(chunk, &mut lines));
    assert_eq!(Vec::from_iter(lines.iter().map(|line| line.at.0)), [0, 4, 4, 5]);
    assert!(lines.iter().flat_map(|line| line.text).eq(format!("old\n{long}\nend").as_bytes()));
}
