//! The in-memory network. Individual packets can be lost, delayed or reordered. Streams stay
//! ordered as in QUIC, time out when idle, and detect that the other side is gone. A request whose
//! connection is lost fails.

use crate::trace::{Trace, digest};
use bramble_core::command::Command;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::UnboundedSender;

/// Idle time after which a stream's connection is considered lost, as in `net::transport`.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// Range of the retransmission delay, in milliseconds.
const RETRANSMIT_MS: std::ops::Range<u64> = 50..250;
/// A message of at most this many bytes fits into one packet, so QUIC interleaves it with others.
const PACKET_BYTES: usize = 1_200;
/// The longest time that a packet waits in the queue of a busy uplink.
const QUEUE_DELAY_MAX: Duration = Duration::from_millis(150);

/// A node's network address: its index in the world's list.
pub type NodeIndex = usize;

/// What a node can receive.
#[derive(Debug)]
pub enum Packet {
    /// A Raft request from another master.
    Request {
        from: NodeIndex,
        id: u64,
        body: Vec<u8>,
    },
    Reply {
        id: u64,
        body: Vec<u8>,
    },
    /// The connection of a request is lost.
    Failed {
        id: u64,
    },
    /// A heartbeat from another master.
    Hello {
        from: NodeIndex,
    },
    /// A client's command.
    ClientRequest {
        from: NodeIndex,
        id: u64,
        command: Box<Command>,
    },
    /// The response to a client's command.
    ClientResponse {
        id: u64,
        response: ClientResponse,
    },
    /// An agent opened a stream.
    Open {
        line: u64,
        from: NodeIndex,
    },
    Bytes {
        line: u64,
        body: Vec<u8>,
    },
    /// The other side ended the stream, or its connection is lost.
    End {
        line: u64,
    },
}

/// The response to a client's command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientResponse {
    Committed(u64),
    Rejected(String),
    /// The command was not proposed, because this master is not the leader.
    NotLeader,
    /// The command may or may not have been committed.
    Unknown(String),
}

/// Delay and loss of packets.
#[derive(Clone, Copy, Debug)]
pub struct LinkQuality {
    pub delay_max_ms: u64,
    pub loss_percent: u32,
}

impl LinkQuality {
    pub const HEALTHY: LinkQuality = LinkQuality { delay_max_ms: 4, loss_percent: 0 };
}

/// A node's connection to the network.
#[derive(Clone, Copy, Debug)]
pub struct Uplink {
    bytes_per_second: u64,
    /// The one-way delay, in both directions.
    distance: Duration,
}

impl Uplink {
    pub const FAST: Uplink = Uplink { bytes_per_second: 125_000_000, distance: Duration::ZERO };
    /// 1 Mbit/s, so that entries need not be large to take long.
    pub const NARROW: Uplink = Uplink { bytes_per_second: 125_000, ..Uplink::FAST };
    pub const DISTANT: Uplink = Uplink { distance: Duration::from_millis(150), ..Uplink::NARROW };
}

/// A Raft request that has no reply yet.
struct Call {
    from: NodeIndex,
    to: NodeIndex,
    /// When the request or its reply was lost.
    lost_at: Option<Duration>,
}

/// One stream between an agent and a master.
struct StreamState {
    endpoints: [NodeIndex; 2],
    /// The segments in flight to each end, with their earliest arrival times.
    in_flight: [VecDeque<(Duration, Segment)>; 2],
    /// The time at which the link went down in at least one direction.
    silent_since: Option<Duration>,
}

enum Segment {
    Open,
    Bytes(Vec<u8>),
    End,
}

struct Inner {
    now: Duration,
    rng: StdRng,
    inboxes: Vec<Option<UnboundedSender<Packet>>>,
    /// Sorted by time of arrival, then by the order of sending.
    in_flight: BTreeMap<(Duration, u64), (NodeIndex, NodeIndex, Packet)>,
    sent: u64,
    streams: BTreeMap<u64, StreamState>,
    next_stream: u64,
    /// Partitioned links, each in one direction.
    partitions: BTreeSet<(NodeIndex, NodeIndex)>,
    quality: LinkQuality,
    /// Each node's uplink, and when it will have sent everything.
    uplinks: Vec<(Uplink, Duration)>,
    calls: BTreeMap<u64, Call>,
    next_call: u64,
    trace: Trace,
}

