//! Event streams and subscriptions over real HTTP.

use crate::testing::Node;
use crate::testing::client::Client;
use bramble_master::events::{EventFilter, STREAMS_MAX};
use bramble_protocol::rest::event::EventBody;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde_json::Value;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;

const STREAM: &[(&str, &str)] = &[("Accept", "text/event-stream")];
const WEB: &str = r#"{"id":"/g/web","cmd":"sleep 100","cpus":0.1,"mem":16,"instances":1}"#;

/// An event stream, read by a client.
struct Reader {
    body: Incoming,
    /// Keeps the connection open.
    _client: Client,
    text: String,
}

impl Reader {
    async fn open(node: &Node, query: &str) -> Reader {
        let mut client = node.tcp().await;
        let response = client.open("GET", &format!("/v2/events{query}"), STREAM, "").await;
        assert_eq!(response.status(), 200);
        assert_eq!(response.headers()["content-type"], "text/event-stream");
        Reader { body: response.into_body(), _client: client, text: String::new() }
    }

    /// Returns the type and data of the next frame, and checks its format.
    async fn frame(&mut self) -> (String, Value) {
        let frame = loop {
            if let Some((frame, rest)) = self.text.split_once("\r\n\r\n") {
                let frame = frame.to_string();
                self.text = rest.to_string();
                break frame;
            }
            self.more().await;
        };
        let (event, data) = frame.split_once("\r\n").unwrap();
        let kind = event.strip_prefix("event: ").unwrap().to_string();
        let data = data.strip_prefix("data: ").unwrap();
        assert!(!data.contains(['\r', '\n']), "{data:?}");
        let data: Value = serde_json::from_str(data).unwrap();
        assert_eq!(data["eventType"], kind.as_str());
        assert!(data["timestamp"].as_str().unwrap().ends_with('Z'));
        (kind, data)
    }

    async fn kinds(&mut self, count: usize) -> Vec<String> {
        let mut kinds = Vec::new();
        for _ in 0..count {
            kinds.push(self.frame().await.0);
        }
        kinds
    }

    async fn more(&mut self) {
        let frame = self.body.frame().await.expect("the stream stays open").unwrap();
        self.text += std::str::from_utf8(&frame.into_data().unwrap()).unwrap();
    }
}

#[tokio::test]
async fn the_stream_requires_the_event_stream_accept_header() {
    let node = Node::start().await;
    let rows: [(&str, &[(&str, &str)]); 5] = [
        ("GET", &[]),
        ("GET", &[("Accept", "*/*")]),
        ("GET", &[("Accept", "application/json")]),
        ("HEAD", STREAM),
        ("POST", STREAM),
    ];
    for (method, headers) in rows {
        let response = node.tcp().await.request(method, "/v2/events", headers, "").await;
        assert_eq!(response.status, 405, "{method} {headers:?}");
    }
    for accept in ["text/event-stream", "application/json, text/event-stream;q=0.9"] {
        let mut client = node.tcp().await;
        let response = client.open("GET", "/v2/events?x=y", &[("Accept", accept)], "").await;
        assert_eq!(response.status(), 200, "{accept}");
    }
}

