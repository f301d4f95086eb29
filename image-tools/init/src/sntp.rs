//! Asks time servers for the clock's offset (RFC 4330).

use super::net::dhcp::Lease;
use super::tree::RESOLV_CONF;
use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// For when neither a server from DHCP nor the router responds. The NTP Pool would need a vendor zone.
const PUBLIC_SERVER: &str = "time.cloudflare.com";
const NTP_PORT: u16 = 123;
const DNS_PORT: u16 = 53;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// Seconds from the NTP epoch to the Unix epoch.
const NTP_TO_UNIX: u64 = 2_208_988_800;

#[derive(Default)]
pub struct Client {
    /// These replace the default servers.
    configured: Vec<String>,
    /// The servers that have sent a kiss-o'-death packet. They are asked only while there is no other.
    refusing: BTreeSet<IpAddr>,
    has_sent: bool,
}

pub enum Measurement {
    /// The seconds by which the clock is behind.
    Offset(f64),
    /// No request could be sent, as before DHCP has finished.
    Offline,
    Unanswered,
    /// Every server has asked for fewer requests.
    Refused,
}

#[derive(Debug, PartialEq)]
enum Response {
    /// Seconds since 1970.
    Time(f64),
    KissOfDeath,
}

impl Client {
    pub fn new(configured: Vec<String>) -> Self {
        Self { configured, ..Self::default() }
    }

    /// Uses the first server that responds.
    pub fn measure(&mut self) -> Measurement {
        self.has_sent = false;
        let mut hosts = self.configured.clone();
        if hosts.is_empty() {
            let leases = Lease::all();
            let from_dhcp = leases.iter().flat_map(|(_, lease)| lease.ntp.clone());
            let routers = leases.iter().filter_map(|(_, lease)| lease.gateway.map(IpAddr::from));
            hosts.extend(from_dhcp.chain(routers).map(|address| address.to_string()));
            hosts.push(PUBLIC_SERVER.into());
        }
        let addresses = |host: &String| {
            host.parse().ok().map(|address| vec![address]).or_else(|| resolve(host))
        };
        let mut asked = BTreeSet::new();
        for server in hosts.iter().filter_map(addresses).flatten() {
            if asked.insert(server)
                && !self.refusing.contains(&server)
                && let Ok(offset) = self.query((server, NTP_PORT).into())
            {
                return Measurement::Offset(offset);
            }
        }
        if !asked.is_empty() && asked.is_subset(&self.refusing) {
            self.refusing.clear();
            return Measurement::Refused;
        }
        if self.has_sent { Measurement::Unanswered } else { Measurement::Offline }
    }

    fn query(&mut self, server: SocketAddr) -> io::Result<f64> {
        let socket = socket(server)?;
        let mut request = [0; 48];
        // Version 4, client mode. The transmit timestamp serves as a nonce.
        request[0] = 0x23;
        let sent = SystemTime::now();
        let nonce = sent.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos() as u64;
        request[40..48].copy_from_slice(&nonce.to_be_bytes());
        socket.send(&request)?;
        self.has_sent = true;
        let mut response = [0; 48];
        let count = socket.recv(&mut response)?;
        let midpoint = sent + sent.elapsed().unwrap_or_default() / 2;
        let midpoint = midpoint.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64();
        match parse(&response[..count], &request[40..48]) {
            Some(Response::Time(time)) => Ok(time - midpoint),
            Some(Response::KissOfDeath) => {
                self.refusing.insert(server.ip());
                Err(io::ErrorKind::ConnectionRefused.into())
            }
            None => Err(io::ErrorKind::InvalidData.into()),
        }
    }
}

fn parse(response: &[u8], nonce: &[u8]) -> Option<Response> {
    const SERVER: u8 = 4;
    const UNSYNCHRONIZED: u8 = 3;
    if response.len() < 48 || &response[24..32] != nonce || response[0] & 7 != SERVER {
        return None;
    }
    // A server that has yet to synchronize also sends stratum 0, with another code.
    if response[1] == 0 && matches!(&response[12..16], b"DENY" | b"RSTR" | b"RATE") {
        return Some(Response::KissOfDeath);
    }
    let timestamp = u64::from_be_bytes(response[40..48].try_into().ok()?);
    if response[0] >> 6 == UNSYNCHRONIZED || !(1..16).contains(&response[1]) || timestamp == 0 {
        return None;
    }
    let (mut seconds, fraction) = (timestamp >> 32, timestamp & u64::from(u32::MAX));
    // The NTP counter wraps in 2036, so treat small values as times after the wrap.
    if seconds < 1 << 31 {
        seconds += 1 << 32;
    }
    Some(Response::Time(
        seconds.checked_sub(NTP_TO_UNIX)? as f64 + fraction as f64 / (1u64 << 32) as f64,
    ))
}

fn socket(server: SocketAddr) -> io::Result<UdpSocket> {
    let unspecified: IpAddr = match server {
        SocketAddr::V4(_) => [0; 4].into(),
        SocketAddr::V6(_) => [0u8; 16].into(),
    };
    let socket = UdpSocket::bind((unspecified, 0))?;
    socket.connect(server)?;
    socket.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
    Ok(socket)
}

