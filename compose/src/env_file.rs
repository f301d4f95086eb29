//! The `.env` file beside a Compose file.

use std::collections::BTreeMap;

/// Parses a Compose `.env` file.
pub fn parse_env_file(text: &str) -> BTreeMap<String, String> {
    let lines = text.lines().map(str::trim).filter(|line| !line.starts_with('#'));
    let pairs = lines.filter_map(|line| line.trim_start_matches("export ").split_once('='));
    let plain = |value: &str| {
        let quoted = ['"', '\'']
            .into_iter()
            .find_map(|quote| value.strip_prefix(quote)?.strip_suffix(quote));
        quoted.unwrap_or(value).to_string()
    };
    pairs.map(|(name, value)| (name.trim().to_string(), plain(value.trim()))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distinguishes_docker_files_from_marathon_json() {
        for (file, content, of_docker) in [
            ("compose.yaml", "services: {}", true),
            ("x.yml", "{\"services\": {}}", true),
            ("app.json", "{\"id\": \"a\"}", false),
            ("-", "sudo docker run -d nginx", true),
            ("-", "[{\"id\": \"a\"}]", false),
            ("-", "name: shop\nservices:\n  a: {image: x}", true),
        ] {
            assert_eq!(is_docker_format(file, content), of_docker, "{file} {content}");
        }
        let read = parse_env_file("# x\nA=1\nexport B='two words'\n C = \"3\" \nD");
        let expected = [("A", "1"), ("B", "two words"), ("C", "3")];
        assert_eq!(read, expected.map(|(a, b)| (a.to_string(), b.to_string())).into());
    }
}
