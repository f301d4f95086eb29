//! Merges the logs of all nodes for the API, the web UI and the Docker socket: first the existing lines by time,
//! and then new lines as they arrive.

mod input;

use crate::Api;
use crate::call::RequestContext;
use bramble_core::model::{AgentId, AppId, Goal, Instance, State, TaskId};
use bramble_protocol::logs::{LogBatch, LogItem, LogLine, LogQuery, TaskSelector, earliest};
use futures_util::future::join_all;
use futures_util::stream::{self, BoxStream, SelectAll, StreamExt};
use input::Input;
use std::collections::BTreeSet;
use std::io;

use std::time::Duration;
use tokio::sync::mpsc;

/// Maximum number of tasks that are read with streams of their own.
const TASKS_MAX: usize = 20;
/// Bytes of existing lines that are sent at once.
const BATCH_BYTES: usize = 64 << 10;
/// The tails of several nodes are cut to one while they fit in this many bytes. Otherwise, more lines are sent.
const TAIL_BYTES_MAX: usize = 4 << 20;
/// When a followed log ends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum FollowEnd {
    /// When the tasks that are running now have exited.
    Exit,
    /// When no instance is left that should run.
    Stop,
    Never,
}

pub(crate) struct LogMerge {
    /// The owners of the query's tasks.
    pub apps: Vec<AppId>,
    pub query: LogQuery,
    /// Without it, only current tasks are read, and the tail applies to each of their streams.
    pub includes_exited: bool,
    pub end: FollowEnd,
}

type Output = mpsc::Sender<LogItem>;

impl LogMerge {
    /// Reads in the background, and holds `permit`, until the result is dropped. An error means that the client should
    /// reconnect, because this node is stopping or the leader has changed.
    pub(crate) fn start(
        mut self,
        call: &RequestContext,
        permit: impl Send + 'static,
    ) -> BoxStream<'static, io::Result<LogItem>> {
        let shared = call.shared.clone();
        // The state must be the live one, but the request may be limited to some agents.
        let api = Api { streams: call.api().streams.clone(), ..shared.api.clone() };
        let remaining = self
            .query
            .until
            .map(|until| Duration::from_millis(until.since_ms(shared.api.store.date())));
        self.query.follow &= remaining != Some(Duration::ZERO);
        let (output, mut batches) = mpsc::channel(1);
        let reading = tokio::spawn(async move {
            tokio::select! {
                () = shared.shutdown.cancelled() => None,
                () = output.closed() => None,
                () = tokio::time::sleep(remaining.unwrap_or(Duration::MAX)), if self.query.follow => Some(()),
                completed = self.run(&api, &output) => completed,
            }
        });
        let interruption = stream::once(async move {
            let _held = permit;
            let is_complete = matches!(reading.await, Ok(Some(())));
            stream::iter((!is_complete).then(|| Err(io::ErrorKind::ConnectionAborted.into())))
        });
        stream::poll_fn(move |context| batches.poll_recv(context))
            .map(Ok)
            .chain(interruption.flatten())
            .boxed()
    }

    async fn run(&self, api: &Api, output: &Output) -> Option<()> {
        let (nodes, mut tasks) = api.store.read(|state| {
            let nodes = state
                .agents
                .values()
                .filter(|agent| self.includes_exited && !state.is_restricted(&agent.id));
            (Vec::from_iter(nodes.map(|agent| agent.id.clone())), self.known_tasks(state))
        });
        let mut covered = BTreeSet::from_iter(tasks.iter().map(|(task, _)| task.clone()));
        tasks.retain(|(_, agent)| !nodes.contains(agent));
        let mut inputs =
            join_all(nodes.iter().map(|agent| Input::of_node(api, agent, &self.query))).await;
        for task in tasks.iter().take(TASKS_MAX) {
            inputs.extend(
                join_all(
                    self.query
                        .streams()
                        .map(|stderr| Input::of_task(api, task, stderr, &self.query)),
                )
                .await,
            );
        }
        self.send_existing(&mut inputs, output).await?;
        if self.query.follow {
            covered.extend(
                inputs.iter_mut().flat_map(|input| &mut input.covered).flat_map(std::mem::take),
            );
            self.follow(api, inputs, covered, output).await?;
        }
        Some(())
    }

    async fn send_existing(&self, inputs: &mut [Input], output: &Output) -> Option<()> {
        let tail = self.query.tail.filter(|_| self.includes_exited && inputs.len() > 1);
        let mut batch = LogBatch::default();
        loop {
            for input in inputs.iter_mut() {
                if let Some(notice) = input.fill().await {
                    output.send(notice).await.ok()?;
                }
            }
            let (next, limit) = earliest(inputs.iter().map(|input| Some(input.lines.front()?.at)));
            if next.is_none() || batch.bytes() >= tail.map_or(BATCH_BYTES, |_| TAIL_BYTES_MAX) {
                let lines = last_lines(std::mem::take(&mut batch), &self.query.tasks, tail);
                output.send(LogItem::Lines(lines)).await.ok()?;
            }
            let Some((_, index)) = next else { return Some(()) };
            inputs[index].lines.move_to(&mut batch, limit);
        }
    }

    async fn follow(
        &self,
        api: &Api,
        inputs: Vec<Input>,
        mut covered: BTreeSet<TaskId>,
        output: &Output,
    ) -> Option<()> {
        let streams_max = inputs.len().max(2 * TASKS_MAX) + 2;
        let mut live = SelectAll::from_iter(inputs.into_iter().map(Input::into_items));
        let whole = LogQuery { tail: None, ..self.query.clone() };
        let (mut changes, mut route) = (api.store.watch(), api.masters.leader_route());
        route.mark_unchanged();
        loop {
            changes.mark_unchanged();
            let (tasks, may_start) =
                api.store.read(|state| (self.known_tasks(state), self.may_start(state)));
            for task in &tasks {
                if live.len() < streams_max && covered.insert(task.0.clone()) {
                    let inputs = join_all(
                        whole.streams().map(|stderr| Input::of_task(api, task, stderr, &whole)),
                    )
                    .await;
                    live.extend(inputs.into_iter().map(Input::into_items));
                }
            }
            if live.is_empty() && !may_start {
                return Some(());
            }
            loop {
                tokio::select! {
                    item = live.next(), if !live.is_empty() => match item {
                        Some(item) => output.send(item).await.ok()?,
                        None if self.end == FollowEnd::Exit => return Some(()),
                        None => break,
                    },
                    changed = changes.changed(), if self.end != FollowEnd::Exit => break changed.ok()?,
                    // Only the leader reaches the agents.
                    _ = route.changed() => return None,
                }
            }
        }
    }

    fn may_start(&self, state: &State) -> bool {
        let should_run =
            |instance: &Instance| instance.goal == Goal::Running && !instance.completed;
        let is_alive = |id: &AppId| {
            state.instances_of(id).any(should_run)
                || state.deployments_touching(id).next().is_some()
        };
        match self.end {
            FollowEnd::Exit => false,
            FollowEnd::Stop => self.apps.iter().any(is_alive),
            FollowEnd::Never => true,
        }
    }

    /// Returns the selected tasks that the state has as started or recently exited, or their containers for a pod.
    fn known_tasks(&self, state: &State) -> Vec<(TaskId, AgentId)> {
        let mut known = Vec::new();
        for id in &self.apps {
            let current = state
                .instances_of(id)
                .flat_map(|instance| &instance.task)
                .filter(|task| task.started_at.is_some());
            let current = current.map(|task| (&task.id, &task.agent_id));
            let exited =
                if self.includes_exited { recently_exited(state, id) } else { BTreeSet::new() };
            let pod = state.apps.get(id).and_then(|record| record.app.pod.as_ref());
            for (task, agent) in current.chain(exited) {
                let containers = pod
                    .iter()
                    .flat_map(|pod| &pod.containers)
                    .filter_map(|container| task.of_container(&container.name));
                known.extend(
                    containers
                        .chain(pod.is_none().then(|| task.clone()))
                        .map(|task| (task, agent.clone())),
                );
            }
        }
        known.retain(|(task, _)| self.query.tasks.iter().any(|selector| selector.matches(task)));
        known
    }
}

