//! Service ports: every node load-balances connections on an app's port to its tasks, wherever they
//! run.

mod choice;
mod entrance;
mod http;
mod plan;
mod reach;
mod relay;
mod ruleset;
mod wake;

pub use ruleset::self_test;

use bramble_core::model::{HostAlert, HostAlertKind, Protocol};
use bramble_core::services::Cidr;
use bramble_core::services::ServiceTable;
use bramble_net::{forget_flows, ports_in_use_of, remove_table};
use bramble_protocol::gateway::{Machine, Traffic};
use bramble_protocol::secret::Secret;
use entrance::Entrance;
use plan::{Plan, Seen};
use reach::{Unreached, Watchlist};
use relay::{Known, Relay};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep};

/// Interval for checking which service ports other processes use.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// Interval for checking the host's firewall rules.
const FIREWALL_CHECK: Duration = Duration::from_secs(5);
/// How long a gateway keeps accepting connections after a handover, so that its successor has time
/// to update the rules.
const ACCEPTS_ON: Duration = Duration::from_secs(10);

/// The inputs from which this node's service ports are computed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sources {
    pub table: ServiceTable,
    /// The table's version, assigned by the leader.
    pub number: u64,
    pub machine: Machine,
}

/// Manages the service ports of this node.
pub(crate) struct Services {
    pub sources: watch::Sender<Sources>,
    /// Service ports that other processes use.
    pub occupied: watch::Receiver<BTreeSet<u16>>,
    /// The version of the table that is currently applied.
    pub serves: watch::Receiver<u64>,
    /// Why the nftables rules cannot be written.
    pub alert: watch::Receiver<Option<HostAlert>>,
    relay: Arc<Relay>,
    leaves: watch::Sender<bool>,
    /// Background tasks, aborted on drop.
    keeping: JoinSet<()>,
}

impl Services {
    pub fn new(run_dir: &Path) -> Self {
        let (sources, source) = watch::channel(Sources::default());
        let (told, occupied) = watch::channel(BTreeSet::new());
        let (led, serves) = watch::channel(0);
        let (raised, alert) = watch::channel(None);
        let (wanted, watched) = watch::channel(Watchlist::new());
        let (found, silent) = watch::channel(Unreached::default());
        let relay = Arc::new(Relay::new(run_dir, silent.clone()));
        let (leaves, left) = watch::channel(false);
        let (mut keeping, known) = (JoinSet::new(), relay.clone());
        let entrance = Entrance::new(run_dir);
        keeping.spawn(reach::watch_machines(watched, found));
        let machines = Machines { wanted, silent };
        let reports = Reports { occupied: told, serves: led, alert: raised };
        keeping
            .spawn(async move { keep(&known, entrance, (source, machines), reports, left).await });
        Self { sources, occupied, serves, alert, relay, leaves, keeping }
    }

    /// Sets the certificates for HTTPS.
    pub fn certify(&self, certificates: BTreeMap<String, Secret>) {
        self.relay.certify(certificates);
    }

    /// Returns the request metrics.
    pub fn traffic(&self, with_log: bool) -> Traffic {
        self.relay.traffic(with_log)
    }

    /// Hands the service ports over to the next gateway, which manages the rules from now on.
    pub fn leave(&self) {
        self.leaves.send_replace(true);
        self.relay.leave();
    }

    /// Waits for all connections to close after [`Services::leave`], up to the given timeout.
    pub fn ended(&self, most: Duration) -> impl Future<Output = ()> + use<> {
        let relay = self.relay.clone();
        async move {
            // The kernel may still route clients here during the grace period.
            sleep(ACCEPTS_ON).await;
            relay.finish(most).await;
        }
    }

    /// Stops serving all service ports.
    pub async fn close(mut self) {
        self.keeping.shutdown().await;
        let table = self.sources.borrow().machine.services.clone();
        if let Some(table) = table {
            remove_table(&table).await;
        }
    }
}

/// The other nodes that run tasks.
struct Machines {
    wanted: watch::Sender<Watchlist>,
    /// The nodes that do not respond.
    silent: watch::Receiver<Unreached>,
}

impl Machines {
    /// Updates the watchlist to the nodes that currently run tasks.
    fn watch(&self, sources: &Sources) {
        let mut now = Watchlist::new();
        for service in sources.table.services.values() {
            let tcp = service.ports.iter().position(|port| port.protocol != Protocol::Udp);
            for task in
                service.backends.iter().filter(|task| Some(task.ip) != sources.machine.reach)
            {
                if let IpAddr::V4(ip) = task.ip
                    && !ip.is_loopback()
                {
                    let port =
                        tcp.and_then(|at| task.ports.get(at)).copied().filter(|port| *port != 0);
                    let known = now.entry(ip).or_default();
                    *known = known.or(port);
                }
            }
        }
        self.wanted.send_if_modified(|known| {
            let changed = *known != now;
            *known = now;
            changed
        });
    }
}

