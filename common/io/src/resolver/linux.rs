//! Resolves host names through the hosts file, DNS and mDNS.
//!
//! The C library's resolver must not be used: it loads the host's NSS modules, which crashes a
//! static binary that was linked against another glibc. Both configuration files are read for each
//! lookup, so changes take effect immediately.

use super::{RESOLV_CONF, ResolveError, dns};
use futures_util::future::select_ok;
use futures_util::{FutureExt, Stream, StreamExt, stream};
use hickory_resolver::system_conf::parse_resolv_conf;
use mdns_sd::{HostnameResolutionEvent, ServiceDaemon};
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

const HOSTS: &str = "/etc/hosts";
const IPV6_ADDRESSES: &str = "/proc/thread-self/net/if_inet6";
const MDNS_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to wait for an IPv4 address after a response without one. avahi answers over IPv6 with
/// AAAA records only, and servers often allow only the LAN's IPv4 range.
const IPV4_GRACE: Duration = Duration::from_millis(500);

pub async fn lookup(host: &str) -> Result<Vec<IpAddr>, ResolveError> {
    let read =
        |path| String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned();
    let mut addresses = static_addresses(host, &read(HOSTS));
    if addresses.is_empty() {
        let dns = async {
            let text = read(RESOLV_CONF);
            let mut config =
                parse_resolv_conf(&text).map_err(|_| ResolveError::NoServer(host.into()))?;
            for server in &mut config.0.name_servers {
                let source = zone_of(server.ip, &text)
                    .and_then(|zone| link_local_source(zone, &read(IPV6_ADDRESSES)));
                server.connections.iter_mut().for_each(|connection| connection.bind_addr = source);
                // hickory drops the address's interface when it chooses the port itself.
                config.1.os_port_selection |= source.is_some();
            }
            dns::query(host, config, !has_option(&text, "no-aaaa")).await
        };
        addresses = if normalized(host).ends_with(".local") {
            // Some networks serve `.local` from unicast DNS.
            match select_ok([query_mdns(host).boxed(), dns.boxed()]).await {
                Ok((addresses, _)) => addresses,
                Err(_) => return Err(ResolveError::NotOnLink(host.into())),
            }
        } else {
            dns.await?
        };
    }
    Ok(addresses)
}

fn has_option(resolv_conf: &str, option: &str) -> bool {
    let lines = resolv_conf.lines().filter_map(|line| line.trim().strip_prefix("options"));
    lines.flat_map(str::split_whitespace).any(|word| word == option)
}

/// Returns the interface of a server such as `fe80::1%eth0`, which the parser drops.
fn zone_of(server: IpAddr, resolv_conf: &str) -> Option<&str> {
    resolv_conf.lines().find_map(|line| {
        let (ip, zone) =
            line.trim().strip_prefix("nameserver")?.split_whitespace().next()?.split_once('%')?;
        (ip.parse() == Ok(server)).then_some(zone)
    })
}

/// Returns this host's link-local address on an interface, given by name or index. A socket that is bound to
/// it sends on that interface.
fn link_local_source(zone: &str, addresses: &str) -> Option<SocketAddr> {
    addresses.lines().find_map(|line| {
        let [ip, index, .., name] = line.split_whitespace().collect::<Vec<_>>()[..] else {
            return None;
        };
        let ip = Ipv6Addr::from(u128::from_str_radix(ip, 16).ok()?);
        let index = u32::from_str_radix(index, 16).ok()?;
        let is_on_link = ip.is_unicast_link_local() && (name == zone || zone.parse() == Ok(index));
        is_on_link.then(|| SocketAddrV6::new(ip, 0, 0, index).into())
    })
}

fn normalized(host: &str) -> String {
    host.trim_end_matches('.').to_ascii_lowercase()
}

