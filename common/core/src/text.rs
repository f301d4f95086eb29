//! Decodes text files from other programs: Notepad and PowerShell write UTF-16 or a byte-order
//! mark, and definitions copied from web pages contain no-break spaces that look like plain ones.

use std::borrow::Cow;

const UTF8_BOM: &[u8] = b"\xef\xbb\xbf";

/// The error for a file that cannot be decoded as text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotText {
    #[error("line {line} is neither UTF-8 nor UTF-16: save the file as UTF-8")]
    Encoding { line: usize },
}

/// Decodes a settings or definition file. Special spaces outside quotes become plain spaces; quoted
/// text is unchanged.
///
/// # Errors
/// The encoding is neither UTF-8 nor UTF-16. The error gives the line number.
pub fn read(bytes: &[u8]) -> Result<Cow<'_, str>, NotText> {
    Ok(match decode(bytes)? {
        Cow::Borrowed(text) if !text.contains(is_special_space) => Cow::Borrowed(text),
        text => Cow::Owned(normalize_spaces(&text)),
    })
}

fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, NotText> {
    let big_endian: fn([u8; 2]) -> u16 = u16::from_be_bytes;
    let little_endian: fn([u8; 2]) -> u16 = u16::from_le_bytes;
    match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, little_endian),
        [0xfe, 0xff, rest @ ..] => utf16(rest, big_endian),
        // UTF-16 without a byte-order mark is detected by its leading ASCII character.
        [0, second, ..] if *second != 0 => utf16(bytes, big_endian),
        [first, 0, ..] if *first != 0 => utf16(bytes, little_endian),
        _ => {
            let bytes = bytes.strip_prefix(UTF8_BOM).unwrap_or(bytes);
            std::str::from_utf8(bytes).map(Cow::Borrowed).map_err(|error| {
                let before = &bytes[..error.valid_up_to()];
                NotText::Encoding { line: line_after(before.iter().map(|byte| u32::from(*byte))) }
            })
        }
    }
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<Cow<'_, str>, NotText> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let units: Vec<u16> = pairs.iter().map(|pair| unit(*pair)).collect();
    match String::from_utf16(&units) {
        Ok(text) if rest.is_empty() => Ok(Cow::Owned(text)),
        _ => {
            let valid_prefix = char::decode_utf16(units).map_while(Result::ok);
            Err(NotText::Encoding { line: line_after(valid_prefix.map(u32::from)) })
        }
    }
}

fn line_after(characters: impl Iterator<Item = u32>) -> usize {
    characters.filter(|character| *character == u32::from('\n')).count() + 1
}

/// Characters that look like a plain space, or are invisible.
fn is_special_space(character: char) -> bool {
    matches!(character, '\u{a0}' | '\u{2000}'..='\u{200b}' | '\u{202f}' | '\u{3000}' | '\u{feff}')
}

fn normalize_spaces(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut quote: Option<char> = None;
    let mut escaped = false;
    for character in text.chars() {
        match (quote, character) {
            // An unclosed quote ends with its line.
            (_, '\n') => quote = None,
            (None, '"' | '\'') => quote = Some(character),
            (Some(open), _) if open == character && !escaped => quote = None,
            _ => {}
        }
        escaped = quote == Some('"') && character == '\\' && !escaped;
        let replace = quote.is_none() && is_special_space(character);
        out.push(if replace { ' ' } else { character });
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, bom: bool, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        let bom = bom.then_some('\u{feff}');
        let text: String = bom.into_iter().chain(text.chars()).collect();
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn all_supported_encodings_decode_to_the_same_text() {
        let text = "{\"id\": \"grüße \u{1f353}\"}\r\n";
        let mut saved = vec![text.as_bytes().to_vec(), [UTF8_BOM, text.as_bytes()].concat()];
        for bom in [false, true] {
            saved.push(utf16(text, bom, u16::to_le_bytes));
            saved.push(utf16(text, bom, u16::to_be_bytes));
        }
        for bytes in saved {
            assert_eq!(read(&bytes).as_deref(), Ok(text), "{bytes:?}");
        }
        assert_eq!(read(b"").as_deref(), Ok(""));
    }

    #[test]
    fn spaces_are_normalized_only_outside_quotes() {
        for (text, expected) in [
            ("a\u{a0}= \"x\u{a0}y\"\u{a0}# z", "a = \"x\u{a0}y\" # z"),
            ("a = \"\\\"\u{a0}\"\u{a0}", "a = \"\\\"\u{a0}\" "),
            ("a = \"\\\\\"\u{a0}", "a = \"\\\\\" "),
            ("# it's\n\u{a0}\u{a0}b: '\u{a0}'", "# it's\n  b: '\u{a0}'"),
        ] {
            assert_eq!(read(text.as_bytes()).as_deref(), Ok(expected));
        }
    }

    #[test]
    fn unsupported_encodings_report_the_line() {
        for bytes in [&b"a\nb = \"gr\xfc\xdfe\""[..], b"\xff\xfea\0\n\0\x00\xd8", b"\xff\xfe\n\0a"]
        {
            assert_eq!(read(bytes), Err(NotText::Encoding { line: 2 }), "{bytes:?}");
        }
    }
}
