//! Service ports: every node load-balances connections on an app's port to its tasks, wherever they
//! run.

mod balancer;
mod http;
mod plan;
mod reachability;
mod relay;
mod ruleset;
mod service_listeners;
mod udp_flows;
mod wake;

pub use ruleset::self_test;

use bramble_core::model::{HostAlert, HostAlertKind, Ipv4Cidr};
use bramble_core::services::Cidr;
use bramble_core::services::ServiceTable;
use bramble_net::{Netlink, bound_addresses, delete_flows_where, remove_table};
use bramble_protocol::gateway::{NodeNetwork, OverlayStatus, Traffic};
use bramble_protocol::secret::Secret;
use plan::{Backends, HostObservation, Plan, Transport};
use reachability::{UnreachableNodes, Watchlist};
use relay::{Relay, RoutingState};
use service_listeners::ServiceListeners;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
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
    pub overlay: OverlayStatus,
}

impl Sources {
    /// Returns the node's subnet of the cluster range. The table has it before the overlay is set
    /// up, so the rules for running tasks do not change while a new gateway takes over.
    fn overlay_subnet(&self) -> Option<Ipv4Cidr> {
        let assigned = || {
            let id =
                &self.node.overlay.as_ref().filter(|_| self.overlay.failure.is_none())?.agent_id;
            self.table.cluster.nodes.iter().find(|node| node.id == *id).map(|node| node.subnet)
        };
        self.overlay.subnet.or_else(assigned)
    }

    /// Returns the name of the nftables table. A node without service ports needs it for VIPs, and
    /// uses the name under which the agent removes it.
    fn nft_table(&self) -> Option<String> {
        self.node.services.clone().or_else(|| {
            let bridge = &self.node.overlay.as_ref()?.bridge;
            let suffix = bridge.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
            Some(format!("inet bramble_services_{suffix}"))
        })
    }

    /// Returns whether the node may have a service port or a VIP to serve.
    fn has_ports(&self) -> bool {
        let mut ports = self.table.services.values().flat_map(|service| &service.ports);
        ports.any(|port| self.node.services.is_some() || !port.vips.is_empty())
    }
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
        let (to_avoid, to_avoid_rx) = watch::channel(UnreachableNodes::default());
        let relay = Arc::new(Relay::new(run_dir, to_avoid_rx));
        let (draining_tx, draining_rx) = watch::channel(false);
        let (mut tasks, loop_relay) = (JoinSet::new(), relay.clone());
        let listeners = ServiceListeners::new(run_dir);
        tasks.spawn(reachability::watch_nodes(watchlist_rx, unreachable_tx));
        let peers = PeerNodes { watchlist: watchlist_tx, unreachable: unreachable_rx, to_avoid };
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
        let table = self.sources.borrow().nft_table();
        if let Some(table) = table {
            remove_table(&table).await;
        }
    }
}

/// The other nodes that run tasks.
struct PeerNodes {
    watchlist: watch::Sender<Watchlist>,
    /// The nodes that do not respond at their advertised address.
    unreachable: watch::Receiver<UnreachableNodes>,
    /// The backend addresses on which the proxies should not wait.
    to_avoid: watch::Sender<UnreachableNodes>,
}

impl PeerNodes {
    /// Updates the watchlist to the nodes that currently run tasks, and returns the unreachable
    /// ones. A node whose tasks are reached through the overlay does not count as never reached.
    fn update(&mut self, sources: &Sources) -> UnreachableNodes {
        let UnreachableNodes { all, mut never_reached } =
            self.unreachable.borrow_and_update().clone();
        let backends = Backends::new(sources, &all);
        publish(&self.watchlist, backends.watchlist());
        never_reached.retain(|node| backends.depends_on(*node));
        let addresses = backends.behind_failed_tunnels().chain(all.iter().copied()).collect();
        let unreachable = UnreachableNodes { all: addresses, never_reached };
        publish(&self.to_avoid, unreachable.clone());
        unreachable
    }
}

