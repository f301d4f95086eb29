use super::*;
use crate::images::tests::{NOBODY, archive};
use crate::images::{ImageError, ImageOnDisk, ImagesConfig, Naming};
use bramble_core::model::{NodeId, NodeRole};
use bramble_net::{Alpn, ClusterCa, Directory, Endpoint, Identity, Links, NodeKey, read_frame};
use bramble_protocol::message::NodeObservation;
use bramble_skip::require_root;
use parking_lot::Mutex;
use std::future::Future;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Longest wait before a test fails.
const TEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Bytes of the one large file in the test's image.
const CONTENT_BYTES: usize = 1_500_000;

async fn within<T>(work: impl Future<Output = T>) -> T {
    timeout(TEST_TIMEOUT, work).await.expect("timed out")
}

/// How a test node serves blobs.
#[derive(Clone)]
enum ServeMode {
    /// Uses the agent's real implementation.
    Agent,
    Correct,
    /// The stream ends after this many bytes of the blob.
    Truncated(u64),
    /// The node closes its connection when the receiver's file has this many bytes.
    Disconnecting(u64, PathBuf),
    /// One byte is wrong.
    Corrupt,
    /// Responds "busy" to the first request.
    BusyOnce,
}

struct Node {
    id: NodeId,
    images: Arc<Images>,
    peers: Arc<PeerServer>,
    endpoint: Arc<Endpoint>,
    links: Arc<Links>,
    /// Offsets from which large blobs were requested.
    requested_offsets: Mutex<Vec<u64>>,
    busy: AtomicUsize,
    dir: tempfile::TempDir,
}

fn node(ca: &ClusterCa, name: &str, mode: ServeMode) -> Arc<Node> {
    node_with_role(ca, name, mode, NodeRole::Agent)
}

fn node_with_role(ca: &ClusterCa, name: &str, mode: ServeMode, role: NodeRole) -> Arc<Node> {
    let key = NodeKey::generate().unwrap();
    let id = key.node_id();
    let certificate = ca.issue(key.public_key(), &id, role).unwrap();
    let identity = Identity::new(key, certificate, ca.certificate().to_vec()).unwrap();
    let endpoint = Endpoint::bind((Ipv4Addr::LOCALHOST, 0).into(), Some(identity)).unwrap();
    let endpoint = Arc::new(endpoint);
    let dir = tempfile::tempdir().unwrap();
    let images = Arc::new(Images::open(dir.path(), ImagesConfig::default()).unwrap());
    let links = Arc::new(Links::new(Arc::clone(&endpoint), Arc::new(Directory::default())));
    images.enable_peer_fetch(Arc::clone(&links), id.clone());
    let peers = Arc::new(PeerServer::new(Arc::clone(&images), name.to_owned()));
    let (offsets, busy) = (Mutex::default(), AtomicUsize::new(0));
    let node = Arc::new(Node {
        id,
        images,
        peers,
        endpoint,
        links,
        requested_offsets: offsets,
        busy,
        dir,
    });
    let serving = Arc::clone(&node);
    tokio::spawn(async move {
        while let Some(link) = serving.endpoint.accept().await {
            let (node, mode) = (Arc::clone(&serving), mode.clone());
            tokio::spawn(async move { node.serve(link, mode).await });
        }
    });
    node
}

impl Node {
    fn address(&self) -> SocketAddr {
        self.endpoint.local_addr().unwrap()
    }

    /// Adds another node's address to the directory.
    fn discover(&self, other: &Node) {
        self.links.directory().record(&other.id, NodeRole::Agent, other.address());
    }

    fn take_requested_offsets(&self) -> Vec<u64> {
        std::mem::take(&mut *self.requested_offsets.lock())
    }

    async fn load(&self, name: &str, content: &str) {
        self.images.load(&archive(name, content)[..], &Naming::default(), &|_| {}).await.unwrap();
    }

    async fn ensure(&self, name: &str) -> Result<ImageOnDisk, ImageError> {
        within(self.images.ensure(name, &[], false, None, &|_| {})).await
    }

    fn partial(&self) -> Option<PathBuf> {
        let entries = std::fs::read_dir(self.dir.path().join("partial")).unwrap();
        entries.map(|entry| entry.unwrap().path()).next()
    }

    async fn serve(self: &Arc<Self>, link: Link, mode: ServeMode) {
        if matches!(mode, ServeMode::Agent) {
            return self.peers.serve(link).await;
        }
        while let Ok((send, receive)) = link.connection.accept_bi().await.map(quic_stream) {
            let (node, mode) = (Arc::clone(self), mode.clone());
            let connection = link.connection.clone();
            tokio::spawn(
                async move { node.serve_with_fault(connection, send, receive, mode).await },
            );
        }
    }

