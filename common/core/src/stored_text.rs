//! Up to 0.4.0, files were read with their special spaces replaced. Text that was stored then keeps that meaning: the
//! settings on a node image's boot partition, the sources of projects, and a DNS provider's credentials.

/// Characters that look like a plain space, or are invisible.
fn is_special_space(character: char) -> bool {
    matches!(character, '\u{a0}' | '\u{2000}'..='\u{200b}' | '\u{202f}' | '\u{3000}' | '\u{feff}')
}

/// Replaces special spaces outside quotes with plain ones.
pub fn normalize_spaces(text: &str) -> String {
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

    #[test]
    fn spaces_are_normalized_only_outside_quotes() {
        for (text, expected) in [
            ("a\u{a0}= \"x\u{a0}y\"\u{a0}# z", "a = \"x\u{a0}y\" # z"),
            ("a = \"\\\"\u{a0}\"\u{a0}", "a = \"\\\"\u{a0}\" "),
            ("# it's\n\u{a0}\u{a0}b: '\u{a0}'", "# it's\n  b: '\u{a0}'"),
        ] {
            assert_eq!(normalize_spaces(text), expected);
        }
    }
}
