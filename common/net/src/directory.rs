//! Address book of the known nodes.
//!
//! This is soft state that any handshake may correct: an address is trusted only after the node at
//! that address has authenticated with its key. The address book must never be written to the
//! replicated log.

use crate::PeerAddress;
use bramble_core::model::{NodeId, NodeRole};
use bramble_protocol::message::NodeObservation;
use parking_lot::Mutex;
use quinn::Connection;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

/// Maximum number of addresses per node. The least recently seen is evicted first.
const ADDRESSES_MAX: usize = 8;
/// Maximum number of seeds. A seed is an address whose node is unknown, supplied by the user or by
/// an earlier process.
const SEEDS_MAX: usize = 16;
/// Maximum number of nodes. It limits what unknown hosts can add.
const NODES_MAX: usize = 16_384;

const MIGRATION_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The addresses of nodes that this node knows.
#[derive(Debug)]
pub struct Directory {
    addresses: Mutex<AddressBook>,
    changed: watch::Sender<u64>,
    masters_changed: watch::Sender<()>,
    /// The leader according to the master in this process, or to the leader's announcement.
    leader: watch::Sender<Option<NodeId>>,
}

#[derive(Debug, Default)]
struct AddressBook {
    nodes: BTreeMap<NodeId, Entry>,
    seeds: VecDeque<SocketAddr>,
    /// Nodes that were removed from the cluster. Their addresses are not stored.
    removed: BTreeSet<NodeId>,
}

#[derive(Debug)]
struct Entry {
    role: NodeRole,
    addresses: VecDeque<SocketAddr>,
}

impl Entry {
    fn observation(&self, node_id: &NodeId) -> NodeObservation {
        let addresses = self.addresses.iter().copied().collect();
        NodeObservation { node_id: node_id.clone(), role: self.role, addresses }
    }
}

impl AddressBook {
    fn can_store(&self, node_id: &NodeId) -> bool {
        let has_capacity = self.nodes.contains_key(node_id) || self.nodes.len() < NODES_MAX;
        has_capacity && !self.removed.contains(node_id)
    }
}

impl Default for Directory {
    fn default() -> Self {
        Self {
            addresses: Mutex::default(),
            changed: watch::Sender::new(0),
            masters_changed: watch::Sender::default(),
            leader: watch::Sender::default(),
        }
    }
}

impl Directory {
    /// Records the result of an election.
    pub fn set_leader(&self, leader: &NodeId) {
        self.leader.send_replace(Some(leader.clone()));
    }

    /// Waits until a master other than `previous` is elected. A node without a master may miss an
    /// election.
    pub async fn next_leader(&self, previous: Option<&NodeId>) -> NodeId {
        let mut leader = self.leader.subscribe();
        // This fails only if the sender is dropped, and `self` owns the sender.
        while leader.changed().await.is_ok() {
            let elected = leader.borrow().clone();
            if let Some(elected) = elected.filter(|elected| Some(elected) != previous) {
                return elected;
            }
        }
        std::future::pending().await
    }

    /// Records that a node was seen at an address, which is then tried first.
    pub fn record(&self, node_id: &NodeId, role: NodeRole, address: SocketAddr) {
        let mut inner = self.addresses.lock();
        if !inner.can_store(node_id) {
            return;
        }
        let entry = inner
            .nodes
            .entry(node_id.clone())
            .or_insert_with(|| Entry { role, addresses: VecDeque::new() });
        let same_role = std::mem::replace(&mut entry.role, role) == role;
        if put_first(&mut entry.addresses, address, ADDRESSES_MAX) || !same_role {
            drop(inner);
            self.notify(role != NodeRole::Agent || !same_role);
        }
    }

    /// Records each new address of an incoming link until it closes. QUIC keeps a link whose NAT router gets
    /// another address, so no new handshake reports that address.
    pub async fn follow(&self, node_id: &NodeId, role: NodeRole, link: &Connection) {
        let mut recorded = None;
        while timeout(MIGRATION_POLL_INTERVAL, link.closed()).await.is_err() {
            let current = link.peer_address();
            if recorded.replace(current) != Some(current) {
                self.record(node_id, role, current);
            }
        }
    }

    /// Records addresses that another node reported. They are tried after the addresses that this
    /// node observed directly.
    pub fn record_gossip(&self, observation: &NodeObservation) {
        let mut inner = self.addresses.lock();
        if !inner.can_store(&observation.node_id) {
            return;
        }
        let entry = inner
            .nodes
            .entry(observation.node_id.clone())
            .or_insert_with(|| Entry { role: observation.role, addresses: VecDeque::new() });
        let mut changed = false;
        for address in &observation.addresses {
            if !entry.addresses.contains(address) {
                // Append reported addresses, so that directly observed addresses keep their
                // priority.
                entry.addresses.truncate(ADDRESSES_MAX - 1);
                entry.addresses.push_back(*address);
                changed = true;
            }
        }
        let is_master = entry.role != NodeRole::Agent;
        drop(inner);
        if changed {
            self.notify(is_master);
        }
    }