    /// Responds like an agent, except for the injected fault.
    async fn serve_with_fault(
        &self,
        connection: quinn::Connection,
        mut send: SendStream,
        mut receive: RecvStream,
        mode: ServeMode,
    ) {
        let request = read_frame::<PeerRequest>(&mut receive).await.unwrap().unwrap();
        let PeerRequest::Blob { digest, offset } = request else {
            let PeerRequest::Image { reference } = request else { unreachable!() };
            let reply = blobs::describe(&self.images, "scripted", &reference).await;
            write_frame(&mut send, &reply).await.unwrap();
            return send.finish();
        };
        let (file, size) = self.images.blob(&digest).await.unwrap().expect("the node has the blob");
        let mut bytes = Vec::new();
        tokio::fs::File::from_std(file).read_to_end(&mut bytes).await.unwrap();
        if bytes.len() < CONTENT_BYTES {
            blobs::send(&self.images, &digest, offset, &mut send).await.unwrap();
            return send.finish();
        }
        if matches!(mode, ServeMode::BusyOnce) && self.busy.fetch_add(1, Ordering::SeqCst) == 0 {
            write_frame(&mut send, &PeerReply::Busy).await.unwrap();
            return send.finish();
        }
        self.requested_offsets.lock().push(offset);
        write_frame(&mut send, &PeerReply::Blob { size }).await.unwrap();
        let start = offset as usize;
        match mode {
            ServeMode::Agent | ServeMode::Correct | ServeMode::BusyOnce => {
                send.write_all(&bytes[start..]).await.unwrap()
            }
            ServeMode::Truncated(end) => send.write_all(&bytes[start..end as usize]).await.unwrap(),
            ServeMode::Corrupt => {
                *bytes.last_mut().unwrap() ^= 1;
                send.write_all(&bytes[start..]).await.unwrap();
            }
            ServeMode::Disconnecting(end, partials) => {
                send.write_all(&bytes[start..end as usize]).await.unwrap();
                within(async {
                    while length_in(&partials) < end {
                        tokio::time::sleep(Duration::from_millis(5)).await;
                    }
                })
                .await;
                connection.close(9u32.into(), b"the plug is pulled");
                return;
            }
        }
        send.finish();
    }
}

/// Total size of the files in a directory.
fn length_in(dir: &std::path::Path) -> u64 {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(|entry| entry.metadata().map_or(0, |m| m.len())).sum()
}

fn large() -> String {
    (0..CONTENT_BYTES / 8).map(|n| format!("{n:08}")).collect()
}

fn file_of(image: &ImageOnDisk) -> Vec<u8> {
    std::fs::read(image.layers[0].join("f")).unwrap()
}

#[tokio::test]
#[ignore = "needs root"]
async fn an_image_fetched_from_a_peer_is_served_to_other_peers() {
    require_root();
    let ca = ClusterCa::generate("c").unwrap();
    let [first, second, third] =
        ["first", "second", "third"].map(|n| node(&ca, n, ServeMode::Agent));
    let name = format!("{NOBODY}/app:1");
    first.load(&name, &large()).await;
    second.discover(&first);
    let lines = Mutex::new(Vec::new());
    let progress = |line: String| lines.lock().push(line);
    let image = within(second.images.ensure(&name, &[], false, None, &progress)).await.unwrap();
    assert_eq!(file_of(&image), large().as_bytes());
    let lines = lines.into_inner();
    let fetching = format!("{name}: fetching image from first: ");
    assert!(lines.iter().any(|line| line.starts_with(&fetching)), "{lines:?}");
    assert_eq!(second.images.exchange().held().borrow()[0].reference, name);
    assert_eq!(second.images.list()[0].digest, first.images.list()[0].digest);

    first.endpoint.close().await;
    third.discover(&first);
    third.discover(&second);
    assert_eq!(third.ensure(&name).await.unwrap().digests, image.digests);
}

#[tokio::test]
#[ignore = "needs root"]
async fn the_leader_provides_holders_and_their_addresses() {
    require_root();
    let ca = ClusterCa::generate("c").unwrap();
    let [holder, other] = ["holder", "other"].map(|n| node(&ca, n, ServeMode::Correct));
    let name = format!("{NOBODY}/app:1");
    holder.load(&name, "x").await;
    let exchange = Arc::clone(other.images.exchange());
    let (node_id, address) = (holder.id.clone(), holder.address());
    let reference = name.clone();
    tokio::spawn(async move {
        let (mut session, mut changes) = (exchange.register_session(), exchange.query_changes());
        loop {
            for query in session.take_unsent() {
                assert_eq!(query.reference, reference);
                let (node_id, role) = (node_id.clone(), NodeRole::Agent);
                let holder = NodeObservation { node_id, role, addresses: vec![address] };
                exchange.respond(
                    query.number,
                    crate::images::Holders { nodes: vec![holder], puller: None },
                );
            }
            changes.changed().await.unwrap();
        }
    });
    tokio::task::yield_now().await;
    assert_eq!(file_of(&other.ensure(&name).await.unwrap()), b"x");
}

