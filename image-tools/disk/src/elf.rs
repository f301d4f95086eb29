//! A minimal ELF parser for any architecture. It reads shared library dependencies and kernel
//! module metadata.
//!
//! Only little-endian 64-bit files are supported, which covers all boards.

/// The file is corrupt or has an unsupported format.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("not a valid 64-bit little-endian ELF file")]
pub struct NotElf;

const SECTION_DYNAMIC: u64 = 6;
const SEGMENT_INTERPRETER: u64 = 3;
const TAG_NEEDED: u64 = 1;

pub const MACHINE_X86_64: u64 = 62;
pub const MACHINE_AARCH64: u64 = 183;

/// An ELF file in memory.
pub struct Elf<'a> {
    bytes: &'a [u8],
}

struct Section {
    name: u64,
    kind: u64,
    offset: u64,
    size: u64,
    link: u64,
}

impl<'a> Elf<'a> {
    /// # Errors
    /// The data is not a little-endian 64-bit ELF file.
    pub fn new(bytes: &'a [u8]) -> Result<Self, NotElf> {
        const MAGIC: [u8; 6] = [0x7f, b'E', b'L', b'F', 2, 1];
        let elf = Self { bytes };
        if bytes.starts_with(&MAGIC) && bytes.len() >= 64 { Ok(elf) } else { Err(NotElf) }
    }

    /// Returns the target architecture (`e_machine`).
    pub fn machine(&self) -> Result<u64, NotElf> {
        self.number(18, 2)
    }

    /// Returns the file's dynamic loader and the shared libraries that it depends on.
    pub fn needed(&self) -> Result<Vec<String>, NotElf> {
        let mut needed = Vec::new();
        for index in 0..self.number(56, 2)? {
            let at = self.number(32, 8)? + index * self.number(54, 2)?;
            if self.number(at, 4)? == SEGMENT_INTERPRETER {
                needed.push(self.text(self.number(at + 8, 8)?)?);
            }
        }
        for section in self.sections()?.iter().filter(|section| section.kind == SECTION_DYNAMIC) {
            let names = self.section(section.link)?.offset;
            for at in (section.offset..section.offset + section.size).step_by(16) {
                if self.number(at, 8)? == TAG_NEEDED {
                    needed.push(self.text(names + self.number(at + 8, 8)?)?);
                }
            }
        }
        Ok(needed)
    }

    /// Returns a kernel module's `.modinfo` entries, such as `depends=a,b` and `alias=..`.
    pub fn modinfo(&self) -> Result<Vec<&'a str>, NotElf> {
        let sections = self.sections()?;
        let names = self.section(self.number(62, 2)?)?.offset;
        for section in sections {
            if self.text(names + section.name)? == ".modinfo" {
                let entries = self.slice(section.offset, section.size)?;
                let entries = entries.split(|byte| *byte == 0).filter(|entry| !entry.is_empty());
                return Ok(entries.filter_map(|entry| std::str::from_utf8(entry).ok()).collect());
            }
        }
        Ok(Vec::new())
    }

    fn sections(&self) -> Result<Vec<Section>, NotElf> {
        (0..self.number(60, 2)?).map(|index| self.section(index)).collect()
    }

    fn section(&self, index: u64) -> Result<Section, NotElf> {
        let at = self.number(40, 8)?.checked_add(index * self.number(58, 2)?).ok_or(NotElf)?;
        Ok(Section {
            name: self.number(at, 4)?,
            kind: self.number(at + 4, 4)?,
            offset: self.number(at + 24, 8)?,
            size: self.number(at + 32, 8)?,
            link: self.number(at + 40, 4)?,
        })
    }

    fn number(&self, at: u64, bytes: u64) -> Result<u64, NotElf> {
        let field = self.slice(at, bytes)?;
        Ok(field.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    fn text(&self, at: u64) -> Result<String, NotElf> {
        let rest = self.slice(at, (self.bytes.len() as u64).checked_sub(at).ok_or(NotElf)?)?;
        let end = rest.iter().position(|byte| *byte == 0).ok_or(NotElf)?;
        Ok(String::from_utf8_lossy(&rest[..end]).into_owned())
    }

    fn slice(&self, at: u64, bytes: u64) -> Result<&'a [u8], NotElf> {
        let end = at.checked_add(bytes).ok_or(NotElf)?;
        let to_index = |number: u64| usize::try_from(number).map_err(|_| NotElf);
        self.bytes.get(to_index(at)?..to_index(end)?).ok_or(NotElf)
    }
}

// The tests parse their own executable, so they only run on 64-bit targets.
#[cfg(all(test, target_pointer_width = "64"))]
mod tests {
    use super::*;

    #[test]
    fn this_test_needs_the_c_library_unless_it_is_static() {
        let exe = std::fs::read(std::env::current_exe().unwrap()).unwrap();
        let needed = Elf::new(&exe).unwrap().needed().unwrap();
        let loaded = !cfg!(target_feature = "crt-static");
        assert_eq!(needed.iter().any(|name| name.starts_with("libc.so")), loaded, "{needed:?}");
        assert_eq!(needed.iter().any(|name| name.starts_with('/')), loaded, "{needed:?}");
        assert!(Elf::new(&exe).unwrap().modinfo().unwrap().is_empty());
    }

    #[test]
    fn truncated_files_are_rejected() {
        let exe = std::fs::read(std::env::current_exe().unwrap()).unwrap();
        assert!(Elf::new(b"#!/bin/sh").is_err());
        assert_eq!(Elf::new(&exe[..100]).unwrap().needed(), Err(NotElf));
        let mut broken = exe[..64].to_vec();
        broken[32..64].fill(0xff);
        let broken = Elf::new(&broken).unwrap();
        assert_eq!((broken.needed(), broken.modinfo()), (Err(NotElf), Err(NotElf)));
    }
}
