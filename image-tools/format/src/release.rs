//! `release.toml`: the version of a slot, and the digests of its files.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use thiserror::Error;

#[derive(Debug, Error)]
#[error("release.toml: {0}")]
pub struct ReleaseError(String);

/// Describes the system in a slot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release {
    pub version: String,
    /// The board name, such as `pi` or `x86`. A slot is only written to nodes with the same board.
    pub board: String,
    /// Hex SHA-256 digest of each file in the slot, keyed by file name.
    #[serde(default)]
    pub files: BTreeMap<String, String>,
}

impl Release {
    /// # Errors
    /// The text is not valid TOML, or lacks a version or a board.
    pub fn parse(text: &str) -> Result<Release, ReleaseError> {
        toml::from_str(text).map_err(|error| ReleaseError(error.message().into()))
    }

    /// Serializes the release in the format that [`Release::parse`] accepts.
    pub fn render(&self) -> String {
        let quoted = |text: &str| format!("\"{}\"", text.escape_default());
        let mut text = format!("version = {}\n", quoted(&self.version));
        text += &format!("board = {}\n\n[files]\n", quoted(&self.board));
        for (name, digest) in &self.files {
            text += &format!("{} = {}\n", quoted(name), quoted(digest));
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn release_round_trips() {
        let files = [("vmlinuz".to_string(), "ab".repeat(32))].into();
        let release = Release { version: "0.1.0-2026.11.28".into(), board: "x86".into(), files };
        assert_eq!(Release::parse(&release.render()).unwrap(), release);
        let minimal = Release::parse("version='1'\nboard='pi'\nlater='x'").unwrap();
        assert!(minimal.files.is_empty());
        for invalid in ["", "version = 1\nboard = 'pi'", "version = '1'", "{"] {
            assert!(Release::parse(invalid).is_err(), "{invalid}");
        }
    }
}
