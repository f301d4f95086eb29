//! The update file format: a header, then the used part of a slot's FAT file system, compressed
//! with deflate. There is only one digest, because a second checksum would cost a small node
//! seconds.
//!
//! The data ends at the last used cluster, since free clusters may have any content. The file for a
//! 128 MiB slot is about a third of the size of its content.

use serde::{Deserialize, Serialize};
use thiserror::Error;

/// Size of the header in bytes. The compressed data starts at this offset.
pub const HEADER_BYTES: usize = 4096;
const MAGIC: &str = "# bramble node update 2\n";

#[derive(Debug, Error)]
pub enum UpdateError {
    #[error("not a bramble update file (`bramble-image build` writes one beside the image)")]
    Magic,
    #[error("corrupt update file header: {0}")]
    Header(String),
    #[error("update file header is too large")]
    Large,
}

/// The header of an update file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    pub version: String,
    pub board: String,
    /// Size of the compressed data after the header, in bytes.
    pub length: u64,
    /// Size of the uncompressed data, in bytes.
    pub unpacked: u64,
    /// Size of the whole file system, in bytes. It must match the slot size.
    pub filesystem: u64,
    /// SHA-256 of the uncompressed data, in hexadecimal.
    pub sha256: String,
}

impl Header {
    /// Parses the first [`HEADER_BYTES`] of a file.
    ///
    /// # Errors
    /// The file is not an update file, or its format is unsupported.
    pub fn parse(bytes: &[u8]) -> Result<Header, UpdateError> {
        let text = bytes.get(..HEADER_BYTES).ok_or(UpdateError::Magic)?;
        let text = text.strip_prefix(MAGIC.as_bytes()).ok_or(UpdateError::Magic)?;
        let end = text.iter().position(|byte| *byte == 0).unwrap_or(text.len());
        let header_error = |text: &str| UpdateError::Header(text.into());
        let text =
            std::str::from_utf8(&text[..end]).map_err(|_| header_error("not valid UTF-8"))?;
        let header: Header = toml::from_str(text).map_err(|error| header_error(error.message()))?;
        let digest =
            header.sha256.len() == 64 && header.sha256.bytes().all(|byte| byte.is_ascii_hexdigit());
        if !digest || header.unpacked == 0 || header.unpacked > header.filesystem {
            return Err(header_error("invalid size or digest"));
        }
        Ok(header)
    }

    /// Serializes the header in the format that [`Header::parse`] accepts.
    ///
    /// # Errors
    /// The fields do not fit in the header.
    pub fn render(&self) -> Result<Vec<u8>, UpdateError> {
        let quoted = |text: &str| format!("\"{}\"", text.escape_default());
        let text = format!(
            "{MAGIC}version = {}\nboard = {}\nlength = {}\nunpacked = {}\nfilesystem = {}\n\
             sha256 = {}\n",
            quoted(&self.version),
            quoted(&self.board),
            self.length,
            self.unpacked,
            self.filesystem,
            quoted(&self.sha256),
        );
        let mut bytes = text.into_bytes();
        if bytes.len() > HEADER_BYTES {
            return Err(UpdateError::Large);
        }
        bytes.resize(HEADER_BYTES, 0);
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header() -> Header {
        Header {
            version: "1".into(),
            board: "x86".into(),
            length: 256,
            unpacked: 512,
            filesystem: 1024,
            sha256: "ab".repeat(32),
        }
    }

    #[test]
    fn a_header_is_read_as_written() {
        let bytes = header().render().unwrap();
        assert_eq!(bytes.len(), HEADER_BYTES);
        assert_eq!(Header::parse(&bytes).unwrap(), header());
        assert!(Header { version: "v".repeat(5000), ..header() }.render().is_err());
    }

    #[test]
    fn other_files_are_refused() {
        let valid = header().render().unwrap();
        assert!(matches!(Header::parse(&valid[..100]), Err(UpdateError::Magic)));
        assert!(matches!(Header::parse(&[0; HEADER_BYTES]), Err(UpdateError::Magic)));
        for (from, to) in [("= 512", "= 0  "), ("abab", "xbab"), ("= 512", "= 9999")] {
            let text = String::from_utf8(valid.clone()).unwrap().replacen(from, to, 1);
            let bytes = &text.as_bytes()[..HEADER_BYTES];
            assert!(matches!(Header::parse(bytes), Err(UpdateError::Header(_))), "{to}");
        }
    }
}