/// The senders for the receivers of the same names in [`Services`].
struct Reports {
    occupied: watch::Sender<BTreeSet<u16>>,
    serves: watch::Sender<u64>,
    alert: watch::Sender<Option<HostAlert>>,
}

async fn keep(
    relay: &Arc<Relay>,
    mut entrance: Entrance,
    (mut sources, mut machines): (watch::Receiver<Sources>, Machines),
    Reports { occupied, serves, alert }: Reports,
    mut leaves: watch::Receiver<bool>,
) {
    let (mut last, mut left) = (None, None);
    let (mut known_silent, mut checked) = (BTreeSet::new(), Instant::now());
    loop {
        let now = sources.borrow_and_update().clone();
        let table = now.machine.services.as_deref();
        let has_ports =
            table.is_some() && now.table.services.values().any(|service| !service.ports.is_empty());
        machines.watch(&now);
        if entrance.lost_rules() {
            entrance.forget_rules();
            last = None;
        }
        let Unreached { all: silent, never } = machines.silent.borrow_and_update().clone();
        let seen = if has_ports { look(&entrance, silent.clone()) } else { Seen::default() };
        let plan = Plan::of(&now.table, &now.machine, &seen);
        let inside = inside(&now);
        if last.as_ref() != Some(&(plan.clone(), inside.clone())) {
            relay.learn(Known { plan: plan.clone(), inside: inside.clone() });
            let refused = match left {
                // The successor manages the rules.
                Some(_) => Some(BTreeSet::new()),
                None => entrance.lead(table.unwrap_or_default(), &plan, &inside, relay).await,
            };
            let others = refused.iter().flatten().copied();
            let occupied_now: BTreeSet<u16> = plan.occupied.iter().copied().chain(others).collect();
            occupied.send_if_modified(|known| {
                let changed = *known != occupied_now;
                *known = occupied_now;
                changed
            });
            // Retry on the next pass: a port that was in use may become free.
            last = refused.is_some_and(|all| all.is_empty()).then_some((plan, inside));
        }
        let gone: Vec<IpAddr> = silent.difference(&known_silent).copied().collect();
        if !gone.is_empty() {
            // Delete the conntrack entries, so that clients notice the broken connections
            // immediately.
            let _ = spawn_blocking(move || gone.into_iter().for_each(forget_machine)).await;
        }
        known_silent = silent;
        relay.rest();
        serves.send_if_modified(|known| std::mem::replace(known, now.number) != now.number);
        let raised = &entrance.alert.clone().or_else(|| unreachable_alert(&never));
        alert.send_if_modified(|known| std::mem::replace(known, raised.clone()) != *raised);
        // This runs last, so that reading the rules does not delay a change.
        if has_ports && checked.elapsed() > FIREWALL_CHECK {
            checked = Instant::now();
            if entrance.refresh_firewall().await {
                last = None;
                continue;
            }
        }
        // Without service ports there is no polling, so an idle gateway does not wake the CPU.
        tokio::select! {
            changed = sources.changed() => if changed.is_err() { return },
            Ok(()) = machines.silent.changed() => {}
            Ok(()) = leaves.changed() => left = Some(Instant::now()),
            () = sleep(LOOK_EVERY), if has_ports => {}
        }
        if left.is_some_and(|left| left.elapsed() > ACCEPTS_ON) {
            entrance.close().await;
        }
    }
}

/// Returns the ports that other processes use. If the kernel query fails, the sets are empty, since
/// the previous result would be stale too.
fn look(entrance: &Entrance, silent: BTreeSet<IpAddr>) -> Seen {
    let look = |tcp| ports_in_use_of(tcp).unwrap_or_default().into_iter();
    let foreign = |tcp| look(tcp).filter(move |port| !entrance.has(tcp, *port)).collect();
    Seen { tcp: foreign(true), udp: foreign(false), silent }
}

fn unreachable_alert(never: &BTreeSet<IpAddr>) -> Option<HostAlert> {
    let detail = never.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(" ");
    let kind = HostAlertKind::PeerUnreachable;
    (!never.is_empty()).then(|| HostAlert { kind, detail, command: String::new() })
}

fn forget_machine(ip: IpAddr) {
    if let IpAddr::V4(ip) = ip {
        // Without conntrack there are no entries to delete.
        let _ = forget_flows(ip);
    }
}

/// Returns the cluster-internal networks: all nodes, and this node's containers.
fn inside(sources: &Sources) -> Vec<Cidr> {
    let whole = |ip: IpAddr| Cidr { ip, bits: if ip.is_ipv4() { 32 } else { 128 } };
    let nodes = sources.table.nodes.iter().map(|node| whole(node.ip));
    let own = sources.machine.reach.map(whole);
    let bridge = sources.machine.bridge.map(|(ip, bits)| Cidr { ip: ip.into(), bits });
    let all: BTreeSet<Cidr> = nodes.chain(own).chain(bridge).collect();
    all.into_iter().collect()
}
