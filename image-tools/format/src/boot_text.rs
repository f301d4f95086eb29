//! Reads the text files that users edit on a node image's boot partition.

#[path = "../../../common/core/src/stored_text.rs"]
mod stored_text;

/// Decodes a file with the rules of stored data, which accept invalid bytes, special spaces and UTF-16 without a
/// byte-order mark. It cannot fail, because a node that rejected the file would lose its network.
pub fn read(bytes: &[u8]) -> String {
    let (text, ..) = encoding_rs::UTF_8.decode(bytes);
    stored_text::normalize_spaces(&text.replace('\0', ""))
}
