//! Prints the log that the leader merges from all tasks and nodes.

use super::{LogOptions, POLL_INTERVAL, TAIL_ALL, prefix};
use crate::api::{Client, ClientError, full_body, with_retries};
use crate::output::{Stream, note, write_to};
use anyhow::{Context, Result};
use bramble_core::model::{TaskId, Time};
use bramble_io::read_frame;
use bramble_protocol::logs::{LOG_ITEMS, LogItem, LogLine};
use bramble_protocol::operations as op;
use bramble_protocol::timestamp;
use futures_util::TryStreamExt;
use http::StatusCode;
use http::header::CONTENT_TYPE;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio_util::io::StreamReader;

/// How long a followed log waits for unreachable nodes before it requests their lines again.
const NODE_RETRY: Duration = Duration::from_secs(5);

pub(super) fn request(names: &[String], args: &LogOptions) -> op::QueryLogs {
    op::QueryLogs {
        source: names.to_vec(),
        follow: args.follow,
        tail: args.tail.filter(|lines| *lines != TAIL_ALL),
        since: args.since.map(timestamp::format),
        until: args.until.map(timestamp::format),
        grep: args.grep.clone(),
        stderr: (args.stdout || args.stderr).then_some(args.stderr),
    }
}

pub(super) async fn open(
    client: &Client,
    request: &op::QueryLogs,
) -> Result<Incoming, ClientError> {
    let response = client.stream(request.clone(), &[("accept", LOG_ITEMS)], full_body(&[])).await?;
    if response.headers().get(CONTENT_TYPE).is_none_or(|kind| kind != LOG_ITEMS) {
        let message = "the leader has an earlier release. Use its own CLI".into();
        return Err(ClientError::Refused { status: StatusCode::NOT_ACCEPTABLE, message });
    }
    Ok(response.into_body())
}

#[derive(Default)]
struct Printer {
    is_prefixed: bool,
    with_times: bool,
    /// Whether the tasks' standard error goes to this process's.
    separates_streams: bool,
    /// The task and the stream of a line that has no newline yet.
    unfinished: Option<(TaskId, Stream)>,
    /// Text that has yet to be written.
    output: Vec<(Stream, Vec<u8>)>,
    latest: Option<Time>,
    reported_nodes: BTreeSet<String>,
    /// Whether the current response lacks a node.
    is_incomplete: bool,
}

impl Printer {
    fn push(&mut self, stream: Stream, text: &[u8]) {
        match self.output.last_mut() {
            Some((last, pending)) if *last == stream => pending.extend_from_slice(text),
            _ => self.output.push((stream, text.into())),
        }
    }

    fn add(&mut self, LogLine { source, at, text }: LogLine<'_>) {
        let stream =
            if source.is_stderr && self.separates_streams { Stream::Err } else { Stream::Out };
        let time = (!at.is_zero()).then_some(at);
        self.latest = self.latest.max(time);
        let is_other =
            |(task, other): &mut (TaskId, Stream)| (&*task, *other) != (&source.task, stream);
        if let Some((_, stream)) = self.unfinished.take_if(is_other) {
            self.push(stream, b"\n");
        }
        if self.unfinished.is_none() {
            if self.is_prefixed {
                self.push(stream, prefix(source.task.as_str()).as_bytes());
            }
            if self.with_times
                && let Some(time) = time
            {
                self.push(stream, (timestamp::format(time) + " ").as_bytes());
            }
        }
        self.push(stream, text);
        self.unfinished = (!text.ends_with(b"\n")).then(|| (source.task.clone(), stream));
    }

    /// Prints a response, and returns whether it must be requested again.
    async fn print(&mut self, body: Incoming, follows: bool) -> Result<bool> {
        let mut frames = StreamReader::new(body.into_data_stream().map_err(std::io::Error::other));
        self.is_incomplete = false;
        loop {
            let patience = if follows && self.is_incomplete { NODE_RETRY } else { Duration::MAX };
            let Ok(frame) = tokio::time::timeout(patience, read_frame(&mut frames)).await else {
                return Ok(true);
            };
            match frame {
                Ok(None) => return Ok(false),
                Ok(Some(LogItem::Lines(lines))) => lines.iter().for_each(|line| self.add(line)),
                Ok(Some(LogItem::Unreachable(node))) => {
                    self.is_incomplete = true;
                    if self.reported_nodes.insert(node.clone()) {
                        note!("{node} cannot be reached, so lines may be missing");
                    }
                }
                Err(_) if follows => return Ok(true),
                Err(error) => return Err(error).context("log stream interrupted"),
            }
            for (stream, text) in self.output.drain(..) {
                // The reader has exited, as in `bramble logs | head`.
                if !write_to(stream, &text)? {
                    return Ok(false);
                }
            }
        }
    }
}

pub(super) async fn print(
    client: &Client,
    mut request: op::QueryLogs,
    mut body: Incoming,
    (is_prefixed, with_times): (bool, bool),
) -> Result<()> {
    let mut printer = Printer {
        is_prefixed,
        with_times,
        separates_streams: request.stderr.is_none(),
        ..<_>::default()
    };
    while printer.print(body, request.follow).await? {
        if let Some(latest) = printer.latest {
            request.since = Some(timestamp::format(latest.plus_ms(1)));
            request.tail = None;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        body = with_retries(|| open(client, &request)).await?;
    }
    Ok(())
}
