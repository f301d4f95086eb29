//! Service ports: every node load-balances connections on an app's port to its tasks, wherever they
//! run.

mod balancer;
mod http;
mod plan;
mod reachability;
mod relay;
mod ruleset;
mod service_listeners;
mod wake;

pub use ruleset::self_test;

use bramble_core::model::{HostAlert, HostAlertKind, Protocol};
use bramble_core::services::Cidr;
use bramble_core::services::ServiceTable;
use bramble_net::{delete_flows, ports_in_use_of, remove_table};
use bramble_protocol::gateway::{NodeNetwork, Traffic};
use bramble_protocol::secret::Secret;
use plan::{HostObservation, Plan};
use reachability::{UnreachableNodes, Watchlist};
use relay::{Relay, RoutingState};
use service_listeners::ServiceListeners;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep};

/// Interval for checking which service ports other processes use.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Interval for checking the host's firewall rules.
const FIREWALL_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// How long a gateway keeps accepting connections after a handover, so that its successor has time
/// to update the rules.
const ACCEPT_GRACE_PERIOD: Duration = Duration::from_secs(10);

/// The inputs from which this node's service ports are computed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sources {
    pub table: ServiceTable,
    /// The table's version, assigned by the leader.
    pub version: u64,
    pub node: NodeNetwork,
}

/// Manages the service ports of this node.
pub(crate) struct Services {
    pub sources: watch::Sender<Sources>,
    /// Service ports that other processes use.
    pub occupied: watch::Receiver<BTreeSet<u16>>,
    /// The version of the table that is currently applied.
    pub applied_version: watch::Receiver<u64>,
    /// The current alert, if the nftables rules cannot be written or a peer node has never been
    /// reachable.
    pub alert: watch::Receiver<Option<HostAlert>>,
    relay: Arc<Relay>,
    draining: watch::Sender<bool>,
    /// Background tasks, aborted on drop.
    tasks: JoinSet<()>,
}

impl Services {
    pub fn new(run_dir: &Path) -> Self {
        let (sources, source) = watch::channel(Sources::default());
        let (occupied_tx, occupied) = watch::channel(BTreeSet::new());
        let (applied_tx, applied_version) = watch::channel(0);
        let (alert_tx, alert) = watch::channel(None);
        let (watchlist_tx, watchlist_rx) = watch::channel(Watchlist::new());
        let (unreachable_tx, unreachable_rx) = watch::channel(UnreachableNodes::default());
        let relay = Arc::new(Relay::new(run_dir, unreachable_rx.clone()));
        let (draining_tx, draining_rx) = watch::channel(false);
        let (mut tasks, loop_relay) = (JoinSet::new(), relay.clone());
        let listeners = ServiceListeners::new(run_dir);
        tasks.spawn(reachability::watch_nodes(watchlist_rx, unreachable_tx));
        let peers = PeerNodes { watchlist: watchlist_tx, unreachable: unreachable_rx };
        let reports =
            Reports { occupied: occupied_tx, applied_version: applied_tx, alert: alert_tx };
        tasks.spawn(async move {
            reconcile_loop(&loop_relay, listeners, (source, peers), reports, draining_rx).await
        });
        Self { sources, occupied, applied_version, alert, relay, draining: draining_tx, tasks }
    }

    /// Sets the certificates for HTTPS.
    pub fn set_certificates(&self, certificates: BTreeMap<String, Secret>) {
        self.relay.set_certificates(certificates);
    }

    /// Returns the request metrics.
    pub fn traffic(&self, with_log: bool) -> Traffic {
        self.relay.traffic(with_log)
    }

    /// Hands the service ports over to the next gateway, which manages the rules from now on.
    pub fn start_draining(&self) {
        self.draining.send_replace(true);
        self.relay.start_draining();
    }

    /// Waits for all connections to close after [`Services::start_draining`]. The timeout starts
    /// after the grace period.
    pub fn drained(&self, max_wait: Duration) -> impl Future<Output = ()> + use<> {
        let relay = self.relay.clone();
        async move {
            // The kernel may still route clients here during the grace period.
            sleep(ACCEPT_GRACE_PERIOD).await;
            relay.drain(max_wait).await;
        }
    }

    /// Stops serving all service ports.
    pub async fn close(mut self) {
        self.tasks.shutdown().await;
        let table = self.sources.borrow().node.services.clone();
        if let Some(table) = table {
            remove_table(&table).await;
        }
    }
}

/// The other nodes that run tasks.
struct PeerNodes {
    watchlist: watch::Sender<Watchlist>,
    /// The nodes that do not respond.
    unreachable: watch::Receiver<UnreachableNodes>,
}

impl PeerNodes {
    /// Updates the watchlist to the nodes that currently run tasks.
    fn watch(&self, sources: &Sources) {
        let mut watchlist = Watchlist::new();
        for service in sources.table.services.values() {
            let tcp = service.ports.iter().position(|port| port.protocol != Protocol::Udp);
            for task in service.backends.iter().filter(|task| Some(task.ip) != sources.node.reach) {
                if let IpAddr::V4(ip) = task.ip
                    && !ip.is_loopback()
                {
                    let port =
                        tcp.and_then(|at| task.ports.get(at)).copied().filter(|port| *port != 0);
                    let entry = watchlist.entry(ip).or_default();
                    *entry = entry.or(port);
                }
            }
        }
        self.watchlist.send_if_modified(|entry| {
            let changed = *entry != watchlist;
            *entry = watchlist;
            changed
        });
    }
}

