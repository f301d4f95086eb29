//! Time as the cluster stores it.

use serde::{Deserialize, Serialize};

/// A point in time: milliseconds since 1970-01-01T00:00:00Z, on the leader's clock.
///
/// It also serves as an app's version, as in Marathon.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Time(pub u64);

pub const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// One instant on both time scales. Cluster time is ahead of the date if a wrong clock has advanced it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moment {
    pub cluster_time: Time,
    pub date: Time,
}

impl From<Time> for Moment {
    fn from(time: Time) -> Self {
        Self { cluster_time: time, date: time }
    }
}

impl Time {
    /// Returns whether the time is unset.
    pub fn is_zero(&self) -> bool {
        self.0 == 0
    }

    /// Adds `ms` milliseconds, saturating on overflow.
    pub fn plus_ms(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms))
    }

    /// Returns the milliseconds elapsed since `earlier`, saturating at 0.
    pub fn since_ms(self, earlier: Time) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}
