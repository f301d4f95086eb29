//! The proxy between real sockets. Each test plays both the client and the tasks.

mod failures;
mod messages;
mod uploads;

use super::*;
use crate::services::plan::{ResolvedBackend, Target};
use bramble_core::model::AppPolicy;
use bramble_core::services::{HttpRoute, RouteEntry};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

/// Bounds every wait, so that a broken proxy fails a test instead of blocking it.
const TEST_TIMEOUT: Duration = Duration::from_secs(45);
const GET: &str = "GET / HTTP/1.1\r\nHost: a.test\r\n\r\n";
const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";

/// A proxy with one app at `a.test`. Each task has its own loopback address, like a node.
struct Fixture {
    proxy: Arc<HttpProxy>,
    listener: TcpListener,
    tasks: Vec<TcpListener>,
    unreachable: watch::Sender<UnreachableNodes>,
}

impl Fixture {
    async fn new(instances: u8, labels: &[(&str, &str)]) -> Fixture {
        let labels = [("HAPROXY_0_VHOST", "a.test")].iter().chain(labels);
        let labels = labels.map(|(name, value)| (name.to_string(), value.to_string())).collect();
        let (mut tasks, mut servers) = (Vec::new(), Vec::new());
        for number in 1..=instances {
            let task = TcpListener::bind(SocketAddr::from(([127, 0, 0, number], 0))).await.unwrap();
            let address = task.local_addr().unwrap();
            servers.push(ResolvedBackend { address, task: number.into(), weight: 1 });
            tasks.push(task);
        }
        let (app, mut plan) = (AppId::new("/web"), Plan::default());
        let target = Arc::new(Target { app: Some(app.clone()), servers, ..<_>::default() });
        let route =
            Arc::new(HttpRoute::of(AppPolicy::of(&labels).for_port(0, &[].into())).unwrap());
        plan.http_routes.add(&RouteEntry { route, app, target });
        let routing = Arc::new(RwLock::new(Arc::new(RoutingState { plan, ..<_>::default() })));
        let (unreachable, nodes) = watch::channel(UnreachableNodes::default());
        let waker = Arc::new(Waker::new("/nonexistent".as_ref()));
        let proxy = Arc::new(HttpProxy::new(routing, Connections::default(), nodes, waker));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        Fixture { proxy, listener, tasks, unreachable }
    }

    /// Connects to the proxy and sends `text`.
    async fn client(&self, text: &str) -> Peer {
        let mut peer = Peer(TcpStream::connect(self.listener.local_addr().unwrap()).await.unwrap());
        let (stream, client) = self.listener.accept().await.unwrap();
        tokio::spawn(self.proxy.clone().serve(stream, ClientInfo { client, port: 80, tls: false }));
        peer.send(text).await;
        peer
    }

    /// Accepts the proxy's next connection to any task, and returns it with its request head.
    async fn task(&self) -> (Peer, String) {
        let accepts = self.tasks.iter().map(|task| Box::pin(task.accept()));
        let accepted = timeout(TEST_TIMEOUT, futures_util::future::select_all(accepts)).await;
        let mut peer = Peer(accepted.expect("a connection to a task").0.unwrap().0);
        let head = peer.head().await;
        (peer, head)
    }

    /// Makes the node of this task the only unreachable one.
    fn set_unreachable(&self, task: Option<&Peer>) {
        let all = task.iter().map(|task| task.0.local_addr().unwrap().ip()).collect();
        self.unreachable.send_replace(UnreachableNodes { all, ..<_>::default() });
    }
}

/// The test's end of a connection.
struct Peer(TcpStream);

impl Peer {
    async fn send(&mut self, text: &str) {
        self.0.write_all(text.as_bytes()).await.unwrap();
    }

    /// Reads up to and including `end`.
    async fn until(&mut self, end: &str) -> String {
        let mut bytes = Vec::new();
        while !bytes.ends_with(end.as_bytes()) {
            match timeout(TEST_TIMEOUT, self.0.read_u8()).await {
                Ok(Ok(byte)) => bytes.push(byte),
                other => panic!("{other:?} before {end:?}: {}", String::from_utf8_lossy(&bytes)),
            }
        }
        String::from_utf8(bytes).unwrap()
    }

    async fn head(&mut self) -> String {
        self.until("\r\n\r\n").await
    }

    async fn status(&mut self) -> u16 {
        self.head().await[9..12].parse().unwrap()
    }

    /// Reads until the proxy closes the connection.
    async fn rest(&mut self) -> String {
        let mut text = String::new();
        timeout(TEST_TIMEOUT, self.0.read_to_string(&mut text)).await.expect("EOF").unwrap();
        text
    }
}

/// Returns the head of a POST request with additional header lines.
fn post(length: usize, lines: &str) -> String {
    format!("POST / HTTP/1.1\r\nHost: a.test\r\nContent-Length: {length}\r\n{lines}\r\n")
}
