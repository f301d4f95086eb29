//! The hardware watchdog, which resets the node if PID 1 hangs.

use super::console::log;
use super::modules::Modules;
use super::sys;
use bramble_image_format::boot::argument;
use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::path::Path;

const DEVICE: &str = "/dev/watchdog";
/// Timeouts to try, in order. Both exceed any delay in the main loop. A Pi supports at most 15
/// seconds.
const TIMEOUTS_SECONDS: [i32; 2] = [60, 15];
/// Fallback module for hosts without a hardware watchdog. It uses a kernel timer, so it cannot
/// recover from a kernel hang.
const SOFTDOG_MODULE: &str = "softdog";

/// Kernel argument that turns the watchdog `off`. QEMU's Raspberry Pi resets as soon as the
/// watchdog starts, not when it expires.
const ARGUMENT: &str = "bramble.watchdog";

pub struct Watchdog(Option<File>);

impl Watchdog {
    /// Starts the hardware watchdog, or the kernel's software watchdog if there is none.
    pub fn start(modules: &mut Modules) -> Watchdog {
        let arguments = fs::read_to_string("/proc/cmdline").unwrap_or_default();
        if argument(&arguments, ARGUMENT) == Some("off") {
            log("watchdog disabled by the kernel command line");
            return Watchdog(None);
        }
        if !Path::new(DEVICE).exists() {
            modules.load(SOFTDOG_MODULE);
        }
        let device = OpenOptions::new().write(true).open(DEVICE);
        let Ok(device) = device else {
            log("no watchdog available: a hung node will need a manual reset");
            return Watchdog(None);
        };
        // If the device rejects both timeouts, it uses its default.
        let _ =
            TIMEOUTS_SECONDS.into_iter().any(|seconds| sys::set_watchdog(&device, seconds).is_ok());
        Watchdog(Some(device))
    }

    /// Feeds the watchdog. Must be called every few seconds.
    pub fn feed(&self) {
        if let Some(device) = &self.0 {
            let _ = sys::feed_watchdog(device);
        }
    }

    /// Disarms the watchdog before the host powers off.
    pub fn stop(&mut self) {
        if let Some(mut device) = self.0.take() {
            let _ = device.write_all(b"V");
        }
    }
}
