//! Size limits and timeouts of the HTTP server.

use std::time::Duration;

/// Maximum request body size in bytes. Only image archives are streamed without a limit.
pub(crate) const BODY_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Maximum number of bytes to drain from a rejected body. Draining lets a client that sends the
/// whole body first receive the error instead of a connection reset.
pub(crate) const DISCARD_BYTES_MAX: usize = 256 * 1024 * 1024;
/// Timeout for discarding a rejected body.
pub(crate) const DISCARD_TIMEOUT: Duration = Duration::from_secs(10);
/// Idle timeout while reading a request body.
pub(crate) const BODY_IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for reading request headers. Also applies to idle connections.
pub(crate) const HEADER_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of concurrent requests (Marathon's `--http_max_concurrent_requests`).
pub(crate) const REQUESTS_MAX: usize = 256;
/// Maximum number of web UI pages that receive updates. Clients over the limit must retry.
pub(crate) const VIEWS_MAX: usize = 512;
/// Maximum number of concurrent log, exec and image streams.
pub(crate) const STREAMS_MAX: usize = 128;
/// Maximum number of connections per listener. Additional connections wait in the kernel's backlog.
pub(crate) const CONNECTIONS_MAX: usize = 1024;
/// The same for each Docker socket.
pub(crate) const DOCKER_CONNECTIONS_MAX: usize = 256;

/// Timeout for committing a change to the Raft log.
pub(crate) const PROPOSE_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for an agent's response to a stream request or a listing.
pub(crate) const AGENT_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the first agent to connect: a node serves its API before its own agent has a
/// session.
pub(crate) const AGENT_CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum wait for the results of a tunnel check. A node gives up on a tunnel after five seconds.
pub(crate) const TUNNEL_CHECK_TIMEOUT: Duration = Duration::from_secs(8);
/// Poll interval while waiting for the first agent.
pub(crate) const AGENT_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Smaller responses are not compressed, because the headers would cost more than compression
/// saves.
pub(crate) const GZIP_BYTES_MIN: u64 = 1024;
/// Larger responses are not compressed, because that would take a second of CPU time.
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
/// Timeout for connecting to another node.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Time for a former leader to respond to in-flight requests. A live node responds within it.
pub(crate) const LOST_LEADER_GRACE: Duration = Duration::from_millis(250);
/// Request bodies up to this size are buffered so that they can be resent to the next leader.
/// Larger bodies are streamed and sent only once.
pub(crate) const RESENT_BYTES_MAX: u64 = 256 * 1024;
/// Time for a client to disconnect after the other side of its upgraded connection has closed.
pub(crate) const LINGER_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of connections from other nodes that can be queued for accept.
pub const RELAYED_WAITING_MAX: usize = 64;
/// Size in bytes of the buffer for relayed data.
pub(crate) const RELAY_BYTES: usize = 64 * 1024;
/// Maximum number of image upload progress lines buffered for a slow reader. Excess lines are
/// dropped.
pub(crate) const LOAD_LINES_BUFFERED_MAX: usize = 64;
