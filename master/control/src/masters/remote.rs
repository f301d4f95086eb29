//! [`Masters`] for a node that is not a master. It can use any master that it has discovered.

use super::peer_masters::open;
use super::{LeaderRoute, Masters, OpenFuture, UnavailableReasonFuture};
use bramble_core::model::{NodeId, NodeRole};
use bramble_net::{Alpn, CloseReason, Directory, Endpoint, Links};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

/// Maximum number of masters tried per request.
const MASTERS_TRIED_MAX: usize = 8;
/// Delay before unidentified seed addresses are retried.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// A non-master node's connections to the masters.
pub struct RemoteMasters {
    links: Arc<Links>,
    leader_route: watch::Receiver<LeaderRoute>,
    dismissal: watch::Receiver<Option<CloseReason>>,
    _resolver_task: AbortOnDropHandle<()>,
}

impl RemoteMasters {
    /// Tracks the masters in the directory of `links` for as long as the route has subscribers.
    /// Must be called inside a tokio runtime.
    pub fn new(endpoint: Arc<Endpoint>, links: Arc<Links>) -> Self {
        let directory = links.directory().clone();
        let (sender, route) = watch::channel(LeaderRoute::Masters(masters(&directory)));
        let dismissal = endpoint.dismissal();
        tokio::spawn(track_masters(directory.clone(), dismissal.clone(), sender));
        let resolver = AbortOnDropHandle::new(tokio::spawn(resolve_seeds(endpoint, directory)));
        Self { links, leader_route: route, dismissal, _resolver_task: resolver }
    }
}

/// Resolves the configured seed addresses to node ids, because requests are addressed by node id.
async fn resolve_seeds(endpoint: Arc<Endpoint>, directory: Arc<Directory>) {
    let mut changes = directory.master_changes();
    loop {
        changes.mark_unchanged();
        let seeds = directory.masters().into_iter().filter(|(node, _)| node.is_none());
        let mut unknown = 0;
        for (_, address) in seeds {
            match endpoint.connect(address, Alpn::Api, None).await {
                Ok(link) => {
                    // An outgoing link always has an authenticated peer, or the handshake would
                    // have failed.
                    let Some(peer) = &link.peer else { continue };
                    directory.record(&peer.node_id, peer.role, address);
                    link.connection.close(0u32.into(), b"known now");
                }
                Err(error) => {
                    unknown += 1;
                    let error: &dyn std::error::Error = &error;
                    tracing::debug!(%address, error, "no master responds at seed address");
                }
            }
        }
        let retry_timer = async {
            match unknown {
                0 => std::future::pending().await,
                _ => tokio::time::sleep(RETRY_DELAY).await,
            }
        };
        tokio::select! {
            changed = changes.changed() => if changed.is_err() {
                return;
            },
            () = retry_timer => {}
        }
    }
}

fn masters(directory: &Directory) -> Vec<NodeId> {
    let observed = directory.observations_of(|_, role| role != NodeRole::Agent);
    observed.into_iter().map(|observed| observed.node_id).take(MASTERS_TRIED_MAX).collect()
}

async fn track_masters(
    directory: Arc<Directory>,
    mut dismissal: watch::Receiver<Option<CloseReason>>,
    sender: watch::Sender<LeaderRoute>,
) {
    let mut changes = directory.master_changes();
    loop {
        changes.mark_unchanged();
        // Masters do not serve a node that the cluster has rejected.
        let is_rejected = dismissal.borrow_and_update().is_some();
        let route =
            LeaderRoute::Masters(if is_rejected { Vec::new() } else { masters(&directory) });
        sender.send_if_modified(|current| {
            let modified = *current != route;
            *current = route;
            modified
        });
        tokio::select! {
            () = sender.closed() => return,
            changed = changes.changed() => if changed.is_err() {
                return;
            },
            changed = dismissal.changed() => if changed.is_err() {
                return;
            },
        }
    }
}

impl Masters for RemoteMasters {
    fn leader_route(&self) -> watch::Receiver<LeaderRoute> {
        self.leader_route.clone()
    }

    fn open<'a>(&'a self, node: &'a NodeId) -> OpenFuture<'a> {
        open(&self.links, node)
    }

    fn unavailable_reason(&self) -> UnavailableReasonFuture<'_> {
        let known_masters = match &*self.leader_route.borrow() {
            LeaderRoute::Masters(masters) => masters.len(),
            _ => 0,
        };
        let dismissal = *self.dismissal.borrow();
        let reason = match (dismissal, known_masters) {
            (Some(rejection), _) => rejection.message(),
            (None, 0) => "this node has not discovered a master yet".to_string(),
            (None, 1) => "the only master known to this node is unreachable".to_string(),
            (None, count) => format!("all {count} masters known to this node are unreachable"),
        };
        Box::pin(std::future::ready(reason))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_master_recorded_before_tracking_starts_is_routable() {
        let endpoint = Arc::new(Endpoint::bind("127.0.0.1:0".parse().unwrap(), None).unwrap());
        let directory = Arc::new(Directory::default());
        let links = Arc::new(Links::new(endpoint.clone(), directory.clone()));
        let remote_masters = RemoteMasters::new(endpoint, links);
        // No async task has run yet, because the test has not awaited anything.
        let master = NodeId::new("master");
        directory.record(&master, NodeRole::Full, "127.0.0.1:1".parse().unwrap());
        let mut route = remote_masters.leader_route();
        let routed = route.wait_for(|route| route.routes_to(&master));
        let routed = tokio::time::timeout(Duration::from_secs(10), routed).await;
        assert!(routed.is_ok(), "{:?}", remote_masters.leader_route().borrow());
    }
}
