//! IP networks for allow-lists.

use ::core::fmt;
use ::core::net::IpAddr;
use ipnet::IpNet;

/// An IP network in CIDR notation. The address may have host bits set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cidr(IpNet);

impl Cidr {
    /// Returns the network that contains `ip`, or `None` if the prefix is longer than the address.
    pub fn new(ip: IpAddr, prefix: u8) -> Option<Cidr> {
        IpNet::new(ip, prefix).ok().map(Cidr)
    }

    /// Parses a network such as `10.0.0.0/8`, or a single address.
    pub fn parse(text: &str) -> Option<Cidr> {
        // `IpNet::from_str` would accept octets with leading zeros, which other tools read as
        // octal.
        match text.split_once('/') {
            Some((ip, prefix)) => Cidr::new(ip.parse().ok()?, prefix.parse().ok()?),
            None => text.parse::<IpAddr>().ok().map(Cidr::from),
        }
    }

    /// Returns whether an allow-list admits a client. An empty list admits all clients, and an
    /// invalid entry matches none.
    pub fn allow_list_permits(list: &[String], client: IpAddr) -> bool {
        list.is_empty()
            || list.iter().filter_map(|text| Cidr::parse(text)).any(|net| net.contains(client))
    }

    pub fn contains(self, ip: IpAddr) -> bool {
        self.0.contains(&ip)
    }

    pub fn is_ipv4(self) -> bool {
        self.0.addr().is_ipv4()
    }
}

impl From<IpAddr> for Cidr {
    /// Returns the network that contains only `ip`.
    fn from(ip: IpAddr) -> Cidr {
        Cidr(ip.into())
    }
}

impl fmt::Display for Cidr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn single_addresses_and_host_bits_are_accepted() {
        let parsed = |text| Cidr::parse(text).map(|network| network.to_string());
        assert_eq!(parsed("10.0.0.1").as_deref(), Some("10.0.0.1/32"));
        assert_eq!(parsed("fd00::1").as_deref(), Some("fd00::1/128"));
        assert_eq!(parsed("10.228.0.1/22").as_deref(), Some("10.228.0.1/22"));
        for invalid in ["010.0.0.0/8", "10.0.0.0/", "fd00::/129"] {
            assert_eq!(parsed(invalid), None, "{invalid}");
        }
    }
}
