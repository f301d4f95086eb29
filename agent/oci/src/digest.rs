//! Content digests. Content is trusted only if it matches the expected digest.
//!
//! Parses `sha256:<hex>` and provides a hashing reader. Does not access the file system.

use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::io::{self, Read};
use std::str::FromStr;

/// Length of a hex-encoded SHA-256 hash.
const HEX_LENGTH: usize = 64;

/// Identifies content by its SHA-256 hash (OCI image-spec, descriptor, "Digests").
///
/// Only SHA-256 is accepted. Every registry in use defaults to it, and a single algorithm lets the
/// hash serve as a file name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Digest(String);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DigestError {
    #[error("digest {0:?} is not of the form sha256:<64 hexadecimal digits>")]
    Malformed(String),
    #[error("digest {0:?} uses an algorithm other than sha256")]
    Algorithm(String),
}

impl Digest {
    /// Computes the digest of bytes in memory.
    pub fn of(bytes: &[u8]) -> Digest {
        Digest(hex::encode(ring::digest::digest(&SHA256, bytes)))
    }

    /// The 64 lower-case hexadecimal digits, safe as a file name.
    pub fn hex(&self) -> &str {
        &self.0
    }

    /// Parses the digits without a prefix, which archives use as file names.
    pub(crate) fn from_hex(digits: &str) -> Option<Digest> {
        let valid = digits.len() == HEX_LENGTH
            && digits.bytes().all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(&b));
        valid.then(|| Digest(digits.to_owned()))
    }
}

impl FromStr for Digest {
    type Err = DigestError;

    fn from_str(text: &str) -> Result<Digest, DigestError> {
        match text.split_once(':') {
            Some(("sha256", digits)) => {
                Digest::from_hex(digits).ok_or_else(|| DigestError::Malformed(text.to_owned()))
            }
            Some(("sha384" | "sha512", _)) => Err(DigestError::Algorithm(text.to_owned())),
            _ => Err(DigestError::Malformed(text.to_owned())),
        }
    }
}

impl TryFrom<String> for Digest {
    type Error = DigestError;

    fn try_from(text: String) -> Result<Digest, DigestError> {
        text.parse()
    }
}

impl From<Digest> for String {
    fn from(digest: Digest) -> String {
        digest.to_string()
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "sha256:{}", self.0)
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Computes a digest in steps. Unlike sha2, ring uses the SHA instructions of ARM CPUs.
#[derive(Clone)]
pub(crate) struct Hasher(Context);

impl Hasher {
    pub(crate) fn new() -> Self {
        Self(Context::new(&SHA256))
    }

    pub(crate) fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    pub(crate) fn finish(self) -> Digest {
        Digest(hex::encode(self.0.finish()))
    }
}

/// Hashes and counts everything that is read through it.
pub(crate) struct HashingReader<R> {
    inner: R,
    hasher: Hasher,
    bytes: u64,
}

impl<R: Read> HashingReader<R> {
    pub(crate) fn new(inner: R) -> Self {
        HashingReader { inner, hasher: Hasher::new(), bytes: 0 }
    }

    pub(crate) fn finish(self) -> (Digest, u64) {
        (self.hasher.finish(), self.bytes)
    }
}

impl<R: Read> Read for HashingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        self.hasher.update(&buffer[..count]);
        self.bytes += count as u64;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_only_sha256() {
        let valid = format!("sha256:{}", "a".repeat(64));
        assert_eq!(valid.parse::<Digest>().unwrap().to_string(), valid);
        for invalid in ["", "sha256:", "sha256:zz", "md5:00", "../../etc/passwd", "sha256:../x"] {
            assert!(
                matches!(invalid.parse::<Digest>(), Err(DigestError::Malformed(_))),
                "{invalid}"
            );
        }
        assert!(format!("sha256:{}", "A".repeat(64)).parse::<Digest>().is_err());
        assert!(matches!("sha512:00".parse::<Digest>(), Err(DigestError::Algorithm(_))));
    }

    #[test]
    fn hashing_reader_hashes_and_counts_bytes() {
        let mut reader = HashingReader::new(&b"hello"[..]);
        io::copy(&mut reader, &mut io::sink()).unwrap();
        assert_eq!(reader.finish(), (Digest::of(b"hello"), 5));
    }
}
