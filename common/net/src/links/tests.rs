use super::*;
use crate::pki::authority::ClusterCa;
use crate::pki::identity::{Identity, NodeKey};
use bramble_core::model::NodeRole;
use std::net::Ipv4Addr;

struct TestNode {
    endpoint: Arc<Endpoint>,
    node_id: NodeId,
}

fn test_node(ca: &ClusterCa, role: NodeRole) -> TestNode {
    let key = NodeKey::generate().expect("a key");
    let node_id = key.node_id();
    let certificate = ca.issue(key.public_key(), &node_id, role).expect("issues");
    let identity =
        Identity::new(key, certificate, ca.certificate().to_vec()).expect("a valid identity");
    let endpoint = Endpoint::bind((Ipv4Addr::LOCALHOST, 0).into(), Some(identity)).expect("binds");
    TestNode { endpoint: Arc::new(endpoint), node_id }
}

impl TestNode {
    fn address(&self) -> SocketAddr {
        self.endpoint.local_addr().expect("bound")
    }

    /// Responds to every call with twice its number.
    fn serve(&self) {
        let endpoint = self.endpoint.clone();
        tokio::spawn(async move {
            while let Some(link) = endpoint.accept().await {
                tokio::spawn(async move {
                    while let Ok((mut send, mut receive)) = link.connection.accept_bi().await {
                        let request: u64 = read_frame(&mut receive).await.unwrap().unwrap();
                        write_frame(&mut send, &(request * 2)).await.unwrap();
                        send.finish().unwrap();
                    }
                });
            }
        });
    }
}

fn links(node: &TestNode) -> Links {
    Links::new(node.endpoint.clone(), Arc::new(Directory::default()))
}

#[tokio::test]
async fn calls_share_a_link_and_find_the_node_behind_wrong_addresses() {
    let ca = ClusterCa::generate("c").expect("generates");
    let [client, server, third] = [0; 3].map(|_| test_node(&ca, NodeRole::Full));
    server.serve();
    third.serve();
    let links = links(&client);
    let missing = links.call::<u64, u64>(&server.node_id, Alpn::Raft, &1).await;
    assert!(matches!(missing, Err(LinkError::NoAddress(_))), "{missing:?}");
    // Another node is at this address now: it is skipped.
    links.directory().seed(server.address());
    links.directory().record(&server.node_id, NodeRole::Full, third.address());
    let (links, server) = (&links, &server);
    let call =
        |n: u64| async move { links.call::<u64, u64>(&server.node_id, Alpn::Raft, &n).await };
    let responses = futures_util::future::join_all((1..20).map(call)).await;
    assert!(
        responses.into_iter().zip(1..20).all(|(response, n)| response.expect("responds") == n * 2)
    );
    let first =
        links.get_or_connect(&server.node_id, Alpn::Raft).await.expect("connects").stable_id();
    let second =
        links.get_or_connect(&server.node_id, Alpn::Raft).await.expect("connects").stable_id();
    assert_eq!(first, second);
    assert_eq!(links.directory().addresses(&server.node_id)[0], server.address());
}

#[tokio::test]
async fn a_broken_link_reconnects() {
    let ca = ClusterCa::generate("c").expect("generates");
    let [client, server] = [0; 2].map(|_| test_node(&ca, NodeRole::Full));
    server.serve();
    let links = links(&client);
    links.directory().seed(server.address());
    let link = links.get_or_connect(&server.node_id, Alpn::Peer).await.expect("connects");
    link.close(0u32.into(), b"cut");
    let response = links.call::<u64, u64>(&server.node_id, Alpn::Peer, &4).await;
    assert_eq!(response.expect("a fresh link"), 8);
    links.drop_links(&server.node_id, "removed");
    assert_eq!(
        links.call::<u64, u64>(&server.node_id, Alpn::Peer, &5).await.expect("reconnects"),
        10
    );
}

#[tokio::test]
async fn cancelling_a_call_does_not_cancel_the_dial() {
    let ca = ClusterCa::generate("c").expect("generates");
    let [client, server] = [0; 2].map(|_| test_node(&ca, NodeRole::Full));
    server.serve();
    let links = links(&client);
    links.directory().seed(server.address());
    {
        let call = links.get_or_connect(&server.node_id, Alpn::Raft);
        let result = tokio::time::timeout(std::time::Duration::ZERO, call).await;
        assert!(result.is_err(), "the call times out before the dial completes");
    }
    let slot = links.slot(&server.node_id, Alpn::Raft);
    slot.subscribe()
        .wait_for(|state| matches!(state, Slot::Up(_)))
        .await
        .expect("the link is established");
}

#[tokio::test]
async fn agents_serve_only_the_peer_protocol() {
    let ca = ClusterCa::generate("c").expect("generates");
    let [client, server] = [0; 2].map(|_| test_node(&ca, NodeRole::Agent));
    server.serve();
    let links = links(&client);
    links.directory().seed(server.address());
    assert_eq!(links.call::<u64, u64>(&server.node_id, Alpn::Peer, &3).await.expect("a peer"), 6);
    for alpn in [Alpn::Raft, Alpn::Api, Alpn::Agent] {
        let result = links.call::<u64, u64>(&server.node_id, alpn, &3).await;
        assert!(matches!(result, Err(LinkError::Unreachable { .. })), "{result:?}");
    }
}