    /// Records an address whose node is unknown.
    pub fn seed(&self, address: SocketAddr) {
        if put_first(&mut self.addresses.lock().seeds, address, SEEDS_MAX) {
            self.notify(true);
        }
    }

    /// Removes a node that has left the cluster.
    pub fn forget(&self, node_id: &NodeId) {
        if self.addresses.lock().nodes.remove(node_id).is_some() {
            self.notify(true);
        }
    }

    /// Replaces the set of nodes that were removed from the cluster. Their addresses are dropped,
    /// and further addresses for them are ignored. A node that is no longer in the set is accepted
    /// again.
    pub fn set_removed(&self, removed: BTreeSet<NodeId>) {
        let mut inner = self.addresses.lock();
        let before = inner.nodes.len();
        removed.iter().for_each(|id| _ = inner.nodes.remove(id));
        let changed = inner.nodes.len() < before;
        inner.removed = removed;
        drop(inner);
        if changed {
            self.notify(true);
        }
    }

    /// Returns whether a node was removed from the cluster, as far as this node knows.
    pub fn is_removed(&self, node_id: &NodeId) -> bool {
        self.addresses.lock().removed.contains(node_id)
    }

    /// Returns the addresses to try for a node: first its own, then the seeds.
    pub fn addresses(&self, node_id: &NodeId) -> Vec<SocketAddr> {
        let inner = self.addresses.lock();
        let observed = inner.nodes.get(node_id).into_iter().flat_map(|entry| &entry.addresses);
        let mut addresses: Vec<SocketAddr> = observed.copied().collect();
        addresses.extend(
            inner
                .seeds
                .iter()
                .filter(|seed| !addresses.contains(seed))
                .copied()
                .collect::<Vec<_>>(),
        );
        addresses
    }

    /// Returns the addresses at which a node was seen or reported, without the seeds.
    pub fn observed_addresses(&self, node_id: &NodeId) -> Vec<SocketAddr> {
        let inner = self.addresses.lock();
        inner.nodes.get(node_id).into_iter().flat_map(|entry| &entry.addresses).copied().collect()
    }

    /// Returns the addresses to try for masters: first each node's latest address, then older
    /// addresses, then the seeds.
    pub fn masters(&self) -> Vec<(Option<NodeId>, SocketAddr)> {
        let inner = self.addresses.lock();
        let mut masters: Vec<(Option<NodeId>, SocketAddr)> = Vec::new();
        for rank in 0..ADDRESSES_MAX {
            for (node_id, entry) in &inner.nodes {
                let at = entry.addresses.get(rank).filter(|_| entry.role != NodeRole::Agent);
                masters.extend(at.map(|address| (Some(node_id.clone()), *address)));
            }
        }
        let seeds = inner.seeds.iter().filter(|seed| !masters.iter().any(|(_, a)| a == *seed));
        masters.extend(seeds.map(|seed| (None, *seed)).collect::<Vec<_>>());
        masters
    }

    pub fn node_count(&self) -> usize {
        self.addresses.lock().nodes.len()
    }

    /// Returns all known nodes, ordered by ID.
    pub fn observations(&self) -> Vec<NodeObservation> {
        self.observations_of(|_, _| true)
    }

    /// Returns the known nodes whose ID and role match, ordered by ID.
    pub fn observations_of(
        &self,
        is_included: impl Fn(&NodeId, NodeRole) -> bool,
    ) -> Vec<NodeObservation> {
        let inner = self.addresses.lock();
        let included = inner.nodes.iter().filter(|(id, entry)| is_included(id, entry.role));
        included.map(|(id, entry)| entry.observation(id)).collect()
    }

    pub fn observation(&self, node_id: &NodeId) -> Option<NodeObservation> {
        Some(self.addresses.lock().nodes.get(node_id)?.observation(node_id))
    }

    /// Returns the addresses to report to node `to`. Loopback and link-local addresses are omitted
    /// unless `to` is on the same host, where no other address may exist.
    pub fn gossip(&self, to: &NodeId) -> Vec<NodeObservation> {
        self.usable_by(to, self.observations())
    }

    /// Removes the addresses that [`Directory::gossip`] omits.
    pub fn usable_by(
        &self,
        to: &NodeId,
        mut observations: Vec<NodeObservation>,
    ) -> Vec<NodeObservation> {
        let same_host =
            self.observed_addresses(to).first().is_some_and(|address| address.ip().is_loopback());
        for observation in &mut observations {
            observation.addresses.retain(|address| same_host || !is_host_local(address));
        }
        observations.retain(|observation| !observation.addresses.is_empty());
        observations
    }

    /// Returns the masters from [`Directory::gossip`].
    pub fn master_gossip(&self, to: &NodeId) -> Vec<NodeObservation> {
        self.usable_by(to, self.observations_of(|_, role| role != NodeRole::Agent))
    }

    /// Returns a receiver that is notified whenever an address or a node is added or removed.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }

    /// Like [`Directory::changes`], but ignores the addresses of agents, which may be thousands.
    pub fn master_changes(&self) -> watch::Receiver<()> {
        self.masters_changed.subscribe()
    }

