//! `GET containers/{name}/logs`: a container's output across its restarts, in Docker's frames.

use super::container::Container;
use super::parameters::{self};
use super::streams;
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::log_merge::{FollowEnd, LogMerge, render, unreachable_notice};
use crate::transport::reply::Reply;
use bramble_core::model::{AgentId, AppId, State, Time};
use bramble_protocol::logs::{LogItem, LogQuery, TaskSelector};
use bramble_protocol::operations as op;
use futures_util::stream::{self, TryStreamExt};

const CONTENT_TYPE: &str = "application/vnd.docker.multiplexed-stream";

pub(crate) fn logs(call: &RequestContext, op: &op::DockerLogs) -> Result<Reply, ApiError> {
    let wanted = [op.stdout.is_set(), op.stderr.is_set()];
    if wanted == [false; 2] {
        return Err(parameters::bad_request(
            "Bad parameters: you must choose at least one stream".into(),
        ));
    }
    let since = parameters::time("since", op.since.as_deref())?;
    let until = parameters::time("until", op.until.as_deref())?;
    let Some((app, selector, agent)) =
        call.api().store.read(|state| source(state, &op.container))?
    else {
        return streams::respond(call, CONTENT_TYPE, stream::empty());
    };
    let query = LogQuery {
        tasks: vec![selector],
        is_stderr: (wanted != [true; 2]).then_some(wanted[1]),
        follow: op.follow.is_set(),
        tail: op.tail,
        since,
        until,
        ..<_>::default()
    };
    let merge = LogMerge { apps: vec![app], query, includes_exited: true, end: FollowEnd::Exit };
    let (with_time, store) = (op.timestamps.is_set(), call.api().store.clone());
    let frames = move |item| match item {
        LogItem::Lines(lines) => render(&lines, |line| {
            frame(line.source.is_stderr, with_time.then_some(line.at), line.text)
        }),
        LogItem::Unreachable(node) => {
            frame(true, with_time.then(|| store.date()), unreachable_notice(&node).as_bytes())
        }
    };
    let items = merge.start(call, call.shared.docker_streams.admit_log(&agent)?);
    streams::respond(call, CONTENT_TYPE, items.map_ok(frames))
}

/// The only container of an app also has the output of the instances that it has replaced.
fn source(state: &State, name: &str) -> Result<Option<(AppId, TaskSelector, AgentId)>, ApiError> {
    let container = Container::find(state, name)?;
    let app = &container.instance.app_id;
    let is_sole = container.instance.owner.is_app() && state.instances_of(app).nth(1).is_none();
    Ok(container.last_run().map(|(task, agent)| {
        let mut selector = TaskSelector { incarnation: None, ..TaskSelector::of_id(task.as_str()) };
        selector.instance.take_if(|_| is_sole);
        (app.clone(), selector, agent)
    }))
}

fn frame(is_stderr: bool, time: Option<Time>, text: &[u8]) -> Vec<u8> {
    // Clients expect nine digits.
    let time = time.map(|time| time.to_timestamp().replace('Z', "000000Z ")).unwrap_or_default();
    let length = u32::try_from(time.len() + text.len()).unwrap_or_default().to_be_bytes();
    [&[1 + u8::from(is_stderr), 0, 0, 0], &length, time.as_bytes(), text].concat()
}

#[test]
fn a_frame_has_the_stream_the_length_and_the_time() {
    assert_eq!(frame(true, None, b"b\n"), b"\x02\0\0\0\0\0\0\x02b\n");
    assert!(
        frame(false, Some(Time(1)), b"a\n").ends_with(b"\x211970-01-01T00:00:00.001000000Z a\n")
    );
}
