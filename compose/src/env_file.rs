//! Parses the `.env` file next to a Compose file.

use std::collections::BTreeMap;

/// Parses a Compose `.env` file.
pub fn parse_env_file(text: &str) -> BTreeMap<String, String> {
    let lines = text.lines().map(str::trim).filter(|line| !line.starts_with('#'));
    let pairs = lines.filter_map(|line| line.trim_start_matches("export ").split_once('='));
    let unquote = |value: &str| {
        let quoted = ['"', '\'']
            .into_iter()
            .find_map(|quote| value.strip_prefix(quote)?.strip_suffix(quote));
        quoted.unwrap_or(value).to_string()
    };
    pairs.map(|(name, value)| (name.trim().to_string(), unquote(value.trim()))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_exports_quotes_and_comments() {
        let parsed = parse_env_file("# x\nA=1\nexport B='two words'\n C = \"3\" \nD");
        let expected = [("A", "1"), ("B", "two words"), ("C", "3")];
        assert_eq!(parsed, expected.map(|(a, b)| (a.to_string(), b.to_string())).into());
    }
}
