//! TCP keepalive, to detect a dead peer on an idle connection.

use socket2::{SockRef, TcpKeepalive};
use std::time::Duration;

/// Idle time before the first probe, and the interval between probes.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(30);

/// Enables keepalive, so that the kernel closes a connection whose peer lost power. Errors are
/// ignored: a closed connection fails on the next read.
pub fn keep_alive<S>(stream: &S)
where
    for<'a> SockRef<'a>: From<&'a S>,
{
    let keepalive =
        TcpKeepalive::new().with_time(KEEPALIVE_INTERVAL).with_interval(KEEPALIVE_INTERVAL);
    let _ = SockRef::from(stream).set_tcp_keepalive(&keepalive);
}