fn publish<T: PartialEq>(sender: &watch::Sender<T>, value: T) {
    if *sender.borrow() != value {
        sender.send_replace(value);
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
    let mut inputs = (Sources::default(), HostObservation::default());
    loop {
        let snapshot = sources.borrow_and_update().clone();
        let table = snapshot.nft_table();
        let has_ports = table.is_some() && snapshot.has_ports();
        let UnreachableNodes { all: unreachable, never_reached } = peers.update(&snapshot);
        if listeners.lost_rules() {
            listeners.invalidate_rules();
            last_applied = None;
        }
        let observed = if has_ports {
            observe_host(&listeners, unreachable.clone()).await
        } else {
            HostObservation::default()
        };
        // Most passes are polls that find no change.
        let is_current = last_applied.is_some() && (&snapshot, &observed) == (&inputs.0, &inputs.1);
        let planned =
            (!is_current).then(|| (Plan::new(&snapshot, &observed), cluster_networks(&snapshot)));
        if let Some((plan, networks)) =
            planned.filter(|planned| last_applied.as_ref() != Some(planned))
        {
            relay
                .set_state(RoutingState { plan: plan.clone(), cluster_networks: networks.clone() });
            let failed_ports = match draining_since {
                // The successor manages the rules.
                Some(_) => Some(BTreeSet::new()),
                None => {
                    listeners.apply_plan(&table.unwrap_or_default(), &plan, &networks, relay).await
                }
            };
            let failed = failed_ports.iter().flatten().copied();
            publish(&occupied, plan.occupied.iter().copied().chain(failed).collect());
            // If a port could not be bound or the rules failed, retry on the next pass. The port
            // may be free by then.
            last_applied =
                failed_ports.is_some_and(|all| all.is_empty()).then_some((plan, networks));
        }
        retry_pending_connections(&unreachable - &known_unreachable).await;
        known_unreachable = unreachable;
        relay.close_idle();
        publish(&applied_version, snapshot.version);
        inputs = (snapshot, observed);
        publish(&alert, listeners.alert.clone().or_else(|| unreachable_alert(&never_reached)));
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

/// Reads the host's addresses and the sockets of other processes. If a kernel query fails, its
/// result is empty rather than stale.
async fn observe_host(
    listeners: &ServiceListeners,
    unreachable: BTreeSet<IpAddr>,
) -> HostObservation {
    let mut listening = BTreeSet::new();
    for transport in [Transport::Tcp, Transport::Udp] {
        let bound = bound_addresses(transport == Transport::Tcp).unwrap_or_default().into_iter();
        let foreign = bound.filter(|address| !listeners.is_bound(transport, *address));
        listening.extend(foreign.map(|address| (transport, address.port(), address.ip())));
    }
    HostObservation {
        listening,
        addresses: host_addresses().await.unwrap_or_default(),
        unreachable,
    }
}

async fn host_addresses() -> Option<Vec<(Ipv4Addr, u8)>> {
    let all = Netlink::open().ok()?.addresses().await.ok()?;
    Some(all.into_iter().map(|at| (at.address, at.prefix)).collect())
}

fn unreachable_alert(never_reached: &BTreeSet<IpAddr>) -> Option<HostAlert> {
    let detail = never_reached.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(" ");
    let kind = HostAlertKind::PeerUnreachable;
    (!never_reached.is_empty()).then(|| HostAlert { kind, detail, command: String::new() })
}

/// Deletes the conntrack entries of connections that these addresses have not answered, so that
/// their next packet picks another backend. Established connections are left alone: they continue
/// if the node comes back.
async fn retry_pending_connections(unreachable: BTreeSet<IpAddr>) {
    if unreachable.is_empty() {
        return;
    }
    let delete = move || {
        delete_flows_where(|flow| {
            let is_pending = !flow.has_reply && flow.server != flow.destination;
            is_pending && unreachable.contains(&(*flow.server.ip()).into())
        })
    };
    // Without conntrack there are no entries to delete.
    let _ = spawn_blocking(delete).await;
}

/// Returns the cluster-internal networks: all nodes, and this node's containers.
fn cluster_networks(sources: &Sources) -> Vec<Cidr> {
    let nodes = sources.table.nodes.iter().map(|node| Cidr::from(node.ip));
    let own_network = sources.node.reach.map(Cidr::from);
    let bridge = sources.node.bridge.and_then(|(ip, prefix)| Cidr::new(ip.into(), prefix));
    let overlay = sources
        .overlay_subnet()
        .and_then(|subnet| Cidr::new(subnet.address().into(), subnet.prefix()));
    let all: BTreeSet<Cidr> = nodes.chain(own_network).chain(bridge).chain(overlay).collect();
    all.into_iter().collect()
}
