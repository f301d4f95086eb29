//! Prints the log that the leader merges from all tasks and nodes.

use super::{LogOptions, POLL_INTERVAL, TAIL_ALL, prefix};
use crate::api::{Client, with_retries};
use crate::output::{Stream, note, write_to};
use anyhow::{Context, Result};
use bramble_core::model::Time;
use bramble_protocol::native::LogRecord;
use bramble_protocol::operations as op;
use bramble_protocol::timestamp;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use std::collections::BTreeSet;
use std::time::Duration;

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

#[derive(Default)]
struct Printer {
    is_prefixed: bool,
    with_times: bool,
    /// Whether the tasks' standard error goes to this process's.
    separates_streams: bool,
    /// The task and the stream of a line that has no newline yet.
    unfinished: Option<(String, Stream)>,
    /// Text that has yet to be written.
    output: Vec<(Stream, String)>,
    latest: Option<Time>,
    reported_nodes: BTreeSet<String>,
    /// Whether the current response lacks a node.
    is_incomplete: bool,
}

impl Printer {
    fn push(&mut self, stream: Stream, text: &str) {
        match self.output.last_mut() {
            Some((last, pending)) if *last == stream => pending.push_str(text),
            _ => self.output.push((stream, text.into())),
        }
    }

    fn add(&mut self, record: LogRecord) {
        let (time, source, text) = match record {
            LogRecord::Line { time, task, stderr, text, .. } => (
                time,
                (task, if stderr && self.separates_streams { Stream::Err } else { Stream::Out }),
                text,
            ),
            LogRecord::Unreachable(node) => {
                self.is_incomplete = true;
                if self.reported_nodes.insert(node.clone()) {
                    note!("{node} cannot be reached, so lines may be missing");
                }
                return;
            }
        };
        self.latest = self.latest.max(time.as_deref().and_then(timestamp::parse));
        if let Some((_, stream)) = self.unfinished.take_if(|unfinished| *unfinished != source) {
            self.push(stream, "\n");
        }
        if self.unfinished.is_none() {
            let mut head = if self.is_prefixed { prefix(&source.0) } else { String::new() };
            head.extend(time.filter(|_| self.with_times).map(|time| time + " "));
            self.push(source.1, &head);
        }
        self.push(source.1, &text);
        self.unfinished = (!text.ends_with('\n')).then_some(source);
    }

    /// Prints a response, and returns whether it must be requested again.
    async fn print(&mut self, mut body: Incoming, follows: bool) -> Result<bool> {
        let mut buffer = Vec::new();
        self.is_incomplete = false;
        loop {
            let patience = if follows && self.is_incomplete { NODE_RETRY } else { Duration::MAX };
            let Ok(frame) = tokio::time::timeout(patience, body.frame()).await else {
                return Ok(true);
            };
            match frame {
                None => return Ok(false),
                Some(Err(_)) if follows => return Ok(true),
                Some(frame) => buffer.extend(
                    frame.context("log stream interrupted")?.into_data().unwrap_or_default(),
                ),
            }
            let end = buffer.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
            for record in serde_json::Deserializer::from_slice(&buffer[..end]).into_iter() {
                self.add(record.context("invalid log record")?);
            }
            buffer.drain(..end);
            for (stream, text) in self.output.drain(..) {
                // The reader has exited, as in `bramble logs | head`.
                if !write_to(stream, text.as_bytes())? {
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
        body = with_retries(|| client.download(request.clone())).await?;
    }
    Ok(())
}
