//! Resolves host names for every part of bramble.

#[cfg(target_os = "linux")]
mod dns;
#[cfg(target_os = "linux")]
mod linux;

#[cfg(target_os = "linux")]
use linux::lookup;
use std::io;
use std::net::{IpAddr, SocketAddr};
use thiserror::Error;
use tokio::net::TcpStream;

const RESOLV_CONF: &str = "/etc/resolv.conf";

#[derive(Debug, Error)]
pub enum ResolveError {
    #[error("{0:?} is not an address: write HOST:PORT")]
    Syntax(String),
    #[error("cannot resolve {0}: {RESOLV_CONF} lists no DNS server. Check the network and DHCP")]
    NoServer(String),
    #[error("cannot resolve {0}: no such host. Check the spelling and the DNS server")]
    NotFound(String),
    #[error("cannot resolve {0}: no response over mDNS or DNS. Check that the host is running")]
    NotOnLink(String),
    #[error("cannot resolve {0}: no DNS server responds. Check the network and {RESOLV_CONF}")]
    NoResponse(String),
    #[error("cannot resolve {host}: {reason}")]
    Failed { host: String, reason: String },
}

/// Resolves a host name or IP address. Returns at least one address, IPv4 first.
///
/// # Errors
/// When the name cannot be resolved through the hosts file, DNS or mDNS.
pub async fn resolve(host: &str) -> Result<Vec<IpAddr>, ResolveError> {
    let mut addresses = lookup(host).await?;
    addresses.sort_by_key(IpAddr::is_ipv6);
    Ok(addresses)
}

/// Splits `HOST:PORT` or `[IPV6]:PORT`.
///
/// # Errors
/// The host or the port is missing or malformed.
pub fn split_address(address: &str) -> Result<(&str, u16), ResolveError> {
    let parts = address.rsplit_once(':').and_then(|(host, port)| {
        let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        let valid = !host.is_empty() && !host.contains(|c: char| c.is_whitespace() || c == '/');
        valid.then_some((host, port.parse().ok()?))
    });
    parts.ok_or_else(|| ResolveError::Syntax(address.into()))
}

/// Resolves `HOST:PORT`.
///
/// # Errors
/// As [`split_address`] and [`resolve`].
pub async fn resolve_address(address: &str) -> Result<Vec<SocketAddr>, ResolveError> {
    // Parse a literal socket address first, because only this path preserves the zone of a
    // link-local address.
    if let Ok(address) = address.parse() {
        return Ok(vec![address]);
    }
    let (host, port) = split_address(address)?;
    Ok(resolve(host).await?.into_iter().map(|ip| SocketAddr::new(ip, port)).collect())
}

/// Opens a TCP connection to `HOST:PORT`, trying each of its addresses in turn.
///
/// # Errors
/// The name cannot be resolved, or no address accepts the connection.
pub async fn connect(address: &str) -> io::Result<TcpStream> {
    let addresses = resolve_address(address).await.map_err(io::Error::other)?;
    TcpStream::connect(&addresses[..]).await
}

/// macOS and Windows resolve `.local` names themselves, and know the DNS servers of VPNs.
#[cfg(not(target_os = "linux"))]
async fn lookup(host: &str) -> Result<Vec<IpAddr>, ResolveError> {
    let found = tokio::net::lookup_host((host, 0)).await.into_iter().flatten();
    let addresses: Vec<IpAddr> = found.map(|address| address.ip()).collect();
    if addresses.is_empty() { Err(ResolveError::NotFound(host.into())) } else { Ok(addresses) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_need_a_host_and_a_port() {
        assert_eq!(split_address("pi-1.local:7443").unwrap(), ("pi-1.local", 7443));
        assert_eq!(split_address("[fd00::1]:80").unwrap(), ("fd00::1", 80));
        for invalid in ["pi", "pi:", ":80", "pi:http", "pi:70000", "a b:80", "http://pi:80"] {
            assert!(matches!(split_address(invalid), Err(ResolveError::Syntax(_))), "{invalid}");
        }
    }
}
