//! CBOR framing. This is the only module that uses serde_cbor (archived upstream) and ciborium,
//! whose encodings are compatible.
//!
//! A frame is a 4-byte big-endian length, one version byte, and one CBOR value. The size is checked
//! before the body is read, and the nesting depth is limited.

use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io::Write;
use thiserror::Error;

/// Version byte of every frame. Readers reject other versions.
pub const FRAME_VERSION: u8 = 1;
/// Version byte of a frame that is a chunk of a larger message. The last chunk has
/// [`FRAME_VERSION`].
pub const FRAME_CONTINUED: u8 = 2;
/// Maximum size of a frame body in bytes.
pub const FRAME_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Size of the frame header, which holds the length and the version.
pub const FRAME_HEADER_BYTES: usize = 5;

/// Maximum nesting depth of lists and maps.
const DEPTH_MAX: usize = 128;

pub type DecodeError = ciborium::de::Error<std::io::Error>;

#[derive(Debug, Error)]
pub enum CodecError {
    #[error("failed to encode a value as CBOR")]
    Encode(#[source] serde_cbor::Error),
    #[error("failed to decode {bytes} bytes of CBOR")]
    Decode {
        bytes: usize,
        #[source]
        source: DecodeError,
    },
    #[error("a frame of {bytes} bytes is over the limit of {FRAME_BYTES_MAX}")]
    TooLarge { bytes: usize },
    #[error("unsupported frame version {0} (expected {FRAME_VERSION})")]
    Version(u8),
}

/// Encodes a value without a frame header, for storage.
pub fn to_bytes<T: Serialize>(value: &T) -> Result<Vec<u8>, CodecError> {
    serde_cbor::to_vec(value).map_err(CodecError::Encode)
}

/// Like [`to_bytes`], for a value whose encoding is too large to hold in memory.
pub fn to_writer<T: Serialize>(writer: &mut dyn Write, value: &T) -> Result<(), CodecError> {
    serde_cbor::to_writer(writer, value).map_err(CodecError::Encode)
}

/// Decodes a value without a frame header, for storage.
///
/// Uses ciborium, because serde_cbor instantiates the decoder of every type four times (for
/// definite- and indefinite-length lists and maps).
pub fn from_bytes<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    let failed = |source| CodecError::Decode { bytes: bytes.len(), source };
    let mut rest = bytes;
    let value = ciborium::de::from_reader_with_recursion_limit(&mut rest, DEPTH_MAX);
    let value = value.map_err(failed)?;
    match rest.len() {
        0 => Ok(value),
        trailing => {
            Err(failed(DecodeError::Semantic(None, format!("{trailing} bytes follow the value"))))
        }
    }
}

/// Encodes a value as a complete frame.
pub fn to_frame<T: Serialize>(value: &T) -> Result<Vec<u8>, CodecError> {
    let body = to_bytes(value)?;
    if body.len() > FRAME_BYTES_MAX {
        return Err(CodecError::TooLarge { bytes: body.len() });
    }
    Ok([&frame_header(body.len(), FRAME_VERSION), body.as_slice()].concat())
}

/// Builds the header for a body of `length` bytes, which must not exceed [`FRAME_BYTES_MAX`].
pub fn frame_header(length: usize, version: u8) -> [u8; FRAME_HEADER_BYTES] {
    let [a, b, c, d] = (length as u32).to_be_bytes();
    [a, b, c, d, version]
}

/// Validates a frame header and returns the length of the body.
pub fn body_length(head: &[u8; FRAME_HEADER_BYTES]) -> Result<usize, CodecError> {
    let length = u32::from_be_bytes([head[0], head[1], head[2], head[3]]) as usize;
    if head[4] != FRAME_VERSION {
        return Err(CodecError::Version(head[4]));
    }
    if length > FRAME_BYTES_MAX {
        return Err(CodecError::TooLarge { bytes: length });
    }
    Ok(length)
}

/// Serializes bytes as one byte string.
pub mod octets {
    use serde::{Deserializer, Serializer};

    pub fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(bytes)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
        bramble_core::model::bytes(deserializer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_round_trips() {
        let frame = to_frame(&vec!["a".to_string()]).expect("encodes");
        let head: [u8; FRAME_HEADER_BYTES] =
            frame[..FRAME_HEADER_BYTES].try_into().expect("5 bytes");
        let length = body_length(&head).expect("the header is valid");
        assert_eq!(length, frame.len() - FRAME_HEADER_BYTES);
        let decoded: Vec<String> = from_bytes(&frame[FRAME_HEADER_BYTES..]).expect("decodes");
        assert_eq!(decoded, ["a"]);
    }

    #[test]
    fn invalid_headers_are_rejected() {
        assert!(matches!(body_length(&[0, 0, 0, 1, 9]), Err(CodecError::Version(9))));
        assert!(matches!(
            body_length(&[0xff, 0, 0, 0, FRAME_VERSION]),
            Err(CodecError::TooLarge { .. })
        ));
    }
}
