//! Decodes text files: UTF-8, or UTF-16 with a byte-order mark, as Notepad and PowerShell write it.

use std::borrow::Cow;

/// The error for a file that cannot be decoded as text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line} is not valid text: save the file as UTF-8")]
pub struct NotText {
    pub line: usize,
}

/// Replaces ASCII text with ASCII text of the same length, and keeps the file's encoding and all other bytes.
pub fn overwrite(bytes: &mut [u8], old: &str, new: &str) {
    // In UTF-16 of either byte order, a zero byte separates two such characters.
    for separator in [&[][..], &[0]] {
        let [old, new] =
            [old, new].map(|text| Vec::from_iter(text.as_bytes().chunks(1)).join(separator));
        for at in 0..bytes.len() {
            if bytes[at..].starts_with(&old) {
                bytes[at..].iter_mut().zip(&new).for_each(|(byte, new)| *byte = *new);
            }
        }
    }
}

/// Decodes a file, and keeps all of its characters.
///
/// # Errors
/// The file has invalid bytes, or a NUL.
pub fn read(bytes: &[u8]) -> Result<Cow<'_, str>, NotText> {
    let (text, _, has_errors) = encoding_rs::UTF_8.decode(bytes);
    let invalid = if has_errors { text.find(char::REPLACEMENT_CHARACTER) } else { text.find('\0') };
    match invalid {
        Some(at) => Err(NotText { line: text[..at].matches('\n').count() + 1 }),
        None => Ok(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_supported_encodings_keep_every_character() {
        let text = "NAME: 山田\u{3000}太郎\u{a0}\u{202f}\u{fffd} \u{1f353}\r\n";
        let marked = format!("\u{feff}{text}");
        for bytes in [
            text.as_bytes().to_vec(),
            marked.as_bytes().to_vec(),
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        ] {
            assert_eq!(read(&bytes).as_deref(), Ok(text), "{bytes:?}");
        }
    }

    #[test]
    fn other_encodings_report_the_line() {
        for (bytes, line) in
            [(&b"a\nb = \"gr\xfc\xdfe\""[..], 2), (b"\xff\xfea\0\n\0\x00\xd8", 2), (b"a\0\n\0", 1)]
        {
            assert_eq!(read(bytes), Err(NotText { line }), "{bytes:?}");
        }
    }
}