#[tokio::test]
async fn app_creation_emits_events_in_order() {
    let node = Node::start().await;
    let mut reader = Reader::open(&node, "").await;
    let (kind, data) = reader.frame().await;
    assert_eq!(
        (kind.as_str(), &data["remoteAddress"]),
        ("event_stream_attached", &"127.0.0.1".into())
    );
    let created = node.request("POST", "/v2/apps?force=true", WEB).await;
    assert_eq!(created.status, 201);
    let (kind, post) = reader.frame().await;
    assert_eq!(kind, "api_post_event");
    assert_eq!((&post["clientIp"], &post["uri"]), (&"127.0.0.1".into(), &"/v2/apps".into()));
    let app = &post["appDefinition"];
    assert_eq!((&app["id"], &app["version"]), (&"/g/web".into(), &created.json()["version"]));
    let (kind, group) = reader.frame().await;
    assert_eq!(kind, "group_change_success");
    assert_eq!((&group["groupId"], &group["version"]), (&"/g".into(), &app["version"]));
    let (kind, info) = reader.frame().await;
    assert_eq!(kind, "deployment_info");
    assert_eq!(info["plan"]["id"], created.header("marathon-deployment-id"));
    assert_eq!(info["plan"]["steps"].as_array().map(Vec::len), Some(2));
    assert!(info["plan"]["original"]["apps"].as_array().unwrap().is_empty());
    assert_eq!(info["plan"]["target"]["apps"][0]["id"], "/g/web");
    assert_eq!(info["currentStep"]["actions"][0]["action"], "StartApplication");
    // A rejected change also emits an event. Requests for many apps or none emit no
    // `api_post_event`.
    assert_eq!(node.request("POST", "/v2/apps", WEB).await.status, 409);
    let (kind, failed) = reader.frame().await;
    assert_eq!((kind.as_str(), &failed["groupId"]), ("group_change_failed", &"/g".into()));
    assert!(failed["reason"].as_str().unwrap().contains("already exists"), "{failed}");
    assert_eq!(node.request("DELETE", "/v2/apps/g/web", "").await.status, 200);
    let expected = [
        "deployment_step_failure",
        "deployment_failed",
        "app_terminated_event",
        "group_change_success",
        "deployment_info",
    ];
    assert_eq!(reader.kinds(5).await, expected);
    assert_eq!(node.request("PUT", "/v2/apps/x", r#"{"cmd":"sleep 1"}"#).await.status, 201);
    let (kind, post) = reader.frame().await;
    assert_eq!((kind.as_str(), &post["uri"]), ("api_post_event", &"/v2/apps/x".into()));
}

#[tokio::test]
async fn event_types_and_plan_format_are_selectable() {
    let node = Node::start().await;
    let query = "?event_type=deployment_info&event_type=group_change_success&plan-format=heavy";
    let mut heavy = Reader::open(&node, query).await;
    let mut light = Reader::open(&node, "?event_type=deployment_info&plan-format=light").await;
    assert_eq!(node.request("POST", "/v2/apps", WEB).await.status, 201);
    assert_eq!(heavy.frame().await.0, "group_change_success");
    let (_, info) = heavy.frame().await;
    assert!(info["plan"]["original"]["apps"].as_array().unwrap().is_empty());
    assert_eq!(info["plan"]["target"]["apps"][0]["id"], "/g/web");
    let (kind, info) = light.frame().await;
    assert_eq!(kind, "deployment_info");
    assert!(info["plan"].get("original").is_none());
}

#[tokio::test]
async fn an_idle_stream_sends_keepalives() {
    let node = Node::start().await;
    let mut reader = Reader::open(&node, "").await;
    assert_eq!(reader.frame().await.0, "event_stream_attached");
    tokio::time::pause();
    // The first keepalive timer started before the test paused the clock.
    reader.more().await;
    let started_at = tokio::time::Instant::now();
    for _ in 0..2 {
        reader.more().await;
    }
    assert_eq!(reader.text, "\r\n\r\n\r\n");
    let waited = started_at.elapsed();
    assert!(waited >= Duration::from_secs(20) && waited < Duration::from_secs(21), "{waited:?}");
}

#[tokio::test]
async fn a_slow_client_is_disconnected() {
    let node = Node::start().await;
    let mut reader = Reader::open(&node, "?event_type=event_stream_detached").await;
    let mut slow = TcpStream::connect(node.http).await.unwrap();
    let request = "GET /v2/events HTTP/1.1\r\nHost: localhost\r\nAccept: text/event-stream\r\n\r\n";
    slow.write_all(request.as_bytes()).await.unwrap();
    while node.hub.listeners() < 2 {
        tokio::task::yield_now().await;
    }
    // The socket buffers hold a kernel-dependent amount in addition to the event queue.
    while node.hub.listeners() == 2 {
        node.hub.publish(EventBody::GroupChangeFailed {
            group_id: "/".into(),
            version: "v".into(),
            reason: "x".repeat(16 * 1024),
        });
        tokio::task::yield_now().await;
    }
    assert_eq!(reader.frame().await.0, "event_stream_detached");
    let mut received = Vec::new();
    let _ = slow.read_to_end(&mut received).await;
    assert!(received.starts_with(b"HTTP/1.1 200 OK\r\n"));
    assert!(!received.ends_with(b"\r\n0\r\n\r\n"), "the stream was not aborted");
}

#[tokio::test]
async fn the_number_of_streams_is_limited() {
    let node = Node::start().await;
    let new_token = CancellationToken::new;
    let mut streams: Vec<_> = (0..STREAMS_MAX)
        .map(|_| node.hub.attach("a".into(), EventFilter::default(), new_token()).unwrap())
        .collect();
    let response = node.tcp().await.request("GET", "/v2/events", STREAM, "").await;
    assert_eq!((response.status, response.header("retry-after")), (503, "1"));
    streams.pop();
    let mut reader = Reader::open(&node, "").await;
    assert_eq!(reader.frame().await.0, "event_stream_attached");
}

#[tokio::test]
async fn streams_close_on_shutdown() {
    let node = Node::start().await;
    let mut reader = Reader::open(&node, "").await;
    assert_eq!(reader.frame().await.0, "event_stream_attached");
    node.stop.cancel();
    assert!(reader.body.frame().await.is_none());
}

#[tokio::test]
async fn callbacks_are_subscribed_and_listed() {
    let node = Node::start().await;
    let mut reader = Reader::open(&node, "?event_type=subscribe_event").await;
    let path = "/v2/eventSubscriptions";
    let listed = async || node.get(path).await.text;
    assert_eq!(listed().await, r#"{"callbackUrls":[]}"#);
    let subscription = format!("{path}?callbackUrl=http://127.0.0.1:9/hook%3Fa");
    let response = node.request("POST", &subscription, "").await;
    assert_eq!(response.status, 200);
    let event = response.json();
    assert_eq!(event["eventType"], "subscribe_event");
    assert_eq!(event["callbackUrl"], "http://127.0.0.1:9/hook?a");
    assert_eq!(event["clientIp"], "127.0.0.1");
    assert_eq!(reader.frame().await.1["callbackUrl"], event["callbackUrl"]);
    assert_eq!(node.request("POST", &subscription, "").await.status, 200);
    assert_eq!(listed().await, r#"{"callbackUrls":["http://127.0.0.1:9/hook?a"]}"#);
    for _ in 0..2 {
        let response = node.request("DELETE", &subscription, "").await;
        assert_eq!(
            (response.status, response.json()["eventType"].clone()),
            (200, "unsubscribe_event".into())
        );
        assert_eq!(listed().await, r#"{"callbackUrls":[]}"#);
    }
    for invalid in ["", "?callbackUrl=", "?callbackUrl=https://x/", "?callbackUrl=nonsense"] {
        let response = node.request("POST", &format!("{path}{invalid}"), "").await;
        assert_eq!(response.status, 422, "{invalid}");
        assert!(response.json()["message"].as_str().unwrap().contains("callbackUrl"), "{invalid}");
    }
    for number in 0..bramble_core::state_machine::CALLBACKS_MAX {
        let response =
            node.request("POST", &format!("{path}?callbackUrl=http://x/{number}"), "").await;
        assert_eq!(response.status, 200);
    }
    assert_eq!(node.request("POST", &subscription, "").await.status, 403);
}
