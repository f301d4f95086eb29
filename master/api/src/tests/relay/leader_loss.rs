//! Tests of losing the leader before its response, after the response head, and on a connection
//! that stays open but silent.

use super::{APP, Pair, at, follower};
use crate::testing::Node;
use bramble_master::masters::Relayed;
use http_body_util::BodyExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;

/// Starts a fake leader that reads each request head and responds with `response`. It keeps the
/// connection open if `keep_open` is set, and closes it otherwise.
async fn fake_leader(
    node: &Node,
    response: &'static str,
    keep_open: bool,
) -> mpsc::Receiver<String> {
    let (sender, mut relayed) = mpsc::channel::<Relayed>(8);
    let (requests_tx, requests_rx) = mpsc::channel(8);
    node.masters.join("doomed", &sender);
    node.masters.set(at("doomed"));
    tokio::spawn(async move {
        // Holding the sender keeps the node connectable.
        let _sender = sender;
        let mut open_pipes = Vec::new();
        while let Some(Relayed { mut pipe, .. }) = relayed.recv().await {
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                head.push(pipe.read_u8().await.unwrap());
            }
            requests_tx.send(String::from_utf8(head).unwrap()).await.unwrap();
            pipe.write_all(response.as_bytes()).await.unwrap();
            if keep_open {
                open_pipes.push(pipe);
            }
        }
    });
    requests_rx
}

#[tokio::test]
async fn a_write_that_loses_its_leader_fails_without_a_retry() {
    let node = follower("node").await;
    let mut requests = fake_leader(&node, "", false).await;
    let response = node.request("POST", "/v2/apps", APP).await;
    assert_eq!(response.status, 502, "{}", response.text);
    assert!(response.text.contains("The change may have been applied"), "{}", response.text);
    assert!(requests.recv().await.unwrap().starts_with("POST /v2/apps HTTP/1.1\r\n"));
    assert!(requests.try_recv().is_err(), "the write is not retried");
}

#[tokio::test]
async fn a_read_that_loses_its_leader_is_retried() {
    let Pair { leader: _leader, follower: node } = Pair::start().await;
    let mut requests = fake_leader(&node, "", false).await;
    let pending = node.get("/v2/apps");
    let response = tokio::join!(pending, async {
        requests.recv().await.unwrap();
        node.masters.set(at("leader"));
    });
    assert_eq!((response.0.status, response.0.text.as_str()), (200, r#"{"apps":[]}"#));
    assert_eq!(response.0.header("x-bramble-stale"), "");
}

#[tokio::test]
async fn a_silent_connection_is_abandoned_when_the_leader_changes() {
    let Pair { leader: _leader, follower: node } = Pair::start().await;
    let mut requests = fake_leader(&node, "", true).await;
    let (response, ()) = tokio::join!(node.get("/v2/apps"), async {
        requests.recv().await.unwrap();
        node.masters.set(at("leader"));
    });
    assert_eq!(response.status, 200);
    node.masters.set(at("doomed"));
    let (write, ()) = tokio::join!(node.request("POST", "/v2/apps", APP), async {
        requests.recv().await.unwrap();
        node.masters.set(at("leader"));
    });
    assert_eq!(write.status, 502, "{}", write.text);
}

#[tokio::test]
async fn a_truncated_response_is_an_error_for_the_client() {
    let node = follower("node").await;
    let truncated =
        "HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: 100\r\n\r\nhalf";
    let _requests = fake_leader(&node, truncated, false).await;
    let mut client = node.tcp().await;
    let response = client.open("GET", "/v2/apps", &[], "").await;
    assert_eq!(response.status(), 200);
    assert!(response.into_body().collect().await.is_err(), "the truncated body is an error");
}
