use super::*;
use crate::pki::authority::ClusterCa;
use crate::pki::identity::Identity;
use parking_lot::Mutex;

/// Admits hosts that know the secret, and records all requests.
struct Cluster {
    ca: ClusterCa,
    token: JoinToken,
    requests: Mutex<Vec<(Node, String)>>,
}

impl Admit for Cluster {
    fn admit(&self, candidate: Candidate) -> AdmitFuture<'_> {
        Box::pin(async move {
            let Candidate { node, secret_sha256, default_name, .. } = candidate;
            self.requests.lock().push((node.clone(), secret_sha256.clone()));
            if !self.token.matches(&secret_sha256) {
                return Err(Refusal::Never("the join token is not this cluster's".to_string()));
            }
            let certificate = self.ca.issue(&node.public_key, &node.id, node.role);
            let certificate = certificate.map_err(|e| Refusal::Never(e.to_string()))?;
            let name = if default_name { format!("{}-2", node.name) } else { node.name };
            Ok(Admitted { certificate, name, note: None })
        })
    }
}

fn identity(ca: &ClusterCa) -> Identity {
    let key = NodeKey::generate().expect("a key");
    let certificate = ca.issue(key.public_key(), &key.node_id(), NodeRole::Full).expect("issues");
    Identity::new(key, certificate, ca.certificate().to_vec()).expect("a valid identity")
}

fn cluster() -> (Cluster, Endpoint, SocketAddr) {
    let ca = ClusterCa::generate("c1").expect("generates");
    let endpoint = listening(identity(&ca));
    let token = JoinToken::generate(ca.certificate()).expect("generates");
    let addr = endpoint.local_addr().expect("bound");
    (Cluster { ca, token, requests: Mutex::default() }, endpoint, addr)
}

fn agent<'a>(key: &'a NodeKey, name: &'a str) -> JoiningNode<'a> {
    JoiningNode { key, name, default_name: false, role: NodeRole::Agent }
}

fn listening(identity: Identity) -> Endpoint {
    Endpoint::bind((Ipv4Addr::LOCALHOST, 0).into(), Some(identity)).expect("binds")
}

async fn serve_next_join(endpoint: &Endpoint, cluster: &Cluster) {
    let link = endpoint.accept().await.expect("a joiner");
    serve_join(link, cluster).await.expect("responds");
}

#[tokio::test]
async fn a_host_with_the_token_becomes_a_node() {
    let (cluster, endpoint, addr) = cluster();
    let key = NodeKey::generate().expect("a key");
    let (joined, ()) = tokio::join!(
        join(addr, &cluster.token, agent(&key, "pi-7")),
        serve_next_join(&endpoint, &cluster)
    );
    let joined = joined.expect("joins");
    assert_eq!(joined.cluster_id, "c1");
    assert_eq!(joined.ca, cluster.ca.certificate());
    let request = cluster.requests.lock().pop().expect("a request");
    assert_eq!(request.1, cluster.token.secret_sha256());
    assert_eq!((request.0.name.as_str(), request.0.role), ("pi-7", NodeRole::Agent));
    assert_eq!((request.0.id, request.0.public_key.as_slice()), (key.node_id(), key.public_key()));

    let identity =
        Identity::new(key.clone(), joined.certificate, joined.ca).expect("a valid identity");
    let node = listening(identity);
    node.connect(addr, Alpn::Agent, None).await.expect("the new node is trusted");
    let peer = endpoint.accept().await.expect("accepts").peer.expect("a certificate");
    assert_eq!((peer.node_id, peer.role), (key.node_id(), NodeRole::Agent));
}

#[tokio::test]
async fn a_default_name_may_be_replaced() {
    let (cluster, endpoint, addr) = cluster();
    let key = NodeKey::generate().expect("a key");
    for (default_name, expected) in [(false, "pi"), (true, "pi-2")] {
        let joining_node = JoiningNode { default_name, ..agent(&key, "pi") };
        let joining = join(addr, &cluster.token, joining_node);
        let (joined, ()) = tokio::join!(joining, serve_next_join(&endpoint, &cluster));
        assert_eq!(joined.expect("joins").name, expected);
    }
}

