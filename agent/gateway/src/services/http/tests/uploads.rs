//! Request bodies: timeouts, `Expect` and early responses.

use super::*;
use crate::services::http::client_stream::IDLE_AFTER;
use tokio::time::sleep;

const EXPECT: &str = "Expect: 100-continue\r\n";
const REFUSAL: &str = "HTTP/1.1 401 Unauthorized\r\nContent-Length: 2\r\n\r\nno";

#[tokio::test]
async fn an_upload_may_take_longer_than_the_timeout() {
    let fixture = Fixture::new(1, &[("BRAMBLE_HTTP_TIMEOUT", "3s")]).await;
    let mut client = fixture.client(&post(40, "")).await;
    let (mut task, _) = fixture.task().await;
    for _ in 0..40 {
        // A slow client: the upload takes at least 4 s.
        sleep(Duration::from_millis(100)).await;
        client.send("x").await;
        task.until("x").await;
    }
    task.send(OK).await;
    let head = client.head().await;
    assert!(head.contains(" 200 ") && !head.contains("close"), "{head}");
}

#[tokio::test]
async fn a_timeout_names_the_side_that_stalled() {
    let fixture = Fixture::new(1, &[("BRAMBLE_HTTP_TIMEOUT", "1s")]).await;
    for (request, status) in [(GET.into(), 504), (post(1, "") + "x", 504), (post(2, "") + "x", 408)]
    {
        assert_eq!(fixture.client(&request).await.status().await, status, "{request}");
    }
}

#[tokio::test]
async fn the_task_decides_whether_an_expected_body_is_sent() {
    let fixture = Fixture::new(1, &[]).await;
    let mut client = fixture.client(&post(4, EXPECT)).await;
    let (mut task, head) = fixture.task().await;
    assert!(head.contains("expect: 100-continue"), "{head}");
    task.send(REFUSAL).await;
    assert_eq!(client.status().await, 401);
    assert_eq!([client.rest().await, task.rest().await], ["no", ""]);

    // A task that ignores `Expect` gets the body too.
    for interim in ["HTTP/1.1 100 Continue\r\n\r\n", ""] {
        let mut client = fixture.client(&post(4, EXPECT)).await;
        let (mut task, _) = fixture.task().await;
        task.send(interim).await;
        assert_eq!(client.status().await, 100);
        client.send("body").await;
        task.until("body").await;
        task.send("HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n").await;
        assert_eq!(client.status().await, 204);
    }
}

#[tokio::test]
async fn a_refusal_reaches_a_client_that_sends_its_whole_body_first() {
    let (fixture, body) = (Fixture::new(1, &[]).await, "x".repeat(20 << 20));
    for _ in 0..20 {
        let mut client = fixture.client(&post(body.len(), "")).await;
        let refuse = async {
            let (mut task, _) = fixture.task().await;
            task.until("x").await;
            task.send(REFUSAL).await;
        };
        tokio::join!(client.send(&body), refuse);
        assert_eq!(client.status().await, 401);
    }
}

#[tokio::test]
async fn an_upload_that_outlasts_its_response_affects_no_other_request() {
    let fixture = Fixture::new(1, &[]).await;
    let body = "GET /?\" HTTP/1.1\r\nHost: a.test\r\n\r\n";
    let mut client = fixture.client(&post(body.len(), "")).await;
    let (mut task, _) = fixture.task().await;
    task.send(OK).await;
    assert_eq!(client.status().await, 200);
    let mut other_client = fixture.client(GET).await;
    fixture.task().await.0.send(OK).await;
    assert_eq!(other_client.status().await, 200);
    // The client pauses for as long as an idle connection would.
    sleep(IDLE_AFTER * 3).await;
    client.send(body).await;
    assert_eq!(task.head().await, body);
}

#[tokio::test]
async fn a_get_request_keeps_its_chunked_body() {
    let fixture = Fixture::new(1, &[]).await;
    let (head, body) = (
        "GET / HTTP/1.1\r\nHost: a.test\r\nTransfer-Encoding: chunked\r\n\r\n",
        "4\r\nbody\r\n0\r\n\r\n",
    );
    let mut client = fixture.client(&format!("{head}{body}")).await;
    let (mut task, _) = fixture.task().await;
    assert_eq!(task.head().await, body);
    task.send(OK).await;
    assert_eq!(client.status().await, 200);
    assert_eq!(fixture.client(&format!("{head}junk\r\n")).await.status().await, 400);
}
