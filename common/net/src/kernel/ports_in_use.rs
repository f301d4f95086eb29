//! Lists the host's ports that have a listening TCP socket or a bound UDP socket.
//!
//! Netlink is preferred because it can filter sockets by state. The tables in `/proc` contain all
//! sockets, and the cost of reading them grows with the host's memory: 2 ms with 24 GB, even
//! without any connections.

use super::sock_diag;
use netlink_packet_sock_diag::constants::{AF_INET, AF_INET6, IPPROTO_TCP, IPPROTO_UDP};
use netlink_packet_sock_diag::inet::StateFlags;
use std::fs;
use std::io;
use std::net::{IpAddr, SocketAddr};

/// One kind of socket, as identified over netlink and in `/proc`.
struct Table {
    protocol: u8,
    family: u8,
    state: StateFlags,
    /// Path of the table in `/proc`. It uses `thread-self` because a thread may be in another
    /// network namespace.
    path: &'static str,
    /// The state as it appears in that file (include/net/tcp_states.h).
    proc_state: &'static str,
}

const TCP: [Table; 2] = [
    Table {
        protocol: IPPROTO_TCP,
        family: AF_INET,
        state: StateFlags::LISTEN,
        path: "/proc/thread-self/net/tcp",
        proc_state: "0A",
    },
    Table {
        protocol: IPPROTO_TCP,
        family: AF_INET6,
        state: StateFlags::LISTEN,
        path: "/proc/thread-self/net/tcp6",
        proc_state: "0A",
    },
];
/// The kernel reports a bound, unconnected UDP socket in the `CLOSE` state.
const UDP: [Table; 2] = [
    Table {
        protocol: IPPROTO_UDP,
        family: AF_INET,
        state: StateFlags::CLOSE,
        path: "/proc/thread-self/net/udp",
        proc_state: "07",
    },
    Table {
        protocol: IPPROTO_UDP,
        family: AF_INET6,
        state: StateFlags::CLOSE,
        path: "/proc/thread-self/net/udp6",
        proc_state: "07",
    },
];

/// Returns the ports in use, in ascending order.
///
/// # Errors
/// When the kernel's socket tables cannot be read. A host without IPv6 is not an error.
pub fn ports_in_use() -> io::Result<Vec<u16>> {
    let mut ports = ports_in_use_of(true)?;
    ports.extend(ports_in_use_of(false)?);
    ports.sort_unstable();
    ports.dedup();
    Ok(ports)
}

/// Like [`ports_in_use`], for one transport and unsorted.
pub fn ports_in_use_of(tcp: bool) -> io::Result<Vec<u16>> {
    Ok(bound_addresses(tcp)?.iter().map(SocketAddr::port).collect())
}

/// Like [`ports_in_use_of`], with the address to which each socket is bound.
pub fn bound_addresses(tcp: bool) -> io::Result<Vec<SocketAddr>> {
    read_tables(if tcp { &TCP } else { &UDP })
}

/// Checks that the kernel lists sockets over netlink, so that the slow fallback is not needed.
///
/// # Errors
/// The kernel lacks `tcp_diag` or `udp_diag`.
pub fn check_socket_diagnostics() -> io::Result<()> {
    [&TCP[0], &UDP[0]].into_iter().try_for_each(|table| read_netlink(table).map(drop))
}

fn read_tables(tables: &[Table]) -> io::Result<Vec<SocketAddr>> {
    let mut ports = Vec::new();
    for table in tables {
        // Some kernels are built without `CONFIG_INET_DIAG`, or lack its module.
        ports.extend(read_netlink(table).or_else(|_| read_proc(table))?);
    }
    Ok(ports)
}

fn read_netlink(table: &Table) -> io::Result<Vec<SocketAddr>> {
    let sockets = sock_diag::dump(table.family, table.protocol, table.state.clone())?;
    let ids = sockets.iter().map(|socket| &socket.socket_id).filter(|id| id.source_port != 0);
    Ok(ids.map(|id| SocketAddr::new(id.source_address.to_canonical(), id.source_port)).collect())
}

fn read_proc(table: &Table) -> io::Result<Vec<SocketAddr>> {
    match fs::read_to_string(table.path) {
        Ok(text) => {
            Ok(text.lines().filter_map(|line| address_of_line(line, table.proc_state)).collect())
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(io::Error::new(error.kind(), format!("{}: {error}", table.path))),
    }
}

/// Returns the local address from one line if its socket is in this state (proc(5),
/// `/proc/net/tcp`).
fn address_of_line(line: &str, state: &str) -> Option<SocketAddr> {
    let mut fields = line.split_whitespace();
    let local = fields.nth(1)?;
    if fields.nth(1)? != state {
        return None;
    }
    let (ip, port) = local.rsplit_once(':')?;
    let port = u16::from_str_radix(port, 16).ok().filter(|port| *port != 0)?;
    // The kernel prints the address as 32-bit words in host byte order.
    let mut bytes = Vec::new();
    for at in (0..ip.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(ip.get(at..at + 8)?, 16).ok()?.to_ne_bytes());
    }
    let ip = match <[u8; 4]>::try_from(&bytes[..]) {
        Ok(v4) => IpAddr::from(v4),
        Err(_) => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?),
    };
    Some(SocketAddr::new(ip.to_canonical(), port))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, UdpSocket};

    #[test]
    fn lines_of_the_socket_tables_are_read() {
        let header = "  sl  local_address rem_address   st tx_queue rx_queue";
        let listen = "   0: 0100007F:1F90 00000000:0000 0A 00000000:00000000 00:00000000";
        let established = "   1: 0100007F:1F91 0100007F:C0DE 01 00000000:00000000 00:00000000";
        let ipv6 = "   0: 00000000000000000000000000000000:0016 0000:0000 0A 0:0 00:0";
        let ports = |line| address_of_line(line, TCP[0].proc_state).map(|address| address.port());
        assert_eq!(
            [header, listen, established, ipv6, ""].map(ports),
            [None, Some(8080), None, Some(22), None]
        );
    }

    #[test]
    fn netlink_and_proc_list_bound_sockets_but_not_connections() {
        let tcp =
            ["127.0.0.1:0", "[::1]:0"].map(|address| TcpListener::bind(address).expect("binds"));
        let udp =
            ["127.0.0.1:0", "[::1]:0"].map(|address| UdpSocket::bind(address).expect("binds"));
        let listening = tcp.each_ref().map(|socket| socket.local_addr().expect("bound"));
        let client = std::net::TcpStream::connect(listening[0]).expect("connects");
        let connected = client.local_addr().expect("bound");
        for read in [read_netlink, read_proc] {
            for (table, local_addr) in TCP.iter().zip(listening) {
                let ports = read(table).expect("the table is read");
                assert!(ports.contains(&local_addr), "{ports:?}");
            }
            assert!(!read(&TCP[0]).expect("the table is read").contains(&connected));
            for (table, local_addr) in UDP.iter().zip(&udp) {
                let ports = read(table).expect("the table is read");
                assert!(ports.contains(&local_addr.local_addr().expect("bound")), "{ports:?}");
            }
        }
        assert!(ports_in_use().expect("reads").is_sorted());
    }

    /// Uses more sockets than fit in one netlink response.
    #[test]
    fn all_sockets_of_a_multipart_response_are_listed() {
        let all: Vec<_> =
            (0..400).map(|_| TcpListener::bind("127.0.0.1:0").expect("binds")).collect();
        let ports = read_netlink(&TCP[0]).expect("the table is read");
        for listener in all {
            assert!(ports.contains(&listener.local_addr().expect("bound")));
        }
    }
}
