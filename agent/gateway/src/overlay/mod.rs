//! The overlay on this node: isolation rules, the node's addresses, and tunnels to other nodes.
//!
//! Nothing exists on the host until the node has a task on a network or another node needs it, and
//! everything is removed when that ends. The kernel objects outlive this process.

mod host;
mod peer;
mod rules;
mod session;
mod tunnels;

use crate::ping::PingSocket;
use bramble_core::model::{AgentId, Ipv4Cidr, OverlayTransport, TunnelReport};
use bramble_core::services::{Member, OverlayNode, ServiceTable, Topology, VIP_RANGE};
use bramble_net::overlay::{self, ADDRESS_INTERFACE, Claim, has_task_interfaces};
use bramble_net::{Netlink, Route, nft};
use bramble_protocol::gateway::{OverlayIdentity, OverlayStatus};
use host::Host;
use rules::{Layout, Rules};
use session::{Desired, OverlayError, Session};
use std::collections::BTreeSet;
use std::future::pending;
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};

/// Interval for checking whether other software has changed routes, interfaces or rules.
const INSPECT_INTERVAL: Duration = Duration::from_secs(2);
/// How long an unused overlay stays, so that a series of short tasks does not set it up each time.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// The inputs from which the overlay is computed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Inputs {
    pub table: ServiceTable,
    /// `None` until the agent or the previous gateway has supplied it.
    pub identity: Option<OverlayIdentity>,
}

/// A handle to the task that manages the overlay.
pub(crate) struct Overlay {
    pub inputs: watch::Sender<Inputs>,
    pub status: watch::Receiver<OverlayStatus>,
    task: Option<JoinHandle<()>>,
}

impl Overlay {
    pub fn new(run_dir: &Path) -> Overlay {
        let (inputs, inputs_rx) = watch::channel(Inputs::default());
        let (status_tx, status) = watch::channel(OverlayStatus::default());
        let controller = Controller {
            run_dir: run_dir.into(),
            status: status_tx,
            desired: None,
            session: None,
            next_inspection: None,
            idle_since: None,
        };
        Overlay { inputs, status, task: Some(tokio::spawn(controller.run(inputs_rx))) }
    }

    /// Stops managing the overlay and releases its device, for the next gateway to take over.
    pub async fn release(&mut self) {
        if let Some(task) = self.task.take() {
            task.abort();
            let _cancelled = task.await;
        }
    }

    /// Removes the overlay from the host, unless tasks still depend on its rules.
    pub async fn close(mut self) {
        self.release().await;
        if let (false, Ok(claim)) = (has_task_interfaces(), Claim::take()) {
            let _removed_by_the_agent_too = overlay::remove(&claim).await;
        }
    }
}

struct Controller {
    run_dir: PathBuf,
    status: watch::Sender<OverlayStatus>,
    desired: Option<Desired>,
    session: Option<Session>,
    /// `None` while the host has no overlay objects, so that an idle gateway does not wake the CPU.
    next_inspection: Option<Instant>,
    idle_since: Option<Instant>,
}

