//! DNS server: authoritative for the cluster's names, and forwards all other queries to the host's
//! DNS servers.

mod forward;
mod upstream;
mod zone;

use bramble_core::services::{Names, ServiceTable};
use bramble_protocol::gateway::{Clients, NamesAt};
use forward::Forwarder;
use hickory_proto::op::{Message, MessageType, OpCode, ResponseCode};
use hickory_proto::rr::DNSClass;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// Maximum number of concurrent queries. Further queries are dropped, and clients retry.
const QUESTIONS_MAX: usize = 256;
/// How many of those queries may be forwarded upstream, so that they cannot starve local queries.
const FORWARDED_MAX: usize = 192;
/// Maximum number of concurrent TCP connections.
const CONNECTIONS_MAX: usize = 256;
/// How long a TCP client may take to send a query or read a response.
const CLIENT_MAX: Duration = Duration::from_secs(3);
/// Maximum size of a UDP query.
const QUESTION_BYTES_MAX: usize = 4096;
/// Maximum size of a UDP response to a client without EDNS.
const PLAIN_BYTES_MAX: usize = 512;
/// Delay after an error on a listening socket, since the error may persist.
const ERROR_PAUSE: Duration = Duration::from_millis(100);

/// Shared state of the DNS server.
pub(crate) struct Dns {
    names: RwLock<Arc<Names>>,
    forwarder: Forwarder,
    questions: Arc<Semaphore>,
    forwarded: Semaphore,
    connections: Arc<Semaphore>,
}

/// How a query arrived.
#[derive(Clone, Copy)]
struct Way {
    /// Whether names outside the cluster are resolved too.
    all: bool,
    /// Whether the query arrived over TCP.
    stream: bool,
    /// The gateway address that received the query.
    at: IpAddr,
}

impl Default for Dns {
    fn default() -> Self {
        Self {
            names: RwLock::default(),
            forwarder: Forwarder::default(),
            questions: Arc::new(Semaphore::new(QUESTIONS_MAX)),
            forwarded: Semaphore::new(FORWARDED_MAX),
            connections: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
        }
    }
}

impl Dns {
    /// Serves names from this table.
    pub fn learn(&self, table: ServiceTable) {
        *self.names.write().unwrap_or_else(PoisonError::into_inner) = Names::of(table).into();
    }

