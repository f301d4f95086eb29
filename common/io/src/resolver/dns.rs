//! Queries DNS servers in their order, as glibc does. The first server may know names that the
//! others deny, so a later one is asked only if it fails or stays silent.

use super::ResolveError;
use futures_util::StreamExt;
use futures_util::future::{Either, select};
use futures_util::stream::FuturesUnordered;
use hickory_resolver::TokioResolver;
use hickory_resolver::config::{ResolveHosts, ResolverConfig, ResolverOpts};
use hickory_resolver::net::NetError;
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::proto::rr::RecordType;
use std::net::IpAddr;
use std::pin::pin;
use std::time::Duration;
use tokio::time::timeout;

/// Total timeout across all DNS servers and search domains. It is shorter than the connect timeout
/// of HTTP clients, so that their errors identify DNS as the cause.
const DNS_TIMEOUT: Duration = Duration::from_secs(8);
/// Maximum timeout for one query. It leaves time to try three servers.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to wait for IPv6 addresses after the IPv4 ones. Some routers drop AAAA queries.
const IPV6_GRACE: Duration = Duration::from_millis(500);

pub async fn query(
    host: &str,
    (config, mut options): (ResolverConfig, ResolverOpts),
    with_ipv6: bool,
) -> Result<Vec<IpAddr>, ResolveError> {
    options.use_hosts_file = ResolveHosts::Never;
    options.timeout = options.timeout.min(QUERY_TIMEOUT);
    let in_order = async {
        let (mut servers, mut pending) = (config.name_servers.iter(), FuturesUnordered::new());
        let mut failure = NetError::NoConnections;
        loop {
            if let Some(server) = servers.next() {
                let mut config = config.clone();
                config.name_servers = vec![server.clone()];
                pending.push(query_server(host, (config, options.clone()), with_ipv6));
            }
            match timeout(options.timeout, pending.next()).await {
                Ok(Some(Err(error))) if !error.is_no_records_found() => failure = error,
                Ok(Some(result)) => return result,
                Ok(None) => return Err(failure),
                Err(_silent) => {}
            }
        }
    };
    match timeout(DNS_TIMEOUT, in_order).await.unwrap_or(Err(NetError::Timeout)) {
        Ok(addresses) if !addresses.is_empty() => Ok(addresses),
        Err(NetError::Timeout | NetError::NoConnections | NetError::Io(_)) => {
            Err(ResolveError::NoResponse(host.into()))
        }
        Err(error) if !error.is_no_records_found() => {
            Err(ResolveError::Failed { host: host.into(), reason: error.to_string() })
        }
        _ => Err(ResolveError::NotFound(host.into())),
    }
}

async fn query_server(
    host: &str,
    (config, options): (ResolverConfig, ResolverOpts),
    with_ipv6: bool,
) -> Result<Vec<IpAddr>, NetError> {
    let builder = TokioResolver::builder_with_config(config, TokioRuntimeProvider::default());
    let resolver = builder.with_options(options).build()?;
    let ipv4 = pin!(addresses(&resolver, host, RecordType::A));
    if !with_ipv6 {
        return ipv4.await;
    }
    let ipv6 = pin!(addresses(&resolver, host, RecordType::AAAA));
    let results = match select(ipv4, ipv6).await {
        Either::Left((ipv4, ipv6)) => {
            let wait = if ipv4.is_ok() { IPV6_GRACE } else { QUERY_TIMEOUT };
            (ipv4, timeout(wait, ipv6).await.unwrap_or(Err(NetError::Timeout)))
        }
        Either::Right((ipv6 @ Ok(_), ipv4)) => {
            (timeout(QUERY_TIMEOUT, ipv4).await.unwrap_or(Err(NetError::Timeout)), ipv6)
        }
        Either::Right((ipv6, ipv4)) => (ipv4.await, ipv6),
    };
    match results {
        (Err(error), Err(_)) => Err(error),
        (ipv4, ipv6) => Ok(ipv4.into_iter().chain(ipv6).flatten().collect()),
    }
}

async fn addresses(
    resolver: &TokioResolver,
    host: &str,
    kind: RecordType,
) -> Result<Vec<IpAddr>, NetError> {
    let lookup = resolver.lookup(host, kind).await?;
    Ok(lookup.answers().iter().filter_map(|record| record.data.ip_addr()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use hickory_resolver::config::NameServerConfig;
    use tokio::net::UdpSocket;

    #[derive(Clone, Copy)]
    enum Behavior {
        /// Responds late to queries for IPv4 addresses, and never to others.
        SlowWithoutIpv6,
        Code(u8),
        Silent,
    }
    use Behavior::{Code, Silent, SlowWithoutIpv6};
    const NXDOMAIN: Behavior = Code(3);
    const REFUSED: Behavior = Code(5);

    async fn server(behavior: Behavior) -> NameServerConfig {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let mut config = NameServerConfig::udp([127, 0, 0, 1].into());
        config.connections[0].port = socket.local_addr().unwrap().port();
        tokio::spawn(async move {
            let mut buffer = [0; 512];
            while let Ok((_, client)) = socket.recv_from(&mut buffer).await {
                let name_end = 12 + buffer[12..].iter().position(|byte| *byte == 0).unwrap();
                let mut response = buffer[..name_end + 5].to_vec();
                response[2..12].copy_from_slice(&[0x81, 0x80, 0, 1, 0, 0, 0, 0, 0, 0]);
                match behavior {
                    Code(code) => response[3] |= code,
                    SlowWithoutIpv6 if response[name_end + 2] == 1 => {
                        response[7] = 1;
                        response.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, 10, 0, 0, 1]);
                        tokio::time::sleep(Duration::from_millis(20)).await;
                    }
                    SlowWithoutIpv6 | Silent => continue,
                }
                socket.send_to(&response, client).await.unwrap();
            }
        });
        config
    }

    #[tokio::test]
    async fn the_first_server_that_responds_in_order_decides() {
        let cases = [
            ([SlowWithoutIpv6, NXDOMAIN], "10.0.0.1"),
            ([REFUSED, SlowWithoutIpv6], "10.0.0.1"),
            ([Silent, SlowWithoutIpv6], "10.0.0.1"),
            ([NXDOMAIN, SlowWithoutIpv6], "no such host"),
            ([REFUSED, REFUSED], "Refused"),
        ];
        for ([first, second], expected) in cases {
            let servers = vec![server(first).await, server(second).await];
            let config = ResolverConfig::from_parts(None, Vec::new(), servers);
            let found = query("nas.lan", (config, ResolverOpts::default()), true).await;
            let text = found.map_or_else(|error| error.to_string(), |all| format!("{all:?}"));
            assert!(text.contains(expected), "{text}");
        }
    }
}
