//! IP networks for allow-lists.

use ::core::net::IpAddr;

/// An IP network in CIDR notation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cidr {
    pub ip: IpAddr,
    pub bits: u8,
}

impl Cidr {
    /// Parses a network such as `10.0.0.0/8`, or a single address.
    pub fn parse(text: &str) -> Option<Cidr> {
        let (ip, bits) = text.split_once('/').map_or((text, None), |(ip, bits)| (ip, Some(bits)));
        let ip: IpAddr = ip.parse().ok()?;
        let all = if ip.is_ipv4() { 32 } else { 128 };
        let bits = bits.map_or(Some(all), |bits| bits.parse().ok()).filter(|bits| *bits <= all)?;
        Some(Cidr { ip, bits })
    }

    /// Returns whether an allow-list admits a client. An empty list admits all clients, and an
    /// invalid entry matches none.
    pub fn list_admits(list: &[String], client: IpAddr) -> bool {
        list.is_empty()
            || list.iter().filter_map(|text| Cidr::parse(text)).any(|net| net.contains(client))
    }

    pub fn contains(self, ip: IpAddr) -> bool {
        let shift = |length: u8| u32::from(length.saturating_sub(self.bits));
        match (self.ip, ip) {
            (IpAddr::V4(own), IpAddr::V4(ip)) => {
                let differs = own.to_bits() ^ ip.to_bits();
                differs.checked_shr(shift(32)).unwrap_or(0) == 0
            }
            (IpAddr::V6(own), IpAddr::V6(ip)) => {
                let differs = own.to_bits() ^ ip.to_bits();
                differs.checked_shr(shift(128)).unwrap_or(0) == 0
            }
            _ => false,
        }
    }
}
