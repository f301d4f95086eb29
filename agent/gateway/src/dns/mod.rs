//! DNS server: authoritative for the cluster's names, and forwards all other queries to the host's
//! DNS servers. The source address of a query identifies the task, and thereby its networks.

mod forward;
mod multicast;
mod upstream;
mod zone;

use bramble_core::model::{AgentId, HostAlert, HostAlertKind};
use bramble_core::services::{
    Cidr, DnsAnswer, DnsClient, DnsQuery, DnsRecords, ServiceTable, VIP_RANGE,
};
use bramble_protocol::gateway::{DnsClients, DnsListener, PortForward};
use forward::Forwarder;
use hickory_proto::op::{Message, MessageType, OpCode, ResponseCode};
use hickory_proto::rr::{DNSClass, Name};
use parking_lot::{Mutex, MutexGuard, RwLock};
use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use upstream::{HostResolver, LocalNode};

/// Maximum number of concurrent queries. Further queries are dropped, and clients retry.
const QUERIES_MAX: usize = 256;
/// Maximum number of concurrent queries that are forwarded upstream. It is below `QUERIES_MAX`, so
/// that they cannot starve queries for cluster names.
const FORWARDED_MAX: usize = 192;
/// Maximum number of concurrent TCP connections.
const CONNECTIONS_MAX: usize = 256;
/// How long a TCP client may take to send a query or read a response.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum size of a UDP query.
const QUERY_BYTES_MAX: usize = 4096;
/// Maximum size of a UDP response to a client without EDNS.
const PLAIN_BYTES_MAX: usize = 512;
/// Delay after an error on a listening socket, since the error may persist.
const ERROR_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Shared state of the DNS server.
pub(crate) struct Dns {
    names: RwLock<Arc<DnsRecords>>,
    node: Mutex<LocalNode>,
    /// The service ports that other processes use.
    occupied_ports: Mutex<BTreeSet<u16>>,
    /// The nodes to which the tunnels are down.
    unreachable: Mutex<BTreeSet<AgentId>>,
    /// Whether nftables is unusable, so that nothing routes the addresses of VIPs.
    lacks_rules: AtomicBool,
    host_resolver: Mutex<HostResolver>,
    forwarder: Forwarder,
    queries: Arc<Semaphore>,
    forwarded: Semaphore,
    connections: Arc<Semaphore>,
}

/// How a query arrived.
#[derive(Clone, Copy)]
struct QueryContext {
    /// Whether names outside the cluster are resolved too.
    recursive: bool,
    /// Whether the query arrived over TCP.
    tcp: bool,
    /// The gateway address that received the query.
    local_ip: IpAddr,
    client_ip: IpAddr,
}

impl QueryContext {
    /// Returns the context of a query, or `None` if the listener does not serve the client.
    fn of(endpoint: DnsListener, client: SocketAddr, tcp: bool) -> Option<QueryContext> {
        let recursive = allows_recursion(endpoint, client.ip())?;
        Some(QueryContext { recursive, tcp, local_ip: endpoint.ip, client_ip: client.ip() })
    }
}

impl Default for Dns {
    fn default() -> Self {
        Self {
            names: RwLock::default(),
            node: Mutex::default(),
            occupied_ports: Mutex::default(),
            unreachable: Mutex::default(),
            lacks_rules: AtomicBool::default(),
            host_resolver: Mutex::default(),
            forwarder: Forwarder::default(),
            queries: Arc::new(Semaphore::new(QUERIES_MAX)),
            forwarded: Semaphore::new(FORWARDED_MAX),
            connections: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
        }
    }
}

impl Dns {
    /// Replaces the DNS records with the records for this service table.
    pub fn set_table(&self, table: ServiceTable) {
        let names = self.names().updated(table);
        *self.names.write() = names.into();
    }

    fn names(&self) -> Arc<DnsRecords> {
        self.names.read().clone()
    }

    /// Records the gateway's own addresses, so that it never forwards queries to itself.
    pub fn set_own_addresses(&self, addresses: Vec<IpAddr>) {
        lock(&self.node).own_addresses = addresses;
    }

    /// Records the published ports, which identify the bridge containers that are DNS servers.
    pub fn set_published_ports(&self, published: &[PortForward]) {
        lock(&self.node).set_published_ports(published);
    }

    /// Records the service ports that other processes use, so that VIP names do not lead to them.
    pub fn set_occupied_ports(&self, ports: BTreeSet<u16>) {
        *lock(&self.occupied_ports) = ports;
    }

    /// Records the nodes to which the tunnels are down, so that names avoid their tasks.
    pub fn set_unreachable(&self, nodes: BTreeSet<AgentId>) {
        *lock(&self.unreachable) = nodes;
    }

