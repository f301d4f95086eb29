//! Tests of forwarding large bodies, endless streams and upgraded connections.

use super::Pair;
use crate::testing::agent::{Agents, Upload};
use crate::testing::state;
use axum::body::Body;
use bramble_net::{read_frame, write_frame};
use bramble_protocol::message::{ExecInput, ExecOutput};
use bramble_protocol::native::{EXEC_UPGRADE, LoadLine};
use bramble_protocol::rest::event::EventBody;
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper_util::rt::TokioIo;
use tokio::io::AsyncWriteExt;

async fn pair() -> Pair {
    let pair = Pair::with(Agents::one().await).await;
    pair.leader.edit(|all| {
        state::add_agent(all);
        state::add_app(all, "/a", 1);
        state::running(all, "/a", "1");
    });
    pair
}

#[tokio::test]
async fn an_archive_arrives_complete_or_is_detected_as_truncated() {
    let Pair { leader, follower } = pair().await;
    let chunk = Bytes::from(vec![b'x'; 1 << 20]);
    let chunks = std::iter::repeat_n(chunk, 32).map(Ok::<_, String>);
    let body = Body::from_stream(futures_util::stream::iter(chunks));
    let response = follower.tcp().await.request("POST", "/v1/bramble/images", &[], body).await;
    let last = response.text.lines().last().unwrap();
    assert!(matches!(serde_json::from_str(last).unwrap(), LoadLine::Done(_)), "{}", response.text);
    assert_eq!(leader.agents.upload().await, Upload::Begun);
    assert_eq!(leader.agents.upload().await, Upload::Whole(32 << 20));

    let mut client = tokio::net::TcpStream::connect(follower.http).await.unwrap();
    let begin =
        "POST /v1/bramble/images HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1000000\r\n\r\ntar";
    client.write_all(begin.as_bytes()).await.unwrap();
    assert_eq!(leader.agents.upload().await, Upload::Begun);
    drop(client);
    assert_eq!(leader.agents.upload().await, Upload::Aborted);
}

#[tokio::test]
async fn a_bad_archive_is_rejected_during_the_upload() {
    let Pair { follower, leader } = pair().await;
    let rest = Bytes::from(vec![b'x'; 1 << 20]);
    let chunks = std::iter::once(Bytes::from_static(b"bad"))
        .chain(std::iter::repeat_n(rest, 16))
        .map(Ok::<_, String>);
    let body = Body::from_stream(futures_util::stream::iter(chunks));
    let response = follower.tcp().await.request("POST", "/v1/bramble/images", &[], body).await;
    assert_eq!(response.text.trim_end(), r#"{"failed":"not an archive"}"#);
    drop(leader);
}

#[tokio::test]
async fn a_followed_log_arrives_at_once_and_ends_with_its_reader() {
    let Pair { leader, follower } = pair().await;
    let mut client = follower.tcp().await;
    let response = client.open("GET", "/v1/bramble/tasks/a/logs?follow=true", &[], "").await;
    let mut body = response.into_body();
    let mut text = Vec::new();
    while text.len() < 8 {
        text.extend_from_slice(body.frame().await.unwrap().unwrap().data_ref().unwrap());
    }
    assert_eq!(text, b"one\ntwo\n");
    drop((body, client));
    leader.agents.unfollowed.notified().await;
}

#[tokio::test]
async fn events_arrive_as_they_happen_and_name_the_client() {
    let Pair { leader, follower } = pair().await;
    let mut client = follower.tcp().await;
    let accept = [("Accept", "text/event-stream")];
    let response = client.open("GET", "/v2/events", &accept, "").await;
    assert_eq!(response.headers()["content-type"], "text/event-stream");
    let mut body = response.into_body();
    let mut text = String::new();
    let mut until = async |needle: &str| {
        while !text.contains(needle) {
            let frame = body.frame().await.unwrap().unwrap();
            text += std::str::from_utf8(frame.data_ref().unwrap()).unwrap();
        }
    };
    until("event_stream_attached").await;
    until("\"remoteAddress\":\"127.0.0.1\"").await;
    leader.hub.publish(EventBody::SchedulerDisconnected {});
    until("scheduler_disconnected_event").await;
    // An endless stream does not delay the shutdown of the forwarding node.
    follower.stop.cancel();
    follower.served.await.unwrap();
    assert!(body.collect().await.is_err(), "the client can tell that the stream is incomplete");
}

#[tokio::test]
async fn exec_is_relayed_through_both_nodes() {
    let Pair { leader, follower } = pair().await;
    let upgrade = [("Connection", "Upgrade"), ("Upgrade", EXEC_UPGRADE)];
    for mut client in [follower.tcp().await, follower.unix().await] {
        let path = "/v1/bramble/tasks/a/exec?arg=cat";
        let response = client.open("POST", path, &upgrade, "").await;
        assert_eq!(response.status(), 101);
        assert_eq!(response.headers()["upgrade"], EXEC_UPGRADE);
        let mut stream = TokioIo::new(hyper::upgrade::on(response).await.unwrap());
        for input in [&b"hello"[..], &[b'x'; 100_000]] {
            write_frame(&mut stream, &ExecInput::Stdin(input.to_vec())).await.unwrap();
            let output: Option<ExecOutput> = read_frame(&mut stream).await.unwrap();
            assert_eq!(output, Some(ExecOutput::Stdout(input.to_vec())));
        }
        write_frame(&mut stream, &ExecInput::StdinClosed).await.unwrap();
        let output: Option<ExecOutput> = read_frame(&mut stream).await.unwrap();
        assert_eq!(output, Some(ExecOutput::Exited(7)));
        let last_frame: Option<ExecOutput> = read_frame(&mut stream).await.unwrap();
        assert_eq!(last_frame, None);
    }
    let rejected =
        follower.tcp().await.request("POST", "/v1/bramble/tasks/a/exec?arg=x", &[], "").await;
    assert_eq!((rejected.status, rejected.header("upgrade")), (426, EXEC_UPGRADE));
    drop(leader);
}
