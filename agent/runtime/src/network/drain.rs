//! Drains a task's open connections before the task is stopped.

use bramble_core::taskenv::DRAIN_DEFAULT_MS;
use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Minimum drain time. Requests may be in flight, and UDP traffic has no connections to observe.
const DRAIN_MIN: Duration = Duration::from_millis(200);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// TCP states as shown in `/proc/net/tcp` (include/net/tcp_states.h).
const LISTEN: &str = "0A";
/// `ESTABLISHED`, and the states of a closed socket whose last data is not yet acknowledged:
/// `FIN_WAIT1`, `LAST_ACK` and `CLOSING`. That data is lost when the task's network is removed.
const SENDING: [&str; 4] = ["01", "04", "09", "0B"];

/// Waits until a task has no client connections or the timeout expires. `pid` is the task's init
/// process. `ports` are its listening ports; `None` means every port in the task's own network
/// namespace. `timeout_ms` replaces the default timeout.
pub async fn drain_connections(pid: i32, ports: Option<&[u16]>, timeout_ms: Option<u64>) {
    let timeout = Duration::from_millis(timeout_ms.unwrap_or(DRAIN_DEFAULT_MS));
    let started = Instant::now();
    sleep(DRAIN_MIN).await;
    // An exited task has no network namespace to inspect.
    while has_connections(pid, ports).is_ok_and(|open| open) && started.elapsed() < timeout {
        sleep(POLL_INTERVAL).await;
    }
}

fn has_connections(pid: i32, ports: Option<&[u16]>) -> io::Result<bool> {
    let mut sockets = Vec::new();
    for family in ["tcp", "tcp6"] {
        match fs::read_to_string(format!("/proc/{pid}/net/{family}")) {
            Ok(table) => sockets.extend(table.lines().filter_map(socket).collect::<Vec<_>>()),
            // The host has no IPv6.
            Err(error) if error.kind() == io::ErrorKind::NotFound && family == "tcp6" => {}
            Err(error) => return Err(error),
        }
    }
    let ports_in_state = |states: &[&str]| -> BTreeSet<u16> {
        let matching = sockets.iter().filter(|(_, state)| states.contains(&state.as_str()));
        matching.map(|(port, _)| *port).collect()
    };
    let listening_ports =
        ports.map_or_else(|| ports_in_state(&[LISTEN]), |ports| ports.iter().copied().collect());
    Ok(!ports_in_state(&SENDING).is_disjoint(&listening_ports))
}

/// Parses the local port and the state from a line of `/proc/net/tcp`.
fn socket(line: &str) -> Option<(u16, String)> {
    let mut fields = line.split_whitespace().skip(1);
    let (_, port) = fields.next()?.rsplit_once(':')?;
    let state = fields.nth(1)?.to_string();
    Some((u16::from_str_radix(port, 16).ok()?, state))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[tokio::test]
    async fn waits_for_open_connections() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("binds");
        let address = listener.local_addr().expect("bound");
        let (pid, ports) = (std::process::id() as i32, [address.port()]);
        assert!(!has_connections(pid, Some(&ports)).expect("reads"));
        let client = TcpStream::connect(address).expect("connects");
        let server = listener.accept().expect("accepts");
        assert!(
            has_connections(pid, Some(&ports)).expect("reads")
                && has_connections(pid, None).expect("reads")
        );
        assert!(!has_connections(pid, Some(&[])).expect("reads"));
        let waiting = tokio::spawn(async move { drain_connections(pid, Some(&ports), None).await });
        drop((client, server));
        waiting.await.expect("the task completes");
    }

    #[test]
    fn a_closed_connection_counts_until_its_data_is_delivered() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("binds");
        let address = listener.local_addr().expect("bound");
        let _client = TcpStream::connect(address).expect("connects");
        let (mut server, _) = listener.accept().expect("accepts");
        server.set_nonblocking(true).expect("a socket");
        while io::Write::write(&mut server, &[0; 65_536]).is_ok() {}
        drop(server);
        let (pid, ports) = (std::process::id() as i32, [address.port()]);
        assert!(has_connections(pid, Some(&ports)).expect("reads"));
    }
}
