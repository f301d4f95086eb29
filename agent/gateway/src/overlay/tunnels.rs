//! Keeps the tunnels to other nodes working: configures the WireGuard device and probes each peer.
//!
//! The first address of a node's subnet is reachable only through the direct tunnel. Probes between
//! those addresses notice when a relay is no longer needed. Probes between the gateway addresses
//! take the same path as the tasks' traffic.

use super::peer::Peer;
use crate::ping::{Echo, PingSocket, SMALLEST_BYTES};
use crate::wireguard::{self, Device, DeviceError};
use bramble_core::model::{AgentId, Ipv4Cidr, TunnelDevice, TunnelState};
use bramble_core::services::OverlayNode;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;
use tokio::time::Instant;

/// Interval between the probes of a healthy tunnel. They also keep NAT mappings open.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// With more peers than this, each is probed less often, up to the keepalive interval that the
/// WireGuard documentation recommends.
const PROBES_PER_INTERVAL: usize = 20;
const PROBE_INTERVAL_MAX: Duration = Duration::from_secs(25);

/// For the tunnels of a restricted agent, whose traffic is usually metered. NAT routers keep a mapping for 30 seconds.
const METERED_PROBE_INTERVAL: Duration = Duration::from_secs(15);

/// A probe or a reply, and whether it came between the gateway addresses.
pub(super) type Received = (Ipv4Addr, Echo, bool);

pub(super) struct Tunnel {
    pub node: OverlayNode,
    pub peer: Peer,
    /// The candidate that plain routing uses.
    pub next_hop: Option<SocketAddr>,
    /// The subnet of the node that relays this tunnel's traffic.
    relay: Option<Ipv4Cidr>,
    /// The ranges that the device has for this peer; `None` if it does not have the peer.
    installed: Option<Vec<(Ipv4Addr, u8)>>,
    /// The endpoint for the next update of the device.
    new_endpoint: Option<SocketAddr>,
    is_metered: bool,
}

impl Tunnel {
    fn interval(&self, usual: Duration) -> Duration {
        if self.is_metered { usual.max(METERED_PROBE_INTERVAL) } else { usual }
    }
}

pub(super) struct Tunnels {
    subnet: Ipv4Cidr,
    /// `None` with plain routing, or if the device cannot be opened.
    device: Option<Device>,
    direct_probes: PingSocket,
    relayed_probes: PingSocket,
    /// Keyed by the first address of the node's subnet.
    all: BTreeMap<Ipv4Addr, Tunnel>,
    /// The subnets of the possible relays, in order of preference.
    relays: Vec<Ipv4Cidr>,
    /// Keys that the device has but that no tunnel uses.
    stale_keys: Vec<wireguard::PublicKey>,
    /// The size of a full-size probe.
    pub mtu: u32,
}

impl Tunnels {
    /// The node must already have its addresses in `subnet`.
    pub fn open(subnet: Ipv4Cidr) -> io::Result<Tunnels> {
        Ok(Tunnels {
            subnet,
            device: None,
            direct_probes: PingSocket::open(Some(subnet.address()))?,
            relayed_probes: PingSocket::open(Some(subnet.gateway()))?,
            all: BTreeMap::new(),
            relays: Vec::new(),
            stale_keys: Vec::new(),
            mtu: 0,
        })
    }

    pub fn iter(&self) -> impl Iterator<Item = &Tunnel> {
        self.all.values()
    }

    pub fn device(&self) -> Option<TunnelDevice> {
        let device = self.device.as_ref().filter(|device| !device.has_failed())?;
        Some(if device.is_kernel() { TunnelDevice::Kernel } else { TunnelDevice::Userspace })
    }

    pub fn close_device(&mut self) {
        self.device = None;
    }

    /// Starts using a device. Peers that a kernel device already has keep their sessions.
    pub async fn set_device(&mut self, mut device: Device) -> Result<(), DeviceError> {
        let mut existing = device.peers().await?;
        for tunnel in self.all.values_mut() {
            let has_endpoint = existing.remove(&tunnel.node.public_key).flatten().is_some();
            tunnel.new_endpoint = tunnel.peer.first_candidate().filter(|_| !has_endpoint);
            tunnel.installed = None;
        }
        (self.stale_keys, self.device) = (existing.into_keys().collect(), Some(device));
        Ok(())
    }

