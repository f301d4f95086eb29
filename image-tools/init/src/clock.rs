//! Sets the system clock by SNTP, for schedules, TLS certificates and log timestamps. A node runs
//! without it, so the boot does not wait for it.

use super::console::log;
use super::identity::{state_dir, write_durably};
use super::net::dhcp::Lease;
use super::sys;
use super::tree::RESOLV_CONF;
use std::fs;
use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Fallback for when neither a DHCP-provided NTP server nor the router responds.
const POOL: &str = "pool.ntp.org";
const NTP_PORT: u16 = 123;
const DNS_PORT: u16 = 53;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// Retry delay bounds. The first retries are quick, because DHCP usually completes within seconds
/// and HTTPS pulls wait for the clock.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(30);
const SYNC_INTERVAL: Duration = Duration::from_secs(3600);
/// Minimum clock offset to correct, in seconds.
const STEP_MIN: f64 = 0.5;
/// Seconds from the NTP epoch to the Unix epoch.
const NTP_TO_UNIX: u64 = 2_208_988_800;
/// File whose mtime is the last known time, for boards without a real-time clock.
const FILE: &str = "clock";

/// Advances the clock to the last saved time, because many boards have no real-time clock.
pub fn restore() {
    let saved = fs::metadata(state_dir().join(FILE)).and_then(|metadata| metadata.modified());
    let Ok(saved) = saved else { return };
    if saved > SystemTime::now() {
        let _ = set(saved);
    }
}

/// Synchronizes the clock periodically on a background thread. `servers` replace the default ones.
pub fn start_sync(servers: Vec<String>) {
    let mut last_saved: Option<Instant> = None;
    let mut retry = RETRY_MIN;
    let run = move || loop {
        let pause = match measure_offset(&servers) {
            Some(offset) => {
                if let Err(error) = correct(offset).and_then(|()| sys::mark_clock_synchronized()) {
                    log(&format!("failed to set the clock: {error}"));
                }
                SYNC_INTERVAL
            }
            None => {
                retry = (retry + RETRY_MIN).min(RETRY_MAX);
                retry
            }
        };
        // Save the time even without a response: after a reboot, an approximate time is better than
        // none.
        if last_saved.is_none_or(|last| last.elapsed() >= SYNC_INTERVAL) || pause == SYNC_INTERVAL {
            let _ = write_durably(&state_dir().join(FILE), b"");
            last_saved = Some(Instant::now());
        }
        std::thread::sleep(pause);
    };
    if let Err(error) = std::thread::Builder::new().stack_size(64 << 10).spawn(run) {
        log(&format!("failed to start clock synchronization: {error}"));
    }
}

fn correct(offset: f64) -> io::Result<()> {
    if offset.abs() < STEP_MIN {
        return Ok(());
    }
    let now = SystemTime::now();
    let corrected = if offset > 0.0 {
        now.checked_add(Duration::from_secs_f64(offset))
    } else {
        now.checked_sub(Duration::from_secs_f64(-offset))
    };
    set(corrected.ok_or(io::ErrorKind::InvalidData)?)?;
    log(&format!("the clock was off by {offset:.1} s and has been corrected"));
    Ok(())
}

fn set(time: SystemTime) -> io::Result<()> {
    let since_epoch = time.duration_since(UNIX_EPOCH).map_err(io::Error::other)?;
    sys::set_clock(since_epoch.as_secs() as i64, i64::from(since_epoch.subsec_micros()))
}

/// Returns how many seconds the clock is behind, according to the first server that responds.
fn measure_offset(configured: &[String]) -> Option<f64> {
    if !configured.is_empty() {
        return configured.iter().find_map(|host| query_host(host));
    }
    let leases = Lease::all();
    let dhcp_servers = leases.iter().flat_map(|(_, lease)| lease.ntp.clone());
    let routers = leases.iter().filter_map(|(_, lease)| lease.gateway.map(IpAddr::from));
    let local_servers: Vec<IpAddr> = dhcp_servers.chain(routers).collect();
    let offset = local_servers.into_iter().find_map(|server| query_ntp(server).ok());
    offset.or_else(|| query_host(POOL))
}

fn query_host(host: &str) -> Option<f64> {
    let addresses = host.parse().ok().map(|address| vec![address]).or_else(|| resolve(host))?;
    addresses.into_iter().find_map(|server| query_ntp(server).ok())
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

/// Queries one SNTP server (RFC 4330).
fn query_ntp(server: IpAddr) -> io::Result<f64> {
    let socket = socket((server, NTP_PORT).into())?;
    let mut request = [0; 48];
    // Version 4, client mode. The transmit timestamp serves as a nonce.
    request[0] = 0x23;
    let sent = SystemTime::now();
    let nonce = sent.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos() as u64;
    request[40..48].copy_from_slice(&nonce.to_be_bytes());
    socket.send(&request)?;
    let mut response = [0; 48];
    let count = socket.recv(&mut response)?;
    let received = SystemTime::now();
    let midpoint = sent + received.duration_since(sent).unwrap_or_default() / 2;
    let midpoint = midpoint.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64();
    time(&response[..count], &request[40..48])
        .map(|time| time - midpoint)
        .ok_or(io::ErrorKind::InvalidData.into())
}

/// Returns the time in a response, in seconds since 1970.
fn time(response: &[u8], nonce: &[u8]) -> Option<f64> {
    const SERVER: u8 = 4;
    const UNSYNCHRONIZED: u8 = 3;
    if response.len() < 48 || &response[24..32] != nonce || response[0] & 7 != SERVER {
        return None;
    }
    // Stratum 0 is a kiss-o'-death packet; 16 means that the server is unsynchronized.
    if response[0] >> 6 == UNSYNCHRONIZED || !(1..16).contains(&response[1]) {
        return None;
    }
    let read_u32 = |at: usize| {
        u64::from(u32::from_be_bytes([
            response[at],
            response[at + 1],
            response[at + 2],
            response[at + 3],
        ]))
    };
    let (mut seconds, fraction) = (read_u32(40), read_u32(44));
    // The NTP counter wraps in 2036, so treat small values as times after the wrap.
    if seconds < 1 << 31 {
        seconds += 1 << 32;
    }
    Some((seconds - NTP_TO_UNIX) as f64 + fraction as f64 / (1u64 << 32) as f64)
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
        assert_eq!(time(&response, &nonce), Some(expected));
        assert_eq!(time(&response, &[8; 8]), None, "the nonce does not match");
        assert_eq!(time(&response[..40], &nonce), None);
        for (at, value) in [(0, 0xe4), (0, 0x23), (1, 0), (1, 16)] {
            let mut invalid = response;
            invalid[at] = value;
            assert_eq!(time(&invalid, &nonce), None, "{at} {value}");
        }
        response[40..44].copy_from_slice(&[0, 0, 0, 1]);
        assert!(time(&response, &nonce).unwrap() > expected, "after 2036");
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
