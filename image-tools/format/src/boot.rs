//! Boot slot selection: GRUB's environment block, the Pi's `autoboot.txt` and kernel arguments.

use super::layout;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use thiserror::Error;

/// GRUB's environment block always has this size, because GRUB overwrites it in place.
pub const GRUB_ENVIRONMENT_BYTES: usize = 1024;
const GRUB_HEADER: &str = "# GRUB Environment Block\n";
const GRUB_SLOT: &str = "slot";
const GRUB_TRY: &str = "try";

#[derive(Debug, Error, PartialEq, Eq)]
pub enum BootError {
    #[error("invalid slot '{0}': expected a or b")]
    Slot(String),
    #[error("invalid GRUB environment block: found {0} bytes, expected 1024 with a GRUB header")]
    Grub(usize),
    #[error("the GRUB environment block is full")]
    Full,
    #[error("autoboot.txt has no boot_partition of 2 or 3 in [all]")]
    Autoboot,
}

/// One of the two A/B system partitions on a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Slot {
    A,
    B,
}

impl Slot {
    pub fn other(self) -> Slot {
        match self {
            Slot::A => Slot::B,
            Slot::B => Slot::A,
        }
    }

    pub fn letter(self) -> char {
        match self {
            Slot::A => 'a',
            Slot::B => 'b',
        }
    }

    fn of_partition(number: &str) -> Option<Slot> {
        [Slot::A, Slot::B].into_iter().find(|slot| slot.partition().to_string() == number)
    }

    /// Returns the slot's partition number.
    pub fn partition(self) -> u32 {
        layout::slot_partition(self)
    }
}

impl fmt::Display for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.letter())
    }
}

impl FromStr for Slot {
    type Err = BootError;

    fn from_str(text: &str) -> Result<Slot, BootError> {
        match text {
            "a" => Ok(Slot::A),
            "b" => Ok(Slot::B),
            _ => Err(BootError::Slot(text.into())),
        }
    }
}

/// The boot loader's slot selection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BootChoice {
    /// The default slot.
    pub slot: Slot,
    /// A slot to boot once instead of the default.
    pub once: Option<Slot>,
}

impl BootChoice {
    pub fn permanent(slot: Slot) -> BootChoice {
        BootChoice { slot, once: None }
    }

    /// Returns the slot that boots next and the choice that remains afterwards, mirroring grub.cfg.
    pub fn next(self) -> (Slot, BootChoice) {
        (self.once.unwrap_or(self.slot), BootChoice::permanent(self.slot))
    }
}

/// Parses GRUB's environment block. Corrupt values are ignored, so the slot defaults to A, as in
/// grub.cfg.
///
/// # Errors
/// The data is not an environment block.
pub fn read_grub(block: &[u8]) -> Result<BootChoice, BootError> {
    let values = grub_values(block)?;
    let slot = |key| values.get(key).and_then(|value| value.parse().ok());
    Ok(BootChoice { slot: slot(GRUB_SLOT).unwrap_or(Slot::A), once: slot(GRUB_TRY) })
}

/// Writes a choice into an environment block, preserving its other variables. Creates a new block
/// if the old block is missing or corrupt.
///
/// # Errors
/// The other variables leave no space for the choice.
pub fn write_grub(old: Option<&[u8]>, choice: BootChoice) -> Result<Vec<u8>, BootError> {
    let mut values = old.and_then(|old| grub_values(old).ok()).unwrap_or_default();
    values.insert(GRUB_SLOT.into(), choice.slot.to_string());
    let once = choice.once.map(|slot| slot.to_string());
    values.insert(GRUB_TRY.into(), once.unwrap_or_default());
    let mut block = GRUB_HEADER.to_string();
    for (key, value) in values {
        block += &format!("{key}={value}\n");
    }
    let mut block = block.into_bytes();
    if block.len() > GRUB_ENVIRONMENT_BYTES {
        return Err(BootError::Full);
    }
    block.resize(GRUB_ENVIRONMENT_BYTES, b'#');
    Ok(block)
}

