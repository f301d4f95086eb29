//! `GET containers/{name}/logs`: merges a task's two logs by time, in Docker's frames.

use super::container::Container;
use super::parameters::{self, flag};
use super::streams;
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::native::open;
use crate::transport::reply::Reply;
use bramble_core::model::{AgentId, TaskId, Time};
use bramble_protocol::message::StreamRequest;
use bramble_protocol::timestamp;
use futures_util::stream::{self, BoxStream, Peekable};
use futures_util::{FutureExt, StreamExt, TryStreamExt, future};
use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader};

const CONTENT_TYPE: &str = "application/vnd.docker.multiplexed-stream";
/// Longer lines take several frames, as in Docker.
const FRAME_BYTES_MAX: u64 = 16 * 1024;
/// How many frames are written at once, if they are available.
const BATCH_FRAMES_MAX: usize = 16;
/// A longer tail applies to each log on its own.
const MERGED_TAIL_MAX: u32 = 10_000;
/// How long a followed log may pause before the lines of the other log no longer wait for it.
const IDLE_AFTER: Duration = Duration::from_millis(300);

/// A line, or a part of a long one.
struct Line {
    is_stderr: bool,
    at: Time,
    text: Vec<u8>,
}

type Lines = BoxStream<'static, io::Result<Line>>;

pub(crate) async fn logs(call: &RequestContext, name: &str) -> Result<Reply, ApiError> {
    let wanted = [flag(call, "stdout"), flag(call, "stderr")];
    if wanted == [false; 2] {
        return Err(parameters::bad_request(
            "Bad parameters: you must choose at least one stream".into(),
        ));
    }
    let (since, until) = (parameters::time(call, "since")?, parameters::time(call, "until")?);
    let run = call
        .api()
        .store
        .read(|state| Container::find(state, name).map(|found| found.last_run()))?;
    let Some((task, agent)) = run else {
        return streams::respond(call, CONTENT_TYPE, stream::empty());
    };
    let guard = call.shared.docker_streams.admit_log(&agent)?;
    let source = Source { call, task, agent, since, wanted };
    let tails = source.tails(call.query.number("tail")).await?;
    let remaining =
        until.map(|until| Duration::from_millis(until.since_ms(call.api().store.date())));
    let follows = flag(call, "follow") && remaining != Some(Duration::ZERO);
    let lines = source.open(tails, follows).await?;
    let lines = lines
        .take_until(tokio::time::sleep(remaining.filter(|_| follows).unwrap_or(Duration::MAX)));
    let lines =
        lines.try_take_while(move |line| future::ok(until.is_none_or(|until| line.at <= until)));
    let with_time = flag(call, "timestamps");
    let batches = lines
        .map_ok(move |line| frame(&line, with_time))
        .ready_chunks(BATCH_FRAMES_MAX)
        .map(move |frames| {
            let _held = &guard;
            Ok(frames.into_iter().collect::<io::Result<Vec<_>>>()?.concat())
        });
    streams::respond(call, CONTENT_TYPE, batches)
}

struct Source<'a> {
    call: &'a RequestContext,
    task: TaskId,
    agent: AgentId,
    since: Option<Time>,
    /// Standard output and standard error.
    wanted: [bool; 2],
}

impl Source<'_> {
    /// Returns how many of the last lines of both logs together are in each.
    async fn tails(&self, tail: Option<u32>) -> Result<[Option<u32>; 2], ApiError> {
        let Some(total @ 1..=MERGED_TAIL_MAX) = tail.filter(|_| self.wanted == [true; 2]) else {
            return Ok([tail; 2]);
        };
        let (mut lines, mut last) = (self.open([tail; 2], false).await?, VecDeque::new());
        while let Some(Ok(line)) = lines.next().await {
            last.extend(line.text.ends_with(b"\n").then_some(line.is_stderr));
            last.drain(..last.len().saturating_sub(total as usize));
        }
        let errors = last.iter().map(|is_stderr| u32::from(*is_stderr)).sum();
        Ok([Some(total - errors), Some(errors)])
    }

    async fn open(&self, tails: [Option<u32>; 2], follow: bool) -> Result<Lines, ApiError> {
        let mut logs = Vec::new();
        for (index, stderr) in
            [false, true].into_iter().enumerate().filter(|(index, _)| self.wanted[*index])
        {
            let (task_id, tail_lines, since) = (self.task.clone(), tails[index], self.since);
            let request = StreamRequest::Logs {
                task_id,
                stderr,
                follow,
                tail_lines,
                since,
                timestamps: true,
            };
            let opened = open(self.call.api(), &self.agent, request).await?;
            // Closing the sending half would tell the agent that the reader is gone.
            logs.push(lines(tokio::io::join(opened.receive, opened.send), stderr));
        }
        Ok(merge(logs, follow))
    }
}

