//! Prints status messages to the node's screen and serial port. The console has no prompt.

use std::collections::VecDeque;
use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::os::fd::AsFd;
use std::sync::{Mutex, OnceLock, PoisonError};

/// The consoles other than `/dev/console`, which refers only to the last console on the kernel
/// command line. On a PC that is the serial port, but users watch the screen.
static OTHER_CONSOLES: OnceLock<Vec<File>> = OnceLock::new();

/// The most recent messages, each with the seconds since the boot.
static HISTORY: Mutex<VecDeque<String>> = Mutex::new(VecDeque::new());
const HISTORY_LINES_MAX: usize = 200;

/// Prints one line to all consoles. Never fails, even without a console.
pub fn log(text: &str) {
    log_raw(&format!("bramble: {text}"));
    let uptime = fs::read_to_string("/proc/uptime").unwrap_or_default();
    let mut history = HISTORY.lock().unwrap_or_else(PoisonError::into_inner);
    if history.len() == HISTORY_LINES_MAX {
        history.pop_front();
    }
    history.push_back(format!("[{:>8}] {text}\n", uptime.split(' ').next().unwrap_or_default()));
}

pub fn history() -> String {
    HISTORY.lock().unwrap_or_else(PoisonError::into_inner).iter().map(String::as_str).collect()
}

/// Like [`log`], but without the prefix, for the output of other processes.
pub fn log_raw(text: &str) {
    let line = format!("{text}\n");
    let _ = std::io::stderr().write_all(line.as_bytes());
    for mut console in OTHER_CONSOLES.get().into_iter().flatten() {
        let _ = console.write_all(line.as_bytes());
    }
}

/// Redirects stdin, stdout and stderr to the console.
pub fn open() {
    let open = |path: &str| OpenOptions::new().read(true).write(true).open(path);
    if let Ok(console) = open("/dev/console") {
        super::sys::redirect_stdio(console.as_fd());
    }
    let names = fs::read_to_string("/sys/class/tty/console/active").unwrap_or_default();
    let mut names: Vec<&str> = names.split_ascii_whitespace().collect();
    names.pop();
    let others = names.into_iter().filter_map(|name| open(&format!("/dev/{name}")).ok());
    let _ = OTHER_CONSOLES.set(others.collect());
}
