//! Sends DNS messages to one server, or to the host's resolver.

use super::{DnsError, Proof, text_of};
use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::timeout;

const UDP_TIMEOUT: Duration = Duration::from_secs(2);
/// A server may sign its zone before it confirms an update.
const TCP_TIMEOUT: Duration = Duration::from_secs(15);
const UDP_BYTES_MAX: usize = 4096;
const ALIASES_MAX: usize = 8;

/// Returns the response of the first address of `server` that has one.
pub(super) async fn exchange(server: &str, request: &Message) -> Result<Message, DnsError> {
    let addresses = bramble_io::resolve_address(server).await?;
    let bytes = request.to_vec()?;
    let mut failure = None;
    for address in addresses {
        let response = match timeout(UDP_TIMEOUT, over_udp(address, &bytes)).await {
            Ok(Ok(response)) if !response.metadata.truncation => Ok(response),
            _ => timeout(TCP_TIMEOUT, over_tcp(address, &bytes))
                .await
                .unwrap_or(Err(io::ErrorKind::TimedOut.into())),
        };
        match response {
            Ok(response) if response.metadata.id == request.metadata.id => return Ok(response),
            Ok(_) => failure = failure.or(Some(io::ErrorKind::InvalidData.into())),
            Err(error) => failure = failure.or(Some(error)),
        }
    }
    let cause = failure.unwrap_or(io::ErrorKind::NotFound.into());
    Err(DnsError::NoResponse { server: server.into(), cause })
}

async fn over_udp(address: SocketAddr, request: &[u8]) -> io::Result<Message> {
    let any: IpAddr =
        if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let (socket, mut response) = (UdpSocket::bind((any, 0)).await?, vec![0; UDP_BYTES_MAX]);
    socket.connect(address).await?;
    socket.send(request).await?;
    let length = socket.recv(&mut response).await?;
    Message::from_vec(&response[..length]).map_err(io::Error::other)
}

async fn over_tcp(address: SocketAddr, request: &[u8]) -> io::Result<Message> {
    let (mut stream, length) = (
        TcpStream::connect(address).await?,
        u16::try_from(request.len()).map_err(io::Error::other)?,
    );
    stream.write_all(&[&length.to_be_bytes(), request].concat()).await?;
    let mut response = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut response).await?;
    Message::from_vec(&response).map_err(io::Error::other)
}

fn request(name: &Name, kind: RecordType) -> Message {
    let mut request = Message::query();
    request.metadata.recursion_desired = true;
    request.add_query(Query::query(name.clone(), kind));
    request
}

pub(super) async fn ask(server: &str, name: &Name, kind: RecordType) -> Result<Message, DnsError> {
    let response = exchange(server, &request(name, kind)).await?;
    match response.metadata.response_code {
        ResponseCode::NoError | ResponseCode::NXDomain => Ok(response),
        code => Err(DnsError::QueryFailed { server: server.into(), name: text_of(name), code }),
    }
}

/// Returns the records of a name according to the first server that responds: of `preferred`, or else of the host.
async fn resolve(name: &Name, kind: RecordType, preferred: &[String]) -> Vec<Record> {
    let config = tokio::fs::read_to_string("/etc/resolv.conf").await.unwrap_or_default();
    let listed = config
        .lines()
        .filter_map(|line| line.trim().strip_prefix("nameserver")?.split_whitespace().next());
    for server in [preferred, &Vec::from_iter(listed.filter_map(crate::acme::dns_server))].concat()
    {
        if let Ok(response) = ask(&server, name, kind).await {
            return response.answers.into_iter().filter(|record| record.name == *name).collect();
        }
    }
    Vec::new()
}

/// Ignores an alias that merely comes from a wildcard, because the challenge's own record will hide it.
pub(super) async fn canonical_name(mut name: Name, servers: &[String]) -> Name {
    let target = async |name: &Name| {
        resolve(name, RecordType::CNAME, servers).await.into_iter().find_map(|record| match record
            .data
        {
            RData::CNAME(target) => Some(target.0),
            _ => None,
        })
    };
    for _ in 0..ALIASES_MAX {
        let Some(next) = target(&name).await else { break };
        let Ok(sibling) = name.base_name().prepend_label("_no-such-name") else { break };
        if target(&sibling).await.as_ref() == Some(&next) {
            break;
        }
        name = next;
    }
    name
}

/// Returns the `HOST:PORT` of the servers in NS records.
pub(super) fn servers_in(records: &[Record]) -> impl Iterator<Item = (&Name, String)> {
    records.iter().filter_map(|record| match &record.data {
        RData::NS(server) => Some((&server.0, format!("{}:53", text_of(&server.0)))),
        _ => None,
    })
}

/// Returns the servers of the closest zone that contains a name.
pub(super) async fn name_servers(name: &Name) -> Result<Vec<String>, DnsError> {
    // The servers of a top-level domain would never have the record.
    for labels in (2..=name.num_labels()).rev() {
        let records = resolve(&name.trim_to(labels.into()), RecordType::NS, &[]).await;
        let servers: Vec<String> = servers_in(&records).map(|(_, server)| server).collect();
        if !servers.is_empty() {
            return Ok(servers);
        }
    }
    Err(DnsError::NoNameServers(text_of(name)))
}

/// A server that refuses the query does not serve the zone to which a CNAME has led, and will never have the record.
pub(super) async fn lacks_record(server: &str, proof: &Proof) -> Result<bool, DnsError> {
    let response = exchange(server, &request(&proof.name, RecordType::TXT)).await?;
    let is_proof = |record: &Record| matches!(&record.data, RData::TXT(text) if text.txt_data.concat() == proof.value.as_bytes());
    let is_refused = response.metadata.response_code == ResponseCode::Refused;
    Ok(!is_refused && !response.answers.iter().any(is_proof))
}
