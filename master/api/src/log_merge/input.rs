//! One stream of lines from an agent.

use super::LogItem;
use crate::Api;
use crate::error::ApiError;
use crate::limits::RELAY_BYTES;
use crate::native::open;
use bramble_core::model::{AgentId, TaskId, Time};
use bramble_master::streams::{AgentStream, StreamError};
use bramble_protocol::logs::{LineSplitter, LogFrame, LogQuery};
use bramble_protocol::message::StreamRequest;
use futures_util::stream::{self, BoxStream, StreamExt};
use std::collections::VecDeque;
use std::sync::Arc;

pub(super) struct Input {
    node: Arc<str>,
    stream: Option<AgentStream>,
    /// Set for the raw log of one task, which the agent neither splits nor filters.
    raw: Option<(LineSplitter, LogQuery)>,
    pub items: VecDeque<LogItem>,
    /// Set once the existing lines have been received: the tasks that this input covers.
    pub covered: Option<Vec<TaskId>>,
}

impl Input {
    /// Reads all selected tasks of a node.
    pub async fn of_node(api: &Api, agent: &AgentId, query: &LogQuery) -> Self {
        Self::open(api, agent, StreamRequest::QueryLogs(query.clone())).await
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
        Self {
            raw: Some((LineSplitter::new(task.clone(), stderr), query.clone())),
            // Nothing marks the end of its existing lines.
            covered: follow.then(Vec::new),
            ..Self::open(api, agent, request).await
        }
    }

    async fn open(api: &Api, agent: &AgentId, request: StreamRequest) -> Self {
        let node = api.store.read(|state| state.agent_name(agent)).into();
        let mut input =
            Self { node, stream: None, raw: None, items: VecDeque::new(), covered: None };
        match open(api, agent, request).await {
            Ok(stream) => input.stream = Some(stream),
            Err(ApiError::Stream(StreamError::NotFound(_))) => {}
            Err(_) => input.close(false),
        }
        input
    }

    fn close(&mut self, is_complete: bool) {
        self.stream = None;
        self.items.extend((!is_complete).then(|| LogItem::Unreachable(self.node.clone())));
    }

    async fn receive(&mut self) {
        let Some(AgentStream { receive, .. }) = &mut self.stream else { return };
        let item = |line| LogItem::Line(self.node.clone(), line);
        let Some((splitter, query)) = &mut self.raw else {
            match bramble_net::read_frame(receive).await {
                Ok(Some(LogFrame::Lines(lines))) => self.items.extend(lines.into_iter().map(item)),
                Ok(Some(LogFrame::CaughtUp(tasks))) => self.covered = Some(tasks),
                end => self.close(end.is_ok() && self.covered.is_some()),
            }
            return;
        };
        match receive.read_chunk(RELAY_BYTES).await {
            Ok(Some(chunk)) => self.items.extend(
                splitter.push(&chunk).into_iter().filter(|line| query.admits(line)).map(item),
            ),
            end => {
                self.items.extend(splitter.flush().filter(|line| query.admits(line)).map(item));
                self.close(end.is_ok());
            }
        }
    }

    /// Waits for the next of the existing lines, and returns its time. A notice comes before all lines.
    pub async fn next_time(&mut self) -> Option<Time> {
        while self.items.is_empty() && self.stream.is_some() && self.covered.is_none() {
            self.receive().await;
        }
        Some(self.items.front()?.line().map_or(Time(0), |line| line.at))
    }

    pub fn into_batches(self) -> BoxStream<'static, Vec<LogItem>> {
        let next = |mut input: Self| async move {
            while input.items.is_empty() {
                input.stream.as_ref()?;
                input.receive().await;
            }
            Some((Vec::from(std::mem::take(&mut input.items)), input))
        };
        stream::unfold(self, next).boxed()
    }
}