    fn names(&self) -> Arc<Names> {
        self.names.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Records the gateway's own addresses, so that it never forwards queries to itself.
    pub fn listens_at(&self, addresses: Vec<IpAddr>) {
        self.forwarder.skip(addresses);
    }

    /// Waits for in-flight queries to complete, up to the given timeout.
    pub async fn finish(&self, most: Duration) {
        let _ = timeout(most, self.questions.acquire_many(QUESTIONS_MAX as u32)).await;
    }

    /// Returns the response to a message, or `None` if the message should be ignored.
    async fn answer(&self, bytes: &[u8], way: Way) -> Option<Vec<u8>> {
        let question = match Message::from_vec(bytes) {
            Ok(question) => question,
            Err(_) => return malformed(bytes),
        };
        if question.metadata.message_type != MessageType::Query {
            return None;
        }
        let refuse = |code| {
            let mut answer = zone::response(&question);
            answer.metadata.response_code = code;
            answer.to_vec().ok()
        };
        let [query] = &question.queries[..] else { return refuse(ResponseCode::FormErr) };
        if question.metadata.op_code != OpCode::Query {
            return refuse(ResponseCode::NotImp);
        }
        if query.query_class() != DNSClass::IN {
            return refuse(ResponseCode::Refused);
        }
        let (names, name) = (self.names(), query.name().to_ascii());
        if Names::is_ours(&name) || names.is_vip(&name) {
            return fitting(&zone::answer(&names, &question, way.at), &question, way.stream);
        }
        if !way.all {
            return refuse(ResponseCode::Refused);
        }
        let answer = match self.forwarded.try_acquire() {
            Ok(_turn) => self.forwarder.ask(query, bytes, way.stream).await,
            Err(_) => None,
        };
        answer.or_else(|| refuse(ResponseCode::ServFail))
    }
}

/// Encodes a response. If it exceeds the client's UDP size limit, it is truncated so that the
/// client retries over TCP.
fn fitting(answer: &Message, question: &Message, stream: bool) -> Option<Vec<u8>> {
    let bytes = answer.to_vec().ok()?;
    let most = question.edns.as_ref().map_or(PLAIN_BYTES_MAX, |edns| edns.max_payload().into());
    match stream || bytes.len() <= most.max(PLAIN_BYTES_MAX) {
        true => Some(bytes),
        false => answer.truncate().to_vec().ok(),
    }
}

/// Returns FORMERR for an unparsable message that has at least a query header.
fn malformed(bytes: &[u8]) -> Option<Vec<u8>> {
    let [high, low, flags, ..] = bytes else { return None };
    let (is_question, id) = (flags & 0x80 == 0, u16::from_be_bytes([*high, *low]));
    let error = Message::error_msg(id, OpCode::Query, ResponseCode::FormErr);
    (is_question && bytes.len() >= 12).then(|| error.to_vec().ok())?
}

/// Returns whether this client may resolve all names or only the cluster's, or `None` if it is not
/// served at all.
fn all_names(at: NamesAt, client: IpAddr) -> Option<bool> {
    let Clients::Near(bits) = at.clients else { return Some(false) };
    let (IpAddr::V4(own), IpAddr::V4(client)) = (at.ip, client) else { return None };
    let network =
        |ip: Ipv4Addr| ip.to_bits().checked_shr(32 - u32::from(bits.min(32))).unwrap_or(0);
    (network(own) == network(client)).then_some(true)
}

/// Serves DNS over UDP.
pub(crate) async fn udp(dns: Arc<Dns>, socket: UdpSocket, at: NamesAt) {
    let socket = Arc::new(socket);
    let mut bytes = vec![0; QUESTION_BYTES_MAX];
    loop {
        let (count, client) = match socket.recv_from(&mut bytes).await {
            Ok(received) => received,
            // For example, an ICMP error from a client that did not wait for its response.
            Err(_) => {
                tokio::time::sleep(ERROR_PAUSE).await;
                continue;
            }
        };
        let Some(all) = all_names(at, client.ip()) else { continue };
        let Ok(turn) = dns.questions.clone().try_acquire_owned() else { continue };
        let (dns, socket, question) = (dns.clone(), socket.clone(), bytes[..count].to_vec());
        tokio::spawn(async move {
            if let Some(answer) = dns.answer(&question, Way { all, stream: false, at: at.ip }).await
            {
                // A client that is gone needs no response.
                let _ = socket.send_to(&answer, client).await;
            }
            drop(turn);
        });
    }
}

/// Serves DNS over TCP.
pub(crate) async fn tcp(dns: Arc<Dns>, listener: TcpListener, at: NamesAt) {
    loop {
        let Ok(turn) = dns.connections.clone().acquire_owned().await else { return };
        match listener.accept().await {
            Ok((stream, client)) => {
                if let Some(all) = all_names(at, client.ip()) {
                    let way = Way { all, stream: true, at: at.ip };
                    tokio::spawn(converse(dns.clone(), stream, way, turn));
                }
            }
            Err(_) => tokio::time::sleep(ERROR_PAUSE).await,
        }
    }
}

/// Serves the queries of one connection sequentially.
async fn converse(
    dns: Arc<Dns>,
    mut stream: TcpStream,
    way: Way,
    _turn: OwnedSemaphorePermit,
) -> io::Result<()> {
    loop {
        let question = timeout(CLIENT_MAX, async {
            let mut question = vec![0; stream.read_u16().await?.into()];
            stream.read_exact(&mut question).await?;
            Ok::<_, io::Error>(question)
        });
        let question = question.await??;
        let _turn = dns.questions.clone().acquire_owned().await;
        let Some(answer) = dns.answer(&question, way).await else { return Ok(()) };
        let length = u16::try_from(answer.len()).map_err(io::Error::other)?;
        let answer = [&length.to_be_bytes()[..], &answer].concat();
        timeout(CLIENT_MAX, stream.write_all(&answer)).await??;
    }
}

/// Handles arbitrary bytes as a query, for fuzzing.
#[cfg(fuzzing)]
pub fn answer_any(bytes: &[u8]) {
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    let way = Way { all: false, stream: false, at: IpAddr::V4(Ipv4Addr::LOCALHOST) };
    let answer = runtime.block_on(Dns::default().answer(bytes, way));
    assert!(answer.is_none_or(|answer| answer.len() <= QUESTION_BYTES_MAX));
}

#[cfg(test)]
mod tests;
