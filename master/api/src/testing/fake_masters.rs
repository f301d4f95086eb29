//! Fake masters for tests: in-process nodes connected by in-memory pipes.

use bramble_core::model::NodeId;
use bramble_master::masters::{
    LeaderRoute, Masters, OpenError, OpenFuture, Relayed, RelayingAgent, UnavailableReasonFuture,
};
use bramble_master::proof::{ReadError, ReadFuture, ReadGate};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::io::duplex;
use tokio::sync::mpsc::Sender;
use tokio::sync::watch;

/// Pipe capacity in bytes. It is small so that no test passes only because of buffering.
const PIPE_BYTES: usize = 4096;

/// A node's fake connections to the other masters.
pub(crate) struct FakeMasters {
    leader_route: watch::Sender<LeaderRoute>,
    nodes: Mutex<BTreeMap<NodeId, Sender<Relayed>>>,
    /// The error that the read gate returns, or `None` to allow reads.
    pub(crate) closed: Mutex<Option<ReadError>>,
    /// How the masters see this node, unless it is a master.
    pub(crate) as_agent: Mutex<Option<RelayingAgent>>,
    pub(crate) reads: AtomicUsize,
    pub(crate) opened: AtomicUsize,
}

impl FakeMasters {
    pub(crate) fn new(route: LeaderRoute) -> FakeMasters {
        FakeMasters {
            leader_route: watch::Sender::new(route),
            nodes: Mutex::default(),
            closed: Mutex::default(),
            as_agent: Mutex::default(),
            reads: AtomicUsize::new(0),
            opened: AtomicUsize::new(0),
        }
    }

    /// Sets the leader as this node sees it.
    pub(crate) fn set(&self, route: LeaderRoute) {
        self.leader_route.send_replace(route);
    }

    pub(crate) fn route_watchers(&self) -> usize {
        self.leader_route.receiver_count()
    }

    /// Makes the node `name` reachable through the channel `sender`.
    pub(crate) fn join(&self, name: &str, sender: &Sender<Relayed>) {
        self.nodes.lock().insert(NodeId::new(name), sender.clone());
    }
}

impl Masters for FakeMasters {
    fn leader_route(&self) -> watch::Receiver<LeaderRoute> {
        self.leader_route.subscribe()
    }

    fn open<'a>(&'a self, node: &'a NodeId) -> OpenFuture<'a> {
        Box::pin(async move {
            self.opened.fetch_add(1, Ordering::SeqCst);
            let sender = self.nodes.lock().get(node).cloned();
            let no_such_node = || OpenError { node: node.clone(), source: "no such node".into() };
            let sender = sender.ok_or_else(no_such_node)?;
            let (local, remote) = duplex(PIPE_BYTES);
            let relayed = Relayed { agent: self.as_agent.lock().clone(), pipe: Box::new(remote) };
            sender.send(relayed).await.map_err(|_| no_such_node())?;
            Ok(Box::new(local) as _)
        })
    }

    fn unavailable_reason(&self) -> UnavailableReasonFuture<'_> {
        Box::pin(async { "no leader: 1 of 3 masters answers".to_string() })
    }
}

impl ReadGate for FakeMasters {
    fn read_barrier(&self) -> ReadFuture<'_> {
        self.reads.fetch_add(1, Ordering::SeqCst);
        let error = self.closed.lock().clone();
        Box::pin(async move { error.map_or(Ok(()), Err) })
    }
}