/// Resolves a name with the first DNS server that responds. The C library's resolver loads
/// libraries at run time, which a static binary cannot do.
fn resolve(name: &str) -> Option<Vec<IpAddr>> {
    let text = fs::read_to_string(RESOLV_CONF).ok()?;
    let servers = text.lines().filter_map(|line| line.strip_prefix("nameserver "));
    let servers = servers.filter_map(|server| server.trim().parse::<IpAddr>().ok());
    servers.into_iter().find_map(|server| query(server, name).ok().filter(|all| !all.is_empty()))
}

fn query(server: IpAddr, name: &str) -> io::Result<Vec<IpAddr>> {
    let socket = socket((server, DNS_PORT).into())?;
    let id = std::process::id() as u16 ^ 0x5aa5;
    let mut request = Vec::new();
    // One question, recursion desired.
    for word in [id, 0x0100, 1, 0, 0, 0] {
        request.extend(word.to_be_bytes());
    }
    for label in name.split('.') {
        request.push(label.len() as u8);
        request.extend(label.as_bytes());
    }
    request.extend([0, 0, 1, 0, 1]);
    socket.send(&request)?;
    let mut response = [0; 1232];
    let count = socket.recv(&mut response)?;
    Ok(addresses(&response[..count], &request).unwrap_or_default())
}

/// Returns the IPv4 addresses in a DNS response (RFC 1035).
fn addresses(response: &[u8], request: &[u8]) -> Option<Vec<IpAddr>> {
    const ADDRESS: u16 = 1;
    if response.get(..2)? != &request[..2] {
        return None;
    }
    let read_u16 =
        |at: usize| Some(u16::from_be_bytes([*response.get(at)?, *response.get(at + 1)?]));
    let mut at = request.len();
    let mut ips = Vec::new();
    for _ in 0..read_u16(6)? {
        at = after_name(response, at)?;
        let (kind, length) = (read_u16(at)?, usize::from(read_u16(at + 8)?));
        if let (ADDRESS, Some(&[a, b, c, d])) = (kind, response.get(at + 10..at + 10 + length)) {
            ips.push([a, b, c, d].into());
        }
        at += 10 + length;
    }
    Some(ips)
}

/// Returns the offset after a DNS name, which ends with a zero byte or a compression pointer.
fn after_name(message: &[u8], mut at: usize) -> Option<usize> {
    loop {
        match *message.get(at)? {
            0 => return Some(at + 1),
            length if length & 0xc0 == 0xc0 => return Some(at + 2),
            length => at += 1 + usize::from(length),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_synchronized_servers_are_trusted() {
        let nonce = [7; 8];
        let mut response = [0; 48];
        (response[0], response[1]) = (0x24, 2);
        response[24..32].copy_from_slice(&nonce);
        response[40..48].copy_from_slice(&[0xe9, 0x2f, 0x8d, 0x80, 0x80, 0, 0, 0]);
        let expected = f64::from(0xe92f_8d80u32) - NTP_TO_UNIX as f64 + 0.5;
        assert_eq!(parse(&response, &nonce), Some(Response::Time(expected)));
        assert_eq!(parse(&response, &[8; 8]), None, "the nonce does not match");
        assert_eq!(parse(&response[..40], &nonce), None);
        for (at, value) in [(0, 0xe4), (0, 0x23), (1, 0), (1, 16)] {
            let mut invalid = response;
            invalid[at] = value;
            assert_eq!(parse(&invalid, &nonce), None, "{at} {value}");
        }
        response[40..44].copy_from_slice(&[0, 0, 0, 1]);
        assert!(
            matches!(parse(&response, &nonce), Some(Response::Time(time)) if time > expected),
            "after 2036"
        );
        // Zero, and a time in 1968.
        for timestamp in [0, 1u64 << 63] {
            response[40..48].copy_from_slice(&timestamp.to_be_bytes());
            assert_eq!(parse(&response, &nonce), None);
        }
        response[1] = 0;
        response[12..16].copy_from_slice(b"RATE");
        assert_eq!(parse(&response, &nonce), Some(Response::KissOfDeath));
    }

    #[test]
    fn addresses_of_a_name_are_found_behind_aliases() {
        let request =
            [&[0, 9, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0][..], b"\x01a\x00\x00\x01\x00\x01"].concat();
        let mut response = request.clone();
        response[7] = 2;
        response.extend(b"\xc0\x0c\x00\x05\x00\x01\x00\x00\x00\x00\x00\x03\x01b\x00");
        response.extend(b"\x01b\x00\x00\x01\x00\x01\x00\x00\x00\x00\x00\x04\x0a\x00\x00\x01");
        let expected: IpAddr = [10, 0, 0, 1].into();
        assert_eq!(addresses(&response, &request), Some(vec![expected]));
        assert_eq!(addresses(&response[..response.len() - 8], &request), None, "truncated");
        response[0] = 1;
        assert_eq!(addresses(&response, &request), None, "the query ID does not match");
    }
}
