//! Tests of losing the leader before its response, after the response head, and on a connection
//! that stays open but silent.

use super::{APP, Pair, at, follower};
use crate::api::testing::Node;
use crate::masters::Relayed;
use http_body_util::BodyExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;

/// Starts a fake leader that reads each request head and responds with `words`. It keeps the
/// connection open if `stays` is set, and closes it otherwise.
async fn fake_leader(node: &Node, words: &'static str, stays: bool) -> mpsc::Receiver<String> {
    let (way, mut relayed) = mpsc::channel::<Relayed>(8);
    let (heard, hears) = mpsc::channel(8);
    node.masters.join("doomed", &way);
    node.masters.set(at("doomed"));
    tokio::spawn(async move {
        // Holding the sender keeps the node connectable.
        let _way = way;
        let mut standing = Vec::new();
        while let Some(Relayed { mut pipe, .. }) = relayed.recv().await {
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                head.push(pipe.read_u8().await.unwrap());
            }
            heard.send(String::from_utf8(head).unwrap()).await.unwrap();
            pipe.write_all(words.as_bytes()).await.unwrap();
            if stays {
                standing.push(pipe);
            }
        }
    });
    hears
}

#[tokio::test]
async fn a_write_that_loses_its_leader_fails_without_a_retry() {
    let node = follower("node").await;
    let mut heard = fake_leader(&node, "", false).await;
    let answer = node.request("POST", "/v2/apps", APP).await;
    assert_eq!(answer.status, 502, "{}", answer.text);
    assert!(answer.text.contains("The change may have been applied"), "{}", answer.text);
    assert!(heard.recv().await.unwrap().starts_with("POST /v2/apps HTTP/1.1\r\n"));
    assert!(heard.try_recv().is_err(), "asked once");
}

#[tokio::test]
async fn a_read_that_loses_its_leader_is_retried() {
    let Pair { leader: _leader, follower: node } = Pair::start().await;
    let mut heard = fake_leader(&node, "", false).await;
    let asking = node.get("/v2/apps");
    let answer = tokio::join!(asking, async {
        heard.recv().await.unwrap();
        node.masters.set(at("leader"));
    });
    assert_eq!((answer.0.status, answer.0.text.as_str()), (200, r#"{"apps":[]}"#));
    assert_eq!(answer.0.header("x-bramble-stale"), "");
}

#[tokio::test]
async fn a_silent_connection_is_abandoned_when_the_leader_changes() {
    let Pair { leader: _leader, follower: node } = Pair::start().await;
    let mut heard = fake_leader(&node, "", true).await;
    let (read, ()) = tokio::join!(node.get("/v2/apps"), async {
        heard.recv().await.unwrap();
        node.masters.set(at("leader"));
    });
    assert_eq!(read.status, 200);
    node.masters.set(at("doomed"));
    let (write, ()) = tokio::join!(node.request("POST", "/v2/apps", APP), async {
        heard.recv().await.unwrap();
        node.masters.set(at("leader"));
    });
    assert_eq!(write.status, 502, "{}", write.text);
}

#[tokio::test]
async fn a_truncated_response_is_an_error_for_the_client() {
    let node = follower("node").await;
    let words = "HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: 100\r\n\r\nhalf";
    let _heard = fake_leader(&node, words, false).await;
    let mut client = node.tcp().await;
    let answer = client.open("GET", "/v2/apps", &[], "").await;
    assert_eq!(answer.status(), 200);
    assert!(answer.into_body().collect().await.is_err(), "not taken for the whole");
}