    /// Sets the nodes to which tunnels are needed.
    pub fn set_peers(
        &mut self,
        local: &OverlayNode,
        peers: &[&OverlayNode],
        relays: Vec<Ipv4Cidr>,
        discovered: &BTreeMap<AgentId, Vec<IpAddr>>,
        is_restricted: impl Fn(&AgentId) -> bool,
    ) {
        let (now, mut previous) = (Instant::now(), std::mem::take(&mut self.all));
        for node in peers {
            let key = node.subnet.address();
            let same_key =
                previous.get(&key).is_some_and(|tunnel| tunnel.node.public_key == node.public_key);
            let existing = if same_key { previous.remove(&key) } else { None };
            let moved = existing.as_ref().is_none_or(|tunnel| tunnel.node != **node);
            let mut tunnel = existing.unwrap_or_else(|| Tunnel {
                node: (*node).clone(),
                peer: Peer::new(now),
                next_hop: None,
                relay: None,
                installed: None,
                new_endpoint: None,
                is_metered: false,
            });
            tunnel.is_metered = is_restricted(&local.id) || is_restricted(&node.id);
            let behind_nats = local.observed_ip.zip(node.observed_ip).is_some_and(|(a, b)| a != b);
            let seen = discovered.get(&node.id).map_or(&[][..], Vec::as_slice);
            tunnel.peer.set_candidates(candidates(local, node, seen), behind_nats, now);
            if moved {
                (tunnel.node, tunnel.new_endpoint) =
                    ((*node).clone(), tunnel.peer.first_candidate());
            }
            tunnel.next_hop = tunnel.new_endpoint.filter(|_| moved).or(tunnel.next_hop);
            self.all.insert(key, tunnel);
        }
        self.stale_keys.extend(previous.into_values().map(|tunnel| tunnel.node.public_key));
        self.relays = relays;
    }

    fn interval(&self) -> Duration {
        let batches = u32::try_from(self.all.len().div_ceil(PROBES_PER_INTERVAL)).unwrap_or(1);
        (PROBE_INTERVAL * batches.max(1)).min(PROBE_INTERVAL_MAX)
    }

    pub fn next_deadline(&self) -> Option<Instant> {
        self.iter().map(|tunnel| tunnel.peer.next_deadline()).min()
    }

    /// Waits for a probe or a reply.
    pub async fn receive(&self) -> Received {
        loop {
            let (received, relayed) = tokio::select! {
                received = self.direct_probes.receive() => (received, false),
                received = self.relayed_probes.receive() => (received, true),
            };
            // ICMP errors about individual nodes also arrive here.
            let Ok((from, echo)) = received else { continue };
            if self.all.contains_key(&first_address(from, relayed)) {
                return (from, echo, relayed);
            }
        }
    }

    pub fn handle(&mut self, (from, echo, relayed): Received) {
        let (now, interval) = (Instant::now(), self.interval());
        let first = first_address(from, relayed);
        let Some(tunnel) = self.all.get_mut(&first) else { return };
        let (interval, peer) = (tunnel.interval(interval), &mut tunnel.peer);
        match echo {
            Echo::Request if relayed => {}
            Echo::Request => peer.was_probed(now),
            Echo::Reply { padded: true } => peer.replied_full_size(now, interval),
            Echo::Reply { padded: false } => {
                if peer.replied(relayed, now, interval) {
                    let socket = if relayed { &self.relayed_probes } else { &self.direct_probes };
                    let _ = socket.send(from, self.mtu as usize);
                }
            }
        }
    }

    /// Brings the device up to date, and sends the probes that are due.
    pub async fn advance(&mut self) -> Result<(), DeviceError> {
        let (now, interval) = (Instant::now(), self.interval());
        self.choose_relays(now);
        let advance = |(first, tunnel): (&Ipv4Addr, &mut Tunnel)| {
            let interval = tunnel.interval(interval);
            (*first, tunnel.peer.advance(now, interval))
        };
        let due: Vec<_> = self.all.iter_mut().map(advance).collect();
        let reconnects: Vec<_> =
            due.iter().filter(|entry| entry.1.reconnect).map(|entry| entry.0).collect();
        let updated = self.update_device(&reconnects).await;
        for (first, due) in due {
            // A failed send, for example without an endpoint, counts as a lost probe.
            if due.direct_probe {
                let _ = self.direct_probes.send(first, SMALLEST_BYTES);
            }
            if due.relayed_probe {
                let gateway = Ipv4Addr::from_bits(first.to_bits().wrapping_add(1));
                let _ = self.relayed_probes.send(gateway, SMALLEST_BYTES);
            }
        }
        updated
    }

