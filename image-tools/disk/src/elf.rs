//! Reads the shared library dependencies of programs, and the metadata of kernel modules. All boards are 64-bit.

use object::elf::DT_NEEDED;
use object::read::elf::{Dyn, ElfFile64, ProgramHeader};
use object::{Architecture, Endianness, Object, ObjectSection};

/// The file is corrupt or has an unsupported format.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("not a valid 64-bit ELF file")]
pub struct NotElf;

impl From<object::Error> for NotElf {
    fn from(_: object::Error) -> Self {
        Self
    }
}

/// An ELF file in memory.
pub struct Elf<'a>(ElfFile64<'a, Endianness>);

impl<'a> Elf<'a> {
    /// # Errors
    /// The data is not a 64-bit ELF file.
    pub fn new(bytes: &'a [u8]) -> Result<Self, NotElf> {
        Ok(Self(ElfFile64::parse(bytes)?))
    }

    pub fn machine(&self) -> Architecture {
        self.0.architecture()
    }

    /// Returns the file's dynamic loader and the shared libraries that it depends on.
    pub fn needed(&self) -> Result<Vec<String>, NotElf> {
        let endian = self.0.endian();
        let data = self.0.data();
        let mut needed = Vec::new();
        for segment in self.0.elf_program_headers() {
            needed.extend(segment.interpreter(endian, data)?);
        }
        let sections = self.0.elf_section_table();
        if let Some((entries, strings)) = sections.dynamic(endian, data)? {
            let strings = sections.strings(endian, data, strings)?;
            for entry in entries.iter().filter(|entry| entry.tag(endian) == DT_NEEDED) {
                needed.push(entry.string(endian, strings)?);
            }
        }
        needed.into_iter().map(|name| String::from_utf8(name.into()).or(Err(NotElf))).collect()
    }

    /// Returns a kernel module's `.modinfo` entries, such as `depends=a,b` and `alias=..`.
    pub fn modinfo(&self) -> Result<Vec<&'a str>, NotElf> {
        let Some(section) = self.0.section_by_name(".modinfo") else { return Ok(Vec::new()) };
        let entries = section.data()?.split(|byte| *byte == 0).filter(|entry| !entry.is_empty());
        Ok(entries.filter_map(|entry| std::str::from_utf8(entry).ok()).collect())
    }
}

// The test parses its own executable, so it only runs on 64-bit targets.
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
        assert!(Elf::new(&exe[..100]).is_err());
    }
}
