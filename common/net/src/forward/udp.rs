//! UDP proxy that forwards datagrams between many clients and their servers.

use super::datagram::{UdpClient, WildcardUdpSocket};
use std::cell::RefCell;
use std::collections::HashMap;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

/// Maximum number of concurrent clients per port.
const CLIENTS_MAX: usize = 4096;
/// Maximum number of queued datagrams per client. Further datagrams are dropped, as UDP allows.
const QUEUE_MAX: usize = 64;
/// Idle timeouts of a client. The shorter timeout applies if the client has sent a single request
/// and received a reply.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
const SINGLE_REQUEST_IDLE_TIMEOUT: Duration = Duration::from_secs(2);
/// Largest UDP payload, in bytes.
const DATAGRAM_BYTES_MAX: usize = 65_507;

thread_local! {
    /// A buffer shared by all clients on this thread, so that idle clients need no buffer.
    static REPLY_BUFFER: RefCell<Box<[u8]>> = RefCell::new(vec![0; DATAGRAM_BYTES_MAX].into());
}

/// Forwards every datagram that arrives at `socket`, and the replies. The `server` callback selects
/// a destination from the client's address and its previous destination. If the callback returns
/// `None`, the datagram is dropped.
pub async fn forward_udp(
    socket: WildcardUdpSocket,
    server: impl Fn(SocketAddr, Option<SocketAddr>) -> Option<SocketAddr>,
) {
    let socket = Arc::new(socket);
    let mut clients: HashMap<UdpClient, (SocketAddr, mpsc::Sender<Vec<u8>>)> = HashMap::new();
    let mut tasks = JoinSet::new();
    let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
    loop {
        while tasks.try_join_next().is_some() {}
        // An error here means that a client rejected an earlier reply (ICMP); the port stays open.
        let Ok((length, from)) = socket.receive(&mut buffer).await else { continue };
        let previous_server = clients.get(&from).filter(|(_, queue)| !queue.is_closed());
        let previous_server = previous_server.map(|(server, _)| *server);
        let Some(to) = server(from.client, previous_server) else { continue };
        if previous_server != Some(to) {
            clients.remove(&from);
            clients.retain(|_, (_, queue)| !queue.is_closed());
            if clients.len() >= CLIENTS_MAX {
                continue;
            }
            let (queue, datagrams) = mpsc::channel(QUEUE_MAX);
            clients.insert(from, (to, queue));
            tasks.spawn(forward_client(socket.clone(), from, to, datagrams));
        }
        if let Some((_, queue)) = clients.get(&from) {
            // A full queue drops the datagram, as UDP allows.
            let _ = queue.try_send(buffer[..length].to_vec());
        }
    }
}

/// Copies one client's datagrams in both directions until the idle timeout.
async fn forward_client(
    socket: Arc<WildcardUdpSocket>,
    client: UdpClient,
    to: SocketAddr,
    mut datagrams: mpsc::Receiver<Vec<u8>>,
) {
    let Ok(upstream) = connect(to).await else { return };
    let (mut sent, mut responded) = (0_u32, false);
    loop {
        let idle_timeout =
            if sent == 1 && responded { SINGLE_REQUEST_IDLE_TIMEOUT } else { IDLE_TIMEOUT };
        // Lost datagrams and rejections (ICMP) are normal for UDP: only a timeout ends this loop.
        tokio::select! {
            datagram = datagrams.recv() => match datagram {
                Some(datagram) => {
                    sent = sent.saturating_add(1);
                    let _ = upstream.send(&datagram).await;
                }
                None => return,
            },
            Ok(()) = upstream.readable() => {
                let response = REPLY_BUFFER.with_borrow_mut(|buffer| {
                    upstream.try_recv(buffer).map(|length| buffer[..length].to_vec())
                });
                if let Ok(response) = response {
                    responded = true;
                    let _ = socket.reply(client, &response).await;
                }
            }
            () = tokio::time::sleep(idle_timeout) => return,
        }
    }
}

async fn connect(to: SocketAddr) -> io::Result<UdpSocket> {
    let local_addr: SocketAddr = match to {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    };
    let socket = UdpSocket::bind(local_addr).await?;
    socket.connect(to).await?;
    Ok(socket)
}