#[tokio::test]
async fn a_wrong_secret_or_name_is_refused_with_the_reason() {
    let (cluster, endpoint, addr) = cluster();
    let key = NodeKey::generate().expect("a key");
    let stale = JoinToken::generate(cluster.ca.certificate()).expect("generates");
    let long_name = "x".repeat(64);
    for (token, name, reason) in [
        (&stale, "pi-7", "not this cluster's"),
        (&cluster.token, "", "1 to 63 bytes long, not 0"),
        (&cluster.token, long_name.as_str(), "not 64"),
        (&cluster.token, "pi 7\n", "not ' '"),
    ] {
        let (joined, ()) = tokio::join!(
            join(addr, token, agent(&key, name)),
            serve_next_join(&endpoint, &cluster)
        );
        match joined {
            Err(JoinError::Refused { reason: actual }) => {
                assert!(actual.contains(reason), "{actual}")
            }
            other => panic!("{name:?}: {other:?}"),
        }
    }
}

/// The joining node never connects, and so never sends its secret, to a node of another cluster or
/// to one that presents our CA certificate without being certified by it.
#[tokio::test]
async fn the_secret_is_not_sent_to_another_cluster() {
    let (cluster, honest, honest_addr) = cluster();
    let key = NodeKey::generate().expect("a key");
    let foreign_ca = ClusterCa::generate("c1").expect("generates");
    let stranger = listening(identity(&foreign_ca));
    let mut forged_identity = identity(&foreign_ca);
    forged_identity.ca = cluster.ca.certificate().to_vec();
    let impostor = listening(forged_identity);
    for (endpoint, honest) in [(&stranger, true), (&impostor, false)] {
        let addr = endpoint.local_addr().expect("bound");
        let result = join(addr, &cluster.token, agent(&key, "pi-7")).await;
        assert!(
            matches!(result, Err(JoinError::Connect(EndpointError::Handshake { .. }))),
            "{result:?}"
        );
        assert_eq!(result.unwrap_err().is_ca_mismatch(), honest);
        // `accept` still returns links that were opened before the close; there must be none.
        endpoint.close().await;
        assert!(
            endpoint.accept().await.is_none(),
            "the joining node connected to an untrusted node"
        );
    }
    let (joined, ()) = tokio::join!(
        join(honest_addr, &cluster.token, agent(&key, "pi-7")),
        serve_next_join(&honest, &cluster)
    );
    joined.expect("joins its own cluster");
}

/// A request that was signed for another session, or for another key, is refused.
#[tokio::test]
async fn a_proof_of_another_session_or_key_is_refused() {
    let (cluster, endpoint, addr) = cluster();
    let key = NodeKey::generate().expect("a key");
    let other_key = NodeKey::generate().expect("a key");
    let joiner = Endpoint::bind((Ipv4Addr::LOCALHOST, 0).into(), None).expect("binds");
    let earlier_link =
        joiner.connect_to_join(addr, cluster.token.ca_sha256).await.expect("connects");
    drop(endpoint.accept().await.expect("accepts"));
    let replayed =
        key.sign(&session_binding(&earlier_link.connection, key.public_key()).expect("exports"));
    for forged in [false, true] {
        let link = joiner.connect_to_join(addr, cluster.token.ca_sha256).await.expect("connects");
        let proof = if forged {
            other_key.sign(&session_binding(&link.connection, key.public_key()).expect("exports"))
        } else {
            replayed.clone()
        };
        let request = JoinRequest {
            name: "pi-7".to_string(),
            role: NodeRole::Agent,
            public_key: key.public_key().to_vec(),
            proof,
            secret: cluster.token.secret.to_vec(),
            default_name: false,
            level: 0,
        };
        let send_request = async {
            let (mut send, mut recv) = link.connection.open_bi().await.expect("opens");
            write_frame(&mut send, &request).await.expect("writes");
            let reply = read_frame_within(&mut recv, JOIN_FRAME_BYTES_MAX).await;
            link.connection.close(VarInt::from_u32(0), b"done");
            reply.expect("reads").expect("a response")
        };
        let (reply, ()) = tokio::join!(send_request, serve_next_join(&endpoint, &cluster));
        match reply {
            JoinReply::Refused { reason } => {
                assert!(reason.contains("signature of the node's key is invalid"), "{reason}")
            }
            other_key => panic!("{other_key:?} (forged: {forged})"),
        }
    }
    assert!(cluster.requests.lock().is_empty());
}

#[tokio::test]
async fn other_links_are_not_served_as_joins() {
    let (cluster, endpoint, addr) = cluster();
    let agent = listening(identity(&cluster.ca));
    let _dialled = agent.connect(addr, Alpn::Agent, None).await.expect("connects");
    let link = endpoint.accept().await.expect("accepts");
    let result = serve_join(link, &cluster).await;
    assert!(matches!(result, Err(JoinError::NotAJoin(Alpn::Agent))), "{result:?}");
}
