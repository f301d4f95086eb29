//! The interval between an agent's heartbeats, which are QUIC keep-alives.

use serde::{Deserialize, Serialize};
use std::time::Duration;

/// An interval in seconds. The leader lengthens it as the cluster grows, because heartbeats are
/// most of an idle leader's work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat(u8);

impl Default for Heartbeat {
    fn default() -> Self {
        Self::MIN
    }
}

impl Heartbeat {
    /// The interval in small clusters, of older releases, and on all links other than sessions.
    pub const MIN: Self = Self(1);
    /// Half of the time after which NAT routers commonly drop a UDP mapping.
    pub const MAX: Self = Self(15);

    /// There are few steps, because all agents reconnect when the interval changes.
    pub fn for_cluster(nodes: usize) -> Self {
        match nodes {
            0..500 => Self::MIN,
            500..2500 => Self(5),
            _ => Self::MAX,
        }
    }

    pub fn interval(self) -> Duration {
        Duration::from_secs(self.0.clamp(Self::MIN.0, Self::MAX.0).into())
    }

    /// Returns how much longer a healthy peer may be silent than with [`Self::MIN`].
    pub fn extra_silence(self) -> Duration {
        self.interval() - Self::MIN.interval()
    }
}
