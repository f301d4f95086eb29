//! Unusual requests and responses.

use super::*;
use crate::services::http::client_stream::IDLE_AFTER;
use bramble_core::services::Cidr;
use http_body_util::Full;
use tokio::time::sleep;

#[tokio::test]
async fn quotes_are_encoded_in_every_query_but_in_no_body_or_tunnel() {
    let fixture = Fixture::new(1, &[]).await;
    let (line, encoded) = ("PUT /?q={\"a\":1} HTTP/1.1\r\n", "PUT /?q={%22a%22:1} HTTP/1.1\r\n");
    let mut client = fixture.client("").await;
    for pause in [Duration::ZERO, Duration::ZERO, IDLE_AFTER * 3] {
        // The last request arrives on a connection that has become idle.
        sleep(pause).await;
        client.send(&format!("{line}Host: a.test\r\nContent-Length: {}\r\n\r\n", line.len())).await;
        let (mut task, head) = fixture.task().await;
        assert!(head.starts_with(encoded), "{head}");
        client.send(line).await;
        assert_eq!(task.until("\n").await, line);
        task.send("HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n").await;
        assert_eq!(client.status().await, 204);
    }
    let upgrade = "Connection: upgrade\r\nUpgrade: echo\r\n\r\n";
    client.send(&format!("GET / HTTP/1.1\r\nHost: a.test\r\n{upgrade}")).await;
    let (mut task, _) = fixture.task().await;
    task.send(&format!("HTTP/1.1 101 Switching Protocols\r\n{upgrade}")).await;
    assert_eq!(client.status().await, 101);
    client.send(line).await;
    assert_eq!(task.until("\n").await, line);
}

#[tokio::test]
async fn a_client_that_half_closes_gets_its_response() {
    let fixture = Fixture::new(1, &[]).await;
    let mut client = fixture.client(GET).await;
    client.0.shutdown().await.unwrap();
    let (mut task, _) = fixture.task().await;
    // The task is slow enough for the proxy to check the client more than once.
    sleep(IDLE_AFTER * 4).await;
    task.send(OK).await;
    assert!(client.rest().await.ends_with("\r\n\r\nok"));
}

#[tokio::test]
async fn a_client_that_gives_up_closes_the_connection_to_its_task() {
    let fixture = Fixture::new(1, &[]).await;
    for response in ["", "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"] {
        let mut client = fixture.client(GET).await;
        let (mut task, _) = fixture.task().await;
        task.send(response).await;
        if !response.is_empty() {
            client.head().await;
        }
        // The proxy runs on this thread, so its timers fire between these pauses.
        for _ in 0..4 {
            sleep(IDLE_AFTER).await;
        }
        drop(client);
        assert_eq!(task.rest().await, "");
    }
}

#[tokio::test]
async fn a_request_needs_exactly_one_valid_host() {
    let fixture = Fixture::new(1, &[]).await;
    for lines in
        ["Host: a.test\r\nHost: b.test\r\n", "Host: b.test@a.test\r\n", "Host: a b\r\n", ""]
    {
        let mut client = fixture.client(&format!("GET / HTTP/1.1\r\n{lines}\r\n")).await;
        assert_eq!(client.status().await, 400, "{lines}");
    }
}

#[tokio::test]
async fn malformed_responses_are_repaired() {
    let fixture = Fixture::new(1, &[("HAPROXY_0_HTTP_BACKEND_REVPROXY_PATH", r"/sub\3")]).await;
    let mut client = fixture.client(GET).await;
    let response = "HTTP/1.1 302 Found\r\nLocation: /login\r\nX-A : b\r\nX-Folded: c\r\n d\r\n\
                    Content-Length: 2\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nwhole\r\n0\r\n\r\n";
    fixture.task().await.0.send(response).await;
    let head = client.head().await;
    for line in ["location: /sub/login\r\n", "x-a: b\r\n", "x-folded: c d\r\n"] {
        assert!(head.contains(line), "{head}");
    }
    assert!(!head.contains("content-length"), "{head}");
    assert_eq!(client.head().await, "5\r\nwhole\r\n0\r\n\r\n");
}

#[tokio::test]
async fn only_native_grpc_reaches_a_task_over_http2() {
    let fixture = Fixture::new(1, &[]).await;
    let stream = TokioIo::new(fixture.client("").await.0);
    let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), stream);
    let (mut sender, connection) = handshake.await.unwrap();
    tokio::spawn(connection);
    for (kind, line) in [
        ("application/grpc-web+proto", "POST / HTTP/1.1"),
        ("application/grpc-web-text", "POST / HTTP/1.1"),
        ("application/grpc+proto", "PRI * HTTP/2.0"),
    ] {
        let request = Request::post("http://a.test/").header("content-type", kind);
        let _response = sender.send_request(request.body(Full::new(Bytes::from("call"))).unwrap());
        let (_task, head) = fixture.task().await;
        assert!(head.starts_with(line), "{kind}: {head}");
    }
}

#[tokio::test]
async fn redirects_allow_lists_and_the_log_use_the_client_of_a_trusted_proxy() {
    let labels = [
        ("HAPROXY_0_REDIRECT_TO_HTTPS", "true"),
        ("HAPROXY_0_BACKEND_NETWORK_ALLOWED_ACL", "192.0.2.0/24"),
    ];
    let fixture = Fixture::new(1, &labels).await;
    let request = |client: &str, scheme: &str| {
        format!(
            "GET /x HTTP/1.1\r\nHost: a.test\r\nX-Forwarded-For: {client}\r\n\
             X-Forwarded-Proto: {scheme}\r\nX-Forwarded-Host: outer.test\r\n\r\n"
        )
    };
    assert_eq!(fixture.client(&request("192.0.2.1", "https")).await.status().await, 403);

    let trusted_proxies = vec![Cidr::parse("127.0.0.1").unwrap()];
    let plan = Plan { trusted_proxies, ..fixture.proxy.state().plan.clone() };
    *fixture.proxy.state.write() = Arc::new(RoutingState { plan, ..<_>::default() });
    let forged = request("192.0.2.1, 198.51.100.7", "https");
    assert_eq!(fixture.client(&forged).await.status().await, 403);
    let head = fixture.client(&request("192.0.2.1", "http")).await.head().await;
    assert!(head.contains("location: https://outer.test/x\r\n"), "{head}");
    let _client = fixture.client(&request("192.0.2.1", "https")).await;
    let (_task, head) = fixture.task().await;
    assert!(head.contains("x-forwarded-for: 192.0.2.1, 127.0.0.1\r\n"), "{head}");
    let log = fixture.proxy.traffic(true).log;
    let clients: Vec<String> = log.iter().map(|entry| entry.client.to_string()).collect();
    assert_eq!(clients, ["127.0.0.1", "198.51.100.7", "192.0.2.1"]);
}
