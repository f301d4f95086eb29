//! FAT directory entries, with long and 8.3 short names.

use super::FatError;
use std::collections::BTreeSet;

pub const ENTRY: usize = 32;
pub const LABEL: u8 = 0x08;
pub const DIRECTORY: u8 = 0x10;
const ARCHIVE: u8 = 0x20;
pub const LONG: u8 = 0x0f;
const REMOVED: u8 = 0xe5;
/// The first date that FAT can store, 1980-01-01.
const DATE: u16 = 1 << 5 | 1;
/// Number of UTF-16 code units in a long-name entry. `LONG_NAME_OFFSETS` gives their offsets.
const LONG_UNITS: usize = 13;
const LONG_NAME_OFFSETS: [(usize, usize); 3] = [(1, 5), (14, 6), (28, 2)];
const LAST_LONG: u8 = 0x40;
/// Maximum name length, in UTF-16 code units.
const NAME_UNITS_MAX: usize = 255;
/// Maximum numeric suffix (`~N`) for short names that share a prefix.
const NUMBER_MAX: u32 = 99_999;

/// A name such as `bramble.toml`, and its short form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Name {
    pub long: String,
    pub short: [u8; 11],
}

impl Name {
    /// Generates a short name that is unique in the directory and adds it to `used`.
    pub fn new(long_name: &str, used: &mut BTreeSet<[u8; 11]>) -> Result<Name, FatError> {
        let invalid = || FatError::Name(long_name.into());
        let forbidden = |c: char| c.is_control() || "\"*/:<>?\\|".contains(c);
        let units = long_name.encode_utf16().count();
        let dots = long_name.chars().all(|c| c == '.') || long_name.ends_with(['.', ' ']);
        if units == 0 || units > NAME_UNITS_MAX || dots || long_name.chars().any(forbidden) {
            return Err(invalid());
        }
        let (stem, extension) =
            long_name.rsplit_once('.').filter(|(s, _)| !s.is_empty()).unwrap_or((long_name, ""));
        let (stem, extension) = (short_part(stem), short_part(extension));
        let exact = join(&stem, &extension);
        let fits = stem.len() <= 8 && extension.len() <= 3 && !stem.is_empty();
        let short_name =
            if fits && display_name(&exact).eq_ignore_ascii_case(long_name) && used.insert(exact) {
                exact
            } else {
                let numbered = |number: u32| {
                    let tail = format!("~{number}");
                    let stem = &stem[..stem.len().min(8 - tail.len())];
                    join(&format!("{stem}{tail}"), &extension)
                };
                (1..=NUMBER_MAX)
                    .map(numbered)
                    .find(|short_name| used.insert(*short_name))
                    .ok_or_else(invalid)?
            };
        Ok(Name { long: long_name.into(), short: short_name })
    }

    /// Returns the directory entries for this name: long-name entries if needed, then the short
    /// entry.
    pub fn entries(&self, directory: bool, cluster: u32, bytes: u32) -> Vec<u8> {
        let mut entries = Vec::new();
        if display_name(&self.short) != self.long {
            let mut units: Vec<u16> = self.long.encode_utf16().collect();
            if !units.len().is_multiple_of(LONG_UNITS) {
                units.push(0);
            }
            units.resize(units.len().next_multiple_of(LONG_UNITS), 0xffff);
            let parts: Vec<_> = units.chunks(LONG_UNITS).enumerate().collect();
            for (index, part) in parts.iter().rev() {
                let last = if index + 1 == parts.len() { LAST_LONG } else { 0 };
                let ordinal = (index + 1) as u8 | last;
                entries.extend_from_slice(&long_entry(ordinal, part, checksum(&self.short)));
            }
        }
        let attributes = if directory { DIRECTORY } else { ARCHIVE };
        entries.extend_from_slice(&short_entry(&self.short, attributes, cluster, bytes));
        entries
    }
}

/// Replaces characters that are invalid in a short name with `_`, and removes dots and spaces.
fn short_part(text: &str) -> String {
    let filtered = text.chars().filter(|c| *c != '.' && *c != ' ');
    let allowed = |c: char| c.is_ascii_alphanumeric() || "!#$%&'()-@^_`{}~".contains(c);
    filtered.map(|c| if allowed(c) { c.to_ascii_uppercase() } else { '_' }).collect()
}

