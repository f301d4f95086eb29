//! Sends a key-value request to a master that can serve it. A write is never sent twice unless a
//! master has confirmed that it did not execute it.

use super::replica::{Replica, outcome_unknown};
use crate::masters::LeaderRoute;
use bramble_core::command::{KeyError, KeyErrorKind};
use bramble_core::model::{NodeId, SpaceId};
use bramble_net::{Alpn, Links, wait_for_silence};
use bramble_protocol::kv::{KvQuery, KvRequest, KvResponse, KvResult};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// How long a request waits for a leader. An election takes less.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a watch looks for another master after it has lost its own.
const WATCH_RESUME_TIMEOUT: Duration = Duration::from_secs(10);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Time for a master to respond. A write waits for slow disks, but fails sooner if its master is
/// silent or loses leadership.
const READ_TIMEOUT: Duration = Duration::from_millis(1500);
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// Time for a former leader to respond to a request in flight.
const LOST_LEADER_GRACE: Duration = Duration::from_millis(250);

pub struct Router {
    replica: Option<Arc<Replica>>,
    route: watch::Receiver<LeaderRoute>,
    links: Arc<Links>,
    /// On a node that is not a master: the master to try first.
    preferred: Mutex<Option<NodeId>>,
    raft_index: AtomicU64,
    term: AtomicU64,
}

enum Failure {
    NotExecuted,
    NoResponse,
}

impl Router {
    pub fn new(
        replica: Option<Arc<Replica>>,
        route: watch::Receiver<LeaderRoute>,
        links: Arc<Links>,
    ) -> Self {
        let (raft_index, term) = Default::default();
        Self { replica, route, links, preferred: Mutex::default(), raft_index, term }
    }

    /// # Errors
    /// The request was rejected, or no master could serve it in time.
    pub(super) async fn call(&self, space: &SpaceId, query: KvQuery) -> Result<KvResult, KeyError> {
        let seen = self.raft_index.load(Ordering::Relaxed);
        let request = KvRequest { space: space.clone(), seen, query, progress: true };
        let is_write = matches!(request.query, KvQuery::Write(_));
        let (mut deadline, mut attempts) = (None, 0);
        loop {
            let route = self.route.borrow().clone();
            let master = self.choose(&route, &request.query);
            let started = Instant::now();
            let next = match self.attempt(master.as_ref(), &request).await {
                Ok(KvResponse::Done(result)) => return result.map(|outcome| self.observe(outcome)),
                Ok(KvResponse::Redirect { leader }) => leader,
                Err(Failure::NoResponse) if is_write => {
                    self.prefer(&route, master.as_ref(), None);
                    return Err(outcome_unknown());
                }
                Err(Failure::NoResponse | Failure::NotExecuted) => None,
            };
            self.prefer(&route, master.as_ref(), next);
            // A watch may outlive any number of masters, and waits anew for each successor.
            let was_waiting = deadline.is_none() || started.elapsed() > LEADER_TIMEOUT;
            if matches!(request.query, KvQuery::Wait(_)) && was_waiting {
                deadline = Some(Instant::now() + WATCH_RESUME_TIMEOUT);
            }
            attempts += 1;
            if Instant::now() >= *deadline.get_or_insert(started + LEADER_TIMEOUT) {
                return Err(KeyErrorKind::NoLeader.because(if request.query.needs_leader() {
                    "no leader is reachable, so the request was not executed"
                } else {
                    "no master is reachable"
                }));
            }
            if attempts > 1 {
                sleep(RETRY_DELAY).await;
            }
        }
    }

    /// Returns the master for a request, or `None` for this node.
    fn choose(&self, route: &LeaderRoute, query: &KvQuery) -> Option<NodeId> {
        match route {
            LeaderRoute::Remote(leader) if query.needs_leader() => Some(leader.clone()),
            LeaderRoute::Masters(masters) => {
                let preferred = self.preferred.lock().clone().filter(|node| masters.contains(node));
                preferred.or_else(|| masters.first().cloned())
            }
            _ => None,
        }
    }

    /// Moves on from a master that could not serve a request, unless another request already has.
    fn prefer(&self, route: &LeaderRoute, failed: Option<&NodeId>, leader: Option<NodeId>) {
        let (LeaderRoute::Masters(masters), Some(failed)) = (route, failed) else { return };
        let mut preferred = self.preferred.lock();
        if preferred.as_ref().is_none_or(|node| node == failed || !masters.contains(node)) {
            let next =
                masters.iter().skip_while(|master| *master != failed).nth(1).or(masters.first());
            *preferred =
                leader.filter(|node| node != failed && masters.contains(node)).or(next.cloned());
        }
    }

    async fn attempt(
        &self,
        master: Option<&NodeId>,
        request: &KvRequest,
    ) -> Result<KvResponse, Failure> {
        let limit = match request.query {
            KvQuery::Wait(_) => Duration::MAX,
            KvQuery::Write(_) => WRITE_TIMEOUT,
            _ => READ_TIMEOUT,
        };
        let Some(master) = master else {
            let replica = self.replica.as_ref().ok_or(Failure::NotExecuted)?;
            return timeout(limit, replica.execute(request)).await.or(Err(Failure::NoResponse));
        };
        let link = timeout(CONNECT_TIMEOUT, self.links.get_or_connect(master, Alpn::Kv)).await;
        let link = link.ok().and_then(Result::ok).ok_or(Failure::NotExecuted)?;
        let replaced = async {
            drop(self.route.clone().wait_for(|route| !route.routes_to(master)).await);
            sleep(LOST_LEADER_GRACE).await;
        };
        tokio::select! {
            biased;
            response = timeout(limit, self.links.call(master, Alpn::Kv, request)) => {
                response.ok().and_then(Result::ok).ok_or(Failure::NoResponse)
            }
            () = replaced => Err(Failure::NoResponse),
            () = wait_for_silence(&link), if limit == WRITE_TIMEOUT => Err(Failure::NoResponse),
        }
    }

    /// Keeps the term from falling when the master changes, because Patroni rejects such responses.
    fn observe(&self, result: KvResult) -> KvResult {
        self.raft_index.fetch_max(result.raft_index, Ordering::Relaxed);
        let term = self.term.fetch_max(result.term, Ordering::Relaxed).max(result.term);
        KvResult { term, ..result }
    }
}
