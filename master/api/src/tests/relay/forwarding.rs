//! Tests of forwarding complete requests and responses, and of which headers are trusted.

use super::{APP, JSON, Pair, at, follower};
use crate::limits::BODY_BYTES_MAX;
use crate::testing::Node;
use crate::testing::client::Client;
use axum::body::Body;
use bramble_core::model::NodeId;
use bramble_master::masters::{LeaderRoute, Masters};
use bytes::Bytes;
use std::sync::atomic::Ordering;

#[tokio::test]
async fn a_follower_forwards_requests_to_the_leader() {
    let Pair { leader, follower } = Pair::start().await;
    let headers = [JSON, ("Host", "127.0.0.2:8080")];
    let created = follower.tcp().await.request("POST", "/v2/apps", &headers, APP).await;
    assert_eq!(created.status, 201, "{}", created.text);
    assert_eq!(
        created.header("location"),
        "http://127.0.0.2:8080/v2/apps/a",
        "uses the client's Host"
    );
    let leader_url = format!("http://leader:{}", leader.http.port());
    assert_eq!(created.header("x-marathon-leader"), leader_url);
    assert_eq!(created.header("x-marathon-via"), format!("1.1 follower:{}", follower.http.port()));
    assert!(created.headers.contains_key("marathon-deployment-id"));
    // The follower stores nothing itself: it only gets the app from the Raft log.
    assert!(follower.store.read(|state| state.apps.is_empty()));
    let mut client = follower.tcp().await;
    for _ in 0..2 {
        let list = client.request("GET", "/v2/apps?id=a", &[], "").await;
        assert_eq!(list.json()["apps"][0]["id"], "/a", "the connection can be reused");
    }
    let head = client.request("HEAD", "/v2/apps", &[], "").await;
    assert_eq!((head.status, head.text.as_str()), (200, ""));
    assert_ne!(head.header("content-length"), "0");
    let info = follower.get("/v2/info").await.json();
    assert_eq!((&info["elected"], &info["leader"]), (&true.into(), &leader_url[7..].into()));
    let rejected = follower.get("/v2/apps/nope").await;
    assert_eq!(
        (rejected.status, rejected.text.as_str()),
        (404, r#"{"message":"App '/nope' does not exist"}"#)
    );
}

#[tokio::test]
async fn node_local_endpoints_are_not_forwarded() {
    let Pair { follower, .. } = Pair::start().await;
    for (method, path, status) in [
        ("GET", "/ping", 200),
        ("GET", "/metrics", 200),
        ("GET", "/metrics/prometheus", 200),
        ("GET", "/config", 200),
        ("GET", "/logging", 200),
        ("GET", "/v2/plugins", 200),
        ("OPTIONS", "/v2/apps", 200),
        ("GET", "/v2/artifacts/x", 404),
        ("GET", "/v2/nope", 404),
    ] {
        let response = follower.request(method, path, "").await;
        assert_eq!(response.status, status, "{method} {path}");
        assert_eq!(response.header("x-marathon-via"), "", "{method} {path}");
    }
    assert_eq!(follower.masters.opened.load(Ordering::SeqCst), 0);
}

#[tokio::test]
async fn chunked_and_large_bodies_are_forwarded() {
    let Pair { leader, follower } = Pair::start().await;
    // A chunked body.
    let chunks = APP.as_bytes().chunks(5).map(|chunk| Ok::<_, String>(Bytes::from(chunk)));
    let body = Body::from_stream(futures_util::stream::iter(chunks));
    let created = follower.tcp().await.request("POST", "/v2/apps", &[JSON], body).await;
    assert_eq!(created.status, 201, "{}", created.text);
    // A body that is too large to buffer for a retry.
    let large_body =
        format!(r#"{{"id":"b","cmd":"true","labels":{{"x":"{}"}}}}"#, "x".repeat(1 << 20));
    let created = follower.request("POST", "/v2/apps", &large_body).await;
    assert_eq!(created.status, 201, "{}", created.text);
    let fetched = follower.get("/v2/apps/b").await;
    assert_eq!(fetched.json()["app"]["labels"]["x"].as_str().map(str::len), Some(1 << 20));
    // A body over the limit, with and without Content-Length.
    let message =
        format!(r#"{{"message":"the request body exceeds the limit of {BODY_BYTES_MAX} bytes"}}"#);
    for has_length in [true, false] {
        let chunk = Bytes::from(vec![b'x'; 1 << 20]);
        let chunks = std::iter::repeat_n(chunk, 20).map(Ok::<_, String>);
        let body = Body::from_stream(futures_util::stream::iter(chunks));
        let length = (20 << 20).to_string();
        let headers = [("Content-Length", length.as_str())];
        let headers = if has_length { &headers[..] } else { &[] };
        let response = follower.tcp().await.request("POST", "/v2/apps", headers, body).await;
        assert_eq!((response.status, response.text.as_str()), (413, message.as_str()));
    }
    assert_eq!(leader.store.read(|state| state.apps.len()), 2);
}

#[tokio::test]
async fn responses_are_compressed_once() {
    let Pair { follower, .. } = Pair::start().await;
    let large_body =
        format!(r#"{{"id":"b","cmd":"true","labels":{{"x":"{}"}}}}"#, "x".repeat(5000));
    assert_eq!(follower.request("POST", "/v2/apps", &large_body).await.status, 201);
    let mut client = follower.tcp().await;
    let uncompressed = client.request("GET", "/v2/apps", &[], "").await;
    assert_eq!(uncompressed.header("content-encoding"), "");
    assert_eq!(uncompressed.headers.get_all("vary").iter().count(), 1);
    let response = client.open("GET", "/v2/apps", &[("Accept-Encoding", "gzip")], "").await;
    assert_eq!(response.headers()["content-encoding"], "gzip");
    let compressed =
        http_body_util::BodyExt::collect(response.into_body()).await.unwrap().to_bytes();
    let mut text = String::new();
    std::io::Read::read_to_string(&mut flate2::read::GzDecoder::new(&compressed[..]), &mut text)
        .unwrap();
    assert_eq!(text, uncompressed.text);
}

/// Opens a node-to-node connection to `to`.
async fn as_node(to: &Node) -> Client {
    let from = follower("other").await;
    from.masters.join("to", &to.relay);
    Client::over(from.masters.open(&NodeId::new("to")).await.unwrap()).await
}

#[tokio::test]
async fn peer_headers_are_only_trusted_from_nodes() {
    let Pair { leader, follower } = Pair::start().await;
    leader.bootstrap();
    let remote_headers = [("X-Bramble-Peer", "10.0.0.9:4000"), ("X-Bramble-Aim", "leader")];
    // A request over the local socket counts as local, whatever its headers say.
    let token =
        follower.unix().await.request("GET", "/v1/bramble/token", &remote_headers, "").await;
    assert_eq!(token.status, 200);
    // A client's headers cannot prevent a master from forwarding the request.
    let list = follower.tcp().await.request("GET", "/v2/apps", &remote_headers, "").await;
    assert_ne!(list.header("x-marathon-via"), "");

    type Row<'a> = (&'a [(&'a str, &'a str)], &'a str, u16);
    let rows: [Row<'_>; 6] = [
        (&remote_headers, "/v1/bramble/token", 403),
        (&remote_headers, "/v2/apps", 200),
        (&[("X-Bramble-Peer", "unix"), ("X-Bramble-Aim", "leader")], "/v1/bramble/token", 200),
        // A backup contains every key of the cluster, so a forwarded request is not trusted.
        (&[("X-Bramble-Peer", "unix"), ("X-Bramble-Aim", "leader")], "/v1/bramble/backup", 403),
        (&[("X-Bramble-Peer", "unix")], "/v2/apps", 404),
        (&[], "/v2/apps", 404),
    ];
    for (headers, path, status) in rows {
        let response = as_node(&leader).await.request("GET", path, headers, "").await;
        assert_eq!(response.status, status, "{headers:?} {path}: {}", response.text);
    }
}

#[tokio::test]
async fn cross_origin_requests_are_rejected_before_forwarding() {
    let Pair { leader, follower } = Pair::start().await;
    let cross_origin = [JSON, ("Origin", "http://evil.example")];
    let response = follower.tcp().await.request("POST", "/v2/apps", &cross_origin, APP).await;
    assert_eq!(response.status, 403);
    assert!(leader.store.read(|state| state.apps.is_empty()));
}

#[tokio::test]
async fn forwarding_loops_are_prevented() {
    let (first, other) = (follower("one").await, follower("other").await);
    first.masters.join("other", &other.relay);
    other.masters.join("one", &first.relay);
    first.masters.set(at("other"));
    other.masters.set(at("one"));
    let response = first.request("POST", "/v2/apps", APP).await;
    assert_eq!(response.status, 503, "{}", response.text);
    assert_eq!(other.masters.opened.load(Ordering::SeqCst), 0, "a request is forwarded only once");
    assert!(other.memory.commands.lock().is_empty());
    // Through a proxy outside the cluster that sends the request back.
    let via = format!("1.1 one:{}", first.http.port());
    let response =
        first.tcp().await.request("GET", "/v2/apps", &[("X-Marathon-Via", &via)], "").await;
    assert_eq!(
        (response.status, response.text.as_str()),
        (502, r#"{"message":"Detected forwarding loop."}"#)
    );
}

#[tokio::test]
async fn a_request_is_retried_on_the_new_leader() {
    let Pair { leader, follower } = Pair::start().await;
    // This master is no longer the leader, and responds accordingly.
    let deposed = super::follower("deposed").await;
    follower.masters.join("deposed", &deposed.relay);
    follower.masters.set(at("deposed"));
    let pending = {
        let http = follower.http;
        tokio::spawn(async move {
            Client::tcp(http).await.request("POST", "/v2/apps", &[JSON], APP).await
        })
    };
    while follower.masters.opened.load(Ordering::SeqCst) == 0 {
        tokio::task::yield_now().await;
    }
    follower.masters.set(at("leader"));
    assert_eq!(pending.await.unwrap().status, 201);
    assert_eq!(leader.memory.commands.lock().len(), 1, "applied exactly once");

    // The leader loses its leadership while it handles the request.
    *leader.memory.fail_next.lock() = Some(bramble_master::propose::ProposeError::NotLeader);
    let second_app = r#"{"id":"b","cmd":"true"}"#;
    assert_eq!(follower.request("POST", "/v2/apps", second_app).await.status, 201);
    *leader.memory.fail_next.lock() = Some(bramble_master::propose::ProposeError::NotLeader);
    assert_eq!(leader.request("PUT", "/v2/apps/b", second_app).await.status, 200);
    assert_eq!(leader.masters.leader_route().borrow().clone(), LeaderRoute::Local { term: 1 });
}
