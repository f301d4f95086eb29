//! The process-wide seed and clock that make a run deterministic.
//!
//! `c_library.rs` overrides libc's `getrandom` and `clock_gettime` with these functions. Hash maps,
//! `select!`, UUIDs and all clocks therefore depend on the seed, without any change to the
//! simulated code. Outside a run, the real system calls are used.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// 2027-01-01, the start of all wall clocks: seconds since 1970.
pub const WALL_START_S: u64 = 1_798_761_600;
/// Start of monotonic clocks, so that nothing underflows.
const MONOTONIC_START_S: u64 = 1_000_000;

static ENABLED: AtomicBool = AtomicBool::new(false);
static STATE: AtomicU64 = AtomicU64::new(0);
static NOW_NS: AtomicU64 = AtomicU64::new(0);
static START: OnceLock<Instant> = OnceLock::new();
static WALL_OFFSET_MS: AtomicI64 = AtomicI64::new(0);

/// Makes all randomness and time depend on `seed` from now on.
pub fn begin(seed: u64) {
    STATE.store(seed, Ordering::Relaxed);
    NOW_NS.store(0, Ordering::Relaxed);
    ENABLED.store(true, Ordering::Relaxed);
    START.get_or_init(Instant::now);
}

/// Fills `bytes` with the next random bytes. Returns `false` outside a run.
pub fn fill(bytes: &mut [u8]) -> bool {
    if !ENABLED.load(Ordering::Relaxed) {
        return false;
    }
    for chunk in bytes.chunks_mut(8) {
        let word = next().to_le_bytes();
        chunk.copy_from_slice(&word[..chunk.len()]);
    }
    true
}

/// splitmix64.
fn next() -> u64 {
    let state = STATE.load(Ordering::Relaxed).wrapping_add(0x9e37_79b9_7f4a_7c15);
    STATE.store(state, Ordering::Relaxed);
    let mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// Sets the time since the start of the run.
pub fn set_now(now: Duration) {
    NOW_NS.store(u64::try_from(now.as_nanos()).expect("a run is short"), Ordering::Relaxed);
}

/// Returns the time since the start of the run. Inside a node, uses the clock of its runtime.
pub fn now() -> Duration {
    let world_time = Duration::from_nanos(NOW_NS.load(Ordering::Relaxed));
    if tokio::runtime::Handle::try_current().is_err() {
        return world_time;
    }
    // The runtime's clock was initialized from this clock, so both show the same time.
    let instant = tokio::time::Instant::now().into_std();
    START.get().map_or(world_time, |begin| instant.saturating_duration_since(*begin))
}

/// Converts a monotonic clock reading of `ms` milliseconds to the time since the start of the run.
pub fn since_begin(ms: u64) -> Duration {
    Duration::from_millis(ms).saturating_sub(Duration::from_secs(MONOTONIC_START_S))
}

/// Sets the wall clock skew of the node that runs next.
pub fn set_wall_offset(ms: i64) {
    WALL_OFFSET_MS.store(ms, Ordering::Relaxed);
}

/// Reads the wall clock or the monotonic clock. Returns `None` outside a run.
pub fn read(wall: bool) -> Option<Duration> {
    if !ENABLED.load(Ordering::Relaxed) {
        return None;
    }
    if !wall {
        return Some(Duration::from_secs(MONOTONIC_START_S) + now());
    }
    let true_ms = Duration::from_secs(WALL_START_S) + now();
    let ms = i64::try_from(true_ms.as_millis()).expect("a run is short");
    let ms = ms.saturating_add(WALL_OFFSET_MS.load(Ordering::Relaxed)).max(0);
    Some(Duration::from_millis(ms.unsigned_abs()))
}
