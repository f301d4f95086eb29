//! Serves the key-value store to tasks as etcd's v2 API.
//!
//! ```text
//! task -> endpoint (limits) -> etcd (HTTP) -> router -> replica on this node
//!                                                    -> QUIC -> replica on another master
//! ```
//!
//! None of it shares a listener, a link or a limit with the cluster's API.

mod endpoint;
mod etcd;
mod quota;
mod replica;
mod router;
mod throttle;

pub use endpoint::Endpoints;
pub use replica::Replica;
pub use router::Router;
