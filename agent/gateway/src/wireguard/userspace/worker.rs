//! The event loop of a userspace device.
//!
//! Packets move in batches. The TUN interface delivers up to 64 KB of a TCP stream at once, which
//! leaves in one or two system calls, and received segments are merged again before they are
//! written to the interface.

use super::buffer::{LazyBuffer, PACKET_MAX, SLOT_SIZE, Slot};
use super::peers::Peers;
use super::socket::{Path, Socket};
use super::tunnel::{OVERHEAD, TIMER_RESOLUTION};
use crate::wireguard::canonical;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::eventfd::EventFd;
use quinn_udp::RecvMeta;
use std::io::{self, IoSliceMut};
use std::os::fd::AsFd;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};
use tun_rs::{GROTable, SyncDevice, VIRTIO_NET_HDR_LEN};

/// Packets in a batch. 64 KB of TCP data are 123 segments of the smallest usual size, 536 bytes.
const SLOTS: usize = 128;
/// Buffers for one read from the socket.
const RECEIVE_BUFFERS: usize = 16;
/// Reads from the interface or the socket before the other one is served.
const READS_PER_TURN: usize = 8;
/// The kernel's limits for one UDP send with segmentation offload.
const BATCH_DATAGRAMS_MAX: usize = 64;
const BATCH_BYTES_MAX: usize = 65_507;
/// The smallest batch for which the table that merges segments is allocated. It takes about 1 MB.
const GRO_PACKETS_MIN: usize = 8;
/// Timer interval after traffic. A keepalive is due after 10 seconds, and expected within 15.
const ACTIVE_TICK: Duration = Duration::from_secs(4);
/// How long after the last packet a keepalive or a new handshake may become due.
const ACTIVE_PERIOD: Duration = Duration::from_secs(20);
/// Timer interval without traffic, when only expired keys are left to erase.
const IDLE_TICK: Duration = Duration::from_secs(60);
/// Packets between two ticks above which the buffers stay mapped.
const BUSY_PACKETS: usize = 1000;

type Call = Box<dyn FnOnce(&mut Peers, &Socket) + Send>;

pub(super) enum Command {
    Call(Call),
    Stop,
}

pub(super) struct Worker {
    tun: SyncDevice,
    socket: Socket,
    peers: Peers,
    /// Data as it was read from the interface or the socket.
    input: LazyBuffer,
    /// Individual unencrypted packets.
    slots: LazyBuffer,
    /// Encrypted datagrams that wait to be sent.
    output: LazyBuffer,
    gro: Option<GROTable>,
    packets_since_tick: usize,
}

impl Worker {
    pub fn new(tun: SyncDevice, socket: Socket, peers: Peers) -> Worker {
        Worker {
            tun,
            socket,
            peers,
            input: LazyBuffer::new(RECEIVE_BUFFERS * SLOT_SIZE),
            slots: LazyBuffer::new(SLOTS * SLOT_SIZE),
            output: LazyBuffer::new(2 * SLOT_SIZE),
            gro: None,
            packets_since_tick: 0,
        }
    }

    /// Runs until it receives `Command::Stop` or the interface is deleted.
    pub fn run(mut self, commands: &Receiver<Command>, wakeup: &EventFd) {
        let mut last_event = Instant::now();
        let mut next_tick = last_event + IDLE_TICK;
        loop {
            let [tun, socket, woken] = self.wait(wakeup, next_tick);
            if tun.intersects(PollFlags::POLLERR | PollFlags::POLLNVAL) {
                return;
            }
            let now = Instant::now();
            if !socket.is_empty() {
                self.receive(now);
            }
            // Writing to the interface often produces a response at once, such as a TCP ACK.
            if !(tun | socket).is_empty() {
                self.transmit(now);
                last_event = now;
                next_tick = next_tick.min(now + ACTIVE_TICK);
            }
            if !woken.is_empty() {
                let _ = wakeup.read();
                for command in commands.try_iter() {
                    let Command::Call(call) = command else { return };
                    call(&mut self.peers, &self.socket);
                }
            }
            if now >= next_tick {
                next_tick = self.tick(now, last_event);
            }
        }
    }

    /// Returns the events of the interface, the socket and `wakeup`.
    fn wait(&self, wakeup: &EventFd, deadline: Instant) -> [PollFlags; 3] {
        let sources = [self.tun.as_fd(), self.socket.as_fd(), wakeup.as_fd()];
        let mut sources = sources.map(|fd| PollFd::new(fd, PollFlags::POLLIN));
        // The timeout is rounded down to milliseconds, and must not end before the deadline.
        let left = deadline.saturating_duration_since(Instant::now()) + Duration::from_millis(1);
        let _ = poll(&mut sources, PollTimeout::try_from(left).unwrap_or(PollTimeout::MAX));
        sources.map(|source| source.revents().unwrap_or(PollFlags::empty()))
    }

    /// Runs the timers, releases unused memory, and returns the time of the next tick.
    fn tick(&mut self, now: Instant, last_event: Instant) -> Instant {
        if std::mem::take(&mut self.packets_since_tick) < BUSY_PACKETS {
            for buffer in [&mut self.input, &mut self.slots, &mut self.output] {
                buffer.release();
            }
            if self.gro.take().is_some() {
                bramble_storage::trim_memory();
            }
        }
        let is_active = now.duration_since(last_event) < ACTIVE_PERIOD;
        let regular = now + if is_active { ACTIVE_TICK } else { IDLE_TICK };
        let retry = self.peers.run_timers(now, &self.socket).unwrap_or(regular);
        retry.clamp(now + TIMER_RESOLUTION, regular)
    }

