//! A plaintext secret in transit from the process that decrypted it to the process that uses it.
//!
//! Only the codec can serialize a secret, for sending to authorized processes. A secret must never
//! be stored or displayed.

use bramble_core::model::bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;

/// Maximum size of a secret in bytes.
pub const SECRET_BYTES_MAX: usize = 64 * 1024;

/// Bytes that never appear in a log.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(Vec<u8>);

impl Secret {
    pub fn new(bytes: Vec<u8>) -> Self {
        Self(bytes)
    }

    /// Returns the plaintext. The caller is responsible for not leaking it.
    pub fn expose(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for Secret {
    /// Hides both the value and its size.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(hidden)")
    }
}

impl Drop for Secret {
    /// Zeroes the value before it is freed. Copies made by libraries are not zeroed.
    fn drop(&mut self) {
        self.0.fill(0);
        // Otherwise the compiler may remove the write, because the zeros are never read.
        std::hint::black_box(&self.0);
    }
}

impl Serialize for Secret {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Secret {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        bytes(deserializer).map(Secret)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;

    #[test]
    fn a_secret_travels_as_bytes_and_is_not_shown() {
        let secret = Secret::new(vec![200; 1000]);
        let encoded = codec::to_bytes(&secret).expect("encodes");
        assert!(encoded.len() < 1010, "{} bytes", encoded.len());
        assert_eq!(codec::from_bytes::<Secret>(&encoded).expect("decodes"), secret);
        assert_eq!(format!("{:?}", Some(&secret)), "Some(Secret(hidden))");
    }
}
