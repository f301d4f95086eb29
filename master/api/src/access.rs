//! Decides who may use the API (docs/reference/access.md). An API client can run code as root, so
//! other hosts have no access unless the operator allows it, and cross-site web pages never do.
//!
//! This module only makes the decision; `error` builds the response to a rejected request.

use super::error::ApiError;
use super::local_access::LocalClient;
use http::header::{HOST, ORIGIN, UPGRADE};
use http::{HeaderMap, Method};
use nix::ifaddrs::getifaddrs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// The headers that HTTP proxies add, besides `X-Forwarded-*`.
const PROXY_HEADERS: [&str; 3] = ["Forwarded", "Via", "X-Real-IP"];

/// Where a request came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Peer {
    /// The local socket: its file mode proves that the client may use the API.
    Unix,
    Tcp(SocketAddr),
    /// An IPv6 client on another network. `--open-api` alone does not admit it.
    External(SocketAddr),
    /// A local client that is not an administrator of this host.
    UntrustedLocal(SocketAddr, LocalClient),
    /// An unknown client whose request a local process has passed on.
    Proxied(SocketAddr, ProxyEvidence),
}

/// The reason to assume that a local process did not make a request on its own behalf.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProxyEvidence {
    /// The request has this header, which proxies add.
    Header(&'static str),
    /// The client did not address the loopback interface. This also covers a web page whose DNS
    /// name has been pointed at 127.0.0.1 (DNS rebinding).
    Host,
}

/// How a request has reached the node that the client contacted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Channel {
    Tls,
    /// It has not left the host.
    Local,
    /// Anyone on the network could read it.
    Plain,
}

impl Peer {
    /// Returns a peer that gets no rights from its address, even if that is a loopback address.
    pub(crate) fn remote(mut address: SocketAddr) -> Peer {
        let ip = address.ip().to_canonical();
        address.set_ip(if ip.is_loopback() { Ipv4Addr::UNSPECIFIED.into() } else { ip });
        Peer::Tcp(address)
    }
    /// Returns the peer of one request on a connection from `self`. The owner of a local connection
    /// says nothing about the clients for which it proxies, so their requests do not inherit its
    /// identity.
    pub(crate) fn for_request(self, headers: &HeaderMap) -> Peer {
        let header = || proxy_header(headers).map(ProxyEvidence::Header);
        let (address, evidence) = match self {
            // The socket has no host name, so its clients send an arbitrary one.
            Peer::Unix => ((Ipv4Addr::LOCALHOST, 0).into(), header()),
            Peer::Tcp(address) | Peer::UntrustedLocal(address, _)
                if address.ip().to_canonical().is_loopback() =>
            {
                let mut hosts = headers.get_all(HOST).iter();
                let is_direct = hosts.all(|host| host.to_str().is_ok_and(is_loopback_host));
                (address, header().or((!is_direct).then_some(ProxyEvidence::Host)))
            }
            _ => return self,
        };
        evidence.map_or(self, |evidence| Peer::Proxied(address, evidence))
    }

    /// Returns the client's address, or `None` for the local socket.
    pub(crate) fn address(self) -> Option<IpAddr> {
        match self {
            Peer::Unix => None,
            Peer::Tcp(address)
            | Peer::External(address)
            | Peer::UntrustedLocal(address, _)
            | Peer::Proxied(address, _) => Some(address.ip().to_canonical()),
        }
    }

    /// Returns whether the request comes from a trusted client on this host.
    pub(crate) fn is_local(self) -> bool {
        match self {
            Peer::Unix => true,
            Peer::External(_) | Peer::UntrustedLocal(..) | Peer::Proxied(..) => false,
            // Another node may forward the address as ::ffff:127.0.0.1.
            Peer::Tcp(address) => address.ip().to_canonical().is_loopback(),
        }
    }
}

/// Returns whether an IPv6 client is outside every /64 network in which this host has an address
/// (`local_addresses`). Private addresses never count as external.
pub(crate) fn is_external(client: IpAddr, local_addresses: impl FnOnce() -> Vec<Ipv6Addr>) -> bool {
    const NETWORK: std::ops::RangeTo<usize> = ..4;
    let IpAddr::V6(client) = client else { return false };
    let private =
        client.is_loopback() || client.is_unicast_link_local() || client.is_unique_local();
    !private
        && !local_addresses()
            .iter()
            .any(|local| local.segments()[NETWORK] == client.segments()[NETWORK])
}

/// Returns this host's IPv6 addresses.
pub(crate) fn own_addresses() -> Vec<Ipv6Addr> {
    let interfaces = getifaddrs().into_iter().flatten();
    interfaces.filter_map(|interface| Some(interface.address?.as_sockaddr_in6()?.ip())).collect()
}

