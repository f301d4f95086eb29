use super::*;
use crate::events::EventFilter;
use bramble_core::model::State;
use bramble_protocol::rest::event::EventBody;
use std::net::Ipv4Addr;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket};

#[test]
fn callback_urls_are_validated() {
    let parsed = |address: &str, authority: &str, path: &str| {
        Ok(CallbackUrl { address: address.into(), authority: authority.into(), path: path.into() })
    };
    let malformed = |text: &str| Err(CallbackUrlError::Malformed(text.into()));
    let long_url = format!("http://x/{}", "a".repeat(URL_BYTES_MAX));
    let rows: Vec<(&str, Result<CallbackUrl, CallbackUrlError>)> = vec![
        ("http://x", parsed("x:80", "x", "/")),
        ("http://x:9000/hook?a=b", parsed("x:9000", "x:9000", "/hook?a=b")),
        ("http://[::1]:9000/", parsed("[::1]:9000", "[::1]:9000", "/")),
        ("", Err(CallbackUrlError::Missing)),
        ("https://x/", Err(CallbackUrlError::NotHttp("https://x/".into()))),
        ("ftp://x/", Err(CallbackUrlError::NotHttp("ftp://x/".into()))),
        ("http://u:p@x/", Err(CallbackUrlError::Credentials("http://u:p@x/".into()))),
        ("x:9000/hook", malformed("x:9000/hook")),
        ("/hook", malformed("/hook")),
        ("http://", malformed("http://")),
        ("http://x:0/", malformed("http://x:0/")),
        ("http://x:99999/", malformed("http://x:99999/")),
        ("http://a b/", malformed("http://a b/")),
        (&long_url, Err(CallbackUrlError::TooLong { max: URL_BYTES_MAX })),
    ];
    for (text, expected) in rows {
        assert_eq!(CallbackUrl::parse(text), expected, "{text}");
    }
}

/// Accepts one request, responds with `status`, and returns the request's head and body.
async fn accept_request(listener: &TcpListener, status: &str) -> (String, String) {
    let (mut stream, _) = listener.accept().await.unwrap();
    let mut bytes = Vec::new();
    let (head, body) = loop {
        bytes.push(stream.read_u8().await.unwrap());
        let text = String::from_utf8_lossy(&bytes).into_owned();
        let Some((head, body)) = text.split_once("\r\n\r\n") else { continue };
        let length = head.lines().find_map(|line| {
            line.to_ascii_lowercase().strip_prefix("content-length: ").map(str::to_string)
        });
        if body.len() == length.unwrap().parse::<usize>().unwrap() {
            break (head.to_string(), body.to_string());
        }
    };
    let response = format!("HTTP/1.1 {status}\r\nContent-Length: 0\r\n\r\n");
    stream.write_all(response.as_bytes()).await.unwrap();
    (head, body)
}

fn event(app: &str) -> EventBody {
    EventBody::AppTerminated { app_id: app.into() }
}

struct TestCluster {
    hub: Arc<Hub>,
    store: Arc<Store>,
    stop: CancellationToken,
    listener: TcpListener,
    url: String,
}

impl TestCluster {
    async fn start() -> TestCluster {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/hook", listener.local_addr().unwrap());
        let store = Arc::new(Store::new(State::default()));
        let hub = Arc::new(Hub::new(store.clock().clone()));
        let stop = CancellationToken::new();
        tokio::spawn(deliver(hub.clone(), store.clone(), stop.clone()));
        TestCluster { hub, store, stop, listener, url }
    }

    fn subscribe(&self, url: &str) {
        self.store.write(|state| (state.callbacks.insert(url.to_string()), Vec::new()));
    }

    /// Waits until the hub has `count` listeners.
    async fn wait_for_listeners(&self, count: usize) {
        while self.hub.listeners() != count {
            tokio::task::yield_now().await;
        }
    }
}

#[tokio::test]
async fn events_are_posted_in_order_whatever_the_response() {
    let cluster = TestCluster::start().await;
    cluster.subscribe(&cluster.url);
    cluster.wait_for_listeners(1).await;
    cluster.hub.publish(event("/1"));
    cluster.hub.publish(event("/2"));
    let (head, body) = accept_request(&cluster.listener, "500 No").await;
    assert!(head.starts_with("POST /hook HTTP/1.1\r\n"), "{head}");
    assert!(head.to_ascii_lowercase().contains("content-type: application/json"), "{head}");
    assert!(body.starts_with(r#"{"eventType":"app_terminated_event","appId":"/1","#), "{body}");
    let (_, body) = accept_request(&cluster.listener, "200 OK").await;
    assert!(body.contains(r#""appId":"/2""#), "{body}");
    // After its removal from the state, the URL gets no more events.
    cluster.store.write(|state| (state.callbacks.clear(), Vec::new()));
    cluster.wait_for_listeners(0).await;
    cluster.stop.cancel();
}

#[tokio::test]
async fn a_dead_receiver_is_retried_without_blocking_others() {
    let cluster = TestCluster::start().await;
    // The port is bound, but not listening yet.
    let dead = TcpSocket::new_v4().unwrap();
    dead.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
    let address = dead.local_addr().unwrap();
    cluster.subscribe(&format!("http://{address}/"));
    cluster.subscribe(&cluster.url);
    cluster.wait_for_listeners(2).await;
    cluster.hub.publish(event("/1"));
    let (_, body) = accept_request(&cluster.listener, "200 OK").await;
    assert!(body.contains(r#""appId":"/1""#), "{body}");
    // The dead receiver starts before the last attempt, and gets the event that it missed.
    let revived = dead.listen(8).unwrap();
    tokio::time::pause();
    let (_, body) = accept_request(&revived, "200 OK").await;
    assert!(body.contains(r#""appId":"/1""#), "{body}");
    cluster.stop.cancel();
}

#[tokio::test]
async fn callbacks_do_not_count_as_streams() {
    let cluster = TestCluster::start().await;
    cluster.subscribe(&cluster.url);
    cluster.wait_for_listeners(1).await;
    let disconnect = CancellationToken::new();
    assert!(cluster.hub.attach("a".into(), EventFilter::default(), disconnect).is_some());
    cluster.stop.cancel();
}
