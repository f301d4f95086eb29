//! Suggests corrections for mistyped names.

/// Maximum number of wrong, missing, extra or transposed letters.
const EDIT_DISTANCE_MAX: usize = 2;

/// Returns the known name closest to `word`, ignoring case, if it is close enough.
pub fn closest_match<'a>(word: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let word = word.to_lowercase();
    let slips = |known: &str| strsim::osa_distance(&word, &known.to_lowercase());
    let near = known.into_iter().map(|known| (slips(known), known));
    let (slips, known) = near.min_by_key(|(slips, _)| *slips)?;
    (slips <= EDIT_DISTANCE_MAX && slips * 2 < known.chars().count()).then_some(known)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn typos_match_and_other_words_do_not() {
        let known = ["command", "cpus", "mem"];
        for (word, expected) in [
            ("comand", Some("command")),
            ("Command", Some("command")),
            ("cpsu", Some("cpus")),
            ("cpu", Some("cpus")),
            ("men", Some("mem")),
            ("id", None),
            ("", None),
        ] {
            assert_eq!(closest_match(word, known), expected, "{word}");
        }
    }
}