    /// Encrypts packets from the interface and sends them.
    fn transmit(&mut self, now: Instant) {
        let Worker { tun, socket, peers, .. } = self;
        let mut slots: Vec<_> =
            self.slots.bytes().as_chunks_mut::<SLOT_SIZE>().0.iter_mut().collect();
        slots.truncate(SLOTS);
        let mut sizes = [0; SLOTS];
        let input = &mut self.input.bytes()[..VIRTIO_NET_HDR_LEN + PACKET_MAX];
        let mut batch = Batch { bytes: self.output.bytes(), peer: 0, size: 0, length: 0 };
        for _ in 0..READS_PER_TURN {
            let count = match tun.recv_multiple(input, &mut slots, &mut sizes, 0) {
                Ok(count) => count,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                // The packet is malformed, or the next `poll` reports that the interface is gone.
                Err(_) => continue,
            };
            self.packets_since_tick += count;
            let packets = slots.iter().zip(sizes).take(count);
            let mut packets = packets.filter_map(|(slot, size)| slot.get(..size)).peekable();
            // All segments of one read have the same destination.
            let Some(peer) = packets.peek().and_then(|first| peers.route(first)) else { continue };
            for packet in packets {
                batch.push(packet, peer, peers, now, socket);
            }
        }
        batch.flush(peers, socket);
    }

    /// Decrypts datagrams from the socket and writes the packets to the interface.
    fn receive(&mut self, now: Instant) {
        let Worker { tun, socket, peers, .. } = self;
        let buffers =
            self.input.bytes().as_chunks_mut::<SLOT_SIZE>().0.iter_mut().take(RECEIVE_BUFFERS);
        let mut buffers: Vec<_> = buffers.map(|buffer| IoSliceMut::new(buffer)).collect();
        let mut meta = [RecvMeta::default(); RECEIVE_BUFFERS];
        let slots = self.slots.bytes().as_chunks_mut::<SLOT_SIZE>().0.iter_mut().take(SLOTS);
        let mut slots: Vec<_> = slots.map(|bytes| Slot { bytes, length: 0 }).collect();
        let (mut used, mut total) = (0, 0);
        for _ in 0..READS_PER_TURN {
            let count = socket.receive(&mut buffers, &mut meta);
            for (buffer, meta) in buffers.iter().zip(&meta).take(count) {
                let local = meta.dst_ip.map(|address| address.to_canonical());
                let from = Path::new(canonical(meta.addr), local);
                let datagrams = buffer.get(..meta.len).unwrap_or_default();
                for datagram in datagrams.chunks(meta.stride.max(1)) {
                    total += 1;
                    let slot = &mut slots[used];
                    let output = &mut slot.bytes[VIRTIO_NET_HDR_LEN..];
                    let Some(length) = peers.receive(datagram, from, output, now, socket) else {
                        continue;
                    };
                    slot.length = VIRTIO_NET_HDR_LEN + length;
                    used += 1;
                    if used == slots.len() {
                        deliver(tun, &mut self.gro, &mut slots);
                        used = 0;
                    }
                }
            }
            if count < RECEIVE_BUFFERS || total >= SLOTS {
                break;
            }
        }
        if used > 0 {
            deliver(tun, &mut self.gro, &mut slots[..used]);
        }
        self.packets_since_tick += total;
    }
}

/// Writes packets to the interface. Errors are ignored: the interface rejects malformed packets, and
/// all packets while it is down.
fn deliver(tun: &SyncDevice, gro: &mut Option<GROTable>, packets: &mut [Slot<'_>]) {
    if gro.is_some() || packets.len() >= GRO_PACKETS_MIN {
        let gro = gro.get_or_insert_with(GROTable::new);
        let _ = tun.send_multiple(gro, packets, VIRTIO_NET_HDR_LEN);
        return;
    }
    for packet in packets {
        packet.bytes[..VIRTIO_NET_HDR_LEN].fill(0);
        let _ = tun.send(packet.as_ref());
    }
}

/// Consecutive datagrams for one peer that are sent in one system call. All but the last have the
/// same size.
struct Batch<'a> {
    bytes: &'a mut [u8],
    peer: u32,
    size: usize,
    length: usize,
}

impl Batch<'_> {
    fn push(&mut self, packet: &[u8], peer: u32, peers: &mut Peers, now: Instant, socket: &Socket) {
        if self.length > 0 && !self.accepts(peer, packet.len() + OVERHEAD) {
            self.flush(peers, socket);
        }
        let Some(tunnel) = peers.tunnel(peer).filter(|tunnel| tunnel.path.is_some()) else {
            return;
        };
        tunnel.run_timers(now, socket);
        let Some(size) = tunnel.encrypt(packet, &mut self.bytes[self.length..], socket) else {
            return;
        };
        if self.length == 0 {
            (self.peer, self.size) = (peer, size);
        }
        self.length += size;
    }

    fn accepts(&self, peer: u32, size: usize) -> bool {
        let (count, remainder) = (self.length / self.size, self.length % self.size);
        peer == self.peer
            && size <= self.size
            && remainder == 0
            && count < BATCH_DATAGRAMS_MAX
            && self.length + size <= BATCH_BYTES_MAX
    }

    fn flush(&mut self, peers: &mut Peers, socket: &Socket) {
        let length = std::mem::take(&mut self.length);
        if length > 0
            && let Some(path) = peers.tunnel(self.peer).and_then(|tunnel| tunnel.path.as_mut())
        {
            socket.send_batch(path, &self.bytes[..length], self.size);
        }
    }
}
