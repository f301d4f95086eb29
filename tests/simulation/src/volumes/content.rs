//! The data of a simulated volume: one file with the number of the last write.

use std::fs;
use std::io;
use std::path::Path;

const FILE: &str = "data";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Content {
    /// 0 for an empty volume.
    pub version: u64,
    pub is_corrupt: bool,
}

impl Content {
    /// The content of a directory that is still being received.
    pub const INCOMPLETE: Self = Self::intact(u64::MAX);

    pub const fn intact(version: u64) -> Self {
        Self { version, is_corrupt: false }
    }

    pub fn read(directory: &Path) -> io::Result<Self> {
        let Ok(text) = fs::read_to_string(directory.join(FILE)) else {
            return fs::metadata(directory).map(|_| Self::default());
        };
        let version = text.trim_end_matches('!').parse().map_err(io::Error::other)?;
        Ok(Self { version, is_corrupt: text.ends_with('!') })
    }

    pub fn write(self, directory: &Path) -> io::Result<()> {
        let path = directory.join(FILE);
        fs::write(&path, format!("{}{}", self.version, if self.is_corrupt { "!" } else { "" }))?;
        if self == Self::default() { fs::remove_file(path) } else { Ok(()) }
    }
}