/// A handle; clones are the same network.
#[derive(Clone)]
pub struct Net(Arc<Mutex<Inner>>);

impl Net {
    pub fn new(seed: u64, node_count: usize, trace: Trace) -> Self {
        let inner = Inner {
            now: Duration::ZERO,
            rng: StdRng::seed_from_u64(seed),
            inboxes: (0..node_count).map(|_| None).collect(),
            in_flight: BTreeMap::new(),
            sent: 0,
            streams: BTreeMap::new(),
            next_stream: 1,
            partitions: BTreeSet::new(),
            quality: LinkQuality::HEALTHY,
            uplinks: vec![(Uplink::FAST, Duration::ZERO); node_count],
            calls: BTreeMap::new(),
            next_call: 0,
            trace,
        };
        Self(Arc::new(Mutex::new(inner)))
    }

    /// Connects a node. Its packets go to `inbox`.
    pub fn connect(&self, node_index: NodeIndex, inbox: UnboundedSender<Packet>) {
        self.0.lock().inboxes[node_index] = Some(inbox);
    }

    /// Disconnects a node without notifying its peers.
    pub fn disconnect(&self, node_index: NodeIndex) {
        let mut inner = self.0.lock();
        inner.inboxes[node_index] = None;
        let now = inner.now;
        inner.calls.retain(|_, call| call.from != node_index);
        for call in inner.calls.values_mut().filter(|call| call.to == node_index) {
            call.lost_at.get_or_insert(now);
        }
    }

    /// Closes the old streams of a node that is restarting.
    pub fn reset(&self, node_index: NodeIndex) {
        let mut inner = self.0.lock();
        let old: Vec<u64> = inner.streams_of(node_index);
        for line in old {
            inner.drop_stream(line);
        }
    }

    pub fn set_link_quality(&self, quality: LinkQuality) {
        self.0.lock().quality = quality;
    }

    pub fn set_uplink(&self, node_index: NodeIndex, uplink: Uplink) {
        self.0.lock().uplinks[node_index].0 = uplink;
    }

    /// Partitions or heals the link in this direction.
    pub fn set_partitioned(&self, from: NodeIndex, to: NodeIndex, partitioned: bool) {
        let mut inner = self.0.lock();
        if partitioned {
            inner.partitions.insert((from, to))
        } else {
            inner.partitions.remove(&(from, to))
        };
    }

    pub fn note(&self, numbers: &[u64], describe: impl FnOnce() -> String) {
        let mut inner = self.0.lock();
        let now = inner.now;
        inner.trace.note(now, numbers, describe);
    }

    pub fn sum(&self) -> (u64, u64) {
        self.0.lock().trace.sum()
    }

    /// Sends a Raft request and returns its id. The sender receives a reply or a failure.
    pub fn call(&self, from: NodeIndex, to: NodeIndex, body: Vec<u8>) -> u64 {
        let mut inner = self.0.lock();
        inner.next_call += 1;
        let id = inner.next_call;
        inner.calls.insert(id, Call { from, to, lost_at: None });
        drop(inner);
        self.send(from, to, Packet::Request { from, id, body });
        id
    }

    /// Sends a packet that does not belong to a stream.
    pub fn send(&self, from: NodeIndex, to: NodeIndex, packet: Packet) {
        let mut inner = self.0.lock();
        let (lost, delay) = inner.sample_loss_and_delay();
        if lost || inner.partitions.contains(&(from, to)) {
            return inner.lose(&packet);
        }
        let bytes = match &packet {
            Packet::Request { body, .. } | Packet::Reply { body, .. } => body.len(),
            _ => 0,
        };
        let (due, number) = (inner.transmit(from, to, bytes) + delay, inner.sent);
        inner.sent += 1;
        inner.in_flight.insert((due, number), (from, to, packet));
    }

    /// Opens a stream from `from` to `to`. The stream times out if `to` is unreachable.
    pub fn open(&self, from: NodeIndex, to: NodeIndex) -> u64 {
        let mut inner = self.0.lock();
        let line = inner.next_stream;
        inner.next_stream += 1;
        let in_flight = Default::default();
        inner
            .streams
            .insert(line, StreamState { endpoints: [from, to], in_flight, silent_since: None });
        inner.push(line, from, Segment::Open);
        line
    }

