//! All limits of the HTTP server.

use std::time::Duration;

/// Largest request body in bytes; only image archives are streamed without a limit.
pub(crate) const BODY_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Bytes of a rejected body that are read and discarded, so that a client that sends the whole body
/// first gets the error instead of a connection reset.
pub(crate) const DISCARD_BYTES_MAX: usize = 256 * 1024 * 1024;
/// Timeout for discarding a rejected body.
pub(crate) const DISCARD_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest pause inside a request body.
pub(crate) const BODY_IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Longest wait for a request head, also on an idle connection.
pub(crate) const HEADER_TIMEOUT: Duration = Duration::from_secs(60);
/// Requests handled at once (Marathon's `--http_max_concurrent_requests`).
pub(crate) const REQUESTS_MAX: usize = 256;
/// Maximum number of long-polling web UI requests; further ones must retry.
pub(crate) const VIEWS_MAX: usize = 512;
/// Log, exec and image streams open at once.
pub(crate) const STREAMS_MAX: usize = 128;
/// Connections per listener; further ones wait in the kernel's backlog.
pub(crate) const CONNECTIONS_MAX: usize = 1024;
/// Longest wait for the log to commit a change.
pub(crate) const PROPOSE_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for an agent's response to a stream request or a listing.
pub(crate) const AGENT_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the first agent to connect: a node serves its API before its own agent has a
/// session.
pub(crate) const AGENT_CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Pause between two checks for the first agent.
pub(crate) const AGENT_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Shorter responses are not compressed: the headers would cost more than compression saves.
pub(crate) const GZIP_BYTES_MIN: u64 = 1024;
/// Longer responses are not compressed, because that would take a second of CPU time.
pub(crate) const GZIP_BYTES_MAX: u64 = 32 * 1024 * 1024;
/// Grace period for open requests when the node shuts down.
pub(crate) const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);
/// Idle time after which an event stream sends an empty line as a keepalive.
pub(crate) const EVENTS_KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// How long a request waits for a leader. An election takes less, so clients see a slow response
/// instead of an error. For reads, the timeout counts from the first request that found no leader.
pub(crate) const LEADER_TIMEOUT: Duration = Duration::from_secs(2);
/// Delay before retrying an unresponsive leader, unless a new leader is elected first.
pub(crate) const LEADER_RETRY_DELAY: Duration = Duration::from_millis(50);
/// Longest wait for a connection to another node.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Time for a former leader to respond to in-flight requests. A live node responds within it.
pub(crate) const LOST_LEADER_GRACE: Duration = Duration::from_millis(250);
/// Request bodies up to this size are buffered so that they can be resent to the next leader.
/// Larger ones are streamed and sent only once.
pub(crate) const RESENT_BYTES_MAX: u64 = 256 * 1024;
/// Time for a client to disconnect after the other side of its upgraded connection has closed.
pub(crate) const LINGER_TIMEOUT: Duration = Duration::from_secs(5);
/// Largest number of connections from other nodes that wait to be accepted.
pub const RELAYED_WAITING_MAX: usize = 64;
/// Size in bytes of the buffer for relayed data.
pub(crate) const RELAY_BYTES: usize = 64 * 1024;
/// Progress lines of an image upload that wait for a slow reader; more are dropped.
pub(crate) const LOAD_LINES_BUFFERED_MAX: usize = 64;