/// Checks whether `peer` may make this request. `login` is true if the request has credentials,
/// which the caller verifies afterwards.
///
/// # Errors
/// 401 for untrusted clients without credentials, unless `open_api` is set; 403 for cross-site
/// browser requests.
pub(crate) fn check(
    peer: Peer,
    method: &Method,
    headers: &HeaderMap,
    open_api: bool,
    login: bool,
) -> Result<(), ApiError> {
    let allows_remote = open_api || login;
    let address = match peer {
        Peer::Unix => return Ok(()),
        Peer::External(address) if allows_remote => {
            return Err(ApiError::ExternalNetwork { peer: address.ip() });
        }
        Peer::UntrustedLocal(_, client) if !allows_remote => {
            return Err(ApiError::UntrustedLocal { who: client });
        }
        Peer::Proxied(_, evidence) if !allows_remote => return Err(ApiError::Proxied { evidence }),
        Peer::Tcp(address)
        | Peer::External(address)
        | Peer::UntrustedLocal(address, _)
        | Peer::Proxied(address, _) => address,
    };
    if !allows_remote && !peer.is_local() {
        return Err(ApiError::AccessDenied { peer: address.ip() });
    }
    let host = headers.get(HOST).and_then(|h| h.to_str().ok());
    if let Some(origin) = headers.get(ORIGIN).filter(|_| is_mutating(method, headers)) {
        let origin = origin.to_str().unwrap_or_default();
        if host.is_none_or(|host| !same_host(origin, host)) {
            return Err(ApiError::ForeignOrigin { origin: origin.to_string() });
        }
    }
    Ok(())
}

/// Returns whether a request can do more than read. A protocol upgrade can, regardless of its
/// method.
pub(crate) fn is_mutating(method: &Method, headers: &HeaderMap) -> bool {
    !matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS)
        || headers.contains_key(UPGRADE)
}

/// Returns whether the page at `origin` (`http://host:port`) was served from `host`.
fn same_host(origin: &str, host: &str) -> bool {
    origin
        .strip_prefix("http://")
        .or_else(|| origin.strip_prefix("https://"))
        .is_some_and(|authority| authority.eq_ignore_ascii_case(host))
}

/// Returns the name of a header that shows that a request has passed through an HTTP proxy.
fn proxy_header(headers: &HeaderMap) -> Option<&'static str> {
    headers.keys().find_map(|name| match name.as_str() {
        name if name.starts_with("x-forwarded-") => Some("X-Forwarded-*"),
        name => PROXY_HEADERS.into_iter().find(|known| known.eq_ignore_ascii_case(name)),
    })
}

