//! Tests of forwarding complete requests and responses, and of which headers are trusted.

use super::{APP, JSON, Pair, at, follower};
use crate::api::limits::BODY_BYTES_MAX;
use crate::api::testing::Node;
use crate::api::testing::client::Client;
use crate::masters::{LeaderRoute, Masters};
use axum::body::Body;
use bramble_core::model::NodeId;
use bytes::Bytes;
use std::sync::atomic::Ordering;

#[tokio::test]
async fn a_follower_forwards_requests_to_the_leader() {
    let Pair { leader, follower } = Pair::start().await;
    let headers = [JSON, ("Host", "pi-2:8080")];
    let made = follower.tcp().await.request("POST", "/v2/apps", &headers, APP).await;
    assert_eq!(made.status, 201, "{}", made.text);
    assert_eq!(made.header("location"), "http://pi-2:8080/v2/apps/a", "as the client knows it");
    let leads = format!("http://leader:{}", leader.http.port());
    assert_eq!(made.header("x-marathon-leader"), leads);
    assert_eq!(made.header("x-marathon-via"), format!("1.1 follower:{}", follower.http.port()));
    assert!(made.headers.contains_key("marathon-deployment-id"));
    // The follower stores nothing itself: it only gets the app from the Raft log.
    assert!(follower.store.read(|state| state.apps.is_empty()));
    let mut client = follower.tcp().await;
    for _ in 0..2 {
        let list = client.request("GET", "/v2/apps?id=a", &[], "").await;
        assert_eq!(list.json()["apps"][0]["id"], "/a", "also twice on one connection");
    }
    let head = client.request("HEAD", "/v2/apps", &[], "").await;
    assert_eq!((head.status, head.text.as_str()), (200, ""));
    assert_ne!(head.header("content-length"), "0");
    let info = follower.get("/v2/info").await.json();
    assert_eq!((&info["elected"], &info["leader"]), (&true.into(), &leads[7..].into()));
    let refused = follower.get("/v2/apps/nope").await;
    assert_eq!(
        (refused.status, refused.text.as_str()),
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
        let answer = follower.request(method, path, "").await;
        assert_eq!(answer.status, status, "{method} {path}");
        assert_eq!(answer.header("x-marathon-via"), "", "{method} {path}");
    }
    assert_eq!(follower.masters.opened.load(Ordering::SeqCst), 0);
}