/// The sending ends of the watch channels with the same names in [`Services`].
struct Reports {
    occupied: watch::Sender<BTreeSet<u16>>,
    applied_version: watch::Sender<u64>,
    alert: watch::Sender<Option<HostAlert>>,
}

async fn reconcile_loop(
    relay: &Arc<Relay>,
    mut listeners: ServiceListeners,
    (mut sources, mut peers): (watch::Receiver<Sources>, PeerNodes),
    Reports { occupied, applied_version, alert }: Reports,
    mut draining: watch::Receiver<bool>,
) {
    let (mut last_applied, mut draining_since) = (None, None);
    let (mut known_unreachable, mut last_check) = (BTreeSet::new(), Instant::now());
    loop {
        let snapshot = sources.borrow_and_update().clone();
        let table = snapshot.node.services.as_deref();
        let has_ports = table.is_some()
            && snapshot.table.services.values().any(|service| !service.ports.is_empty());
        peers.watch(&snapshot);
        if listeners.lost_rules() {
            listeners.invalidate_rules();
            last_applied = None;
        }
        let UnreachableNodes { all: unreachable, never_reached } =
            peers.unreachable.borrow_and_update().clone();
        let observed = if has_ports {
            observe_host(&listeners, unreachable.clone())
        } else {
            HostObservation::default()
        };
        let plan = Plan::of(&snapshot.table, &snapshot.node, &observed);
        let networks = cluster_networks(&snapshot);
        if last_applied.as_ref() != Some(&(plan.clone(), networks.clone())) {
            relay
                .set_state(RoutingState { plan: plan.clone(), cluster_networks: networks.clone() });
            let failed_ports = match draining_since {
                // The successor manages the rules.
                Some(_) => Some(BTreeSet::new()),
                None => {
                    listeners.apply_plan(table.unwrap_or_default(), &plan, &networks, relay).await
                }
            };
            let failed = failed_ports.iter().flatten().copied();
            let occupied_now: BTreeSet<u16> = plan.occupied.iter().copied().chain(failed).collect();
            occupied.send_if_modified(|current| {
                let changed = *current != occupied_now;
                *current = occupied_now;
                changed
            });
            // If a port could not be bound or the rules failed, retry on the next pass. The port
            // may be free by then.
            last_applied =
                failed_ports.is_some_and(|all| all.is_empty()).then_some((plan, networks));
        }
        let newly_unreachable: Vec<IpAddr> =
            unreachable.difference(&known_unreachable).copied().collect();
        if !newly_unreachable.is_empty() {
            // Delete the conntrack entries, so that clients notice the broken connections
            // immediately.
            let _ =
                spawn_blocking(move || newly_unreachable.into_iter().for_each(delete_node_flows))
                    .await;
        }
        known_unreachable = unreachable;
        relay.close_idle();
        applied_version.send_if_modified(|current| {
            std::mem::replace(current, snapshot.version) != snapshot.version
        });
        let new_alert = &listeners.alert.clone().or_else(|| unreachable_alert(&never_reached));
        alert.send_if_modified(|current| {
            std::mem::replace(current, new_alert.clone()) != *new_alert
        });
        // Check the firewall last, so that reading its rules does not delay an update.
        if has_ports && last_check.elapsed() > FIREWALL_POLL_INTERVAL {
            last_check = Instant::now();
            if listeners.refresh_firewall().await {
                last_applied = None;
                continue;
            }
        }
        // Without service ports there is no polling, so an idle gateway does not wake the CPU.
        tokio::select! {
            changed = sources.changed() => if changed.is_err() { return },
            Ok(()) = peers.unreachable.changed() => {}
            Ok(()) = draining.changed() => draining_since = Some(Instant::now()),
            () = sleep(POLL_INTERVAL), if has_ports => {}
        }
        if draining_since
            .is_some_and(|draining_since| draining_since.elapsed() > ACCEPT_GRACE_PERIOD)
        {
            listeners.close().await;
        }
    }
}

/// Returns the ports that other processes use. If the kernel query fails, the sets are empty rather
/// than filled from a stale earlier result.
fn observe_host(listeners: &ServiceListeners, unreachable: BTreeSet<IpAddr>) -> HostObservation {
    let used_ports = |tcp| ports_in_use_of(tcp).unwrap_or_default().into_iter();
    let foreign_ports =
        |tcp| used_ports(tcp).filter(move |port| !listeners.is_bound(tcp, *port)).collect();
    HostObservation { tcp: foreign_ports(true), udp: foreign_ports(false), unreachable }
}

fn unreachable_alert(never_reached: &BTreeSet<IpAddr>) -> Option<HostAlert> {
    let detail = never_reached.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(" ");
    let kind = HostAlertKind::PeerUnreachable;
    (!never_reached.is_empty()).then(|| HostAlert { kind, detail, command: String::new() })
}

fn delete_node_flows(ip: IpAddr) {
    if let IpAddr::V4(ip) = ip {
        // Without conntrack there are no entries to delete.
        let _ = delete_flows(ip);
    }
}

/// Returns the cluster-internal networks: all nodes, and this node's containers.
fn cluster_networks(sources: &Sources) -> Vec<Cidr> {
    let nodes = sources.table.nodes.iter().map(|node| Cidr::from(node.ip));
    let own_network = sources.node.reach.map(Cidr::from);
    let bridge = sources.node.bridge.and_then(|(ip, prefix)| Cidr::new(ip.into(), prefix));
    let all: BTreeSet<Cidr> = nodes.chain(own_network).chain(bridge).collect();
    all.into_iter().collect()
}
