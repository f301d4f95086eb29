//! Parses user-written JSON files, with helpful error messages.

use bramble_core::text;
use serde_json::Value;

/// A JSON syntax error, with a hint on how to fix it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct NotJson(pub String);

/// Parses a JSON value in any text encoding that editors commonly use.
///
/// # Errors
/// The text is not valid JSON. The error gives the position and, for common mistakes, a hint.
pub fn read(bytes: &[u8]) -> Result<Value, NotJson> {
    // JSON in UTF-16 always has NUL bytes. `curl -d` drops them, or all data from the first one on.
    if matches!(bytes, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]) && !bytes.contains(&0) {
        let damaged = "the UTF-16 text is damaged, as by `curl -d`: use `curl --data-binary`, or save the file as UTF-8";
        return Err(NotJson(damaged.into()));
    }
    let text = text::read(bytes).map_err(|error| NotJson(error.to_string()))?;
    serde_json::from_str(&text).map_err(|error| {
        let fix = hint(&text, error.line(), error.column());
        NotJson(fix.map_or_else(|| error.to_string(), |fix| format!("{error}: {fix}")))
    })
}

/// Returns a hint for common mistakes in pasted or hand-edited definitions.
fn hint(text: &str, line: usize, column: usize) -> Option<&'static str> {
    if text.trim_start().starts_with("```") {
        return Some("remove the surrounding ``` lines");
    }
    let line = text.lines().nth(line.checked_sub(1)?)?;
    // The column counts bytes, and the error is at the last byte that was read.
    let mut at = column.saturating_sub(1).min(line.len());
    while !line.is_char_boundary(at) {
        at -= 1;
    }
    let rest = &line[at..];
    match rest.chars().next()? {
        '/' | '#' => Some("JSON does not allow comments"),
        '\u{201c}' | '\u{201d}' | '\u{201e}' | '\u{2018}' | '\u{2019}' => {
            Some("use straight quotes (\"), not typographic ones")
        }
        space if space.is_whitespace() && !space.is_ascii() => {
            Some("replace the special space, such as a no-break space, with a plain one")
        }
        '\'' => Some("use double quotes (\")"),
        '}' | ']' if line[..at].trim_end().ends_with(',') || line[..at].trim().is_empty() => {
            Some("remove the trailing comma")
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn reads_bom_crlf_and_utf16() {
        let text = "\u{feff}{\"id\": \"a\"\r\n}\r\n";
        let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [text.as_bytes(), &utf16] {
            assert_eq!(read(bytes), Ok(json!({"id": "a"})));
        }
    }

    #[test]
    fn utf16_that_curl_has_damaged_names_the_option_that_works() {
        for sent in [&b"\xff\xfe{"[..], b"\xff\xfe{\"id\": \"a\"}", b"\xfe\xff"] {
            assert!(read(sent).unwrap_err().0.contains("--data-binary"), "{sent:?}");
        }
    }

    #[test]
    fn common_mistakes_get_a_hint() {
        for (text, hint) in [
            ("```json\n{}\n```", "```"),
            ("{\n  // the shop\n  \"id\": \"a\"}", "comments"),
            ("{\"id\": \"a\" # shop\n}", "comments"),
            ("{\u{201c}id\u{201d}: 1}", "typographic"),
            ("{\"id\": \u{201c}a\u{201d}}", "typographic"),
            ("{'id': 1}", "double quotes"),
            ("{\"id\": \"a\",\n}", "comma"),
            ("[1, 2,]", "comma"),
            ("{\"id\": \"a\"", "EOF"),
        ] {
            let error = read(text.as_bytes()).unwrap_err().to_string();
            assert!(error.contains(hint) && error.contains("line"), "{text}: {error}");
        }
    }
}