fn join(stem: &str, extension: &str) -> [u8; 11] {
    let mut short_name = [b' '; 11];
    for (slot, byte) in short_name[..8].iter_mut().zip(stem.bytes()) {
        *slot = byte;
    }
    for (slot, byte) in short_name[8..].iter_mut().zip(extension.bytes()) {
        *slot = byte;
    }
    short_name
}

/// Formats a short name as `NAME.EXT`.
fn display_name(short_name: &[u8; 11]) -> String {
    let part = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end().to_string();
    let (stem, extension) = (part(&short_name[..8]), part(&short_name[8..]));
    if extension.is_empty() { stem } else { format!("{stem}.{extension}") }
}

fn checksum(short_name: &[u8; 11]) -> u8 {
    short_name.iter().fold(0, |sum: u8, byte| sum.rotate_right(1).wrapping_add(*byte))
}

fn long_entry(ordinal: u8, units: &[u16], checksum: u8) -> [u8; ENTRY] {
    let mut entry = [0; ENTRY];
    (entry[0], entry[11], entry[13]) = (ordinal, LONG, checksum);
    let mut units = units.iter();
    for (at, count) in LONG_NAME_OFFSETS {
        for (index, unit) in units.by_ref().take(count).enumerate() {
            entry[at + index * 2..][..2].copy_from_slice(&unit.to_le_bytes());
        }
    }
    entry
}

pub fn short_entry(short_name: &[u8; 11], attributes: u8, cluster: u32, bytes: u32) -> [u8; ENTRY] {
    let mut entry = [0; ENTRY];
    entry[..11].copy_from_slice(short_name);
    entry[11] = attributes;
    for at in [16, 18, 24] {
        entry[at..at + 2].copy_from_slice(&DATE.to_le_bytes());
    }
    set_cluster_and_size(&mut entry, cluster, bytes);
    entry
}

/// Changes the first cluster and the size in an entry.
pub fn set_cluster_and_size(entry: &mut [u8], cluster: u32, bytes: u32) {
    entry[20..22].copy_from_slice(&((cluster >> 16) as u16).to_le_bytes());
    entry[26..28].copy_from_slice(&(cluster as u16).to_le_bytes());
    entry[28..32].copy_from_slice(&bytes.to_le_bytes());
}

/// A parsed directory entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirEntry {
    pub name: String,
    pub short: [u8; 11],
    pub directory: bool,
    pub cluster: u32,
    pub bytes: u32,
    /// Index of the short entry in the directory.
    pub index: usize,
}

/// Parses a directory. Like other implementations, it ignores a long name whose checksum does not
/// match the short entry.
pub fn read(directory: &[u8]) -> Vec<DirEntry> {
    let mut entries = Vec::new();
    let mut long_entries: Vec<&[u8]> = Vec::new();
    for (index, entry) in directory.as_chunks::<ENTRY>().0.iter().enumerate() {
        match (entry[0], entry[11]) {
            (0, _) => break,
            (REMOVED, _) => long_entries.clear(),
            (_, LONG) => long_entries.push(entry),
            (b'.', _) => long_entries.clear(),
            (_, attributes) => {
                if attributes & LABEL == 0 {
                    entries.push(parse_entry(entry, index, &long_entries));
                }
                long_entries.clear();
            }
        }
    }
    entries
}

fn parse_entry(entry: &[u8], entry_index: usize, long_entries: &[&[u8]]) -> DirEntry {
    let read_u16 = |at: usize| u32::from(u16::from_le_bytes([entry[at], entry[at + 1]]));
    let short_name: [u8; 11] = entry[..11].try_into().expect("the slice has 11 bytes");
    let has_long_name = !long_entries.is_empty()
        && long_entries.iter().all(|part| part[13] == checksum(&short_name));
    let mut units: Vec<u16> = Vec::new();
    for part in long_entries.iter().rev().filter(|_| has_long_name) {
        for (at, count) in LONG_NAME_OFFSETS {
            let unit =
                |index: usize| u16::from_le_bytes([part[at + index * 2], part[at + index * 2 + 1]]);
            units.extend((0..count).map(unit));
        }
    }
    let end = units.iter().position(|unit| *unit == 0 || *unit == 0xffff).unwrap_or(units.len());
    let name = if has_long_name {
        String::from_utf16_lossy(&units[..end])
    } else {
        display_name(&short_name)
    };
    DirEntry {
        name,
        short: short_name,
        directory: entry[11] & DIRECTORY != 0,
        cluster: (read_u16(20) << 16 | read_u16(26)) & super::CLUSTER_BITS,
        bytes: read_u16(28) | read_u16(30) << 16,
        index: entry_index,
    }
}