/// Returns whether the value of a `Host` header means the client's own host, whatever DNS says.
fn is_loopback_host(host: &str) -> bool {
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    };
    let name = name.strip_prefix('[').and_then(|name| name.strip_suffix(']')).unwrap_or(name);
    if let Ok(ip) = name.parse::<IpAddr>() {
        // Linux routes a connection to the unspecified address over the loopback interface.
        return ip.to_canonical().is_loopback() || ip.is_unspecified();
    }
    let top_level = name.trim_end_matches('.').rsplit('.').next();
    top_level.is_some_and(|label| label.eq_ignore_ascii_case("localhost"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::HeaderValue;

    const LOCAL_PEER: &str = "127.0.0.1:4000";
    const REMOTE_PEER: &str = "192.168.1.7:4000";

    fn verdict(
        peer: &str,
        method: &Method,
        origin: &str,
        host: &str,
        open_api: bool,
    ) -> &'static str {
        let peer = match peer {
            "unix" => Peer::Unix,
            address => Peer::Tcp(address.parse().unwrap()),
        };
        let mut headers = HeaderMap::new();
        for (name, value) in [(ORIGIN, origin), (HOST, host)] {
            if !value.is_empty() {
                headers.insert(name, HeaderValue::from_str(value).unwrap());
            }
        }
        match check(peer.for_request(&headers), method, &headers, open_api, false) {
            Ok(()) => "ok",
            Err(ApiError::AccessDenied { .. } | ApiError::Proxied { .. }) => "401",
            Err(ApiError::ForeignOrigin { .. }) => "403",
            Err(other) => panic!("{other}"),
        }
    }

    #[test]
    fn access_depends_on_the_peer() {
        let rows = [
            // peer, method, origin, host, open api, verdict
            ("unix", Method::POST, "http://evil.example", "x", false, "ok"),
            (LOCAL_PEER, Method::GET, "", "localhost:8080", false, "ok"),
            ("[::1]:1", Method::POST, "", "localhost:8080", false, "ok"),
            ("[::ffff:127.0.0.1]:1", Method::POST, "", "", false, "ok"),
            (REMOTE_PEER, Method::GET, "", "192.168.1.5:8080", false, "401"),
            ("[fe80::1]:1", Method::GET, "", "", false, "401"),
            ("[::ffff:10.0.2.15]:1", Method::GET, "", "", false, "401"),
            (REMOTE_PEER, Method::POST, "", "192.168.1.5:8080", true, "ok"),
            // A page from another site posts to the node.
            (LOCAL_PEER, Method::POST, "http://evil.example", "localhost:8080", false, "403"),
            (LOCAL_PEER, Method::DELETE, "null", "localhost:8080", false, "403"),
            (LOCAL_PEER, Method::POST, "http://localhost:8080", "localhost:8080", false, "ok"),
            (LOCAL_PEER, Method::POST, "http://localhost:3000", "localhost:8080", false, "403"),
            (REMOTE_PEER, Method::POST, "http://evil.example", "192.168.1.5:8080", true, "403"),
            (LOCAL_PEER, Method::POST, "http://localhost:8080", "", false, "403"),
            // Reads need no Origin check: the browser hides the response from the page.
            (LOCAL_PEER, Method::GET, "http://evil.example", "localhost:8080", false, "ok"),
            // A DNS name that an attacker has pointed at this host.
            (LOCAL_PEER, Method::GET, "", "evil.example:8080", false, "401"),
            (LOCAL_PEER, Method::POST, "http://evil.example", "evil.example", false, "401"),
            (LOCAL_PEER, Method::GET, "", "evil.example:8080", true, "ok"),
        ];
        for (peer, method, origin, host, open_api, expected) in rows {
            let actual = verdict(peer, &method, origin, host, open_api);
            assert_eq!(
                actual, expected,
                "{peer} {method} origin={origin} host={host} open={open_api}"
            );
        }
    }

    #[test]
    fn only_public_addresses_on_other_networks_are_external() {
        let local = || ["fe80::1", "2001:db8:1:2::1"].map(|local| local.parse().unwrap()).to_vec();
        for (client, external) in [
            ("2001:db8:1:2::7", false),
            ("2001:db8:1:3::7", true),
            ("200::7", true),
            ("fe80::7", false),
            ("fd00::7", false),
            ("::1", false),
            ("192.0.2.7", false),
        ] {
            assert_eq!(is_external(client.parse().unwrap(), local), external, "{client}");
        }
        assert!(own_addresses().contains(&Ipv6Addr::LOCALHOST));
        let external = Peer::External("[2001:db8::7]:4000".parse().unwrap());
        let check_access = |open_api| {
            check(external, &Method::GET, &HeaderMap::new(), open_api, false).unwrap_err()
        };
        assert!(matches!(check_access(true), ApiError::ExternalNetwork { .. }));
        assert!(matches!(check_access(false), ApiError::AccessDenied { .. }));
        // Users can log in from another host, but not from the internet.
        let login = |peer| check(peer, &Method::GET, &HeaderMap::new(), false, true);
        assert!(matches!(login(external), Err(ApiError::ExternalNetwork { .. })));
        assert!(login(Peer::Tcp(REMOTE_PEER.parse().unwrap())).is_ok());
        let task = Peer::UntrustedLocal(LOCAL_PEER.parse().unwrap(), LocalClient::Task);
        assert!(login(task).is_ok());
    }

    #[test]
    fn only_names_that_need_no_dns_are_loopback_hosts() {
        let names = ["localhost", "LocalHost.:8080", "ui.localhost:80"];
        let addresses = ["127.0.0.1:8080", "127.0.1.1", "[::1]", "[::1]:8080", "0.0.0.0:8080"];
        for host in names.into_iter().chain(addresses) {
            assert!(is_loopback_host(host), "{host}");
        }
        let names = ["", "pi-1:8080", "pi.local", "bramble.lan:9080", "leader.mesos"];
        let lookalikes = ["localhost.example", "notlocalhost", "127.0.0.1.example:80"];
        for host in names.into_iter().chain(lookalikes).chain(["10.0.0.1", "[fd00::1]:8080"]) {
            assert!(!is_loopback_host(host), "{host}");
        }
    }

    #[test]
    fn a_task_does_not_lend_its_identity_to_the_clients_that_it_proxies() {
        let address = LOCAL_PEER.parse().unwrap();
        let task = Peer::UntrustedLocal(address, LocalClient::Task);
        let mut headers = HeaderMap::new();
        assert_eq!(task.for_request(&headers), task);
        headers.insert("via", HeaderValue::from_static("1.1 Caddy"));
        assert_eq!(
            task.for_request(&headers),
            Peer::Proxied(address, ProxyEvidence::Header("Via"))
        );
        // A remote client keeps its own address for rate limits and events.
        let remote = Peer::Tcp(REMOTE_PEER.parse().unwrap());
        assert_eq!(remote.for_request(&headers), remote);
    }
}