impl Controller {
    async fn run(mut self, mut inputs: watch::Receiver<Inputs>) {
        let mut is_first = true;
        loop {
            let tunnels = self.session.as_ref().and_then(|session| session.tunnels.as_ref());
            let next_probe = tunnels.and_then(|tunnels| tunnels.next_deadline());
            let receive = async {
                match tunnels {
                    Some(tunnels) => tunnels.receive().await,
                    None => pending().await,
                }
            };
            // Replies come first, so that a busy gateway does not mistake its delay for their loss.
            tokio::select! {
                biased;
                received = receive => {
                    let tunnels = self.session.as_mut().and_then(|session| session.tunnels.as_mut());
                    if let Some(tunnels) = tunnels { tunnels.handle(received); }
                }
                changed = inputs.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    let Inputs { table, identity } = inputs.borrow_and_update().clone();
                    let Some(identity) = identity else { continue };
                    // A previous gateway may have left objects that are no longer needed.
                    if std::mem::take(&mut is_first) && nix::net::if_::if_nametoindex(ADDRESS_INTERFACE).is_ok() {
                        self.next_inspection = Some(Instant::now());
                    }
                    self.update(table, identity).await;
                }
                () = wait_until(self.next_inspection) => self.apply(true).await,
                () = wait_until(next_probe) => {}
            }
            if let (Some(session), Some(desired)) = (&mut self.session, &self.desired) {
                session.advance(desired).await;
                publish(&self.status, session.status(desired));
            }
        }
    }

    async fn update(&mut self, table: ServiceTable, identity: OverlayIdentity) {
        let previous = self.desired.take();
        let topology = Topology::of(&table, &identity.agent_id);
        let desired = table.cluster.range.zip(topology);
        self.desired =
            desired.map(|(range, topology)| Desired { table, range, topology, identity });
        let inspect = match (&previous, &self.desired) {
            (Some(before), Some(after)) => {
                before.table.cluster != after.table.cluster
                    || before.topology.peers != after.topology.peers
                    || before.identity != after.identity
            }
            _ => true,
        };
        self.apply(inspect || self.session.is_none()).await;
    }

    async fn apply(&mut self, inspect: bool) {
        let now = Instant::now();
        let is_needed =
            |desired: &Desired| !desired.topology.is_idle() || desired.table.cluster.check;
        let is_needed = self.desired.as_ref().is_some_and(is_needed);
        if !is_needed && self.next_inspection.is_none() {
            return;
        }
        if inspect {
            self.next_inspection = Some(now + INSPECT_INTERVAL);
        }
        self.idle_since = (!is_needed).then(|| self.idle_since.unwrap_or(now));
        let has_expired = self.idle_since.is_some_and(|since| now - since >= IDLE_TIMEOUT);
        if has_expired && !has_task_interfaces() {
            return self.remove().await;
        }
        let Some(desired) = &self.desired else {
            // The node has lost its subnet, so the others no longer accept its tunnels.
            self.session = None;
            return publish(&self.status, OverlayStatus::default());
        };
        if self.session.is_none() && is_needed {
            match Session::open(&self.run_dir) {
                Ok(session) => self.session = Some(session),
                Err(error) => {
                    let (failure, problems) = (Some(error.alert()), vec![error.alert()]);
                    let tunnels = TunnelReport { ready: true, problems, ..<_>::default() };
                    return publish(
                        &self.status,
                        OverlayStatus { failure, tunnels, ..<_>::default() },
                    );
                }
            }
        }
        let Some(session) = &mut self.session else { return };
        session.admit_tasks(desired, inspect).await;
        session.connect_peers(desired).await;
        session.advance(desired).await;
        // Tasks wait for this status, so the slow firewall inspection comes after it.
        publish(&self.status, session.status(desired));
        if inspect {
            session.inspect_firewall().await;
        }
    }

    async fn remove(&mut self) {
        let claim = self.session.take().map(|session| session.claim).or_else(|| Claim::take().ok());
        let failed = match claim {
            Some(claim) => overlay::remove(&claim).await.is_err(),
            None => false,
        };
        if !failed {
            (self.next_inspection, self.idle_since) = (None, None);
        }
        publish(&self.status, OverlayStatus::default());
    }
}

fn publish(sender: &watch::Sender<OverlayStatus>, status: OverlayStatus) {
    if *sender.borrow() != status {
        sender.send_replace(status);
    }
}

async fn wait_until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => sleep_until(deadline).await,
        None => pending().await,
    }
}

/// Writes a table with every kind of rule, and adds the node's addresses and a route. Must run in a
/// temporary network namespace, because nothing is removed.
///
/// # Errors
/// The kernel lacks a feature.
pub async fn self_test() -> io::Result<()> {
    let [subnet, remote] = [0, 4].map(|at| Ipv4Cidr::new(Ipv4Addr::new(10, 176, at, 0), 22));
    let (id, name) = (AgentId::new("check"), String::new());
    let local =
        OverlayNode { id, name, subnet, public_key: [0; 32], port: 0, ip: None, observed_ip: None };
    let tasks = BTreeSet::from([subnet.nth(2)]);
    let member =
        |host| Member { address: subnet.nth(host), hostname: String::new(), readiness: None };
    let topology = Topology {
        local,
        internal: tasks.clone(),
        networks: [("check".into(), tasks.clone())].into(),
        services: [(("check".into(), VIP_RANGE.nth(1)), [2, 3].map(member).into())].into(),
        served: [(subnet.nth(2), false, 80)].into(),
        served_to: [(remote.gateway(), (subnet.nth(2), true, 53))].into(),
        tasks,
        peers: BTreeSet::new(),
        is_relay: false,
        restricted: vec![remote],
    };
    let (transport, subnets) = (OverlayTransport::WireGuard, &[subnet, remote][..]);
    let layout =
        Layout { transport, bridge: "check0", subnets, exclusive: subnets, unreachable: &[] };
    let run = async {
        nft(&Rules::of(&topology, &layout).script()).await?;
        let links = Netlink::open()?;
        let mut host = Host::read(&links, remote, None).await?;
        let interface = host.set_addresses(&links, subnet).await?;
        let route = Route { mtu: Some(1200), ..Route::on_link(remote, interface) };
        host.set_routes(&links, &[route].into()).await?;
        links.set_range_rule(Some(remote)).await?;
        PingSocket::open(Some(subnet.gateway()))
            .map_err(|error| OverlayError::Io("open an ICMP socket", error))
    };
    run.await.map(drop).map_err(|error: OverlayError| io::Error::other(error.alert().describe()))
}
