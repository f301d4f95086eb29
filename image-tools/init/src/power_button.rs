//! Watches the power buttons, which include a hypervisor's request to shut down.

use std::fs::{self, File, OpenOptions};
use std::io::{ErrorKind, Read};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

// linux/input-event-codes.h
const EV_KEY: u16 = 1;
const KEY_POWER: u16 = 116;
const PRESSED: i32 = 1;

#[derive(Default)]
pub struct PowerButtons(Vec<(PathBuf, File)>);

impl PowerButtons {
    /// Opens the input devices that have appeared and have a power key.
    pub fn scan(&mut self) {
        for entry in fs::read_dir("/sys/class/input").into_iter().flatten().flatten() {
            let path = Path::new("/dev/input").join(entry.file_name());
            let keys = fs::read_to_string(entry.path().join("device/capabilities/key"));
            if keys.is_ok_and(|keys| has_power_key(&keys))
                && self.0.iter().all(|(other, _)| *other != path)
                && let Ok(file) =
                    OpenOptions::new().read(true).custom_flags(libc::O_NONBLOCK).open(&path)
            {
                self.0.push((path, file));
            }
        }
    }

    pub fn descriptors(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        self.0.iter().map(|(_, file)| file.as_fd())
    }

    /// Reads all events, and closes the devices that were unplugged.
    pub fn was_pressed(&mut self) -> bool {
        let press = [&EV_KEY.to_ne_bytes()[..], &KEY_POWER.to_ne_bytes(), &PRESSED.to_ne_bytes()];
        let (mut event, mut was_pressed) = ([0; size_of::<libc::input_event>()], false);
        self.0.retain_mut(|(_, file)| {
            loop {
                match file.read_exact(&mut event) {
                    Ok(()) => was_pressed |= event.ends_with(&press.concat()),
                    Err(error) => return error.kind() == ErrorKind::WouldBlock,
                }
            }
        });
        was_pressed
    }
}

/// `keys` is a bitmap in hexadecimal words, with the most significant word first.
fn has_power_key(keys: &str) -> bool {
    let (word, bit) = (u32::from(KEY_POWER) / usize::BITS, u32::from(KEY_POWER) % usize::BITS);
    let word = keys.split_whitespace().rev().nth(word as usize);
    word.and_then(|word| usize::from_str_radix(word, 16).ok())
        .is_some_and(|word| word >> bit & 1 == 1)
}