/// Returns the value of [`layout::BOOT_MARK_VARIABLE`] in an environment block.
pub fn read_boot_mark(block: &[u8]) -> Option<String> {
    grub_values(block).ok()?.remove(layout::BOOT_MARK_VARIABLE)
}

fn grub_values(block: &[u8]) -> Result<BTreeMap<String, String>, BootError> {
    let text = block.strip_prefix(GRUB_HEADER.as_bytes());
    let text = text.filter(|_| block.len() == GRUB_ENVIRONMENT_BYTES);
    let text = text.ok_or(BootError::Grub(block.len()))?;
    let text = String::from_utf8_lossy(text);
    let lines = text.lines().take_while(|line| !line.starts_with('#'));
    Ok(lines
        .filter_map(|line| line.split_once('='))
        .map(|(key, value)| (key.to_string(), value.to_string()))
        .collect())
}

/// Prefix of the comment in `autoboot.txt` that records the default slot.
const AUTOBOOT_DEFAULT_PREFIX: &str = "# lasting: ";

/// Size of `autoboot.txt`, the same as in format 1. The size is constant so that changing the
/// choice is an atomic single-sector write.
const AUTOBOOT_BYTES: usize = 77;

/// Returns the Pi's `autoboot.txt` for a kernel without `tryboot` support. The trial slot is
/// written as the boot slot, and its system restores the default slot after booting.
pub fn write_autoboot(choice: BootChoice) -> String {
    autoboot("", choice.next().0, "", choice.slot)
}

/// Returns the `autoboot.txt` for `reboot "0 tryboot"`, which boots the other slot once. This
/// content must be temporary: firmware without `[tryboot]` support applies the lines in that
/// section on every boot.
pub fn write_tryboot(slot: Slot) -> String {
    let other_partition = slot.other().partition();
    autoboot(
        "tryboot_a_b=1\n",
        slot,
        &format!("[tryboot]\nboot_partition={other_partition}\n"),
        slot,
    )
}

fn autoboot(all: &str, next: Slot, extra_sections: &str, default_slot: Slot) -> String {
    let next = next.partition();
    let text = format!(
        "[all]\n{all}boot_partition={next}\n{extra_sections}{AUTOBOOT_DEFAULT_PREFIX}{default_slot}\n"
    );
    let gap = AUTOBOOT_BYTES.saturating_sub(text.len());
    text + &"\n".repeat(gap)
}

/// Parses the boot choice from `autoboot.txt`.
///
/// # Errors
/// The text does not name a slot.
pub fn read_autoboot(text: &str) -> Result<BootChoice, BootError> {
    let mut section = "[all]";
    let (mut next_slot, mut default_slot) = (None, None);
    for line in text.lines().map(str::trim) {
        if let Some(slot) = line.strip_prefix(AUTOBOOT_DEFAULT_PREFIX) {
            default_slot = slot.parse().ok();
        } else if line.starts_with('[') {
            section = line;
        } else if let ("[all]", Some(("boot_partition", number))) = (section, line.split_once('='))
        {
            next_slot = Slot::of_partition(number);
        }
    }
    let next = next_slot.ok_or(BootError::Autoboot)?;
    let slot = default_slot.unwrap_or(next);
    Ok(BootChoice { slot, once: (slot != next).then_some(next) })
}

/// Returns the running slot, according to the kernel command line.
pub fn running_slot(arguments: &str) -> Option<Slot> {
    argument(arguments, layout::SLOT_ARGUMENT)?.parse().ok()
}

