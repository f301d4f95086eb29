//! Builds the service table for agents. It is computed once for all agents, and state changes are
//! coalesced.

use bramble_core::model::{NodeId, NodeRole, State, TaskId, Time};
use bramble_core::services::{self, AcmeChallenge, Backend, NodeAddress, Readiness, ServiceTable};
use bramble_protocol::message::NodeObservation;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// Minimum interval between tables, so that each table covers many changes in a busy cluster.
const REBUILD_INTERVAL_MIN: Duration = Duration::from_millis(5);
const REBUILD_INTERVAL_MAX: Duration = Duration::from_millis(50);
/// The interval after a table, as a multiple of the time it took to build.
const REBUILD_INTERVAL_FACTOR: u32 = 10;

/// How long a draining task waits for gateways to stop routing to it.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Caches the latest service table.
#[derive(Default)]
pub(super) struct ServiceFeed {
    latest: Mutex<Option<CachedTable>>,
}

struct CachedTable {
    table: Arc<ServiceTable>,
    number: u64,
    index: u64,
    /// The table is not rebuilt before this time.
    valid_until: Instant,
    /// When the table changes without a state change.
    due: Option<Instant>,
    /// Draining tasks, each with the number and build time of the first table that marked it.
    draining: BTreeMap<TaskId, (u64, Instant)>,
}

/// The current service table to send to agents.
pub(super) struct CurrentTable {
    pub table: Arc<ServiceTable>,
    pub number: u64,
    /// When to check for a new table.
    pub recheck_at: Option<Instant>,
    /// Whether the table may be out of date until the next check.
    pub stale: bool,
}

impl ServiceFeed {
    /// Returns the deadline until which gateways may still route to a draining task, or `None` if
    /// no gateway does. `slowest_applied` is the table number that the slowest gateway has applied,
    /// or `None` if there are no gateways.
    pub fn routed_until(&self, task_id: &TaskId, slowest_applied: Option<u64>) -> Option<Instant> {
        let latest = self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        let (number, since) = latest.as_ref()?.draining.get(task_id)?;
        let until = *since + DRAIN_TIMEOUT;
        (slowest_applied? < *number && Instant::now() < until).then_some(until)
    }

    /// Returns the number of the latest table if it contains this ACME challenge response.
    pub fn number_with(&self, challenge: &AcmeChallenge) -> Option<u64> {
        let latest = self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        let latest =
            latest.as_ref().filter(|cached| cached.table.proof.as_ref() == Some(challenge));
        latest.map(|cached| cached.number)
    }

    /// Returns the current table.
    pub fn table(
        &self,
        state: &State,
        masters: &[NodeObservation],
        local_id: Option<&NodeId>,
        challenge: Option<AcmeChallenge>,
        time: Time,
    ) -> CurrentTable {
        let mut latest = self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        let (before, last, mut draining) = match latest.take() {
            Some(cached) if now < cached.valid_until => {
                let stale = cached.index != state.applied_index || cached.table.proof != challenge;
                let recheck_at = if stale { Some(cached.valid_until) } else { cached.due };
                let (table, number) = (cached.table.clone(), cached.number);
                *latest = Some(cached);
                return CurrentTable { table, number, recheck_at, stale };
            }
            Some(cached) => (cached.table, cached.number, cached.draining),
            None => <_>::default(),
        };
        let nodes = nodes(state, masters, local_id);
        let nodes = if nodes == *before.nodes { before.nodes.clone() } else { nodes.into() };
        let (services, next) = services::services(state, &before.services, time);
        let members = services::members(state, &before.members, time);
        let (cluster, check_ends) = services::cluster_network(state, time);
        let cluster =
            if cluster == *before.cluster { before.cluster.clone() } else { cluster.into() };
        let next = next.into_iter().chain(check_ends).min();
        let due = next.map(|next| now + Duration::from_millis(next.since_ms(time)));
        let table = ServiceTable { services, nodes, proof: challenge, members, cluster };
        // Reuse the same allocation, so that callers can compare pointers.
        let (table, number) = match table == *before && last != 0 {
            true => (before, last),
            // Cluster time makes the number larger than those of previous leaders.
            false => (table.into(), time.0.max(last + 1)),
        };
        let is_draining = |task: &Backend| task.readiness == Readiness::Draining;
        let tasks = table.services.values().filter(|service| !service.ports.is_empty());
        let stopping: BTreeSet<&TaskId> = tasks
            .flat_map(|service| &service.backends)
            .filter(|task| is_draining(task))
            .map(|task| &task.task_id)
            .collect();
        draining.retain(|task, _| stopping.contains(task));
        for task in stopping {
            draining.entry(task.clone()).or_insert((number, now));
        }
        let index = state.applied_index;
        let pause = (now.elapsed() * REBUILD_INTERVAL_FACTOR)
            .clamp(REBUILD_INTERVAL_MIN, REBUILD_INTERVAL_MAX);
        let (valid_until, built) = (now + pause, table.clone());
        *latest = Some(CachedTable { table: built, number, index, valid_until, due, draining });
        CurrentTable { table, number, recheck_at: due, stale: false }
    }
}

/// Returns the nodes that have a known address. The address reported by the node's agent takes
/// precedence over the address at which masters observe the node.
fn nodes(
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
    state.nodes.values().filter(is_reachable).filter_map(address).collect()
}
