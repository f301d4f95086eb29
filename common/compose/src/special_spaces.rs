//! Finds spaces that YAML takes for text, as in files that were copied from web pages.

pub(crate) fn is_special(character: char) -> bool {
    character.is_whitespace() && !character.is_ascii()
}

/// Whether such a space is in a line's indentation, or follows its dash or its key.
pub(crate) fn is_in_syntax(line: &str) -> bool {
    let line = line.trim_start_matches([' ', '-']);
    let rest = line.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || "_.-".contains(c));
    line.starts_with(is_special)
        || rest.strip_prefix(':').is_some_and(|value| value.starts_with(is_special))
}
