//! The host's wall clock. No other module of a master reads it.

use bramble_core::date::ClockReading;
use bramble_core::model::Time;
use bramble_image_format::layout::RESTORED_CLOCK;
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::{SystemTime, UNIX_EPOCH};

/// Test-only environment variable with an offset for this process's wall clock, in seconds. The
/// offset may be negative. With it, the clock counts as not synchronized.
const OFFSET_VARIABLE: &str = "BRAMBLE_TEST_CLOCK_OFFSET_S";

/// The source of wall-clock time, which simulations replace.
#[derive(Clone)]
pub struct WallClock(Arc<dyn Fn() -> ClockReading + Send + Sync>);

impl WallClock {
    /// Creates a clock that is not synchronized.
    pub fn new(read: impl Fn() -> Time + Send + Sync + 'static) -> Self {
        Self(Arc::new(move || ClockReading {
            time: read(),
            is_synchronized: false,
            is_restored: false,
        }))
    }

    pub fn read(&self) -> ClockReading {
        (self.0)()
    }

    pub fn now(&self) -> Time {
        self.read().time
    }
}

impl Default for WallClock {
    /// Returns the host's clock.
    fn default() -> Self {
        Self(Arc::new(read_host_clock))
    }
}

impl fmt::Debug for WallClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "WallClock({:?})", self.now())
    }
}

/// A time before 1970 reads as 1970.
fn read_host_clock() -> ClockReading {
    static OFFSET_S: OnceLock<Option<i64>> = OnceLock::new();
    let offset_s =
        *OFFSET_S.get_or_init(|| std::env::var(OFFSET_VARIABLE).ok()?.trim().parse().ok());
    // This comes first, so that a time from before a step never counts as synchronized.
    let is_synchronized = offset_s.is_none() && is_synchronized();
    let is_restored = std::path::Path::new(RESTORED_CLOCK).exists();
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let millis = u64::try_from(since.as_millis()).unwrap_or(u64::MAX);
    let time = Time(millis.saturating_add_signed(offset_s.unwrap_or(0).saturating_mul(1000)));
    ClockReading { time, is_synchronized, is_restored }
}

/// Applies the test of `timedatectl`: without NTP, the kernel's estimate of the maximum error rises to 16 s.
#[allow(unsafe_code)]
fn is_synchronized() -> bool {
    // SAFETY: all-zero is a valid timex.
    let mut status: libc::timex = unsafe { std::mem::zeroed() };
    // SAFETY: without mode bits, the kernel only fills in the structure.
    let result = unsafe { libc::adjtimex(&raw mut status) };
    result >= 0 && status.maxerror < 16_000_000
}