/// Splits a log whose lines start with their time.
fn lines(log: impl AsyncRead + Send + Unpin + 'static, is_stderr: bool) -> Lines {
    let read = move |(mut log, mut at, starts_line): (BufReader<_>, Time, bool)| async move {
        let mut text = Vec::new();
        if (&mut log).take(FRAME_BYTES_MAX).read_until(b'\n', &mut text).await? == 0 {
            return Ok(None);
        }
        let end = text.iter().position(|byte| *byte == b' ').filter(|_| starts_line);
        if let Some((time, end)) = end
            .and_then(|end| Some((timestamp::parse(std::str::from_utf8(&text[..end]).ok()?)?, end)))
        {
            (at, text) = (time, text.split_off(end + 1));
        }
        let is_complete = text.ends_with(b"\n");
        Ok(Some((Line { is_stderr, at, text }, (log, at, is_complete))))
    };
    stream::try_unfold((BufReader::new(log), Time(0), true), read).boxed()
}

struct Input {
    lines: Peekable<Lines>,
    is_idle: bool,
}

impl Input {
    /// Waits for the next line, and returns its time. An error comes before all lines.
    async fn next_time(&mut self) -> Option<Time> {
        Pin::new(&mut self.lines)
            .peek()
            .await
            .map(|line| line.as_ref().map_or(Time(0), |line| line.at))
    }
}

fn merge(logs: Vec<Lines>, follows: bool) -> Lines {
    let inputs: Vec<Input> =
        logs.into_iter().map(|lines| Input { lines: lines.peekable(), is_idle: false }).collect();
    let patience = if follows { IDLE_AFTER } else { Duration::MAX };
    let next = move |mut inputs: Vec<Input>| async move {
        loop {
            let mut times = Vec::new();
            for input in &mut inputs {
                let time = match (input.next_time().now_or_never(), input.is_idle) {
                    (None, false) => tokio::time::timeout(patience, input.next_time()).await.ok(),
                    (time, _) => time,
                };
                input.is_idle = time.is_none();
                times.push(time.flatten());
            }
            if let Some((_, first)) =
                times.iter().enumerate().filter_map(|(index, time)| Some(((*time)?, index))).min()
            {
                return Some((inputs[first].lines.next().await?, inputs));
            }
            inputs.retain(|input| input.is_idle);
            if inputs.is_empty() {
                return None;
            }
            future::select_all(inputs.iter_mut().map(|input| input.next_time().boxed())).await;
        }
    };
    stream::unfold(inputs, next).boxed()
}

fn frame(line: &Line, with_time: bool) -> Vec<u8> {
    // Clients expect nine digits.
    let time =
        if with_time { line.at.to_timestamp().replace('Z', "000000Z ") } else { String::new() };
    let length = u32::try_from(time.len() + line.text.len()).unwrap_or_default().to_be_bytes();
    [&[1 + u8::from(line.is_stderr), 0, 0, 0], &length, time.as_bytes(), &line.text].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncWriteExt;

    fn log(entries: &[(u64, &str)]) -> Vec<u8> {
        entries
            .iter()
            .flat_map(|(at, text)| format!("{} {text}\n", Time(*at).to_timestamp()).into_bytes())
            .collect()
    }

    #[tokio::test]
    async fn logs_are_merged_by_time_and_long_lines_are_split() {
        let long = "x ".repeat(10_000);
        let logs =
            [(log(&[(1, "a"), (4, &long)]), false), (log(&[(2, "b"), (3, "c"), (5, "d")]), true)];
        let logs = logs.map(|(bytes, is_stderr)| lines(io::Cursor::new(bytes), is_stderr));
        let merged: Vec<Line> = merge(logs.into(), false).try_collect().await.unwrap();
        assert_eq!(merged.iter().map(|line| line.at.0).collect::<Vec<_>>(), [1, 2, 3, 4, 4, 5]);
        assert_eq!([&merged[3].text[..], &merged[4].text].concat(), format!("{long}\n").as_bytes());
        assert_eq!(frame(&merged[1], false), b"\x02\0\0\0\0\0\0\x02b\n");
        assert!(frame(&merged[0], true).ends_with(b"\x211970-01-01T00:00:00.001000000Z a\n"));
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_log_does_not_hold_up_the_other() {
        let ((mut out, out_log), (mut err, err_log)) =
            (tokio::io::duplex(1024), tokio::io::duplex(1024));
        let mut merged = merge(vec![lines(out_log, false), lines(err_log, true)], true);
        out.write_all(&log(&[(1, "a")])).await.unwrap();
        assert_eq!(merged.next().await.unwrap().unwrap().text, b"a\n");
        assert!(tokio::time::timeout(Duration::from_secs(9), merged.next()).await.is_err());
        err.write_all(&log(&[(2, "b")])).await.unwrap();
        assert_eq!(merged.next().await.unwrap().unwrap().text, b"b\n");
        drop((out, err));
        assert!(merged.next().await.is_none());
    }
}
