//! The boot clock, which is monotonic, advances during suspend and is the same for all processes.

use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd};
use thiserror::Error;

const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

#[derive(Debug, Error)]
pub enum ClockError {
    #[error("failed to read {path}")]
    Read {
        path: &'static str,
        #[source]
        source: std::io::Error,
    },
}

/// Milliseconds since the host booted (CLOCK_BOOTTIME).
///
/// Not read from procfs, which some containers fake: a lease needs the clock that its timer uses.
pub fn uptime_ms() -> u64 {
    let mut now = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the kernel writes one timespec, which we own. CLOCK_BOOTTIME has existed since Linux
    // 2.6.39; without it the result is zero, which only lengthens grace periods.
    #[allow(unsafe_code)]
    let _known = unsafe { libc::clock_gettime(libc::CLOCK_BOOTTIME, &mut now) };
    now.tv_sec as u64 * 1000 + now.tv_nsec as u64 / 1_000_000
}

/// A timerfd that becomes readable at a given [`uptime_ms`], even if the host was suspended then.
#[derive(Debug)]
pub struct Alarm(OwnedFd);

impl Alarm {
    /// Creates a disarmed alarm.
    ///
    /// # Errors
    /// The process has run out of file descriptors.
    pub fn new() -> Result<Self, nix::Error> {
        let flags = libc::TFD_CLOEXEC | libc::TFD_NONBLOCK;
        // SAFETY: timerfd_create takes two integers and returns a new descriptor or -1.
        #[allow(unsafe_code)]
        let fd = unsafe { libc::timerfd_create(libc::CLOCK_BOOTTIME, flags) };
        nix::Error::result(fd)?;
        // SAFETY: the kernel just gave us this descriptor, nobody else owns it.
        #[allow(unsafe_code)]
        Ok(Self(unsafe { OwnedFd::from_raw_fd(fd) }))
    }

    /// Arms the alarm, replacing any previous deadline. `None` disarms it.
    pub fn set(&self, at_ms: Option<u64>) {
        // Zero would disarm the timer; 1 ms after boot is always in the past.
        let at_ms = at_ms.map_or(0, |at| at.max(1));
        let it_value = libc::timespec {
            tv_sec: (at_ms / 1000) as _,
            tv_nsec: (at_ms % 1000 * 1_000_000) as libc::c_long,
        };
        let it_interval = libc::timespec { tv_sec: 0, tv_nsec: 0 };
        let setting = libc::itimerspec { it_interval, it_value };
        // SAFETY: reads one itimerspec; the null pointer means the old setting is not returned. The
        // call fails only if the descriptor is not a timer or the time is invalid.
        #[allow(unsafe_code)]
        let _set = unsafe {
            let fd = self.0.as_raw_fd();
            libc::timerfd_settime(fd, libc::TFD_TIMER_ABSTIME, &setting, std::ptr::null_mut())
        };
    }
}

impl AsFd for Alarm {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// Returns the kernel's boot ID.
///
/// # Errors
/// procfs cannot be read.
pub fn boot_id() -> Result<String, ClockError> {
    std::fs::read_to_string(BOOT_ID)
        .map(|text| text.trim().to_string())
        .map_err(|source| ClockError::Read { path: BOOT_ID, source })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_uptime_and_boot_id() {
        let before = uptime_ms();
        assert!(before > 0);
        assert!(uptime_ms() >= before);
        assert_eq!(boot_id().unwrap().len(), 36);
    }
}
