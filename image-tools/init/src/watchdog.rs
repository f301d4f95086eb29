//! The hardware watchdog, which resets the node if the kernel or PID 1 hangs.
//!
//! A thread feeds it, because the main loop may wait for a slow disk for longer than its timeout.

use super::console::log;
use super::modules::Modules;
use super::process::spawn_thread;
use super::sys;
use bramble_image_format::boot::argument;
use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

const DEVICE: &str = "/dev/watchdog";
/// Timeouts to try, in order. A Pi supports at most 15 seconds.
const TIMEOUTS_SECONDS: [i32; 2] = [60, 15];
/// Fallback module for hosts without a hardware watchdog. It uses a kernel timer, so it cannot
/// recover from a kernel hang.
const SOFTDOG_MODULE: &str = "softdog";

/// Kernel argument that turns the watchdog `off`. QEMU's Raspberry Pi resets as soon as the
/// watchdog starts, not when it expires.
const ARGUMENT: &str = "bramble.watchdog";

const FEED_INTERVAL: Duration = Duration::from_secs(3);
/// For how many intervals the main loop may be silent: a minute, or ten while it waits for a disk.
const SILENT_INTERVALS_MAX: u32 = 20;
const DISK_WAIT_INTERVALS_MAX: u32 = 200;

#[derive(Clone, Default)]
pub struct Watchdog {
    device: Arc<Mutex<Option<File>>>,
    silent_intervals: Arc<AtomicU32>,
}

impl Watchdog {
    /// Starts the hardware watchdog, or the kernel's software watchdog if there is none.
    pub fn start(modules: &mut Modules) -> Watchdog {
        let arguments = fs::read_to_string("/proc/cmdline").unwrap_or_default();
        if argument(&arguments, ARGUMENT) == Some("off") {
            log("watchdog disabled by the kernel command line");
            return Watchdog::default();
        }
        if !Path::new(DEVICE).exists() {
            modules.load(SOFTDOG_MODULE);
        }
        let device = OpenOptions::new().write(true).open(DEVICE);
        let Ok(device) = device else {
            log("no watchdog available: a hung node will need a manual reset");
            return Watchdog::default();
        };
        // If the device rejects both timeouts, it uses its default.
        let _ =
            TIMEOUTS_SECONDS.into_iter().any(|seconds| sys::set_watchdog(&device, seconds).is_ok());
        let watchdog = Watchdog { device: Arc::new(Mutex::new(Some(device))), ..<_>::default() };
        // Reading this code back from a busy card could take longer than the timeout.
        if let Err(error) = sys::lock_memory() {
            log(&format!("failed to lock PID 1 in memory: {error}"));
        }
        let feeder = watchdog.clone();
        if let Err(error) = spawn_thread(move || feeder.keep_feeding()) {
            log(&format!("failed to start the watchdog: {error}"));
            watchdog.stop();
        }
        watchdog
    }

    fn keep_feeding(&self) {
        loop {
            let silence = self.silent_intervals.fetch_add(1, Ordering::Relaxed);
            let is_alive = silence < SILENT_INTERVALS_MAX
                || (silence < DISK_WAIT_INTERVALS_MAX && is_waiting_for_disk());
            if is_alive
                && let Some(device) = &*self.device.lock().unwrap_or_else(PoisonError::into_inner)
            {
                let _ = sys::feed_watchdog(device);
            }
            std::thread::sleep(FEED_INTERVAL);
        }
    }

    /// Records that the main loop is alive. Must be called every few seconds.
    pub fn feed(&self) {
        self.silent_intervals.store(0, Ordering::Relaxed);
    }

    /// Disarms the watchdog before the host powers off.
    pub fn stop(&self) {
        let device = self.device.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(mut device) = device {
            let _ = device.write_all(b"V");
        }
    }
}

/// Returns whether the main thread is in uninterruptible sleep.
fn is_waiting_for_disk() -> bool {
    fs::read_to_string("/proc/1/stat").is_ok_and(|stat| stat.contains(") D "))
}
