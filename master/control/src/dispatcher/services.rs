//! Builds the service table once for all agents, and encodes each update once.

use super::Dispatcher;
use super::certificates::CertificateSet;
use bramble_core::model::{AgentId, AppId, NodeId, NodeRole, Scope, State, TaskId, Time};
use bramble_core::services::{
    self, AcmeChallenge, NodeAddress, Readiness, ServiceTable, TableBuilder,
};
use bramble_net::{FrameError, encode_chunked};
use bramble_protocol::message::{NodeObservation, ServiceUpdate, TableDigest, TableParts, ToAgent};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

/// Minimum interval between tables, so that each table covers many changes in a busy cluster.
const INTERVAL_MIN: Duration = Duration::from_millis(5);
const INTERVAL_MAX: Duration = Duration::from_secs(1);
/// The interval after a table, as a multiple of the time it took to build.
const INTERVAL_FACTOR: u32 = 4;
/// The delay between a change and its table, for every [`GATEWAYS_PER_DELAY`] gateways. A table
/// costs one message per gateway, and a deployment makes several changes in a row.
const DELAY: Duration = Duration::from_millis(1);
const GATEWAYS_PER_DELAY: usize = 20;
/// Maximum number of encoded updates that a table retains.
const UPDATES_MAX: usize = 8;
/// How long a draining task waits for gateways to stop routing to it.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// The latest data for gateways.
#[derive(Default)]
pub(super) struct ServiceFeed {
    pub table: watch::Sender<Option<Arc<PublishedTable>>>,
    pub certificates: watch::Sender<Option<Arc<CertificateSet>>>,
    pub routing: watch::Sender<Routing>,
}

#[derive(Clone, Default)]
pub(super) struct NumberedTable {
    pub number: u64,
    pub table: Arc<ServiceTable>,
}

pub(super) struct PublishedTable {
    pub current: NumberedTable,
    updates: Mutex<BTreeMap<Base, Bytes>>,
    digest: OnceLock<Option<TableDigest>>,
}

/// The table that an agent holds before an update.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Base {
    Empty,
    /// A table from an earlier session that differs in these parts.
    Outdated(TableParts),
    Numbered(u64),
}

impl PublishedTable {
    pub fn restricted_to(&self, agent_id: &AgentId) -> Self {
        let current = NumberedTable {
            number: self.current.number,
            table: self.current.table.restricted_to(agent_id).into(),
        };
        Self { current, updates: <_>::default(), digest: OnceLock::new() }
    }

    /// Returns the first frames of a session, for an agent whose table has the digest `held`.
    pub fn updates_for(&self, held: Option<&TableDigest>) -> Result<Bytes, FrameError> {
        let table = &self.current.table;
        let digest = || self.digest.get_or_init(|| TableDigest::of(table)).as_ref();
        match held.and_then(|held| Some(digest()?.differing_parts(held))) {
            Some(parts) => self.encoded(Base::Outdated(parts), || parts.updates_to(table)),
            None => self.encoded(Base::Empty, || ServiceUpdate::between(None, table)),
        }
    }

    /// Returns the frames that lead to this table from `previous`.
    pub fn updates_since(&self, previous: &NumberedTable) -> Result<Bytes, FrameError> {
        let updates = || {
            let mut updates = ServiceUpdate::between(Some(&previous.table), &self.current.table);
            // Draining tasks wait until every gateway has reported the number.
            updates.extend(updates.is_empty().then(|| ServiceUpdate {
                proof: self.current.table.proof.clone(),
                ..<_>::default()
            }));
            updates
        };
        self.encoded(Base::Numbered(previous.number), updates)
    }

    fn encoded(
        &self,
        base: Base,
        updates: impl FnOnce() -> Vec<ServiceUpdate>,
    ) -> Result<Bytes, FrameError> {
        let mut encoded = self.updates.lock();
        if let Some(frames) = encoded.get(&base) {
            return Ok(frames.clone());
        }
        let mut frames = Vec::new();
        for update in updates() {
            let update = ServiceUpdate { number: self.current.number, ..update };
            frames.extend(encode_chunked(&ToAgent::Services(update))?);
        }
        if encoded.len() >= UPDATES_MAX {
            encoded.pop_last();
        }
        Ok(encoded.entry(base).or_insert(frames.into()).clone())
    }
}