    fn choose_relays(&mut self, now: Instant) {
        let is_usable = |subnet: &Ipv4Cidr| {
            let tunnel = self.all.get(&subnet.address());
            self.device.is_some() && tunnel.is_some_and(|tunnel| tunnel.peer.is_direct())
        };
        let usable: Vec<Ipv4Cidr> = self.relays.iter().copied().filter(is_usable).collect();
        for tunnel in self.all.values_mut() {
            let current = usable.iter().position(|subnet| Some(*subnet) == tunnel.relay);
            let has_failed = tunnel.peer.relay_has_failed(self.subnet < tunnel.node.subnet);
            let next = current.map_or(0, |at| (at + usize::from(has_failed)) % usable.len());
            let relay = usable.get(next).copied().filter(|_| tunnel.peer.wants_relay());
            if std::mem::replace(&mut tunnel.relay, relay) != relay {
                tunnel.peer.set_relayed(relay.is_some(), now);
            }
        }
    }

    async fn update_device(&mut self, reconnects: &[Ipv4Addr]) -> Result<(), DeviceError> {
        let Some(device) = &mut self.device else {
            self.stale_keys.clear();
            for (_, tunnel) in self.all.iter_mut().filter(|(first, _)| reconnects.contains(first)) {
                tunnel.next_hop = tunnel.peer.next_endpoint(tunnel.next_hop);
            }
            return Ok(());
        };
        while let Some(key) = self.stale_keys.last() {
            device.remove_peer(key).await?;
            self.stale_keys.pop();
        }
        let endpoints =
            if reconnects.is_empty() { BTreeMap::new() } else { device.peers().await? };
        for first in reconnects {
            let Some(tunnel) = self.all.get_mut(first) else { continue };
            let current = endpoints.get(&tunnel.node.public_key).copied().flatten();
            // This also forgets the time of the peer's last handshake. Without that, a node that
            // has booted with an earlier clock would be ignored.
            device.remove_peer(&tunnel.node.public_key).await?;
            (tunnel.installed, tunnel.new_endpoint) = (None, tunnel.peer.next_endpoint(current));
        }
        let mut carried: BTreeMap<Ipv4Cidr, Vec<(Ipv4Addr, u8)>> = BTreeMap::new();
        for Tunnel { node: OverlayNode { subnet, .. }, relay, .. } in self.all.values() {
            carried.entry(*subnet).or_default().push((subnet.address(), 32));
            let carrier = carried.entry(relay.unwrap_or(*subnet)).or_default();
            carrier.push((subnet.address(), subnet.prefix()));
        }
        for tunnel in self.all.values_mut() {
            let allowed = carried.remove(&tunnel.node.subnet).unwrap_or_default();
            if tunnel.installed.as_ref() != Some(&allowed) || tunnel.new_endpoint.is_some() {
                let (key, endpoint) = (tunnel.node.public_key, tunnel.new_endpoint.take());
                let peer = wireguard::Peer { key, endpoint, allowed };
                device.set_peer(&peer).await?;
                tunnel.installed = Some(peer.allowed);
            }
        }
        Ok(())
    }

    pub fn states(&self) -> BTreeMap<AgentId, TunnelState> {
        self.iter().map(|tunnel| (tunnel.node.id.clone(), tunnel.peer.state())).collect()
    }
}

/// Returns the first address of the subnet that a probe came from.
fn first_address(from: Ipv4Addr, relayed: bool) -> Ipv4Addr {
    Ipv4Addr::from_bits(from.to_bits().wrapping_sub(relayed.into()))
}

/// Returns the endpoints at which `node` may be reachable from `local`, the most likely first.
fn candidates(local: &OverlayNode, node: &OverlayNode, seen: &[IpAddr]) -> Vec<SocketAddr> {
    // Nodes behind the same NAT reach each other at their own addresses.
    let from_table = if node.observed_ip == local.observed_ip {
        [node.ip, node.observed_ip]
    } else {
        [node.observed_ip, node.ip]
    };
    let needs_scope = |ip: &IpAddr| matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local());
    let mut endpoints = Vec::new();
    for ip in from_table.into_iter().flatten().chain(seen.iter().copied()) {
        let endpoint = SocketAddr::new(ip, node.port);
        if !ip.is_loopback() && !needs_scope(&ip) && !endpoints.contains(&endpoint) {
            endpoints.push(endpoint);
        }
    }
    endpoints
}