    /// Sends bytes on a stream from the end at `from`.
    pub fn write(&self, line: u64, from: NodeIndex, bytes: &[u8]) {
        self.0.lock().push(line, from, Segment::Bytes(bytes.to_vec()));
    }

    /// Closes a stream from the end at `from`.
    pub fn finish(&self, line: u64, from: NodeIndex) {
        self.0.lock().push(line, from, Segment::End);
    }

    /// Delivers everything that is due by `now`.
    pub fn deliver(&self, now: Duration) {
        let mut inner = self.0.lock();
        inner.now = now;
        while let Some(entry) = inner.in_flight.first_entry() {
            if entry.key().0 > now {
                break;
            }
            let (from, to, packet) = entry.remove();
            if inner.partitions.contains(&(from, to)) || inner.inboxes[to].is_none() {
                inner.lose(&packet);
                continue;
            }
            if let Packet::Reply { id, .. } = packet {
                inner.calls.remove(&id);
            }
            inner.deliver_packet(from, to, packet);
        }
        inner.fail_lost_calls();
        let lines: Vec<u64> = inner.streams.keys().copied().collect();
        for line in lines {
            inner.deliver_stream(line);
        }
    }
}

impl Inner {
    fn delay(&mut self) -> Duration {
        let max = self.quality.delay_max_ms;
        Duration::from_micros(self.rng.random_range(200..=max * 1000))
    }

    /// Returns whether a packet is permanently lost, and its delay.
    fn sample_loss_and_delay(&mut self) -> (bool, Duration) {
        let delay = self.delay();
        if !self.rng.random_ratio(self.quality.loss_percent, 100) {
            return (false, delay);
        }
        // QUIC retransmits lost packets, unless the connection is lost as well.
        let retransmit_delay = Duration::from_millis(self.rng.random_range(RETRANSMIT_MS));
        (self.rng.random_ratio(1, 3), delay + retransmit_delay)
    }

    /// Occupies the sender's uplink, and returns when the last byte arrives.
    fn transmit(&mut self, from: NodeIndex, to: NodeIndex, bytes: usize) -> Duration {
        let distance = self.uplinks[from].0.distance.max(self.uplinks[to].0.distance);
        let (uplink, idle_at) = &mut self.uplinks[from];
        let duration = Duration::from_micros(bytes as u64 * 1_000_000 / uplink.bytes_per_second);
        *idle_at = self.now.max(*idle_at) + duration;
        let limit = if bytes <= PACKET_BYTES { self.now + QUEUE_DELAY_MAX } else { Duration::MAX };
        limit.min(*idle_at) + distance
    }

    fn lose(&mut self, packet: &Packet) {
        if let Packet::Request { id, .. } | Packet::Reply { id, .. } = packet
            && let Some(call) = self.calls.get_mut(id)
        {
            call.lost_at.get_or_insert(self.now);
        }
    }

    /// Fails each lost call when its peer is reachable again, or after the idle timeout.
    fn fail_lost_calls(&mut self) {
        let has_failed = |call: &Call| {
            let timeout = if self.is_connected(call.from, call.to) {
                Duration::from_millis(RETRANSMIT_MS.start)
            } else {
                IDLE_TIMEOUT
            };
            call.lost_at.is_some_and(|at| self.now - at >= timeout)
        };
        let failed = self.calls.iter().filter(|(_, call)| has_failed(call));
        for (id, from, to) in failed.map(|(id, link)| (*id, link.from, link.to)).collect::<Vec<_>>()
        {
            self.calls.remove(&id);
            self.deliver_packet(to, from, Packet::Failed { id });
        }
    }

    fn is_connected(&self, a: NodeIndex, b: NodeIndex) -> bool {
        let is_open = |from, to: NodeIndex| {
            self.inboxes[to].is_some() && !self.partitions.contains(&(from, to))
        };
        is_open(a, b) && is_open(b, a)
    }

    fn push(&mut self, line: u64, from: NodeIndex, segment: Segment) {
        let (_, delay) = self.sample_loss_and_delay();
        let Some(endpoints) = self.streams.get(&line).map(|line| line.endpoints) else { return };
        let to = usize::from(endpoints[0] == from);
        let bytes = if let Segment::Bytes(body) = &segment { body.len() } else { 0 };
        let due = self.transmit(from, endpoints[to], bytes) + delay;
        let Some(line) = self.streams.get_mut(&line) else { return };
        // Streams keep their order: nothing arrives before what was sent earlier.
        let due = line.in_flight[to].back().map_or(due, |(before, _)| due.max(*before));
        line.in_flight[to].push_back((due, segment));
    }

