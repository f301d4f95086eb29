//! Reads the text files that users edit on a node image's boot partition.

#[path = "../../../common/core/src/stored_text.rs"]
mod stored_text;

/// Never fails: these files are stored data, and a node that ignored them would lose its network. So the text means
/// what it did up to 0.4.0, also with invalid bytes in a comment, special spaces, or UTF-16 without a byte-order mark.
pub fn read(bytes: &[u8]) -> String {
    let (text, ..) = encoding_rs::UTF_8.decode(bytes);
    stored_text::normalize_spaces(&text.replace('\0', ""))
}
