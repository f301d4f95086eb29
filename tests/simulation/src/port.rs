//! A node's network endpoint. Matches replies to requests and routes bytes to their streams. Lives
//! as long as the node's runtime.

use crate::net::{Net, NodeIndex, Packet};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex, split};
use tokio::sync::{mpsc, oneshot};

/// Buffer size between the network and a stream's reader.
const PIPE_BYTES: usize = 16 * 1024;
/// Pause after which a stream sends a keep-alive, as in `net::transport`.
const KEEP_ALIVE: Duration = Duration::from_secs(1);

pub struct Port {
    pub net: Net,
    pub me: NodeIndex,
    pending: Mutex<PendingRequests>,
    streams: Mutex<BTreeMap<u64, LocalEnd>>,
}

/// The local end of a stream.
struct LocalEnd {
    bytes: mpsc::UnboundedSender<Option<Vec<u8>>>,
    /// Counts the packets that arrived.
    packets: Arc<AtomicU64>,
}

type PendingRequests = BTreeMap<u64, oneshot::Sender<Vec<u8>>>;

/// Removes a request when its future is dropped.
struct RequestGuard<'a>(&'a Port, u64);

impl Drop for RequestGuard<'_> {
    fn drop(&mut self) {
        self.0.pending().remove(&self.1);
    }
}

impl Port {
    pub fn new(net: Net, node_index: NodeIndex) -> Arc<Self> {
        Arc::new(Self { net, me: node_index, pending: Mutex::default(), streams: Mutex::default() })
    }

    fn pending(&self) -> MutexGuard<'_, PendingRequests> {
        self.pending.lock()
    }

    /// Sends a request to another master. Returns `None` if the connection is lost.
    pub async fn request(&self, to: NodeIndex, body: Vec<u8>) -> Option<Vec<u8>> {
        let (sender, response) = oneshot::channel();
        let id = self.net.call(self.me, to, body);
        self.pending().insert(id, sender);
        let _guard = RequestGuard(self, id);
        response.await.ok()
    }

    /// Opens a stream to `to`.
    pub fn dial(self: &Arc<Self>, to: NodeIndex) -> DuplexStream {
        let line = self.net.open(self.me, to);
        self.attach(line).0
    }

    /// Returns the local end of a stream and a counter of its received packets. The stream closes
    /// when the local end is dropped or the network closes it.
    pub fn attach(self: &Arc<Self>, line: u64) -> (DuplexStream, Arc<AtomicU64>) {
        let (local, remote) = duplex(PIPE_BYTES);
        let (sender, incoming) = mpsc::unbounded_channel();
        let packets = Arc::new(AtomicU64::new(0));
        let local_end = LocalEnd { bytes: sender, packets: packets.clone() };
        self.streams.lock().insert(line, local_end);
        tokio::spawn(self.clone().pump(line, remote, incoming));
        (local, packets)
    }

    async fn pump(
        self: Arc<Self>,
        line: u64,
        remote: DuplexStream,
        mut incoming: mpsc::UnboundedReceiver<Option<Vec<u8>>>,
    ) {
        let (mut reader, mut write) = split(remote);
        let outward = async {
            let mut bytes = vec![0; PIPE_BYTES];
            loop {
                match tokio::time::timeout(KEEP_ALIVE, reader.read(&mut bytes)).await {
                    Ok(Ok(count @ 1..)) => self.net.write(line, self.me, &bytes[..count]),
                    Ok(_) => return,
                    Err(_) => self.net.write(line, self.me, &[]),
                }
            }
        };
        let inward = async {
            while let Some(Some(bytes)) = incoming.recv().await {
                if write.write_all(&bytes).await.is_err() {
                    return;
                }
            }
        };
        tokio::select! {
            biased;
            () = outward => {}
            () = inward => {}
        }
        self.net.finish(line, self.me);
        self.streams.lock().remove(&line);
    }

    /// Consumes a packet that belongs to one of this node's requests or streams. Returns any other
    /// packet.
    pub fn take(&self, packet: Packet) -> Option<Packet> {
        let (line, bytes) = match packet {
            Packet::Reply { id, body } => {
                let waiting = self.pending().remove(&id);
                if let Some(waiting) = waiting {
                    // The request may have been dropped meanwhile.
                    let _ = waiting.send(body);
                }
                return None;
            }
            Packet::Failed { id } => {
                self.pending().remove(&id);
                return None;
            }
            Packet::Bytes { line, body } => (line, Some(body)),
            Packet::End { line } => (line, None),
            other => return Some(other),
        };
        let lines = self.streams.lock();
        if let Some(local) = lines.get(&line) {
            local.packets.fetch_add(1, Ordering::Relaxed);
            // A stream that has just ended receives nothing more.
            let _ = local.bytes.send(bytes);
        }
        None
    }
}