/// Returns the value of the last `name=value` on the kernel command line.
pub fn argument<'a>(arguments: &'a str, name: &str) -> Option<&'a str> {
    let values = arguments.split_ascii_whitespace().filter_map(|part| part.split_once('='));
    values.filter(|(key, _)| *key == name).map(|(_, value)| value).next_back()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grub_block_keeps_its_size_and_other_values() {
        let block = write_grub(None, BootChoice::permanent(Slot::B)).unwrap();
        assert_eq!(block.len(), GRUB_ENVIRONMENT_BYTES);
        assert_eq!(read_grub(&block), Ok(BootChoice::permanent(Slot::B)));
        let text = String::from_utf8(block).unwrap().replacen("try=\n####", "try=\nx=y\n", 1);
        let choice = BootChoice { slot: Slot::B, once: Some(Slot::A) };
        let block = write_grub(Some(text.as_bytes()), choice).unwrap();
        assert_eq!(read_grub(&block), Ok(choice));
        assert!(String::from_utf8_lossy(&block).contains("\nx=y"));
        assert_eq!(choice.next(), (Slot::A, BootChoice::permanent(Slot::B)));
        assert_eq!(choice.next().1.next().0, Slot::B);
    }

    #[test]
    fn corrupt_grub_block_boots_slot_a_and_is_recreated() {
        let mut garbled = write_grub(None, BootChoice::permanent(Slot::B)).unwrap();
        garbled[30..34].fill(0xff);
        assert_eq!(read_grub(&garbled), Ok(BootChoice::permanent(Slot::A)));
        assert_eq!(read_grub(&[0; 1024]), Err(BootError::Grub(1024)));
        assert_eq!(read_grub(b"# GRUB Environment Block\n"), Err(BootError::Grub(25)));
        let block = write_grub(Some(&[0; 1024]), BootChoice::permanent(Slot::B)).unwrap();
        assert_eq!(read_grub(&block), Ok(BootChoice::permanent(Slot::B)));
        let mut full = GRUB_HEADER.as_bytes().to_vec();
        full.resize(GRUB_ENVIRONMENT_BYTES, b'x');
        full[500] = b'=';
        assert_eq!(write_grub(Some(&full), BootChoice::permanent(Slot::B)), Err(BootError::Full));
    }

    #[test]
    fn autoboot_records_the_default_slot() {
        for slot in [Slot::A, Slot::B] {
            let (always, once) =
                (BootChoice::permanent(slot), BootChoice { slot, once: Some(slot.other()) });
            assert_eq!(read_autoboot(&write_autoboot(always)), Ok(always));
            assert_eq!(read_autoboot(&write_autoboot(once)), Ok(once));
            // The firmware sees a trial slot as the regular boot slot.
            let firmware = |choice| write_autoboot(choice).split('#').next().map(String::from);
            assert_eq!(firmware(once), firmware(BootChoice::permanent(slot.other())));
            assert!(!write_autoboot(once).contains("tryboot"));
            assert_eq!(read_autoboot(&write_tryboot(slot)), Ok(always));
            for text in [write_autoboot(once), write_autoboot(always), write_tryboot(slot)] {
                assert_eq!(text.len(), AUTOBOOT_BYTES);
            }
        }
        // The file as written by nodes that use format 1.
        let old = "[all]\ntryboot_a_b=1\nboot_partition=2\n[tryboot]\nboot_partition=3\n\
                   # lasting: b\n";
        let choice = BootChoice { slot: Slot::B, once: Some(Slot::A) };
        assert_eq!((read_autoboot(old), old.len()), (Ok(choice), AUTOBOOT_BYTES));
        for text in ["", "boot_partition=4", "[tryboot]\nboot_partition=2\n"] {
            assert_eq!(read_autoboot(text), Err(BootError::Autoboot), "{text}");
        }
        assert_eq!(
            read_autoboot("boot_partition=3\r\n[tryboot]\nx"),
            Ok(BootChoice::permanent(Slot::B))
        );
    }

    #[test]
    fn running_slot_comes_from_the_kernel_cmdline() {
        for (arguments, slot) in [
            ("panic=10 bramble.slot=b quiet", Some(Slot::B)),
            ("bramble.slot=b bramble.slot=a\n", Some(Slot::A)),
            ("bramble.slot=c", None),
            ("notbramble.slot=a", None),
            ("", None),
        ] {
            assert_eq!(running_slot(arguments), slot, "{arguments}");
        }
    }
}
