//! Finds the owner of a TCP socket in `/proc`.

use super::sock_diag::SocketOwner;
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

/// Maximum number of attempts to find a socket.
const LOOKUP_ATTEMPTS_MAX: usize = 3;

/// Returns whether the process with this directory in `/proc` holds a socket. One that has just exited holds none.
pub fn holds_socket(process: &Path, inode: u64) -> bool {
    let name = format!("socket:[{inode}]");
    let files = fs::read_dir(process.join("fd")).into_iter().flatten().flatten();
    files
        .filter_map(|file| fs::read_link(file.path()).ok())
        .any(|link| link.as_os_str() == name.as_str())
}

/// Searches `/proc/net/tcp` for the client's socket, which takes several milliseconds.
pub fn find_socket(client: SocketAddr) -> Option<SocketOwner> {
    // The table is read in chunks, so concurrent changes can hide an existing socket.
    (0..LOOKUP_ATTEMPTS_MAX).find_map(|_| find_socket_once(client))
}

fn find_socket_once(client: SocketAddr) -> Option<SocketOwner> {
    let lookups = [
        ("/proc/self/net/tcp", proc_format(client)),
        // A dual-stack socket lists its IPv4 address as an IPv4-mapped IPv6 address.
        ("/proc/self/net/tcp6", proc_format(mapped(client))),
    ];
    lookups.iter().find_map(|(path, address)| {
        let list = fs::read_to_string(path).unwrap_or_default();
        list.lines().skip(1).find_map(|line| entry(line, address))
    })
}

fn mapped(address: SocketAddr) -> SocketAddr {
    match address.ip() {
        IpAddr::V4(ip) => SocketAddr::new(ip.to_ipv6_mapped().into(), address.port()),
        IpAddr::V6(_) => address,
    }
}

/// Formats an address as in `/proc/net/tcp`: hexadecimal words in native byte order.
fn proc_format(address: SocketAddr) -> String {
    let octets = match address.ip() {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    let words =
        octets.as_chunks().0.iter().map(|word| format!("{:08X}", u32::from_ne_bytes(*word)));
    format!("{}:{:04X}", words.collect::<String>(), address.port())
}

/// Parses a socket table line if its local address is `local` and a process holds the socket.
fn entry(line: &str, local: &str) -> Option<SocketOwner> {
    let mut fields = line.split_whitespace().skip(1);
    if fields.next() != Some(local) {
        return None;
    }
    // Remote address, state, queues, timer, retransmits; then owner, timeout, inode.
    let uid = fields.nth(5)?.parse().ok()?;
    let inode = fields.nth(1)?.parse().ok()?;
    (inode != 0).then_some(SocketOwner { uid, inode })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_proc_net_tcp_entries() {
        let line = "   7: 0100007F:B2F4 0100007F:1F90 01 00000000:00000000 00:00000000 00000000  \
                    1000        0 48213 1 0000000000000000 20 4 30 10 -1";
        let address: SocketAddr = "127.0.0.1:45812".parse().unwrap();
        if cfg!(target_endian = "little") {
            assert_eq!(proc_format(address), "0100007F:B2F4");
            assert_eq!(proc_format(mapped(address)), "0000000000000000FFFF00000100007F:B2F4");
        }
        assert_eq!(entry(line, "0100007F:B2F4"), Some(SocketOwner { uid: 1000, inode: 48_213 }));
        assert_eq!(entry(line, "0100007F:1F90"), None, "the remote address does not match");
        assert_eq!(entry(&line.replace("48213", "0"), "0100007F:B2F4"), None, "no process owns it");
    }
}