/// Resolves a host without using the network: IP literals, hosts file entries and `localhost`.
fn static_addresses(host: &str, hosts_file: &str) -> Vec<IpAddr> {
    if let Ok(ip) = host.parse() {
        return vec![ip];
    }
    let name = normalized(host);
    let entry = |line: &str| {
        let mut fields = line.split('#').next()?.split_whitespace();
        let ip: IpAddr = fields.next()?.parse().ok()?;
        fields.any(|alias| normalized(alias) == name).then_some(ip)
    };
    let addresses: Vec<IpAddr> = hosts_file.lines().filter_map(entry).collect();
    if addresses.is_empty() && (name == "localhost" || name.ends_with(".localhost")) {
        return vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
    }
    addresses
}

/// Stops the daemon's thread when the lookup ends or is cancelled.
struct MdnsDaemon(ServiceDaemon);

impl Drop for MdnsDaemon {
    fn drop(&mut self) {
        let _already_stopped = self.0.shutdown();
    }
}

async fn query_mdns(host: &str) -> Result<Vec<IpAddr>, ResolveError> {
    let failed = || ResolveError::NotOnLink(host.into());
    let daemon = MdnsDaemon(ServiceDaemon::new().map_err(|_| failed())?);
    let timeout_ms = u64::try_from(MDNS_TIMEOUT.as_millis()).ok();
    let events = daemon.0.resolve_hostname(&format!("{}.", normalized(host)), timeout_ms);
    let events = events.map_err(|_| failed())?;
    let responses = stream::unfold(events, |events| async move {
        let found = match events.recv_async().await.ok()? {
            HostnameResolutionEvent::AddressesFound(_, found) => found,
            _ => <_>::default(),
        };
        Some((found.iter().map(|address| address.to_ip_addr()).collect(), events))
    });
    Some(collect_addresses(responses).await)
        .filter(|addresses| !addresses.is_empty())
        .ok_or_else(failed)
}

/// Merges mDNS responses until one has an IPv4 address, or [`IPV4_GRACE`] after the first address.
async fn collect_addresses(responses: impl Stream<Item = Vec<IpAddr>>) -> Vec<IpAddr> {
    // A link-local IPv6 address is useless without its interface.
    let routable = |ip: &IpAddr| !matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local());
    let (mut responses, mut addresses) = (std::pin::pin!(responses), BTreeSet::new());
    let mut deadline = Instant::now() + MDNS_TIMEOUT;
    while !addresses.iter().any(IpAddr::is_ipv4)
        && let Ok(Some(found)) = timeout_at(deadline, responses.next()).await
    {
        addresses.extend(found.into_iter().filter(routable));
        if !addresses.is_empty() {
            deadline = deadline.min(Instant::now() + IPV4_GRACE);
        }
    }
    addresses.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_ipv4_address_is_awaited_briefly() {
        let (ipv4, ipv6): (IpAddr, IpAddr) = ([10, 0, 0, 1].into(), "fd00::1".parse().unwrap());
        for (delay, expected) in [(IPV4_GRACE / 2, vec![ipv4, ipv6]), (IPV4_GRACE * 2, vec![ipv6])]
        {
            let late = stream::once(tokio::time::sleep(delay).map(|()| vec![ipv4]));
            assert_eq!(collect_addresses(stream::iter([vec![ipv6]]).chain(late)).await, expected);
        }
    }

    #[test]
    fn the_hosts_file_is_matched_by_any_alias_in_any_case() {
        let hosts = "# 10.0.0.9 nas\n10.0.0.1\tNAS.lan nas # old\r\nfd00::1 nas\nbroken nas\n";
        let lookup = |host| -> Vec<String> {
            static_addresses(host, hosts).iter().map(ToString::to_string).collect()
        };
        assert_eq!(lookup("nas"), ["10.0.0.1", "fd00::1"]);
        assert_eq!(lookup("nas.lan."), ["10.0.0.1"]);
        assert_eq!(lookup("old"), [""; 0]);
        assert_eq!(lookup("localhost"), ["127.0.0.1", "::1"]);
        assert_eq!(lookup("192.0.2.1"), ["192.0.2.1"]);
    }
}