    fn notify(&self, affects_masters: bool) {
        // This order lets a subscriber of both wait for `changed` alone.
        if affects_masters {
            self.masters_changed.send_replace(());
        }
        self.changed.send_modify(|n| *n += 1);
    }
}

fn is_host_local(address: &SocketAddr) -> bool {
    // The scope of a link-local address is an interface index on this host.
    let link_local = matches!(address, SocketAddr::V6(v6) if v6.ip().is_unicast_link_local());
    address.ip().is_loopback() || link_local
}

/// Moves `address` to the front and returns whether the list changed.
fn put_first(list: &mut VecDeque<SocketAddr>, address: SocketAddr, max_len: usize) -> bool {
    if list.front() == Some(&address) {
        return false;
    }
    list.retain(|existing| *existing != address);
    list.push_front(address);
    list.truncate(max_len);
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(port: u16) -> SocketAddr {
        ([10, 0, 0, 1], port).into()
    }

    fn node(name: &str) -> NodeId {
        NodeId::new(name)
    }

    #[test]
    fn the_latest_address_is_tried_first_and_seeds_last() {
        let directory = Directory::default();
        directory.seed(at(1));
        directory.record(&node("a"), NodeRole::Full, at(2));
        directory.record(&node("a"), NodeRole::Full, at(3));
        directory.record(&node("a"), NodeRole::Full, at(2));
        assert_eq!(directory.addresses(&node("a")), [at(2), at(3), at(1)]);
        assert_eq!(directory.addresses(&node("b")), [at(1)]);
        directory.forget(&node("a"));
        assert_eq!(directory.addresses(&node("a")), [at(1)]);
    }

    #[test]
    fn removed_nodes_are_ignored_until_they_are_readmitted() {
        let directory = Directory::default();
        directory.record(&node("a"), NodeRole::Full, at(1));
        directory.set_removed([node("a")].into());
        let observation = NodeObservation {
            node_id: node("a"),
            role: NodeRole::Full,
            addresses: vec![at(2), at(3)],
        };
        directory.record(&node("a"), NodeRole::Full, at(1));
        directory.record_gossip(&observation);
        assert!(directory.is_removed(&node("a")) && directory.observations().is_empty());
        directory.set_removed([].into());
        directory.record_gossip(&observation);
        assert_eq!(directory.addresses(&node("a")), [at(2), at(3)]);
    }

    #[test]
    fn loopback_addresses_are_gossiped_only_to_nodes_on_the_same_host() {
        let directory = Directory::default();
        let loopback = |port: u16| SocketAddr::from(([127, 0, 0, 1], port));
        directory.record(&node("near"), NodeRole::Full, loopback(1));
        directory.record(&node("other"), NodeRole::Full, loopback(2));
        directory.record(&node("far"), NodeRole::Full, at(3));
        let gossiped_to = |to: &str| -> Vec<String> {
            directory
                .gossip(&node(to))
                .into_iter()
                .map(|observation| observation.node_id.to_string())
                .collect()
        };
        assert_eq!(gossiped_to("near"), ["far", "near", "other"]);
        assert_eq!(gossiped_to("far"), ["far"]);
    }

    #[test]
    fn master_addresses_are_interleaved() {
        let directory = Directory::default();
        directory.record(&node("a"), NodeRole::Full, at(1));
        directory.record(&node("a"), NodeRole::Full, at(2));
        directory.record(&node("b"), NodeRole::Master, at(3));
        directory.record(&node("c"), NodeRole::Agent, at(4));
        directory.seed(at(2));
        directory.seed(at(5));
        let ports: Vec<u16> = directory.masters().iter().map(|(_, a)| a.port()).collect();
        assert_eq!(ports, [2, 3, 1, 5]);
    }

    #[test]
    fn an_agent_is_a_change_of_masters_only_when_its_role_changes() {
        let directory = Directory::default();
        let changes = directory.master_changes();
        directory.record(&node("a"), NodeRole::Agent, at(1));
        assert!(!changes.has_changed().expect("the sender is alive"));
        directory.record(&node("a"), NodeRole::Full, at(1));
        assert!(changes.has_changed().expect("the sender is alive"));
    }

    #[test]
    fn gossip_ranks_below_observed_addresses_and_lists_are_bounded() {
        let directory = Directory::default();
        let mut changes = directory.changes();
        directory.record(&node("a"), NodeRole::Full, at(1));
        assert!(changes.has_changed().expect("the sender is alive"));
        changes.mark_unchanged();
        directory.record(&node("a"), NodeRole::Full, at(1));
        assert!(!changes.has_changed().expect("the sender is alive"), "nothing new");
        let observation = |addresses: Vec<SocketAddr>| NodeObservation {
            node_id: node("a"),
            role: NodeRole::Full,
            addresses,
        };
        directory.record_gossip(&observation((100..200).map(at).collect()));
        let all = directory.addresses(&node("a"));
        assert_eq!((all.len(), all[0]), (ADDRESSES_MAX, at(1)));
        for port in 1000..1100 {
            directory.record(&node("a"), NodeRole::Full, at(port));
        }
        assert_eq!(directory.addresses(&node("a")).len(), ADDRESSES_MAX);
    }
}
