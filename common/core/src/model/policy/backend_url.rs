//! The address of a host outside the cluster, to which a route leads.

use ::core::net::{IpAddr, Ipv6Addr};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackendUrl {
    pub tls: bool,
    /// A lowercase name, or an IP address without brackets.
    pub host: String,
    pub port: u16,
}

impl BackendUrl {
    /// # Errors
    /// The text is not an HTTP URL that ends after its port, or means something else on every node.
    pub fn parse(text: &str) -> Result<Self, String> {
        let url = Self::split(text)
            .ok_or("must be a URL without a path, such as https://192.168.1.5:5001")?;
        if url.host == "localhost" || url.host.parse().is_ok_and(|ip| !Self::may_reach(ip)) {
            return Err("must not name a loopback or link-local address".into());
        }
        Ok(url)
    }

    /// Like [`Self::parse`], for any host.
    pub fn split(text: &str) -> Option<Self> {
        let text = text.trim().to_ascii_lowercase();
        let (tls, authority) = match text.split_once("://")? {
            ("http", rest) => (false, rest),
            ("https", rest) => (true, rest),
            _ => return None,
        };
        let authority = authority.strip_suffix('/').unwrap_or(authority);
        let (host, port) = match authority.rsplit_once(':') {
            Some((host, port)) if !port.ends_with(']') => (host, port.parse().ok()?),
            _ => (authority, if tls { 443 } else { 80 }),
        };
        let host = match host.strip_circumfix('[', ']') {
            Some(address) => address.parse::<Ipv6Addr>().ok()?.to_string(),
            None if host.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c)) => {
                host.into()
            }
            None => return None,
        };
        (!host.is_empty() && port != 0).then_some(Self { tls, host, port })
    }

    /// Whether an address is the same host for all nodes. A node's own services may trust the others.
    pub fn may_reach(ip: IpAddr) -> bool {
        let is_link_local = match ip.to_canonical() {
            IpAddr::V4(ip) => ip.is_link_local(),
            IpAddr::V6(ip) => ip.is_unicast_link_local(),
        };
        !is_link_local && !ip.to_canonical().is_loopback() && !ip.to_canonical().is_unspecified()
    }
}

#[test]
fn only_a_scheme_another_host_and_a_port_are_accepted() {
    for (text, tls, host, port) in [
        ("http://NAS.lan/", false, "nas.lan", 80),
        ("https://192.168.1.5:5001", true, "192.168.1.5", 5001),
        ("https://[fd00::5]", true, "fd00::5", 443),
    ] {
        assert_eq!(BackendUrl::parse(text), Ok(BackendUrl { tls, host: host.into(), port }));
    }
    for text in [
        "nas:5000",
        "http://",
        "http://nas/admin",
        "http://ann@nas",
        "http://nas:0",
        "http://localhost",
        "http://127.0.0.1:8080",
        "http://[::ffff:127.0.0.1]",
        "http://169.254.0.9",
    ] {
        assert!(BackendUrl::parse(text).is_err(), "{text}");
    }
}
