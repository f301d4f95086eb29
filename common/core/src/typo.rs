//! Suggests corrections for mistyped names.

/// Maximum number of wrong, missing, extra or transposed letters.
const EDIT_DISTANCE_MAX: usize = 2;

/// Returns the known name closest to `input`, ignoring case, if it is close enough.
pub fn closest_match<'a>(
    input: &str,
    candidates: impl IntoIterator<Item = &'a str>,
) -> Option<&'a str> {
    let input = input.to_lowercase();
    let distance = |name: &str| strsim::osa_distance(&input, &name.to_lowercase());
    let distances = candidates.into_iter().map(|name| (distance(name), name));
    let (distance, closest) = distances.min_by_key(|(distance, _)| *distance)?;
    (distance <= EDIT_DISTANCE_MAX && distance * 2 < closest.chars().count()).then_some(closest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn typos_match_and_other_words_do_not() {
        let candidates = ["command", "cpus", "mem"];
        for (input, expected) in [
            ("comand", Some("command")),
            ("Command", Some("command")),
            ("cpsu", Some("cpus")),
            ("cpu", Some("cpus")),
            ("men", Some("mem")),
            ("id", None),
            ("", None),
        ] {
            assert_eq!(closest_match(input, candidates), expected, "{input}");
        }
    }
}
