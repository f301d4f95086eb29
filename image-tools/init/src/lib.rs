//! PID 1 of a node: boots the system, starts bramble, and shuts the system down cleanly.
//!
//! In the initramfs ([`stage1`]) it finds the disk and the root file system of the booted A/B
//! slot. In that root ([`node`]) it mounts file systems, sets the hostname, configures the network,
//! and starts and supervises bramble. It is small and has no async runtime, because it is the only
//! process that must not fail. It makes no cluster decisions.

mod bramble;
mod clock;
mod console;
mod control;
mod data;
mod devices;
mod disk;
mod disk_error;
mod entropy;
mod events;
mod fat;
mod identity;
mod journal;
mod liveness;
mod modules;
mod net;
mod node;
mod power;
mod power_button;
mod process;
mod self_update;
mod service;
mod settings;
mod slots;
mod sntp;
mod ssh;
mod stage1;
mod status;
mod storage;
mod sys;
mod tree;
mod update;
mod watchdog;
mod writeback;

use console::log;
use std::time::Duration;

/// Delay before rebooting, so that the user can read the error on the console.
const REBOOT_DELAY: Duration = Duration::from_secs(5);

/// Runs the mode that the arguments select and returns an exit code. If PID 1 exits, the kernel
/// panics and reboots.
pub fn main() -> i32 {
    let arguments: Vec<String> = std::env::args().collect();
    let args: Vec<&str> = arguments.iter().map(String::as_str).collect();
    match args[..] {
        [net::dhcp::EVENT, event, ..] => net::dhcp::event(event),
        _ if std::process::id() != 1 => {
            log("bramble-init must run as PID 1");
            1
        }
        [_, "node", disk, slot] => node::run(disk, slot),
        _ => {
            let error = stage1::run();
            log(&error);
            log("rebooting");
            std::thread::sleep(REBOOT_DELAY);
            1
        }
    }
}
