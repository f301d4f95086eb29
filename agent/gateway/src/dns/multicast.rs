//! Resolves names under `.local` with multicast DNS (RFC 6762) and with the upstream servers, since
//! many private networks use that domain too.

use super::forward::{Forwarder, RESPONSE_BYTES_MAX, with_client_id, with_random_id};
use super::upstream::Servers;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::RecordType;
use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;
use socket2::SockRef;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio::time::timeout;

const LOCAL: &str = "local";
const MULTICAST: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(224, 0, 0, 251)), 5353);
/// Timeout for a multicast query. Hosts normally respond in a fraction of this time.
const MULTICAST_TIMEOUT: Duration = Duration::from_millis(700);

/// Returns whether a lowercase name without a trailing dot is under `.local`.
pub(super) fn is_local_name(name: &str) -> bool {
    name.rsplit('.').next() == Some(LOCAL)
}

/// Returns the first response that has records. Public fallback servers are not queried.
pub(super) async fn resolve(
    forwarder: &Forwarder,
    servers: &Servers,
    request: &Message,
    bytes: &[u8],
    tcp: bool,
) -> Option<Vec<u8>> {
    first_positive(request, forwarder.forward(&servers.0, bytes, tcp), query(bytes)).await
}

async fn first_positive(
    request: &Message,
    unicast: impl Future<Output = Option<Vec<u8>>>,
    multicast: impl Future<Output = Option<Vec<u8>>>,
) -> Option<Vec<u8>> {
    let query = request.queries.first()?;
    let unicast = async {
        if query.name().num_labels() > 2 {
            unicast.await
        } else {
            // Some routers ignore queries for `HOST.local`, which must not delay the result.
            timeout(MULTICAST_TIMEOUT, unicast).await.ok().flatten()
        }
    };
    let mut exists = false;
    let positive = async {
        let bytes = unicast.await?;
        let response = Message::from_vec(&bytes).ok()?;
        exists = response.metadata.response_code == ResponseCode::NoError;
        (response.metadata.truncation || !response.answers.is_empty()).then_some(bytes)
    };
    tokio::select! {
        Some(response) = positive => return Some(response),
        Some(response) = multicast => return Some(response),
        else => {}
    }
    let mut response = super::zone::empty_response(request);
    // Many hosts have no IPv6 address and stay silent, and NXDOMAIN would fail musl's whole lookup.
    if !exists && query.query_type() != RecordType::AAAA {
        response.metadata.response_code = ResponseCode::NXDomain;
    }
    response.to_vec().ok()
}

/// Sends the query to all local networks and returns the first response.
async fn query(request: &[u8]) -> Option<Vec<u8>> {
    let (packet, id) = with_random_id(request);
    let mut responses = FuturesUnordered::new();
    for local_ip in multicast_interfaces() {
        let Ok(socket) = UdpSocket::bind((local_ip, 0)).await else { continue };
        let ready = SockRef::from(&socket).set_multicast_if_v4(&local_ip);
        if ready.is_ok() && socket.send_to(&packet, MULTICAST).await.is_ok() {
            responses.push(receive_response(socket, id));
        }
    }
    let response = timeout(MULTICAST_TIMEOUT, responses.next()).await.ok()??;
    Some(with_client_id(request, &response))
}

async fn receive_response(socket: UdpSocket, id: [u8; 2]) -> Vec<u8> {
    let mut bytes = vec![0; RESPONSE_BYTES_MAX];
    loop {
        match socket.recv(&mut bytes).await {
            Ok(count) if bytes[..count].starts_with(&id) => return bytes[..count].to_vec(),
            Ok(_) => {}
            Err(_) => std::future::pending().await,
        }
    }
}

/// Returns one IPv4 address per multicast interface of this host, excluding container interfaces.
fn multicast_interfaces() -> Vec<Ipv4Addr> {
    let mut seen = BTreeSet::new();
    let all = getifaddrs().into_iter().flatten();
    let usable = InterfaceFlags::IFF_UP | InterfaceFlags::IFF_MULTICAST;
    let containers = ["bramble", "veth", "docker", "br-"];
    let all = all.filter(|interface| {
        interface.flags.contains(usable) && !interface.flags.contains(InterfaceFlags::IFF_LOOPBACK)
    });
    let all = all.filter(|interface| {
        !containers.iter().any(|name| interface.interface_name.starts_with(name))
    });
    let first = all.filter_map(|interface| {
        let ip = interface.address?.as_sockaddr_in()?.ip();
        seen.insert(interface.interface_name).then_some(ip)
    });
    first.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use ResponseCode::{NXDomain, NoError};
    use hickory_proto::op::Query;
    use hickory_proto::rr::{Name, RData, Record};

    #[tokio::test(start_paused = true)]
    async fn either_source_can_resolve_a_local_name() {
        let (found, empty, unknown) = (Some((NoError, 1)), Some((NoError, 0)), Some((NXDomain, 0)));
        let rows = [
            ("nas.corp.local.", RecordType::A, (3000, found), None, found),
            ("nas.local.", RecordType::A, (10, found), None, found),
            ("printer.local.", RecordType::A, (10, unknown), found, found),
            ("printer.local.", RecordType::AAAA, (10, unknown), None, empty),
            ("nas.corp.local.", RecordType::MX, (10, empty), None, empty),
            ("other.local.", RecordType::A, (3000, found), None, unknown),
        ];
        for (name, kind, (delay_ms, unicast), multicast, expected) in rows {
            let (mut request, name) = (Message::query(), Name::from_ascii(name).unwrap());
            request.add_query(Query::query(name.clone(), kind));
            let respond = async |delay_ms, result: Option<(ResponseCode, usize)>| {
                tokio::time::sleep(Duration::from_millis(delay_ms)).await;
                let ((code, count), mut response) = (result?, request.clone().into_response());
                response.metadata.response_code = code;
                let data = RData::A(Ipv4Addr::new(192, 168, 1, 9).into());
                response.answers = vec![Record::from_rdata(name.clone(), 60, data); count];
                response.to_vec().ok()
            };
            let response =
                first_positive(&request, respond(delay_ms, unicast), respond(100, multicast));
            let response = Message::from_vec(&response.await.unwrap()).unwrap();
            let result = (response.metadata.response_code, response.answers.len());
            assert_eq!(Some(result), expected, "{name} {kind}");
        }
    }
}
