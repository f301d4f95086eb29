//! The floating cluster address: one LAN address that a healthy node holds.
//!
//! The gateways on the address's link elect the holder among themselves over ARP, without a master.
//! The address has a short lifetime, so the kernel removes it if the holder's gateway dies.

mod arp;
mod election;
mod interface;

use arp::{ArpSocket, Mac, Message, Purpose};
use bramble_core::model::{HostAlert, HostAlertKind, Ipv4Cidr};
use bramble_core::services::{NodeAddress, PortExposure, ServiceTable};
use bramble_net::{Netlink, NetlinkError};
use bramble_protocol::gateway::NodeNetwork;
use election::{Action, Election};
use interface::{HostAddresses, Interface};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;
use thiserror::Error;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until, timeout};

/// Minimum interval for checking the interface's carrier and addresses.
const INSPECT_INTERVAL: Duration = Duration::from_millis(900);
/// Interval for checking whether a node has been connected to the address's network.
const OFF_LINK_INTERVAL: Duration = Duration::from_secs(2);
/// Delay after an error. It leaves other gateways enough time to claim the address.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// How long the holder retains its priority without an agent. Moving the address resets the
/// clients' connections, which a restart or upgrade of bramble must not do.
const RESTART_GRACE_PERIOD: Duration = Duration::from_secs(10);
/// How long the holder may be missing from the service table, as a node is while it joins.
const UNKNOWN_HOLDER_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum wait for the address to be given up.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Error)]
pub enum ClusterAddressError {
    #[error(transparent)]
    Netlink(#[from] NetlinkError),
    #[error("failed to use a packet socket for ARP")]
    Socket(#[from] io::Error),
    #[error("{address} is already this node's own address on {interface}")]
    OwnAddress { address: Ipv4Addr, interface: String },
    #[error("{address} is the network or broadcast address of {network}")]
    NotAHost { address: Ipv4Addr, network: Ipv4Cidr },
}

#[derive(Clone, Debug)]
struct Inputs {
    setting: Option<Ipv4Addr>,
    nodes: Arc<Vec<NodeAddress>>,
    /// The nodes that run an app which the address follows.
    preferred: Vec<IpAddr>,
    /// The node's advertised address, or 0.0.0.0 if it has no such IPv4 address.
    advertised: Ipv4Addr,
    /// `None` until the node's configuration has arrived.
    serves_ports: Option<bool>,
    /// `None` while the agent is connected, which means that the node serves the API.
    agent_missing_since: Option<Instant>,
    is_stopping: bool,
}

impl Inputs {
    /// Returns the address that this gateway competes for.
    fn address(&self) -> Option<Ipv4Addr> {
        self.setting.filter(|_| self.serves_ports.is_some() && !self.is_stopping)
    }

    /// An app that the address follows counts most, and published services count for more than the API.
    fn priority(&self, is_holder: bool, now: Instant) -> u8 {
        let is_restarting = |since| is_holder && now < since + RESTART_GRACE_PERIOD;
        let serves_api = self.agent_missing_since.is_none_or(is_restarting);
        let serves_ports = self.serves_ports == Some(true);
        let is_preferred = serves_ports && self.preferred.contains(&self.advertised.into());
        4 * u8::from(is_preferred) + 2 * u8::from(serves_ports) + u8::from(serves_api)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Status {
    pub is_holder: bool,
    pub alert: Option<HostAlert>,
}

/// A handle to the task that manages the cluster address.
pub(crate) struct ClusterAddress {
    inputs: watch::Sender<Inputs>,
    pub status: watch::Receiver<Status>,
    task: Option<JoinHandle<()>>,
}

impl ClusterAddress {
    pub fn new() -> ClusterAddress {
        let (inputs, inputs_rx) = watch::channel(Inputs {
            setting: None,
            nodes: Arc::default(),
            preferred: Vec::new(),
            advertised: Ipv4Addr::UNSPECIFIED,
            serves_ports: None,
            agent_missing_since: Some(Instant::now()),
            is_stopping: false,
        });
        let (status_tx, status) = watch::channel(Status::default());
        let controller = Controller { inputs: inputs_rx, status: status_tx };
        ClusterAddress { inputs, status, task: Some(tokio::spawn(controller.run())) }
    }

    /// Changes the inputs. Only a new address wakes the task, which reads the rest when needed.
    fn update(&self, change: impl FnOnce(&mut Inputs)) {
        self.inputs.send_if_modified(|inputs| {
            let before = inputs.address();
            change(inputs);
            inputs.address() != before
        });
    }

    pub fn set_table(&self, table: &ServiceTable) {
        self.update(|inputs| {
            (inputs.setting, inputs.nodes) = (table.cluster.cluster_address, table.nodes.clone());
            let services = table.services.values().filter(|_| inputs.setting.is_some());
            let followed = services
                .filter(|service| service.ports.iter().any(|port| port.options.attracts_address));
            inputs.preferred =
                followed.flat_map(|service| service.serving()).map(|task| task.ip).collect();
        });
    }

    pub fn set_node(&self, node: &NodeNetwork) {
        self.update(|inputs| {
            inputs.serves_ports = Some(
                node.services.is_some()
                    && node.open_to == PortExposure::Network
                    && !node.route_only,
            );
            match node.reach {
                Some(IpAddr::V4(ip)) => inputs.advertised = ip,
                Some(IpAddr::V6(_)) => inputs.advertised = Ipv4Addr::UNSPECIFIED,
                None => {}
            }
        });
    }

    pub fn set_agent_connected(&self, is_connected: bool) {
        self.update(|inputs| inputs.agent_missing_since = (!is_connected).then(Instant::now));
    }

    /// Stops managing the address and leaves it in place, for the next gateway to take over.
    pub async fn release(&mut self) {
        if let Some(task) = self.task.take() {
            task.abort();
            let _cancelled = task.await;
        }
    }

    /// Removes the address and asks the other nodes to claim it.
    pub async fn close(mut self) {
        self.inputs.send_modify(|inputs| inputs.is_stopping = true);
        if let Some(task) = self.task.take() {
            let _expires_anyway = timeout(STOP_TIMEOUT, task).await;
        }
    }
}

struct Controller {
    inputs: watch::Receiver<Inputs>,
    status: watch::Sender<Status>,
}

/// This gateway's part in the election on one interface.
struct Session<'a> {
    links: &'a Netlink,
    address: Ipv4Addr,
    interface: Interface,
    socket: ArpSocket,
    election: Election,
    /// A holder that is not a node of this cluster, and when it was first seen.
    unknown_holder: Option<(Mac, Instant)>,
}

impl Controller {
    async fn run(mut self) {
        loop {
            self.publish(Status::default());
            let inputs = self.inputs.borrow_and_update().clone();
            match inputs.address() {
                Some(address) => self.manage(address).await,
                None if inputs.is_stopping || self.inputs.changed().await.is_err() => return,
                None => {}
            }
        }
    }

    /// Manages an address until the setting changes.
    async fn manage(&mut self, address: Ipv4Addr) {
        let mut netlink = None;
        loop {
            let result = match &netlink {
                Some(links) => self.take_part(links, address).await,
                None => match Netlink::open() {
                    Ok(links) => self.take_part(netlink.insert(links), address).await,
                    Err(error) => Err(error.into()),
                },
            };
            let delay = if result.is_ok() { OFF_LINK_INTERVAL } else { RETRY_DELAY };
            let alert = result.err().map(|error| {
                alert(HostAlertKind::ClusterAddressFailed, bramble_core::error_chain::chain(&error))
            });
            self.publish(Status { is_holder: false, alert });
            tokio::select! {
                () = changed(&mut self.inputs, address) => return,
                () = sleep_until(Instant::now() + delay) => {}
            }
        }
    }

    /// Takes part in the election for as long as the node is on the address's link.
    async fn take_part(
        &mut self,
        links: &Netlink,
        address: Ipv4Addr,
    ) -> Result<(), ClusterAddressError> {
        let inputs = self.inputs.borrow().clone();
        let Some(mut session) = Session::open(links, address, &inputs).await? else {
            return Ok(());
        };
        let result = self.run_session(&mut session).await;
        if session.election.is_holder() {
            let _expires_anyway = session.interface.remove(links, address).await;
            // After a change of the setting, no other node should claim the old address.
            if self.inputs.borrow().is_stopping {
                session.send(Purpose::Resign, Mac::BROADCAST, &inputs);
            }
        }
        result
    }

    async fn run_session(&mut self, session: &mut Session<'_>) -> Result<(), ClusterAddressError> {
        let mut next_inspection = Instant::now();
        loop {
            // Packets come first, so that a busy gateway does not mistake its delay for silence.
            let received = tokio::select! {
                biased;
                () = changed(&mut self.inputs, session.address) => return Ok(()),
                received = session.socket.receive() => match received {
                    Err(error) if error.kind() == io::ErrorKind::NetworkDown => return Ok(()),
                    received => Some(received?),
                },
                () = sleep_until(session.election.deadline()) => None,
            };
            let (inputs, now) = (self.inputs.borrow().clone(), Instant::now());
            if now >= next_inspection {
                next_inspection = now + INSPECT_INTERVAL;
                if !session.inspect(&inputs).await? {
                    return Ok(());
                }
            }
            session.step(received, &inputs, now).await?;
            self.publish(session.status(now));
        }
    }

    fn publish(&self, status: Status) {
        if *self.status.borrow() != status {
            self.status.send_replace(status);
        }
    }
}

/// Waits until the desired address is no longer `address`.
async fn changed(inputs: &mut watch::Receiver<Inputs>, address: Ipv4Addr) {
    if inputs.wait_for(|inputs| inputs.address() != Some(address)).await.is_err() {
        // The gateway is exiting.
        std::future::pending().await
    }
}

fn alert(kind: HostAlertKind, detail: String) -> HostAlert {
    HostAlert { kind, detail, command: String::new() }
}

impl<'a> Session<'a> {
    /// Returns `None` if the node is not on the address's link.
    async fn open(
        links: &'a Netlink,
        address: Ipv4Addr,
        inputs: &Inputs,
    ) -> Result<Option<Session<'a>>, ClusterAddressError> {
        let host = HostAddresses::read(links).await?;
        let mut candidates = host.candidates(address, inputs.advertised)?;
        candidates.sort_by_key(|index| host.position(*index, address).is_none());
        for index in candidates {
            let Some(interface) = Interface::get(links, index).await else { continue };
            let socket = ArpSocket::open(index, interface.mac, address)?;
            let (is_assigned, now) = (host.position(index, address).is_some(), Instant::now());
            let priority = inputs.priority(is_assigned, now);
            let election = Election::new(interface.mac, priority, is_assigned, now);
            let unknown_holder = None;
            return Ok(Some(Session {
                links,
                address,
                interface,
                socket,
                election,
                unknown_holder,
            }));
        }
        Ok(None)
    }

    /// Returns whether the interface is still on the address's link.
    async fn inspect(&self, inputs: &Inputs) -> Result<bool, ClusterAddressError> {
        let (host, index) = (HostAddresses::read(self.links).await?, self.interface.index);
        if !host.candidates(self.address, inputs.advertised)?.contains(&index)
            || Interface::get(self.links, index).await.as_ref() != Some(&self.interface)
        {
            return Ok(false);
        }
        // A new DHCP lease is listed after the cluster address. The kernel uses an interface's
        // first address for multicast and redirected connections, so that must be the node's own.
        if self.election.is_holder() && host.position(index, self.address) == Some(0) {
            self.interface.remove(self.links, self.address).await?;
            self.interface.assign(self.links, self.address).await?;
        }
        Ok(true)
    }

    async fn step(
        &mut self,
        received: Option<(Mac, Message)>,
        inputs: &Inputs,
        now: Instant,
    ) -> Result<(), NetlinkError> {
        let is_holder = self.election.is_holder();
        self.election.priority = inputs.priority(is_holder, now);
        let mut actions = match received {
            // A host with both Ethernet and Wi-Fi on the LAN replies to its own probes.
            Some((from, Message::InUse)) if is_holder && from.is_local() => Vec::new(),
            Some((from, message)) => {
                self.note_holder(from, message, inputs, now);
                self.election.receive(from, message, now)
            }
            None => Vec::new(),
        };
        actions.extend(self.election.advance(now));
        for action in actions {
            match action {
                Action::Assign => {
                    self.unknown_holder = None;
                    self.interface.assign(self.links, self.address).await?;
                }
                Action::Remove => self.interface.remove(self.links, self.address).await?,
                Action::Send(purpose, to) => self.send(purpose, to, inputs),
            }
        }
        Ok(())
    }

    /// Detects a holder that belongs to another cluster, or that was removed from this one.
    fn note_holder(&mut self, from: Mac, message: Message, inputs: &Inputs, now: Instant) {
        if let Message::Gateway { purpose: Purpose::Announce, node, .. } = message {
            let is_known =
                node.is_unspecified() || inputs.nodes.iter().any(|other| other.ip == node);
            let previous = self.unknown_holder.filter(|(mac, _)| *mac == from);
            self.unknown_holder = (!is_known).then(|| previous.unwrap_or((from, now)));
        }
    }

    fn send(&self, purpose: Purpose, to: Mac, inputs: &Inputs) {
        let (priority, node) = (self.election.priority, inputs.advertised);
        let _like_packet_loss = self.socket.send(to, Message::Gateway { purpose, priority, node });
    }

    fn status(&self, now: Instant) -> Status {
        let address = self.address;
        let unknown =
            self.unknown_holder.filter(|(_, since)| now > *since + UNKNOWN_HOLDER_TIMEOUT);
        let detail = match (self.election.owner(), unknown) {
            (Some(mac), _) => Some(format!("{address} at MAC address {mac}")),
            (None, Some((mac, _))) => {
                Some(format!("{address} at MAC address {mac}, a bramble node outside this cluster"))
            }
            (None, None) => None,
        };
        let alert = detail.map(|detail| alert(HostAlertKind::ClusterAddressInUse, detail));
        Status { is_holder: self.election.is_holder(), alert }
    }
}

/// Assigns an address with a lifetime to the loopback interface and exchanges an ARP packet there.
/// The caller must be in a separate network namespace.
///
/// # Errors
/// When the kernel lacks packet sockets or socket filters, or rejects the address.
pub async fn self_test() -> Result<(), ClusterAddressError> {
    const ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
    const RECEIVE_TIMEOUT: Duration = Duration::from_secs(5);
    let links = Netlink::open()?;
    let (name, mac) = ("lo".to_string(), Mac([0; 6]));
    let interface = Interface { index: links.require(&name).await?, name, mac };
    links.set_up(interface.index).await?;
    interface.assign(&links, ADDRESS).await?;
    let is_assigned =
        HostAddresses::read(&links).await?.position(interface.index, ADDRESS).is_some();
    interface.remove(&links, ADDRESS).await?;
    if !is_assigned {
        return Err(io::Error::from(io::ErrorKind::AddrNotAvailable).into());
    }
    let socket = ArpSocket::open(interface.index, mac, ADDRESS)?;
    socket.send(Mac::BROADCAST, Message::InUse)?;
    timeout(RECEIVE_TIMEOUT, socket.receive()).await.map_err(io::Error::from)??;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_holder_retains_its_priority_during_a_restart() {
        let handle = ClusterAddress::new();
        let priority =
            |is_holder, after| handle.inputs.borrow().priority(is_holder, Instant::now() + after);
        handle.set_agent_connected(true);
        let without_ports = priority(false, Duration::ZERO);
        let (services, open_to) = (Some("table".into()), PortExposure::Network);
        handle.set_node(&NodeNetwork { services, open_to, ..NodeNetwork::default() });
        assert_eq!(priority(false, Duration::ZERO), election::PRIORITY_MAX);
        handle.set_agent_connected(false);
        assert_eq!(priority(true, Duration::ZERO), election::PRIORITY_MAX);
        let without_agent = priority(false, Duration::ZERO);
        assert_eq!(priority(true, RESTART_GRACE_PERIOD), without_agent);
        assert!(without_ports < without_agent && without_agent < election::PRIORITY_MAX);
    }
}