#[tokio::test]
#[ignore = "needs root"]
async fn an_interrupted_fetch_resumes_after_a_restart() {
    require_root();
    let ca = ClusterCa::generate("c").unwrap();
    let truncating = node(&ca, "cut", ServeMode::Truncated(700_000));
    let healthy = node(&ca, "well", ServeMode::Correct);
    let client = node(&ca, "asking", ServeMode::Correct);
    let name = format!("{NOBODY}/app:1");
    truncating.load(&name, &large()).await;
    healthy.load(&name, &large()).await;
    client.discover(&truncating);
    let error = client.ensure(&name).await.unwrap_err().reason();
    assert!(error.contains("cannot be reached"), "the registry: {error}");
    assert!(error.contains("scripted: transfer of layer"), "the node: {error}");
    assert_eq!(truncating.take_requested_offsets(), [0]);
    assert_eq!(client.partial().unwrap().metadata().unwrap().len(), 700_000);

    // Simulates a restarted agent that has the same partial files and uses another peer.
    let dir = tempfile::tempdir().unwrap();
    let copied = dir.path().join("partial");
    std::fs::create_dir(&copied).unwrap();
    let partial = client.partial().unwrap();
    std::fs::copy(&partial, copied.join(partial.file_name().unwrap())).unwrap();
    let images = Images::open(dir.path(), ImagesConfig::default()).unwrap();
    client.discover(&healthy);
    images.enable_peer_fetch(Arc::clone(&client.links), client.id.clone());
    let image = within(images.ensure(&name, &[], false, None, &|_| {})).await.unwrap();
    assert_eq!(file_of(&image), large().as_bytes());
    assert_eq!(
        (truncating.take_requested_offsets(), healthy.take_requested_offsets()).1,
        [700_000]
    );
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_fetch_resumes_from_another_peer_after_a_disconnect() {
    require_root();
    let ca = ClusterCa::generate("c").unwrap();
    let client = node(&ca, "asking", ServeMode::Correct);
    let partials = client.dir.path().join("partial");
    let disconnecting = node(&ca, "vanishing", ServeMode::Disconnecting(500_000, partials));
    let healthy = node(&ca, "well", ServeMode::Correct);
    let name = format!("{NOBODY}/app:1");
    // The node with the newest image is tried first.
    healthy.load(&name, &large()).await;
    within(async {
        let first_created = healthy.images.list()[0].created_unix_s;
        while disconnecting.images.list().first().is_none_or(|i| i.created_unix_s == first_created)
        {
            tokio::time::sleep(Duration::from_millis(100)).await;
            disconnecting.load(&name, &large()).await;
        }
    })
    .await;
    client.discover(&disconnecting);
    client.discover(&healthy);
    let image = client.ensure(&name).await.unwrap();
    assert_eq!(file_of(&image), large().as_bytes());
    assert_eq!(
        (disconnecting.take_requested_offsets(), healthy.take_requested_offsets()),
        (vec![0], vec![500_000])
    );
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_peer_that_sends_corrupt_data_is_banned() {
    require_root();
    let ca = ClusterCa::generate("c").unwrap();
    let corrupt = node(&ca, "corrupt", ServeMode::Corrupt);
    let client = node(&ca, "asking", ServeMode::Correct);
    let name = format!("{NOBODY}/app:1");
    corrupt.load(&name, &large()).await;
    client.discover(&corrupt);
    let error = client.ensure(&name).await.unwrap_err().reason();
    assert!(error.contains("the peer sent corrupt data"), "{error}");
    assert_eq!(corrupt.take_requested_offsets(), [0]);
    assert_eq!(length_in(&client.dir.path().join("partial")), 0, "the partial file is discarded");
    client.ensure(&name).await.unwrap_err();
    assert!(corrupt.take_requested_offsets().is_empty(), "a banned peer is not used again");
    let healthy = node(&ca, "well", ServeMode::Correct);
    healthy.load(&name, &large()).await;
    client.discover(&healthy);
    client.ensure(&name).await.unwrap();
    assert!(client.images.exchange().held().borrow().len() == 1);
}

#[tokio::test]
#[ignore = "needs root"]
async fn concurrent_requests_share_one_fetch_and_retry_a_busy_peer() {
    require_root();
    let ca = ClusterCa::generate("c").unwrap();
    let holder = node(&ca, "holder", ServeMode::BusyOnce);
    let client = node(&ca, "asking", ServeMode::Correct);
    let name = format!("{NOBODY}/app:1");
    holder.load(&name, &large()).await;
    client.discover(&holder);
    let fetches = (0..20).map(|_| client.ensure(&name));
    for image in futures_util::future::join_all(fetches).await {
        assert_eq!(image.unwrap().layers.len(), 1);
    }
    assert_eq!(holder.take_requested_offsets(), [0], "one fetch for all");
    assert_eq!(holder.busy.load(Ordering::SeqCst), 2);
}

#[tokio::test]
async fn a_missing_image_reports_every_source_that_was_tried() {
    let ca = ClusterCa::generate("c").unwrap();
    let [client, other] = ["one", "other"].map(|n| node(&ca, n, ServeMode::Correct));
    let name = format!("{NOBODY}/app:1");
    let no_peers_error = client.ensure(&name).await.unwrap_err().reason();
    assert!(
        no_peers_error.contains("cannot be reached") && !no_peers_error.contains("node"),
        "{no_peers_error}"
    );
    client.discover(&other);
    let error = client.ensure(&name).await.unwrap_err().reason();
    assert!(error.contains("cannot be reached"), "{error}");
    assert!(error.contains("; no other node can provide the image"), "{error}");
    other.endpoint.close().await;
    let error = client.ensure(&name).await.unwrap_err().reason();
    assert!(error.contains("can provide the image (1 did not respond)"), "{error}");
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_forced_pull_uses_peers_only_if_the_registry_fails() {
    require_root();
    let ca = ClusterCa::generate("c").unwrap();
    let [holder, client] = ["holder", "asking"].map(|n| node(&ca, n, ServeMode::Correct));
    let name = format!("{NOBODY}/app:1");
    holder.load(&name, "x").await;
    client.discover(&holder);
    let lines = Mutex::new(Vec::new());
    let progress = |line: String| lines.lock().push(line);
    within(client.images.ensure(&name, &[], true, None, &progress)).await.unwrap();
    let lines = lines.into_inner();
    let is_expected = |line: &String| {
        line.starts_with("warning: ") && line.ends_with("; using the image from another node")
    };
    assert!(lines.iter().any(is_expected), "{lines:?}");
}

#[tokio::test]
async fn requests_are_bounded_and_unknown_requests_are_rejected() {
    let ca = ClusterCa::generate("c").unwrap();
    let [client, other] = ["one", "other"].map(|n| node(&ca, n, ServeMode::Agent));
    client.discover(&other);
    let call = |request: PeerRequest| {
        let (links, to) = (Arc::clone(&client.links), other.id.clone());
        async move { links.call::<_, PeerReply>(&to, Alpn::Peer, &request).await.unwrap() }
    };
    let digest = format!("sha256:{}", "0".repeat(64));
    assert_eq!(
        within(call(PeerRequest::Blob { digest: digest.clone(), offset: 0 })).await,
        PeerReply::NotFound
    );
    let invalid = PeerRequest::Blob { digest: "../../etc/shadow".into(), offset: 0 };
    assert!(matches!(within(call(invalid)).await, PeerReply::Failed(_)));
    let unknown = client.links.call::<_, PeerReply>(&other.id, Alpn::Peer, &"Sing");
    assert_eq!(within(unknown).await.unwrap(), PeerReply::NotUnderstood);
    let long = PeerRequest::Image { reference: "x".repeat(PEER_REQUEST_BYTES_MAX) };
    let oversized = client.links.call::<_, PeerReply>(&other.id, Alpn::Peer, &long);
    assert!(within(oversized).await.is_err());

    // With all permits taken, the next request gets a "busy" response instead of waiting forever.
    let permits = other.peers.blobs.acquire_many(BLOBS_MAX as u32).await.unwrap();
    let busy = within(call(PeerRequest::Blob { digest: digest.clone(), offset: 0 })).await;
    assert_eq!(busy, PeerReply::Busy);
    drop(permits);
    assert_eq!(within(call(PeerRequest::Blob { digest, offset: 0 })).await, PeerReply::NotFound);
}

#[tokio::test]
async fn only_a_master_can_announce_itself_as_the_leader() {
    let ca = ClusterCa::generate("c").unwrap();
    let [agent, other] = ["one", "other"].map(|n| node(&ca, n, ServeMode::Agent));
    let master = node_with_role(&ca, "master", ServeMode::Agent, NodeRole::Full);
    agent.peers.record_leaders_in(Arc::clone(agent.links.directory()));
    let announce = async {
        for sender in [&other, &master] {
            sender.discover(&agent);
            let request = PeerRequest::NewLeader;
            let ended = sender.links.call::<_, PeerReply>(&agent.id, Alpn::Peer, &request).await;
            assert!(matches!(ended, Err(bramble_net::LinkError::NoResponse(_))), "{ended:?}");
        }
    };
    let elected = agent.links.directory().next_leader(None);
    let (leader, ()) = within(futures_util::future::join(elected, announce)).await;
    assert_eq!(leader, master.id);
}
