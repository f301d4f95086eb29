//! [`Masters`] for a node that is itself a master, and therefore learns the leader from Raft.

use super::pipe::QuicPipe;
use super::{BoxPipe, LeaderRoute, Masters, OpenError, OpenFuture, UnavailableReasonFuture};
use crate::consensus::Leadership;
use crate::store::Store;
use bramble_core::model::{NodeId, NodeRole};
use bramble_net::{Alpn, Links};
use futures_util::future::join_all;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;

/// Timeout for pinging a master.
const PING_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the count of reachable masters is cached, so that a burst of writes triggers only one
/// round of pings.
const COUNT_CACHE_TTL: Duration = Duration::from_secs(2);

/// Checks whether the API at the other end of a pipe responds.
pub type Ping = fn(BoxPipe) -> Pin<Box<dyn Future<Output = bool> + Send>>;

/// This master's connections to the other masters.
pub struct PeerMasters {
    ping: Ping,
    node_id: NodeId,
    links: Arc<Links>,
    store: Arc<Store>,
    leader_route: watch::Receiver<LeaderRoute>,
    cached_reason: Mutex<Option<(Instant, String)>>,
}

impl PeerMasters {
    /// Tracks `leadership` until its sender is dropped. Must be called inside a tokio runtime.
    pub fn new(
        local_id: NodeId,
        links: Arc<Links>,
        store: Arc<Store>,
        leadership: watch::Receiver<Leadership>,
        ping: Ping,
    ) -> Self {
        let (sender, route) = watch::channel(route_for(&local_id, &leadership.borrow()));
        tokio::spawn(track_leadership(local_id.clone(), leadership, sender));
        Self {
            ping,
            node_id: local_id,
            links,
            store,
            leader_route: route,
            cached_reason: Mutex::default(),
        }
    }

    /// Pings the other masters and describes how many are reachable.
    async fn describe_reachability(&self) -> String {
        let masters: Vec<NodeId> = self.store.read(|state| {
            let masters = state.nodes.values().filter(|node| node.role != NodeRole::Agent);
            masters.map(|node| node.id.clone()).collect()
        });
        let others = masters.iter().filter(|node| **node != self.node_id);
        let pings = others.map(|node| async move {
            let request = async {
                match self.open(node).await {
                    Ok(pipe) => (self.ping)(pipe).await,
                    Err(_) => false,
                }
            };
            tokio::time::timeout(PING_TIMEOUT, request).await.unwrap_or(false)
        });
        let reachable =
            1 + join_all(pings).await.into_iter().filter(|responded| *responded).count();
        no_leader_message(reachable, masters.len())
    }
}

/// Explains why there is no leader when `reachable` of the `total` masters are reachable, including
/// this one.
fn no_leader_message(reachable: usize, total: usize) -> String {
    let verb = if reachable == 1 { "is" } else { "are" };
    match total {
        // This master's state lists no masters: it was admitted but has not received anything from
        // the leader yet.
        0 => "no leader: this node joined the cluster but has received no state since. If \
             the master that admitted it is permanently lost and no other master is running, \
             run `bramble reset-identity --yes` to start over"
            .into(),
        total => format!("no leader: {reachable} of {total} masters {verb} reachable"),
    }
}

/// Converts Raft's view of the leadership into a route. A leader that has not caught up yet does
/// not count as the leader.
fn route_for(local_id: &NodeId, leadership: &Leadership) -> LeaderRoute {
    match &leadership.leader {
        _ if leadership.is_leader => LeaderRoute::Local { term: leadership.term },
        Some(leader) if leader != local_id => LeaderRoute::Remote(leader.clone()),
        _ => LeaderRoute::NoLeader,
    }
}

async fn track_leadership(
    local_id: NodeId,
    mut leadership: watch::Receiver<Leadership>,
    sender: watch::Sender<LeaderRoute>,
) {
    loop {
        let route = route_for(&local_id, &leadership.borrow_and_update());
        sender.send_if_modified(|current| {
            let changed = *current != route;
            *current = route;
            changed
        });
        if leadership.changed().await.is_err() {
            sender.send_replace(LeaderRoute::NoLeader);
            return;
        }
    }
}

impl Masters for PeerMasters {
    fn leader_route(&self) -> watch::Receiver<LeaderRoute> {
        self.leader_route.clone()
    }

    fn open<'a>(&'a self, node: &'a NodeId) -> OpenFuture<'a> {
        open(&self.links, node)
    }

    fn packets(&self, node: &NodeId) -> Option<u64> {
        self.links.packets(node, Alpn::Api)
    }

    fn unavailable_reason(&self) -> UnavailableReasonFuture<'_> {
        Box::pin(async move {
            // Hold the lock during the count, so that concurrent callers share the result.
            let mut cached = self.cached_reason.lock().await;
            match &*cached {
                Some((at, reason)) if at.elapsed() < COUNT_CACHE_TTL => reason.clone(),
                _ => {
                    let reason = self.describe_reachability().await;
                    *cached = Some((Instant::now(), reason.clone()));
                    reason
                }
            }
        })
    }
}

/// Opens a stream to the API of `node`.
pub(super) fn open<'a>(links: &'a Links, node: &'a NodeId) -> OpenFuture<'a> {
    Box::pin(async move {
        match links.open(node, Alpn::Api).await {
            Ok((send, receive)) => Ok(Box::new(QuicPipe::new(send, receive)) as super::BoxPipe),
            Err(error) => Err(OpenError { node: node.clone(), source: Box::new(error) }),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_leader_message_counts_masters_or_suggests_a_reset() {
        assert_eq!(no_leader_message(1, 3), "no leader: 1 of 3 masters is reachable");
        assert_eq!(no_leader_message(2, 4), "no leader: 2 of 4 masters are reachable");
        assert!(no_leader_message(1, 0).contains("`bramble reset-identity --yes`"));
    }

    #[test]
    fn a_leader_counts_once_it_is_up_to_date() {
        let (local_id, other) = (NodeId::new("a"), NodeId::new("b"));
        let rows = [
            (None, false, LeaderRoute::NoLeader),
            (Some(&local_id), false, LeaderRoute::NoLeader),
            (Some(&local_id), true, LeaderRoute::Local { term: 3 }),
            (Some(&other), false, LeaderRoute::Remote(other.clone())),
        ];
        for (leader, is_leader, expected) in rows {
            let leadership = Leadership { term: 3, leader: leader.cloned(), is_leader };
            assert_eq!(route_for(&local_id, &leadership), expected, "{leadership:?}");
        }
    }
}
