//! Sets the system clock, for schedules, TLS certificates and log timestamps. A node runs without it, so the boot
//! does not wait for it.
//!
//! The sources are, from the best: NTP, an administrator or a battery clock, and the time that was saved last.
//! The leader compares the nodes' clocks, and passes the best one on.

use super::console::log;
use super::identity::{state_dir, write_durably};
use super::sntp::{self, Measurement};
use super::sys;
use super::tree::write_file;
use bramble_image_format::control::{Clock, DateChange, Reply};
use bramble_image_format::layout::RESTORED_CLOCK;
use std::fs;
use std::io;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Short, because DHCP usually completes within seconds and HTTPS pulls wait for the clock.
const OFFLINE_DELAY: Duration = Duration::from_secs(2);
/// The delay after requests without an answer doubles within this range (RFC 4330, section 10).
const RETRY_DELAY: RangeInclusive<Duration> = Duration::from_secs(15)..=Duration::from_secs(120);
const SYNC_INTERVAL: Duration = Duration::from_secs(3600);
/// As long as the kernel regards the clock as synchronized.
const SYNC_VALIDITY: Duration = Duration::from_secs(8 * 3600);
/// After an administrator has set the date, the leader may still pass on the previous one for this long.
const SETTLING_TIME: Duration = Duration::from_secs(60);
/// Minimum clock offset to correct, in seconds.
const STEP_MIN: f64 = 0.5;
/// 2026-01-01, which predates the first release. A real-time clock that shows less has no battery.
const EARLIEST_DATE: Duration = Duration::from_secs(1_767_225_600);
/// File whose mtime is the last known time, for boards without a real-time clock.
const FILE: &str = "clock";

/// When the clock was last set by each of the sources that outrank the leader.
struct Sources {
    ntp: Option<Instant>,
    administrator: Option<Instant>,
}

static SOURCES: Mutex<Sources> = Mutex::new(Sources { ntp: None, administrator: None });

fn sources() -> std::sync::MutexGuard<'static, Sources> {
    SOURCES.lock().unwrap_or_else(PoisonError::into_inner)
}

fn is_within(at: Option<Instant>, limit: Duration) -> bool {
    at.is_some_and(|at| at.elapsed() < limit)
}

fn since_epoch() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Returns the sysfs directory of each real-time clock.
fn real_time_clocks() -> impl Iterator<Item = PathBuf> {
    fs::read_dir("/sys/class/rtc").into_iter().flatten().flatten().map(|entry| entry.path())
}

/// Takes the time from a battery clock, or else advances the clock to the last saved time. The clock's driver may be
/// a module, so this runs again once the modules are loaded.
pub fn restore() {
    let read =
        |clock: PathBuf| fs::read_to_string(clock.join("since_epoch")).ok()?.trim().parse().ok();
    let battery = real_time_clocks()
        .filter_map(read)
        .map(Duration::from_secs)
        .find(|time| *time >= EARLIEST_DATE);
    if let Some(time) = battery {
        let _absent = fs::remove_file(RESTORED_CLOCK);
        // It counts whole seconds.
        if time.abs_diff(since_epoch()) > Duration::from_secs(2) {
            let _ = sys::set_clock(time + Duration::from_millis(500));
        }
        return;
    }
    write_file(RESTORED_CLOCK, "", 0o644);
    let saved = fs::metadata(state_dir().join(FILE)).and_then(|metadata| metadata.modified());
    if let Some(saved) = saved.ok().and_then(|saved| saved.duration_since(UNIX_EPOCH).ok())
        && saved > since_epoch()
    {
        let _ = sys::set_clock(saved);
    }
}

/// Synchronizes the clock periodically on a background thread. `servers` replace the default ones.
pub fn start_sync(servers: Vec<String>) {
    let (mut client, mut retry) = (sntp::Client::new(servers), *RETRY_DELAY.start());
    let mut last_saved: Option<Instant> = None;
    let run = move || loop {
        let pause = match client.measure() {
            Measurement::Offset(offset) => {
                sources().ntp = Some(Instant::now());
                let set = step(offset, "NTP").and_then(|()| sys::mark_clock_synchronized());
                if let Err(error) = set {
                    log(&format!("failed to set the clock: {error}"));
                }
                let _absent = fs::remove_file(RESTORED_CLOCK);
                keep();
                (retry, last_saved) = (*RETRY_DELAY.start(), Some(Instant::now()));
                SYNC_INTERVAL
            }
            Measurement::Offline => OFFLINE_DELAY,
            Measurement::Unanswered => {
                let doubled = (retry * 2).min(*RETRY_DELAY.end());
                std::mem::replace(&mut retry, doubled)
            }
            Measurement::Refused => SYNC_INTERVAL,
        };
        // Save the time even without a response: after a reboot, an approximate time is better than
        // none.
        if !is_within(last_saved, SYNC_INTERVAL) {
            save();
            last_saved = Some(Instant::now());
        }
        std::thread::sleep(pause);
    };
    if let Err(error) = std::thread::Builder::new().stack_size(64 << 10).spawn(run) {
        log(&format!("failed to start clock synchronization: {error}"));
    }
}

/// Applies a change unless the clock has a better source, and returns the clock.
pub fn handle(change: Option<DateChange>) -> Reply {
    let mut sources = sources();
    let is_synchronized = is_within(sources.ntp, SYNC_VALIDITY);
    let to =
        |unix_ms: u64, source| step(unix_ms as f64 / 1000.0 - since_epoch().as_secs_f64(), source);
    let changed = match change {
        Some(DateChange::Set(_)) if is_synchronized => {
            return Reply::Refused("its clock follows NTP".into());
        }
        Some(DateChange::Set(unix_ms)) => {
            sources.administrator = Some(Instant::now());
            let _absent = fs::remove_file(RESTORED_CLOCK);
            Some(to(unix_ms, "an administrator"))
        }
        Some(DateChange::Follow(unix_ms))
            if !is_synchronized && !is_within(sources.administrator, SETTLING_TIME) =>
        {
            Some(to(unix_ms, "the cluster"))
        }
        Some(DateChange::Follow(_)) | None => None,
    };
    drop(sources);
    match changed {
        Some(Err(error)) => return Reply::Refused(format!("failed to set the clock: {error}")),
        Some(Ok(())) => keep(),
        None => {}
    }
    let (unix_ms, is_restored) = (since_epoch().as_millis() as u64, is_restored());
    Reply::Clock(Clock { unix_ms, is_synchronized, is_restored })
}

fn is_restored() -> bool {
    Path::new(RESTORED_CLOCK).exists()
}

fn save() {
    let _ = write_durably(&state_dir().join(FILE), b"");
}

/// Keeps a corrected time for the next boot. An estimate stays out of the real-time clocks, where it would outrank others.
fn keep() {
    save();
    if is_restored() {
        return;
    }
    for clock in real_time_clocks() {
        let device = Path::new("/dev").join(clock.file_name().unwrap_or_default());
        if let Err(error) =
            sys::set_real_time_clock(&device, since_epoch() + Duration::from_millis(500))
        {
            log(&format!("failed to set {}: {error}", device.display()));
        }
    }
}

fn step(offset: f64, source: &str) -> io::Result<()> {
    if offset.abs() < STEP_MIN {
        return Ok(());
    }
    let time = Duration::try_from_secs_f64(since_epoch().as_secs_f64() + offset);
    sys::set_clock(time.map_err(io::Error::other)?)?;
    log(&format!("the clock was off by {offset:.1} s and has been corrected by {source}"));
    Ok(())
}
