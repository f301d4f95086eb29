//! Regular expressions for constraints, in Java syntax, including lookaround, backreferences,
//! possessive quantifiers and `\Q...\E`.

use fancy_regex::{Regex, RegexBuilder};

/// Maximum number of backtracking steps per match. Patterns are user-supplied and run on every
/// placement.
const STEPS_MAX: usize = 100_000;
/// Maximum compiled size of the parts without lookaround.
const BYTES_MAX: usize = 256 * 1024;
/// The error for a valid pattern that exceeds [`BYTES_MAX`].
pub(crate) const TOO_LARGE: &str = "the pattern is too large; use fewer or shorter repetitions";

/// A pattern that a whole value has to match.
#[derive(Debug)]
pub struct Pattern(Regex);

impl Pattern {
    /// Compiles a pattern.
    ///
    /// # Errors
    /// Returns a one-line description of why the pattern is invalid.
    pub fn new(pattern: &str) -> Result<Self, String> {
        compile(&ascii_classes(&escape_quoted(pattern))).map(Self)
    }

    /// Returns whether the whole value matches, or `None` if the backtracking limit is exceeded.
    pub fn matches(&self, value: &str) -> Option<bool> {
        self.0.is_match(value).ok()
    }
}

/// Whether masters below [`crate::replay::LARGE_INPUT`] cannot compile a valid pattern.
pub fn needs_ascii_classes(pattern: &str) -> bool {
    compile(&escape_quoted(pattern)).is_err() && Pattern::new(pattern).is_ok()
}

fn compile(pattern: &str) -> Result<Regex, String> {
    let mut builder = RegexBuilder::new(&format!(r"\A(?:{pattern})\z"));
    builder.backtrack_limit(STEPS_MAX).delegate_size_limit(BYTES_MAX);
    builder.build().map_err(|error| {
        let text = error.to_string();
        if text.contains("error building NFA") {
            return TOO_LARGE.into();
        }
        text.lines().rfind(|line| !line.trim().is_empty()).unwrap_or_default().trim().into()
    })
}

/// Rewrites the character classes that are ASCII-only in Java. Their Unicode forms compile to about
/// 50 kB each.
fn ascii_classes(pattern: &str) -> String {
    let (mut out, mut characters) = (String::new(), pattern.chars());
    while let Some(character) = characters.next() {
        match (character == '\\').then(|| characters.next()).flatten() {
            Some('w') => out.push_str("[0-9A-Za-z_]"),
            Some('W') => out.push_str("[^0-9A-Za-z_]"),
            Some('d') => out.push_str("[0-9]"),
            Some('D') => out.push_str("[^0-9]"),
            escaped => out.extend([character].into_iter().chain(escaped)),
        }
    }
    out
}

/// Escapes the text between `\Q` and `\E`, so that it is matched literally.
fn escape_quoted(pattern: &str) -> String {
    let mut out = String::new();
    let mut rest = pattern;
    while let Some((before, quoted)) = rest.split_once(r"\Q") {
        out.push_str(before);
        let (text, after) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
        out.push_str(&fancy_regex::escape(text));
        rest = after;
    }
    out.push_str(rest);
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn word_and_digit_classes_are_ascii() {
        for (pattern, value, matches) in [
            (r"\w{8}-\w{4}", "abcd_123-beef", true),
            (r"[\w.]{63}", &"a.b".repeat(21), true),
            (r"[^\d]\D\W", "ab-", true),
            (r"\w", "é", false),
            (r"\\w", r"\w", true),
        ] {
            assert_eq!(Pattern::new(pattern).expect(pattern).matches(value), Some(matches));
        }
        assert!(needs_ascii_classes(r"\w{6}") && !needs_ascii_classes(r"\w+"));
        assert_eq!(Pattern::new("(a{1000}){1000}").expect_err("too large"), TOO_LARGE);
    }

    #[test]
    fn java_patterns_are_supported() {
        for (pattern, value, matches) in [
            ("pi-[0-9]+", "pi-12", true),
            ("pi", "pi-12", false),
            ("(?!db).*", "web-1", true),
            ("(?!db).*", "db-1", false),
            (r"(\w)\1.*", "aab", true),
            (r"\Qa.b\E-\d", "a.b-1", true),
            (r"\Qa.b\E-\d", "axb-1", false),
            ("a++b", "aab", true),
            ("a|b", "b", true),
        ] {
            let compiled = Pattern::new(pattern).expect(pattern);
            assert_eq!(compiled.matches(value), Some(matches), "{pattern} {value}");
        }
        for invalid in ["(", "[a", "a{999999}{999999}"] {
            let problem = Pattern::new(invalid).expect_err(invalid);
            assert!(!problem.is_empty() && !problem.contains('\n'), "{problem:?}");
        }
    }

    #[test]
    fn catastrophic_backtracking_does_not_match() {
        let pattern = Pattern::new(r"(?=(a+)+b)\1").expect("compiles");
        assert_ne!(pattern.matches(&"a".repeat(60)), Some(true));
    }
}