/// Which tasks the gateways may still route to.
#[derive(Default)]
pub(super) struct Routing {
    /// The log index that the latest table reflects.
    pub index: u64,
    /// Draining tasks, each with the number and build time of the first table that marked it.
    draining: BTreeMap<TaskId, (u64, Instant)>,
}

impl Routing {
    /// Returns the deadline until which gateways may still route to a draining task, or `None` if
    /// no gateway does. `slowest` is the table number that the slowest gateway has applied.
    pub fn routed_until(&self, task_id: &TaskId, slowest: u64) -> Option<Instant> {
        let (number, since) = self.draining.get(task_id)?;
        Some(*since + DRAIN_TIMEOUT).filter(|until| slowest < *number && Instant::now() < *until)
    }

    fn update(&mut self, NumberedTable { number, table }: &NumberedTable) {
        let before = std::mem::take(&mut self.draining);
        let has_address = |id| {
            table
                .members
                .get(id)
                .is_some_and(|groups| groups.iter().any(|group| group.service.is_some()))
        };
        let services = table
            .services
            .iter()
            .filter(|(id, service)| !service.ports.is_empty() || has_address(*id));
        let tasks = services.flat_map(|(_, service)| &service.backends);
        for task in tasks.filter(|task| task.readiness == Readiness::Draining) {
            let since = before.get(&task.task_id).copied().unwrap_or((*number, Instant::now()));
            self.draining.insert(task.task_id.clone(), since);
        }
    }
}

impl ServiceFeed {
    /// Returns the number of the latest table if it contains this ACME challenge response.
    pub fn number_with(&self, challenge: &AcmeChallenge) -> Option<u64> {
        let latest = self.table.borrow().as_ref()?.current.clone();
        (latest.table.proof.as_ref() == Some(challenge)).then_some(latest.number)
    }
}

/// The latest table, and the data from which the next one is built.
#[derive(Default)]
struct Tables {
    builder: TableBuilder,
    latest: NumberedTable,
    masters: Vec<NodeObservation>,
    /// When the cluster network changes without a state change.
    check_ends: Option<Time>,
}

impl Tables {
    /// Returns whether there is a new table.
    fn update(
        &mut self,
        dispatcher: &Dispatcher,
        (state, changed): (&State, &Scope<AppId>),
        proof: Option<AcmeChallenge>,
        masters: Option<Vec<NodeObservation>>,
    ) -> bool {
        let (now, before) = (dispatcher.store.now(), &self.latest.table);
        let has_changed = self.builder.update(state, changed, now);
        if cfg!(debug_assertions) {
            let (kept, fresh) = (&self.builder, TableBuilder::of(state, now));
            let is_equal = (&kept.services, &kept.members) == (&fresh.services, &fresh.members);
            assert!(is_equal, "a change was not recorded: {kept:?} is not {fresh:?}");
        }
        let (mut nodes, mut cluster) = (before.nodes.clone(), before.cluster.clone());
        if changed.is_all() || masters.is_some() {
            self.masters = masters.unwrap_or_else(|| self.masters.clone());
            let current = node_addresses(state, &self.masters, dispatcher.node_id.as_ref());
            nodes = if current == *nodes { nodes } else { current.into() };
        }
        if changed.is_all() || self.check_ends.is_some() || cluster.range != state.overlay.range {
            let current;
            (current, self.check_ends) = services::cluster_network(state, now);
            cluster = if current == *cluster { cluster } else { current.into() };
        }
        let is_same = (&nodes, &cluster, &proof) == (&before.nodes, &before.cluster, &before.proof);
        if is_same && !has_changed && self.latest.number != 0 {
            return false;
        }
        let (services, members) = (self.builder.services.clone(), self.builder.members.clone());
        let table = Arc::new(ServiceTable { services, nodes, proof, members, cluster });
        // Cluster time makes the number larger than those of previous leaders.
        self.latest = NumberedTable { number: now.0.max(self.latest.number + 1), table };
        true
    }
}

