//! Reads a node's settings from its SD card or from a CD.
//!
//! VMs share one image, so their individual settings come on a CD: a plain tar archive with
//! `bramble.toml` and, for the bootstrap node, `founding.bramble`. These override the files on the
//! card.

use super::console::log;
use super::fat;
use bramble_image_format::NodeConfig;
use bramble_image_format::config::ConfigWarning;
use bramble_image_format::layout::{BOOTSTRAP_FILE, CONFIG_FILE, IMAGER_FILE};
use std::fs::{self, File};
use std::io::Read;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

const CD: &str = "/dev/sr0";
/// Maximum number of bytes to read from the settings CD.
const CD_BYTES_MAX: u64 = 1 << 20;
/// How long a VM with no settings on its disk waits for its CD drive.
const CD_WAIT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const BLOCK: usize = 512;

/// The settings of a node.
pub struct Settings {
    pub config: NodeConfig,
    pub ignored_settings: Vec<ConfigWarning>,
    pub ignored_imager_settings: Vec<ConfigWarning>,
    /// The bootstrap file from the CD. A bootstrap file on the card is not loaded here.
    pub bootstrap_file: Option<Vec<u8>>,
}

impl Settings {
    /// Reads the settings from the CD if there is one, otherwise from the card. The drivers must
    /// already be loaded.
    pub fn read() -> Settings {
        let config_bytes = fs::read(fat::path(CONFIG_FILE)).unwrap_or_default();
        let (mut config, mut ignored_settings) = NodeConfig::read(&config_bytes);
        let imager = fs::read(fat::path(IMAGER_FILE)).unwrap_or_default();
        let has_none = config == NodeConfig::default() && ignored_settings.is_empty();
        let mut bootstrap_file = None;
        if let Some(cd) = read_cd(has_none && imager.is_empty() && is_virtual()) {
            log("using settings from the CD");
            (config, ignored_settings) =
                NodeConfig::read(file_in(&cd, CONFIG_FILE).unwrap_or_default());
            bootstrap_file = file_in(&cd, BOOTSTRAP_FILE).map(<[u8]>::to_vec);
        }
        let imager = bramble_image_format::boot_text::read(&imager);
        let ignored_imager_settings = config.add_imager_settings(&imager);
        Settings { config, ignored_settings, ignored_imager_settings, bootstrap_file }
    }
}

fn is_virtual() -> bool {
    let cpu = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    cpu.lines().any(|line| line.starts_with("flags") && line.contains(" hypervisor"))
}

/// Reads the CD, or returns `None` if the drive holds no settings CD.
fn read_cd(wait: bool) -> Option<Vec<u8>> {
    let start = Instant::now();
    while wait && !Path::new(CD).exists() && start.elapsed() < CD_WAIT {
        sleep(POLL_INTERVAL);
    }
    let mut bytes = Vec::new();
    File::open(CD).ok()?.take(CD_BYTES_MAX).read_to_end(&mut bytes).ok()?;
    file_in(&bytes, CONFIG_FILE).is_some().then_some(bytes)
}

/// Returns the content of the named file in a tar archive.
fn file_in<'a>(tar: &'a [u8], file_name: &str) -> Option<&'a [u8]> {
    let mut offset = 0;
    loop {
        let header = tar.get(offset..offset + BLOCK)?;
        let name = text(&header[..100])?;
        if name.is_empty() || &header[257..262] != b"ustar" {
            return None;
        }
        let size = usize::from_str_radix(text(&header[124..136])?.trim(), 8).ok()?;
        let content = tar.get(offset + BLOCK..offset.checked_add(BLOCK)?.checked_add(size)?)?;
        if name.trim_start_matches("./") == file_name && matches!(header[156], b'0' | 0) {
            return Some(content);
        }
        offset += BLOCK + size.next_multiple_of(BLOCK);
    }
}

fn text(field: &[u8]) -> Option<&str> {
    let end = field.iter().position(|byte| *byte == 0).unwrap_or(field.len());
    std::str::from_utf8(&field[..end]).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(name: &str, content: &[u8]) -> Vec<u8> {
        let mut header = vec![0; BLOCK];
        header[..name.len()].copy_from_slice(name.as_bytes());
        header[124..135].copy_from_slice(format!("{:011o}", content.len()).as_bytes());
        header[156] = b'0';
        header[257..262].copy_from_slice(b"ustar");
        header.extend(content);
        header.resize(header.len().next_multiple_of(BLOCK), 0);
        header
    }

    #[test]
    fn files_are_found_in_an_archive_and_nowhere_else() {
        let large_file = vec![b'x'; 1000];
        let tar =
            [entry("other", &large_file), entry("./bramble.toml", b"role"), vec![0; 1024]].concat();
        assert_eq!(file_in(&tar, CONFIG_FILE), Some(&b"role"[..]));
        assert_eq!(file_in(&tar, "other"), Some(&large_file[..]));
        assert_eq!(file_in(&tar, BOOTSTRAP_FILE), None);
        for invalid in [&[][..], &[0; 4096], &[b'x'; 4096], &tar[..1200]] {
            assert_eq!(file_in(invalid, CONFIG_FILE), None);
        }
    }
}
