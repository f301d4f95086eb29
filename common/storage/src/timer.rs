//! Delays that end-to-end tests can shorten.
//!
//! Only a delay that is local to one node may be a [`Timer`]. The state machine's delays, such as
//! those of leases, must be the same on all nodes.

use std::time::Duration;

/// Test-only environment variable with durations in milliseconds, such as `a=500,b=2000`.
const VARIABLE: &str = "BRAMBLE_TEST_TIMERS";

/// A named delay with a default.
#[derive(Clone, Copy, Debug)]
pub struct Timer {
    name: &'static str,
    default: Duration,
}

impl Timer {
    pub const fn new(name: &'static str, default: Duration) -> Self {
        Self { name, default }
    }

    pub fn duration(self) -> Duration {
        self.with_overrides(&std::env::var(VARIABLE).unwrap_or_default())
    }

    fn with_overrides(self, overrides: &str) -> Duration {
        let mut pairs = overrides.split(',').filter_map(|pair| pair.split_once('='));
        let ms = pairs.find(|(name, _)| *name == self.name).and_then(|(_, ms)| ms.parse().ok());
        ms.map_or(self.default, Duration::from_millis)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_valid_override_with_the_timers_name_applies() {
        let timer = Timer::new("delay", Duration::from_secs(10));
        for (overrides, ms) in
            [("", 10_000), ("other=1,delay=500", 500), ("delay-2=1", 10_000), ("delay=1s", 10_000)]
        {
            assert_eq!(timer.with_overrides(overrides).as_millis(), ms, "{overrides}");
        }
    }
}