fn recently_exited<'a>(state: &'a State, id: &'a AppId) -> BTreeSet<(&'a TaskId, &'a AgentId)> {
    let mut tasks = BTreeSet::new();
    if let Some(record) = state.apps.get(id) {
        tasks.extend(record.exits.iter().map(|exit| (&exit.task_id, &exit.agent_id)));
        tasks.extend(record.last_task.iter().map(|(task, agent)| (task, agent)));
    } else if let Some(record) = state.jobs.values().find(|record| record.job.name.path() == *id) {
        tasks.extend(
            record.runs.iter().flat_map(|run| &run.last).map(|(task, agent, _)| (task, agent)),
        );
        let retried =
            state.instances_of(id).filter_map(|instance| instance.owner.run()?.failed.as_ref());
        tasks.extend(retried.map(|failed| (&failed.task_id, &failed.agent_id)));
    }
    tasks
}

/// Keeps the last `tail` lines of each selector.
fn last_lines(batch: LogBatch, selectors: &[TaskSelector], tail: Option<u32>) -> LogBatch {
    let Some(tail) = tail else { return batch };
    let mut counts = vec![0; selectors.len()];
    let mut lines = Vec::from_iter(batch.iter());
    lines.reverse();
    lines.retain(|line| {
        let Some(index) = selectors.iter().position(|selector| selector.matches(&line.source.task))
        else {
            return false;
        };
        counts[index] += u32::from(line.text.ends_with(b"\n") || counts[index] == 0);
        counts[index] <= tail
    });
    lines.into_iter().rev().collect()
}

/// Concatenates the renderings of all lines.
pub(crate) fn render(lines: &LogBatch, line: impl FnMut(LogLine<'_>) -> Vec<u8>) -> Vec<u8> {
    Vec::from_iter(lines.iter().map(line)).concat()
}

/// Returns a line with a prefix, optionally its time, and always a newline.
pub(crate) fn prefixed(prefix: String, line: LogLine<'_>, with_time: bool) -> Vec<u8> {
    let time =
        if with_time && !line.at.is_zero() { line.at.to_timestamp() + " " } else { String::new() };
    [prefix.as_bytes(), time.as_bytes(), line.text.strip_suffix(b"\n").unwrap_or(line.text), b"\n"]
        .concat()
}

pub(crate) fn unreachable_notice(node: &str) -> String {
    format!("bramble: {node} cannot be reached, so lines may be missing\n")
}
