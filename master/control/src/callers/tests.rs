//! Tests that distinguish a restarted node from a clone with the same key.

use super::*;
use bramble_core::model::NodeRole;
use bramble_net::{Alpn, ClusterCa, Endpoint, Identity, NodeKey};
use std::net::Ipv4Addr;

/// A master, and as many processes with one node's key as a test needs.
struct Fixture {
    ca: ClusterCa,
    key: NodeKey,
    master: Endpoint,
}

impl Fixture {
    fn new() -> Fixture {
        let ca = ClusterCa::generate("c1").unwrap();
        let master = endpoint(&ca, NodeKey::generate().unwrap());
        Fixture { ca, key: NodeKey::generate().unwrap(), master }
    }

    fn node(&self) -> NodeId {
        self.key.node_id()
    }

    fn process(&self) -> Endpoint {
        endpoint(&self.ca, self.key.clone())
    }

    /// Connects to the master and returns the node's end and the master's end.
    async fn link(&self, from: &Endpoint) -> (Connection, Connection) {
        let at = self.master.local_addr().unwrap();
        let (dialled, accepted) =
            tokio::join!(from.connect(at, Alpn::Raft, None), self.master.accept());
        (dialled.unwrap().connection, accepted.unwrap().connection)
    }
}

fn endpoint(ca: &ClusterCa, key: NodeKey) -> Endpoint {
    let certificate = ca.issue(key.public_key(), &key.node_id(), NodeRole::Full).unwrap();
    let identity = Identity::new(key, certificate, ca.certificate().to_vec()).unwrap();
    Endpoint::bind((Ipv4Addr::LOCALHOST, 0).into(), Some(identity)).unwrap()
}

#[tokio::test]
async fn a_clone_is_rejected_while_the_original_responds() {
    let (fixture, callers) = (Fixture::new(), Callers::default());
    let (first, second) = (fixture.process(), fixture.process());
    let (dialled, original) = fixture.link(&first).await;
    callers.register(&fixture.node(), &original);
    assert!(callers.accept_incarnation(&fixture.node(), 1, &original).await);
    let (_other_dialled, other) = fixture.link(&second).await;
    callers.register(&fixture.node(), &other);
    assert!(
        !callers.accept_incarnation(&fixture.node(), 2, &other).await,
        "the original still responds"
    );
    assert!(
        callers.accept_incarnation(&fixture.node(), 1, &original).await,
        "the original is still accepted"
    );
    let clones = callers.cloned(|_| "pi".into());
    assert_eq!(clones.len(), 1);
    assert_eq!(clones[0].address, original.remote_address().to_string());
    assert_eq!(clones[0].refused, other.remote_address().to_string());

    dialled.close(0u32.into(), b"gone");
    original.closed().await;
    assert!(
        callers.accept_incarnation(&fixture.node(), 2, &other).await,
        "the original has disconnected"
    );
}

#[tokio::test]
async fn a_restart_is_not_a_clone() {
    let (fixture, callers) = (Fixture::new(), Callers::default());
    let process = fixture.process();
    let (_dialled, original) = fixture.link(&process).await;
    assert!(callers.accept_incarnation(&fixture.node(), 1, &original).await);
    // The node reconnects from the same port, as after a kill, while the old connection still
    // appears open.
    let (_again, second_link) = fixture.link(&process).await;
    assert!(callers.accept_incarnation(&fixture.node(), 2, &second_link).await);
    assert!(
        callers.accept_incarnation(&fixture.node(), 0, &second_link).await,
        "a node that sends no incarnation is accepted"
    );
    assert!(callers.cloned(|_| String::new()).is_empty());
}

#[tokio::test]
async fn connections_of_a_removed_node_close_with_the_reason() {
    let (fixture, callers) = (Fixture::new(), Callers::default());
    let process = fixture.process();
    let (dialled, accepted) = fixture.link(&process).await;
    callers.register(&fixture.node(), &accepted);
    callers.disconnect(&fixture.node(), CloseReason::Removed);
    assert_eq!(CloseReason::of(&dialled.closed().await), Some(CloseReason::Removed));
}