    /// Records the alert of the service ports, which shows whether their rules are in place.
    pub fn set_services_alert(&self, alert: Option<&HostAlert>) {
        let kinds = [HostAlertKind::NftMissing, HostAlertKind::RulesetRejected];
        self.lacks_rules
            .store(alert.is_some_and(|alert| kinds.contains(&alert.kind)), Ordering::Relaxed);
    }

    /// Returns whether a local client can connect to the addresses of VIPs. The host itself needs a
    /// route for them, which connecting a UDP socket checks without sending anything.
    fn can_reach_vips(&self, client: IpAddr) -> bool {
        let has_route = || {
            let socket = std::net::UdpSocket::bind((std::net::Ipv4Addr::UNSPECIFIED, 0));
            socket.and_then(|socket| socket.connect((VIP_RANGE.gateway(), 9))).is_ok()
        };
        !self.lacks_rules.load(Ordering::Relaxed) && (!client.is_loopback() || has_route())
    }

    /// Waits for in-flight queries to complete, up to the given timeout.
    pub async fn drain(&self, max_wait: Duration) {
        let _ = timeout(max_wait, self.queries.acquire_many(QUERIES_MAX as u32)).await;
    }

    /// Returns the response to a message, or `None` if the message should be ignored.
    async fn respond(&self, bytes: &[u8], context: QueryContext) -> Option<Vec<u8>> {
        let request = match Message::from_vec(bytes) {
            Ok(request) => request,
            Err(_) => return malformed(bytes),
        };
        if request.metadata.message_type != MessageType::Query {
            return None;
        }
        let refuse = |code| {
            let mut response = zone::empty_response(&request);
            response.metadata.response_code = code;
            response.to_vec().ok()
        };
        let [query] = &request.queries[..] else { return refuse(ResponseCode::FormErr) };
        if request.metadata.op_code != OpCode::Query {
            return refuse(ResponseCode::NotImp);
        }
        if query.query_class() != DNSClass::IN {
            return refuse(ResponseCode::Refused);
        }
        let (names, name) = (self.names(), name_text(query.name()));
        let client = if context.recursive {
            names.member(context.client_ip).map_or(DnsClient::Local, DnsClient::Member)
        } else {
            DnsClient::Remote
        };
        // Such a client gets the node's address, as hosts on the LAN do.
        let needs_node_address = matches!(client, DnsClient::Local)
            && name.contains(".l4lb.")
            && !self.can_reach_vips(context.client_ip);
        let client = if needs_node_address { DnsClient::Remote } else { client };
        let is_internal = matches!(client, DnsClient::Member(task) if task.group.is_internal());
        let answer = {
            let (server, occupied_ports) = (context.local_ip, &*lock(&self.occupied_ports));
            let unreachable = &*lock(&self.unreachable);
            names.lookup(&DnsQuery { name: &name, client, server, occupied_ports, unreachable })
        };
        // Forwarding would give a task on internal networks a channel to the outside.
        if let Some(answer) = answer.or_else(|| is_internal.then(DnsAnswer::default)) {
            let response = zone::authoritative_response(answer, &request, context.local_ip);
            return encode_or_truncate(&response, &request, context.tcp);
        }
        if !context.recursive {
            return refuse(ResponseCode::Refused);
        }
        let Ok(_permit) = self.forwarded.try_acquire() else {
            return refuse(ResponseCode::ServFail);
        };
        let is_member = matches!(client, DnsClient::Member(_));
        let servers = {
            let (node, mut host) = (lock(&self.node), lock(&self.host_resolver));
            upstream::servers_for(context.client_ip, &names, &node, &mut host)
        };
        // A slow query must not keep an outdated table in memory.
        drop(names);
        let response = if multicast::is_local_name(&name) {
            multicast::resolve(&self.forwarder, &servers, &request, bytes, context.tcp).await
        } else {
            self.forwarder.forward(servers.or_fallback(), bytes, context.tcp).await
        };
        match response {
            Some(response) if is_member => Some(zone::with_short_negative_ttl(response)),
            Some(response) => Some(response),
            None => refuse(ResponseCode::ServFail),
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

/// Returns a name in lowercase, without a trailing dot. Bytes that no cluster name contains,
/// including dots within a label, become `?`.
fn name_text(name: &Name) -> String {
    let character = |byte: &u8| {
        if byte.is_ascii_alphanumeric() || b"-_".contains(byte) {
            char::from(byte.to_ascii_lowercase())
        } else {
            '?'
        }
    };
    let labels = name.iter().map(|label| label.iter().map(character).collect());
    labels.collect::<Vec<String>>().join(".")
}

/// Encodes a response. If it exceeds the client's UDP size limit, it is truncated so that the
/// client retries over TCP.
fn encode_or_truncate(response: &Message, request: &Message, tcp: bool) -> Option<Vec<u8>> {
    let bytes = response.to_vec().ok()?;
    let max_bytes = request.edns.as_ref().map_or(PLAIN_BYTES_MAX, |edns| edns.max_payload().into());
    if tcp || bytes.len() <= max_bytes.max(PLAIN_BYTES_MAX) {
        Some(bytes)
    } else {
        response.truncate().to_vec().ok()
    }
}

/// Returns FORMERR for an unparsable message that has at least a query header.
fn malformed(bytes: &[u8]) -> Option<Vec<u8>> {
    let [high, low, flags, ..] = bytes else { return None };
    let (is_query, id) = (flags & 0x80 == 0, u16::from_be_bytes([*high, *low]));
    let error = Message::error_msg(id, OpCode::Query, ResponseCode::FormErr);
    (is_query && bytes.len() >= 12).then(|| error.to_vec().ok())?
}

/// Returns `Some(true)` if the client may resolve any name, `Some(false)` if it may resolve only
/// cluster names, and `None` if it is not served at all.
fn allows_recursion(endpoint: DnsListener, client: IpAddr) -> Option<bool> {
    let DnsClients::Subnet(bits) = endpoint.clients else { return Some(false) };
    let network = Cidr::new(endpoint.ip, bits.min(32)).filter(|network| network.is_ipv4())?;
    network.contains(client).then_some(true)
}

/// Serves DNS over UDP.
pub(crate) async fn udp(dns: Arc<Dns>, socket: UdpSocket, endpoint: DnsListener) {
    let socket = Arc::new(socket);
    let mut bytes = vec![0; QUERY_BYTES_MAX];
    loop {
        let (count, client) = match socket.recv_from(&mut bytes).await {
            Ok(received) => received,
            // One cause is an ICMP error from a client that did not wait for its response.
            Err(_) => {
                tokio::time::sleep(ERROR_RETRY_DELAY).await;
                continue;
            }
        };
        let Some(context) = QueryContext::of(endpoint, client, false) else { continue };
        let Ok(permit) = dns.queries.clone().try_acquire_owned() else { continue };
        let (dns, socket, request) = (dns.clone(), socket.clone(), bytes[..count].to_vec());
        tokio::spawn(async move {
            if let Some(response) = dns.respond(&request, context).await {
                // Send errors are ignored because the client may have gone.
                let _ = socket.send_to(&response, client).await;
            }
            drop(permit);
        });
    }
}

/// Serves DNS over TCP.
pub(crate) async fn tcp(dns: Arc<Dns>, listener: TcpListener, endpoint: DnsListener) {
    loop {
        let Ok(permit) = dns.connections.clone().acquire_owned().await else { return };
        match listener.accept().await {
            Ok((stream, client)) => {
                if let Some(context) = QueryContext::of(endpoint, client, true) {
                    tokio::spawn(serve_connection(dns.clone(), stream, context, permit));
                }
            }
            Err(_) => tokio::time::sleep(ERROR_RETRY_DELAY).await,
        }
    }
}

/// Serves the queries of one connection sequentially.
async fn serve_connection(
    dns: Arc<Dns>,
    mut stream: TcpStream,
    context: QueryContext,
    _permit: OwnedSemaphorePermit,
) -> io::Result<()> {
    loop {
        let request = timeout(CLIENT_TIMEOUT, async {
            let mut request = vec![0; stream.read_u16().await?.into()];
            stream.read_exact(&mut request).await?;
            Ok::<_, io::Error>(request)
        });
        let request = request.await??;
        let _permit = dns.queries.clone().acquire_owned().await;
        let Some(response) = dns.respond(&request, context).await else { return Ok(()) };
        let length = u16::try_from(response.len()).map_err(io::Error::other)?;
        let response = [&length.to_be_bytes()[..], &response].concat();
        timeout(CLIENT_TIMEOUT, stream.write_all(&response)).await??;
    }
}

/// Handles arbitrary bytes as a query, for fuzzing.
#[cfg(feature = "fuzzing")]
pub fn handle_fuzz_query(bytes: &[u8]) {
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    let ip = IpAddr::from([127, 0, 0, 1]);
    let context = QueryContext { recursive: false, tcp: false, local_ip: ip, client_ip: ip };
    let response = runtime.block_on(Dns::default().respond(bytes, context));
    assert!(response.is_none_or(|response| response.len() <= QUERY_BYTES_MAX));
}

#[cfg(test)]
mod tests;
