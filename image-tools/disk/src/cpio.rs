//! Writes archives in cpio's `newc` format, which the kernel unpacks as its initramfs.
//!
//! Inode numbers are sequential and all timestamps are zero, so the output is reproducible.

use cpio::newc::{Builder, ModeFileType, trailer};
use std::io::Write;

/// An in-memory cpio archive builder.
#[derive(Default)]
pub struct Archive {
    bytes: Vec<u8>,
    entries: u32,
}

impl Archive {
    pub fn directory(&mut self, path: &str) {
        self.add(Builder::new(path).mode(0o755).set_mode_file_type(ModeFileType::Directory), &[]);
    }

    pub fn file(&mut self, path: &str, mode: u32, data: &[u8]) {
        self.add(Builder::new(path).mode(mode).set_mode_file_type(ModeFileType::Regular), data);
    }

    /// Adds a character device. PID 1 only gets a console if the device node already exists.
    pub fn device(&mut self, path: &str, mode: u32, (major, minor): (u32, u32)) {
        let device = Builder::new(path).mode(mode).set_mode_file_type(ModeFileType::Char);
        self.add(device.rdev_major(major).rdev_minor(minor), &[]);
    }

    pub fn finish(self) -> Vec<u8> {
        trailer(self.bytes).expect("writing to memory cannot fail")
    }

    fn add(&mut self, entry: Builder, data: &[u8]) {
        self.entries += 1;
        let size = u32::try_from(data.len()).expect("initramfs files are smaller than 4 GiB");
        let mut writer = entry.ino(self.entries).write(&mut self.bytes, size);
        writer
            .write_all(data)
            .and_then(|()| writer.finish())
            .expect("writing to memory cannot fail");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;
    use std::process::{Command, Stdio};

    #[test]
    #[ignore = "needs busybox"]
    fn cpio_reads_what_was_written() {
        bramble_skip::require_programs(&["busybox"]);
        let mut archive = Archive::default();
        archive.directory("etc");
        archive.file("etc/name", 0o640, b"bramble");
        archive.file("init", 0o755, &[7; 5001]);
        archive.device("console", 0o600, (5, 1));
        let bytes = archive.finish();
        assert_eq!(bytes.len() % 4, 0);
        let mut reader = Command::new("busybox")
            .args(["cpio", "-itv"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        reader.stdin.take().unwrap().write_all(&bytes).unwrap();
        let listing = String::from_utf8(reader.wait_with_output().unwrap().stdout).unwrap();
        let lines: Vec<Vec<&str>> =
            listing.lines().map(|line| line.split_whitespace().collect()).collect();
        let actual: Vec<_> = lines.iter().map(|line| (line[0], line[line.len() - 1])).collect();
        let expected = [
            ("drwxr-xr-x", "etc"),
            ("-rw-r-----", "etc/name"),
            ("-rwxr-xr-x", "init"),
            ("crw-------", "console"),
        ];
        assert_eq!(actual, expected, "{listing}");
        assert!(listing.contains("5001"), "{listing}");
    }
}
