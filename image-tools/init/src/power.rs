//! Orderly shutdown: bramble, containers, all other processes, file systems, then the host.

use super::console::log;
use super::sys::{self, ShutdownMode};
use super::watchdog::Watchdog;
use super::{entropy, journal, process};
use bramble_image_format::layout::SLOT_DIR;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;
use std::fs;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// Grace period for bramble to flush its data and transfer leadership.
const BRAMBLE_STOP_TIMEOUT: Duration = Duration::from_secs(20);
/// Executors give their containers ten seconds to exit.
const CONTAINER_STOP_TIMEOUT: Duration = Duration::from_secs(15);
const PROCESS_STOP_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Unmount attempts while the kernel is still cleaning up killed processes.
const UNMOUNT_ATTEMPTS_MAX: usize = 40;

/// Stops all processes, then reboots or powers off. `bramble` is bramble's PID, if it is running.
/// `failure` is the reason, unless a user has asked for the shutdown.
pub fn shut_down(
    mode: ShutdownMode,
    failure: Option<&str>,
    bramble: Option<Pid>,
    watchdog: &Watchdog,
) -> ! {
    log(match mode {
        ShutdownMode::Poweroff => "powering off",
        ShutdownMode::Reboot | ShutdownMode::TryBoot => "rebooting",
    });
    process::begin_shutdown();
    if let Some(bramble) = bramble {
        let _ = kill(bramble, Signal::SIGTERM);
        wait(BRAMBLE_STOP_TIMEOUT, watchdog, || alive(bramble));
    }
    // Executors stop their containers on SIGTERM from PID 1, and ignore SIGTERM from other
    // processes.
    let executors = processes(is_executor);
    for executor in &executors {
        let _ = kill(*executor, Signal::SIGTERM);
    }
    wait(CONTAINER_STOP_TIMEOUT, watchdog, || executors.iter().any(|pid| alive(*pid)));
    let all_processes = Pid::from_raw(-1);
    let _ = kill(all_processes, Signal::SIGTERM);
    wait(PROCESS_STOP_TIMEOUT, watchdog, || !processes(is_user_process).is_empty());
    let _ = kill(all_processes, Signal::SIGKILL);
    wait(PROCESS_STOP_TIMEOUT, watchdog, || !processes(is_user_process).is_empty());
    entropy::save_seed(false);
    journal::save_shutdown(failure);
    nix::unistd::sync();
    unmount_file_systems(watchdog);
    if mode == ShutdownMode::Poweroff {
        watchdog.stop();
    }
    let error = sys::reboot(mode);
    log(&format!("reboot system call failed: {error}"));
    // If power-off fails, try to reboot. If that also fails, exiting PID 1 causes a kernel panic,
    // which reboots the host.
    let _ = sys::reboot(ShutdownMode::Reboot);
    std::process::exit(1)
}

fn unmount_file_systems(watchdog: &Watchdog) {
    let mounts = fs::read_to_string("/proc/mounts").unwrap_or_default();
    for mount_point in disk_mounts(&mounts) {
        let unmounted = (0..UNMOUNT_ATTEMPTS_MAX).any(|_| {
            watchdog.feed();
            let result = umount2(mount_point, MntFlags::empty());
            if result == Err(nix::Error::EBUSY) {
                sleep(POLL_INTERVAL);
            }
            matches!(result, Ok(()) | Err(nix::Error::EINVAL | nix::Error::ENOENT))
        });
        if !unmounted {
            let flags = MsFlags::MS_REMOUNT | MsFlags::MS_RDONLY;
            if let Err(error) = mount(None::<&str>, mount_point, None::<&str>, flags, None::<&str>)
            {
                log(&format!("failed to unmount {mount_point} or remount it read-only: {error}"));
            }
        }
    }
    nix::unistd::sync();
}

/// Returns the mount points of disks other than the running system's, the newest first. That unmounts
/// a volume before the disk that holds its file.
fn disk_mounts(mounts: &str) -> impl Iterator<Item = &str> {
    let of_disks = mounts.lines().rev().filter(|line| line.starts_with("/dev/"));
    of_disks
        .filter_map(|line| line.split(' ').nth(1))
        .filter(|path| !["/", SLOT_DIR].contains(path))
}

/// Reaps processes and feeds the watchdog while `condition` holds, up to a timeout.
fn wait(timeout: Duration, watchdog: &Watchdog, mut condition: impl FnMut() -> bool) {
    let start = Instant::now();
    loop {
        while !matches!(
            waitpid(None, Some(WaitPidFlag::WNOHANG)),
            Err(_) | Ok(WaitStatus::StillAlive)
        ) {}
        if !condition() || start.elapsed() > timeout {
            return;
        }
        watchdog.feed();
        sleep(POLL_INTERVAL);
    }
}

fn alive(pid: Pid) -> bool {
    kill(pid, None).is_ok()
}

/// Returns all processes other than PID 1 whose command line matches `predicate`.
fn processes(predicate: fn(&[u8]) -> bool) -> Vec<Pid> {
    let Ok(entries) = fs::read_dir("/proc") else { return Vec::new() };
    let names = entries.flatten().filter_map(|entry| entry.file_name().into_string().ok());
    let pids = names.filter_map(|name| name.parse().ok()).filter(|pid| *pid != 1);
    let command = |pid: &i32| fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    pids.filter(|pid| predicate(&command(pid))).map(Pid::from_raw).collect()
}

/// Returns `false` for kernel threads, which have no command line.
fn is_user_process(command: &[u8]) -> bool {
    !command.is_empty()
}

fn is_executor(command: &[u8]) -> bool {
    let mut args = command.split(|byte| *byte == 0);
    args.next().is_some_and(|binary| binary.ends_with(b"bramble") || binary == b"/proc/self/exe")
        && args.next() == Some(b"executor")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn executors_are_identified_by_command_line() {
        for (command, executor) in [
            (&b"/usr/bin/bramble\0executor\0/x\0"[..], true),
            (b"/usr/bin/bramble\0up\0", false),
            (b"sh\0executor\0", false),
            (b"", false),
        ] {
            assert_eq!(is_executor(command), executor);
        }
        let own_pid = Pid::this();
        assert!(alive(own_pid) && processes(is_user_process).contains(&own_pid));
    }
}