#[tokio::test]
async fn chunked_and_large_bodies_are_forwarded() {
    let Pair { leader, follower } = Pair::start().await;
    // A chunked body.
    let pieces = APP.as_bytes().chunks(5).map(|piece| Ok::<_, String>(Bytes::from(piece)));
    let body = Body::from_stream(futures_util::stream::iter(pieces));
    let made = follower.tcp().await.request("POST", "/v2/apps", &[JSON], body).await;
    assert_eq!(made.status, 201, "{}", made.text);
    // A body that is too large to buffer for a retry.
    let long = format!(r#"{{"id":"b","cmd":"true","labels":{{"x":"{}"}}}}"#, "x".repeat(1 << 20));
    let made = follower.request("POST", "/v2/apps", &long).await;
    assert_eq!(made.status, 201, "{}", made.text);
    let listed = follower.get("/v2/apps/b").await;
    assert_eq!(listed.json()["app"]["labels"]["x"].as_str().map(str::len), Some(1 << 20));
    // A body over the limit, with and without Content-Length.
    let message =
        format!(r#"{{"message":"the request body exceeds the limit of {BODY_BYTES_MAX} bytes"}}"#);
    for announced in [true, false] {
        let piece = Bytes::from(vec![b'x'; 1 << 20]);
        let pieces = std::iter::repeat_n(piece, 20).map(Ok::<_, String>);
        let body = Body::from_stream(futures_util::stream::iter(pieces));
        let length = (20 << 20).to_string();
        let headers = [("Content-Length", length.as_str())];
        let headers = if announced { &headers[..] } else { &[] };
        let answer = follower.tcp().await.request("POST", "/v2/apps", headers, body).await;
        assert_eq!((answer.status, answer.text.as_str()), (413, message.as_str()));
    }
    assert_eq!(leader.store.read(|state| state.apps.len()), 2);
}

#[tokio::test]
async fn responses_are_compressed_once() {
    let Pair { follower, .. } = Pair::start().await;
    let long = format!(r#"{{"id":"b","cmd":"true","labels":{{"x":"{}"}}}}"#, "x".repeat(5000));
    assert_eq!(follower.request("POST", "/v2/apps", &long).await.status, 201);
    let mut client = follower.tcp().await;
    let plain = client.request("GET", "/v2/apps", &[], "").await;
    assert_eq!(plain.header("content-encoding"), "");
    assert_eq!(plain.headers.get_all("vary").iter().count(), 1);
    let answer = client.open("GET", "/v2/apps", &[("Accept-Encoding", "gzip")], "").await;
    assert_eq!(answer.headers()["content-encoding"], "gzip");
    let packed = http_body_util::BodyExt::collect(answer.into_body()).await.unwrap().to_bytes();
    let mut text = String::new();
    std::io::Read::read_to_string(&mut flate2::read::GzDecoder::new(&packed[..]), &mut text)
        .unwrap();
    assert_eq!(text, plain.text);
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
    let far = [("X-Bramble-Peer", "10.0.0.9:4000"), ("X-Bramble-Aim", "leader")];
    // A request over the local socket counts as local, whatever its headers say.
    let token = follower.unix().await.request("GET", "/v1/bramble/token", &far, "").await;
    assert_eq!((token.status, &token.json()["token"]), (200, &"BRAMBLE-1-aa-bb".into()));
    // A client's headers cannot prevent a master from forwarding the request.
    let list = follower.tcp().await.request("GET", "/v2/apps", &far, "").await;
    assert_ne!(list.header("x-marathon-via"), "");

    type Row<'a> = (&'a [(&'a str, &'a str)], &'a str, u16);
    let rows: [Row<'_>; 6] = [
        (&far, "/v1/bramble/token", 403),
        (&far, "/v2/apps", 200),
        (&[("X-Bramble-Peer", "unix"), ("X-Bramble-Aim", "leader")], "/v1/bramble/token", 200),
        // A backup contains every key of the cluster, so a forwarded request is not trusted.
        (&[("X-Bramble-Peer", "unix"), ("X-Bramble-Aim", "leader")], "/v1/bramble/backup", 403),
        (&[("X-Bramble-Peer", "unix")], "/v2/apps", 404),
        (&[], "/v2/apps", 404),
    ];
    for (headers, path, status) in rows {
        let answer = as_node(&leader).await.request("GET", path, headers, "").await;
        assert_eq!(answer.status, status, "{headers:?} {path}: {}", answer.text);
    }
}

#[tokio::test]
async fn cross_origin_requests_are_rejected_before_forwarding() {
    let Pair { leader, follower } = Pair::start().await;
    let page = [JSON, ("Origin", "http://evil.example")];
    let answer = follower.tcp().await.request("POST", "/v2/apps", &page, APP).await;
    assert_eq!(answer.status, 403);
    assert!(leader.store.read(|state| state.apps.is_empty()));
}

#[tokio::test]
async fn forwarding_loops_are_prevented() {
    let (one, other) = (follower("one").await, follower("other").await);
    one.masters.join("other", &other.relay);
    other.masters.join("one", &one.relay);
    one.masters.set(at("other"));
    other.masters.set(at("one"));
    let answer = one.request("POST", "/v2/apps", APP).await;
    assert_eq!(answer.status, 503, "{}", answer.text);
    assert_eq!(other.masters.opened.load(Ordering::SeqCst), 0, "what was passed on stays there");
    assert!(other.memory.commands.lock().unwrap().is_empty());
    // Through a proxy outside the cluster that sends the request back.
    let via = format!("1.1 one:{}", one.http.port());
    let answer = one.tcp().await.request("GET", "/v2/apps", &[("X-Marathon-Via", &via)], "").await;
    assert_eq!(
        (answer.status, answer.text.as_str()),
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
    let asking = {
        let http = follower.http;
        tokio::spawn(async move {
            Client::tcp(http).await.request("POST", "/v2/apps", &[JSON], APP).await
        })
    };
    while follower.masters.opened.load(Ordering::SeqCst) == 0 {
        tokio::task::yield_now().await;
    }
    follower.masters.set(at("leader"));
    assert_eq!(asking.await.unwrap().status, 201);
    assert_eq!(leader.memory.commands.lock().unwrap().len(), 1, "done once");

    // The leader loses its leadership while it handles the request.
    *leader.memory.fail_next.lock().unwrap() = Some(crate::propose::ProposeError::NotLeader);
    let other = r#"{"id":"b","cmd":"true"}"#;
    assert_eq!(follower.request("POST", "/v2/apps", other).await.status, 201);
    *leader.memory.fail_next.lock().unwrap() = Some(crate::propose::ProposeError::NotLeader);
    assert_eq!(leader.request("PUT", "/v2/apps/b", other).await.status, 200);
    assert_eq!(leader.masters.leader_route().borrow().clone(), LeaderRoute::Local { term: 1 });
}
