//! The sessions, timers and endpoint of one peer, on top of boringtun's protocol state machine.

use super::socket::{Path, Socket};
use boringtun::noise::{Packet, Tunn, TunnResult};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

/// boringtun's clock advances only when its timers run. They run before a packet is handled if the
/// clock is older than this, so an idle tunnel needs no frequent tick.
pub(super) const TIMER_RESOLUTION: Duration = Duration::from_millis(250);
/// The protocol's delay before a handshake is repeated, plus a margin so that it has elapsed.
const HANDSHAKE_RETRY_DELAY: Duration = Duration::from_millis(5_050);
/// Size of the largest message without a payload, the handshake initiation.
pub(super) const CONTROL_MESSAGE_MAX: usize = 148;
/// Bytes that encryption adds to a packet.
pub(super) const OVERHEAD: usize = 32;

pub(super) struct Tunnel {
    noise: Tunn,
    pub path: Option<Path>,
    /// The ranges that were last assigned. Some may have moved to other peers since.
    pub allowed: Vec<(Ipv4Addr, u8)>,
    timers_run_at: Instant,
    /// When the handshake in progress is repeated.
    pub retry_at: Option<Instant>,
    /// Whether boringtun may hold packets that wait for a session.
    has_queue: bool,
}

impl Tunnel {
    pub fn new(noise: Tunn) -> Tunnel {
        let (allowed, timers_run_at) = (Vec::new(), Instant::now());
        Tunnel { noise, path: None, allowed, timers_run_at, retry_at: None, has_queue: false }
    }

    pub fn set_endpoint(&mut self, endpoint: SocketAddr, socket: &Socket) {
        let previous = self.path.replace(Path::new(endpoint, None));
        // A handshake that went to the previous endpoint would only be repeated seconds later.
        if self.retry_at.is_some() && previous.is_none_or(|path| path.remote != endpoint) {
            let mut buffer = [0; CONTROL_MESSAGE_MAX];
            let result = self.noise.format_handshake_initiation(&mut buffer, true);
            self.send_result(result, socket);
        }
    }

    /// Expires sessions, and sends a keepalive or a handshake if one is due.
    pub fn run_timers(&mut self, now: Instant, socket: &Socket) {
        if now.duration_since(self.timers_run_at) < TIMER_RESOLUTION {
            return;
        }
        self.timers_run_at = now;
        self.retry_at.take_if(|time| *time <= now);
        let mut buffer = [0; CONTROL_MESSAGE_MAX];
        let result = self.noise.update_timers(&mut buffer);
        // The peer may be silent because it cannot reach the source address any more.
        if let (TunnResult::WriteToNetwork(message), Some(path)) = (&result, &mut self.path)
            && is_initiation(message)
        {
            path.local = None;
        }
        self.send_result(result, socket);
    }

    /// Encrypts a packet into `output` and returns its length. Without a session, queues the packet
    /// and starts a handshake.
    pub fn encrypt(&mut self, packet: &[u8], output: &mut [u8], socket: &Socket) -> Option<usize> {
        // boringtun panics if the buffer is too small.
        if output.len() < (packet.len() + OVERHEAD).max(CONTROL_MESSAGE_MAX) {
            return None;
        }
        match self.noise.encapsulate(packet, output) {
            TunnResult::WriteToNetwork(message) if !is_initiation(message) => Some(message.len()),
            result => {
                self.has_queue = true;
                self.send_result(result, socket);
                None
            }
        }
    }

    /// Handles a datagram. If it contains an IPv4 packet, decrypts that into `output` and returns
    /// its length and source address.
    pub fn receive(
        &mut self,
        datagram: &[u8],
        from: Path,
        output: &mut [u8],
        socket: &Socket,
    ) -> Option<(usize, Ipv4Addr)> {
        // boringtun panics if the buffer is too small.
        if output.len() < datagram.len().max(CONTROL_MESSAGE_MAX) {
            return None;
        }
        let message = Tunn::parse_incoming_packet(datagram).ok()?;
        let result = self.noise.decapsulate(Some(from.remote.ip()), datagram, output);
        // Anyone who has seen a handshake can create a cookie reply, so it must not move the peer.
        if matches!(result, TunnResult::Err(_)) || matches!(message, Packet::PacketCookieReply(_)) {
            return None;
        }
        if self.path.is_none_or(|path| (path.remote, path.local) != (from.remote, from.local)) {
            self.path = Some(from);
        }
        if !matches!(message, Packet::PacketData(_)) {
            self.retry_at = None;
        }
        let packet = match result {
            TunnResult::WriteToTunnelV4(packet, source) => Some((packet.len(), source)),
            result => {
                self.send_result(result, socket);
                None
            }
        };
        // A responder may use its session only after the initiator has confirmed it with data.
        if self.has_queue && !matches!(message, Packet::HandshakeInit(_)) {
            self.send_queue(socket);
        }
        packet
    }

    fn send_queue(&mut self, socket: &Socket) {
        self.has_queue = false;
        let mut buffer = vec![0; super::buffer::SLOT_SIZE];
        while let result @ TunnResult::WriteToNetwork(_) =
            self.noise.decapsulate(None, &[], &mut buffer)
        {
            self.send_result(result, socket);
        }
    }

    fn send_result(&mut self, result: TunnResult<'_>, socket: &Socket) {
        let (TunnResult::WriteToNetwork(message), Some(path)) = (result, &mut self.path) else {
            return;
        };
        if is_initiation(message) {
            self.retry_at = Some(Instant::now() + HANDSHAKE_RETRY_DELAY);
        }
        socket.send(path, message);
    }
}

fn is_initiation(message: &[u8]) -> bool {
    matches!(Tunn::parse_incoming_packet(message), Ok(Packet::HandshakeInit(_)))
}