    fn deliver_packet(&mut self, from: NodeIndex, to: NodeIndex, packet: Packet) {
        let Some(Some(inbox)) = self.inboxes.get(to) else { return };
        let numbers = [from as u64, to as u64, packet.number()];
        let now = self.now;
        self.trace.note(now, &numbers, || format!("{from} -> {to}: {}", packet.name()));
        // A node that has just crashed receives nothing any more.
        let _ = inbox.send(packet);
    }

    fn deliver_stream(&mut self, id: u64) {
        let now = self.now;
        let Some(stream) = self.streams.get(&id) else { return };
        let [a, b] = stream.endpoints;
        if !self.is_connected(a, b) {
            let since = stream.silent_since.unwrap_or(now);
            if now - since >= IDLE_TIMEOUT {
                return self.drop_stream(id);
            }
            if let Some(stream) = self.streams.get_mut(&id) {
                stream.silent_since = Some(since);
            }
            return;
        }
        let mut arrived = Vec::new();
        let Some(stream) = self.streams.get_mut(&id) else { return };
        stream.silent_since = None;
        for side in 0..2 {
            while stream.in_flight[side].front().is_some_and(|(due, _)| *due <= now) {
                let Some((_, segment)) = stream.in_flight[side].pop_front() else { break };
                arrived.push((stream.endpoints[1 - side], stream.endpoints[side], segment));
            }
        }
        for (from, to, segment) in arrived {
            let is_end = matches!(segment, Segment::End);
            let packet = match segment {
                Segment::Open => Packet::Open { line: id, from },
                Segment::Bytes(body) => Packet::Bytes { line: id, body },
                Segment::End => Packet::End { line: id },
            };
            self.deliver_packet(from, to, packet);
            if is_end {
                // Closing one direction ends the whole session.
                self.streams.remove(&id);
            }
        }
    }

    fn streams_of(&self, node_index: NodeIndex) -> Vec<u64> {
        let node_streams =
            self.streams.iter().filter(|(_, stream)| stream.endpoints.contains(&node_index));
        node_streams.map(|(id, _)| *id).collect()
    }

    /// Closes both ends of a lost connection.
    fn drop_stream(&mut self, id: u64) {
        let Some(stream) = self.streams.remove(&id) else { return };
        let [a, b] = stream.endpoints;
        for (from, to) in [(a, b), (b, a)] {
            self.deliver_packet(from, to, Packet::End { line: id });
        }
    }
}

impl Packet {
    fn name(&self) -> String {
        match self {
            Packet::Request { id, body, .. } => format!("raft request {id}, {} bytes", body.len()),
            Packet::Reply { id, body } => format!("raft reply {id}, {} bytes", body.len()),
            Packet::Failed { id } => format!("raft request {id} failed"),
            Packet::Hello { .. } => "hello".into(),
            Packet::ClientRequest { id, command, .. } => {
                format!("client request {id}: {command:?}")
            }
            Packet::ClientResponse { id, response } => {
                format!("client response {id}: {response:?}")
            }
            Packet::Open { line, .. } => format!("stream {line} opened"),
            Packet::Bytes { line, body } => format!("stream {line}: {} bytes", body.len()),
            Packet::End { line } => format!("stream {line} closed"),
        }
    }

    fn number(&self) -> u64 {
        match self {
            Packet::Request { id, body, .. } => digest(body) ^ id,
            Packet::Reply { id, body } => digest(body) ^ id.rotate_left(8),
            Packet::Failed { id } => id.rotate_left(9),
            Packet::Hello { .. } => 5,
            Packet::ClientRequest { id, .. } => *id,
            Packet::ClientResponse { id, response } => match response {
                ClientResponse::Committed(index) => id.rotate_left(16) ^ index,
                ClientResponse::Rejected(_) => id.rotate_left(17),
                ClientResponse::NotLeader => id.rotate_left(18),
                ClientResponse::Unknown(_) => id.rotate_left(19),
            },
            Packet::Open { line, .. } => line.rotate_left(24),
            Packet::Bytes { line, body } => digest(body) ^ line.rotate_left(25),
            Packet::End { line } => line.rotate_left(26),
        }
    }
}
