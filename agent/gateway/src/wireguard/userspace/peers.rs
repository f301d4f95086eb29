//! The peers of a userspace device, indexed by key, session index and address.

use super::allowed_ips::AllowedIps;
use super::socket::{Path, Socket};
use super::tunnel::{CONTROL_MESSAGE_MAX, Tunnel};
use crate::wireguard::{Peer, PublicKey};
use boringtun::noise::handshake::parse_handshake_anon;
use boringtun::noise::rate_limiter::RateLimiter;
use boringtun::noise::{Packet, Tunn, TunnResult};
use boringtun::x25519;
use std::collections::{BTreeMap, HashMap};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Instant;

/// Handshake messages per second above which a sender must prove its address with a cookie.
const HANDSHAKES_PER_SECOND: u64 = 200;
/// boringtun numbers a peer's sessions in the low bits of the session index. The other bits are the
/// peer's ID.
const SESSION_BITS: u32 = 8;
const IPV4_HEADER_MIN: usize = 20;

pub(super) struct Peers {
    private_key: x25519::StaticSecret,
    public_key: x25519::PublicKey,
    /// Checks each handshake message before any key exchange is computed.
    limiter: RateLimiter,
    /// boringtun checks each message again in its tunnel, where it must not count a second time.
    no_limit: Arc<RateLimiter>,
    ids: BTreeMap<PublicKey, u32>,
    tunnels: HashMap<u32, Box<Tunnel>>,
    allowed: AllowedIps,
}

impl Peers {
    pub fn new(private_key: [u8; 32]) -> Peers {
        let private_key = x25519::StaticSecret::from(private_key);
        let public_key = x25519::PublicKey::from(&private_key);
        Peers {
            limiter: RateLimiter::new(&public_key, HANDSHAKES_PER_SECOND),
            no_limit: Arc::new(RateLimiter::new(&public_key, u64::MAX)),
            private_key,
            public_key,
            ids: BTreeMap::new(),
            tunnels: HashMap::new(),
            allowed: AllowedIps::default(),
        }
    }

    pub fn set(&mut self, peer: &Peer, socket: &Socket) {
        // The kernel also ignores a peer with the device's own key.
        if peer.key == self.public_key.to_bytes() {
            return;
        }
        let id = self.ids.get(&peer.key).copied().unwrap_or_else(|| self.add(peer.key));
        let Some(tunnel) = self.tunnels.get_mut(&id) else { return };
        for range in std::mem::replace(&mut tunnel.allowed, peer.allowed.clone()) {
            self.allowed.remove(range, id);
        }
        for range in &peer.allowed {
            self.allowed.insert(*range, id);
        }
        if let Some(endpoint) = peer.endpoint {
            tunnel.set_endpoint(endpoint, socket);
        }
    }

    fn add(&mut self, key: PublicKey) -> u32 {
        let id = loop {
            let id = rand::random::<u32>() >> SESSION_BITS;
            if !self.tunnels.contains_key(&id) {
                break id;
            }
        };
        let limiter = Some(self.no_limit.clone());
        let noise = Tunn::new(self.private_key.clone(), key.into(), None, None, id, limiter);
        self.tunnels.insert(id, Box::new(Tunnel::new(noise)));
        self.ids.insert(key, id);
        id
    }

    pub fn remove(&mut self, key: &PublicKey) {
        let Some(id) = self.ids.remove(key) else { return };
        for range in self.tunnels.remove(&id).into_iter().flat_map(|tunnel| tunnel.allowed) {
            self.allowed.remove(range, id);
        }
    }

    pub fn endpoints(&self) -> BTreeMap<PublicKey, Option<SocketAddr>> {
        let endpoint = |id| Some(self.tunnels.get(id)?.path?.remote);
        self.ids.iter().map(|(key, id)| (*key, endpoint(id))).collect()
    }

    /// Returns the ID of the peer to which an outgoing packet belongs.
    pub fn route(&self, packet: &[u8]) -> Option<u32> {
        match Tunn::dst_address(packet)? {
            std::net::IpAddr::V4(destination) => self.allowed.find(destination),
            std::net::IpAddr::V6(_) => None,
        }
    }

    pub fn tunnel(&mut self, id: u32) -> Option<&mut Tunnel> {
        self.tunnels.get_mut(&id).map(Box::as_mut)
    }

    /// Runs the timers of all peers, and returns the time at which the next handshake is repeated.
    pub fn run_timers(&mut self, now: Instant, socket: &Socket) -> Option<Instant> {
        let retries = self.tunnels.values_mut().filter_map(|tunnel| {
            tunnel.run_timers(now, socket);
            tunnel.retry_at
        });
        retries.min()
    }

    /// Handles a datagram. If it contains a packet from one of the sender's ranges, decrypts that
    /// into `output` and returns its length.
    pub fn receive(
        &mut self,
        datagram: &[u8],
        from: Path,
        output: &mut [u8],
        now: Instant,
        socket: &Socket,
    ) -> Option<usize> {
        let id = self.identify(datagram, from, socket)?;
        let tunnel = self.tunnel(id)?;
        tunnel.run_timers(now, socket);
        let (length, source): (usize, Ipv4Addr) = tunnel.receive(datagram, from, output, socket)?;
        (length >= IPV4_HEADER_MIN && self.allowed.find(source) == Some(id)).then_some(length)
    }

    /// Returns the ID of the peer that a datagram claims to come from.
    fn identify(&self, datagram: &[u8], mut from: Path, socket: &Socket) -> Option<u32> {
        if let Packet::PacketData(data) = Tunn::parse_incoming_packet(datagram).ok()? {
            return Some(data.receiver_idx >> SESSION_BITS);
        }
        // This call has an effect only once a second.
        self.limiter.reset_count();
        let mut cookie = [0; CONTROL_MESSAGE_MAX];
        let index = match self.limiter.verify_packet(Some(from.remote.ip()), datagram, &mut cookie)
        {
            Ok(Packet::HandshakeInit(message)) => {
                let sender = parse_handshake_anon(&self.private_key, &self.public_key, &message);
                return self.ids.get(&sender.ok()?.peer_static_public).copied();
            }
            Ok(Packet::HandshakeResponse(message)) => message.receiver_idx,
            Ok(Packet::PacketCookieReply(message)) => message.receiver_idx,
            Err(TunnResult::WriteToNetwork(reply)) => {
                socket.send(&mut from, reply);
                return None;
            }
            _ => return None,
        };
        Some(index >> SESSION_BITS)
    }
}