impl Dispatcher {
    /// Publishes service tables and certificates. Runs until it is dropped.
    pub(super) async fn publish_services(&self) {
        let (subscription, mut changes) = (self.store.subscribe(), self.store.watch());
        let (mut challenge, mut addresses) =
            (self.acme_challenge.subscribe(), self.directory.master_changes());
        let (mut gateways, mut tables) = (self.gateways.watch(), Tables::default());
        let mut has_new_addresses = true;
        loop {
            changes.mark_unchanged();
            let (started, proof) = (Instant::now(), challenge.borrow_and_update().clone());
            let masters = std::mem::take(&mut has_new_addresses)
                .then(|| self.directory.master_gossip(&NodeId::new("")));
            let (is_new, index) = self.store.read_changes(&subscription, |state, changed| {
                (tables.update(self, (state, &changed.apps), proof, masters), state.applied_index)
            });
            if is_new {
                let (current, (updates, digest)) = (tables.latest.clone(), <_>::default());
                self.services.table.send_replace(Some(Arc::new(PublishedTable {
                    current,
                    updates,
                    digest,
                })));
            }
            self.services.routing.send_modify(|routing| {
                routing.index = index;
                if is_new {
                    routing.update(&tables.latest);
                }
            });
            let interval = (started.elapsed() * INTERVAL_FACTOR).clamp(INTERVAL_MIN, INTERVAL_MAX);
            let has_gateways = !gateways.borrow_and_update().is_empty();
            if has_gateways {
                let current = self.certificates.of(self, &tables.latest.table).await;
                self.services.certificates.send_if_modified(|published| {
                    published
                        .replace(current.clone())
                        .is_none_or(|previous| !Arc::ptr_eq(&previous, &current))
                });
            }
            let due = tables.builder.next_change().into_iter().chain(tables.check_ends).min();
            let due_in = due.map(|at| Duration::from_millis(at.since_ms(self.store.now())));
            let retry_at = self.certificates.retry_at().await;
            tokio::select! {
                () = sleep_until(retry_at.unwrap_or(started)), if has_gateways && retry_at.is_some() => {}
                Ok(()) = changes.changed() => {}
                Ok(()) = challenge.changed() => {}
                Ok(()) = addresses.changed() => has_new_addresses = true,
                Ok(()) = gateways.changed(), if !has_gateways => {}
                () = sleep(due_in.unwrap_or_default()), if due_in.is_some() => {}
            }
            let delays = u32::try_from(self.gateways.count() / GATEWAYS_PER_DELAY);
            let next =
                (Instant::now() + DELAY * delays.unwrap_or(u32::MAX)).max(started + interval);
            if next > Instant::now() {
                sleep_until(next).await;
            }
            // Queue behind the gateways that still wait for this table. They then all need the same
            // update, which is encoded only once.
            drop(self.table_turns.acquire().await);
        }
    }
}

/// Returns the nodes that have a known address. The address reported by the node's agent takes
/// precedence over the address at which masters observe the node.
fn node_addresses(
    state: &State,
    masters: &[NodeObservation],
    local_id: Option<&NodeId>,
) -> Vec<NodeAddress> {
    let observed_ip = |id: &NodeId| -> Option<IpAddr> {
        let observation = masters.iter().find(|observation| observation.node_id == *id)?;
        observation.addresses.iter().map(|address| address.ip()).find(|ip| !ip.is_loopback())
    };
    let address = |node: &bramble_core::model::Node| {
        let ip = services::address(state, &node.id.agent()).or_else(|| observed_ip(&node.id))?;
        Some(NodeAddress {
            name: node.name.clone(),
            ip,
            agent: node.role != NodeRole::Master,
            master: node.role != NodeRole::Agent,
            is_leader: local_id == Some(&node.id),
        })
    };
    let is_reachable =
        |node: &&bramble_core::model::Node| !state.unreachable_since.contains_key(&node.id.agent());
    state
        .nodes
        .values()
        .filter(|node| !state.is_restricted(&node.id.agent()))
        .filter(is_reachable)
        .filter_map(address)
        .collect()
}
