//! Removes settings from a `bramble.toml`, preserving all other lines.

use super::error::DiskError;
use bramble_image_format::{config, layout};
use std::ops::Range;
use toml_edit::{Document, DocumentMut, Item, Key, Table};

/// Removes settings from TOML text. Names are keys in the file: `hostname`, `network` for a whole
/// section, or `network.dns` for one key in a section.
///
/// # Errors
/// A name is not a known setting. Removing a known setting that is not set succeeds.
pub fn unset(text: &str, names: &[String]) -> Result<String, DiskError> {
    let mut text = text.to_string();
    for name in names {
        let (top, key) = match name.split_once('.') {
            Some((top, key)) => (top, Some(key)),
            None => (name.as_str(), None),
        };
        let parts = config::section_keys(top);
        if !config::KEYS.contains(&top)
            || key.is_some_and(|key| !parts.is_none_or(|p| p.contains(&key)))
        {
            let valid_names = match parts.filter(|_| key.is_some()) {
                Some(parts) => parts.iter().map(|part| format!("{top}.{part}")).collect::<Vec<_>>(),
                None => config::KEYS.map(String::from).to_vec(),
            };
            let (file, valid_names) = (layout::CONFIG_FILE, valid_names.join(", "));
            let message =
                format!("unknown setting {name:?} in {file}. Valid settings: {valid_names}");
            return Err(DiskError::Refused(message));
        }
        text = without(&text, top, key)?;
    }
    Ok(text)
}

fn without(text: &str, top: &str, key: Option<&str>) -> Result<String, DiskError> {
    let file = Document::parse(text).map_err(not_toml)?;
    let Some((top_key, item)) = file.as_table().get_key_value(top) else { return Ok(text.into()) };
    let Some(key) = key else {
        let mut ranges = vec![lines(text, top_key, item)];
        if let Some(section) = item.as_table() {
            ranges = entries(text, section, |_| true);
            ranges.extend(top_key.span());
        }
        return Ok(remove_lines(text, ranges));
    };
    if let Some(section) = item.as_table() {
        return Ok(remove_lines(text, entries(text, section, |name| name == key)));
    }
    // The section is an inline table.
    let mut file: DocumentMut = text.parse().map_err(not_toml)?;
    if let Some(table) = file.get_mut(top).and_then(Item::as_table_like_mut) {
        table.remove(key);
        if table.is_empty() {
            return without(text, top, None);
        }
        table.fmt();
    }
    Ok(file.to_string())
}

pub fn not_toml(error: toml_edit::TomlError) -> DiskError {
    DiskError::Refused(format!("{} is not valid TOML: {error}", layout::CONFIG_FILE))
}

/// Returns the byte ranges of the section's entries whose names match `predicate`.
fn entries(text: &str, section: &Table, predicate: impl Fn(&str) -> bool) -> Vec<Range<usize>> {
    let all = section.iter().filter(|(name, _)| predicate(name));
    all.filter_map(|(name, _)| section.get_key_value(name))
        .map(|(key, item)| lines(text, key, item))
        .collect()
}

/// Returns the range from a key to the end of its value.
fn lines(text: &str, key: &Key, item: &Item) -> Range<usize> {
    let start = key.span().map_or(text.len(), |span| span.start);
    start..item.span().map_or(start, |span| span.end)
}

/// Removes every line that overlaps one of the ranges.
fn remove_lines(text: &str, ranges: Vec<Range<usize>>) -> String {
    let mut output = String::with_capacity(text.len());
    let mut start = 0;
    for line in text.split_inclusive('\n') {
        let end = start + line.len();
        if !ranges.iter().any(|range| range.start < end && range.end > start) {
            output.push_str(line);
        }
        start = end;
    }
    output
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unset_removes_only_the_named_settings() {
        let text = "# a\nhostname = \"x\" # mine\nattributes = { rack = \"1\", row = \"b\" }\n# b\n\
                    [network]\n# c\naddress = \"10.0.0.5/24\"\ndns = [\n  \"10.0.0.1\", # d\n]\n\
                    # e\n[ssh]\nkeys = []\n";
        let without = |names: &[&str]| {
            let names: Vec<String> = names.iter().map(|name| name.to_string()).collect();
            unset(text, &names).unwrap()
        };
        let text_without = |part: &str| text.replace(part, "");
        assert_eq!(without(&["hostname"]), text_without("hostname = \"x\" # mine\n"));
        assert_eq!(without(&["attributes.row"]), text_without(", row = \"b\""));
        assert_eq!(
            without(&["attributes.row", "attributes.rack"]),
            text_without("attributes = { rack = \"1\", row = \"b\" }\n")
        );
        let dns = "dns = [\n  \"10.0.0.1\", # d\n]\n";
        assert_eq!(without(&["network.dns"]), text_without(dns));
        let expected =
            text_without(dns).replace("address = \"10.0.0.5/24\"\n", "").replace("[network]\n", "");
        assert_eq!(without(&["network"]), expected);
        assert_eq!(without(&["wifi", "wifi.ssid", "bramble.open-api", "token"]), text);
        let error = unset(text, &["hostnam".into()]).unwrap_err().to_string();
        assert!(
            error.contains("\"hostnam\"") && error.contains("Valid settings: hostname, "),
            "{error}"
        );
        let error = unset(text, &["wifi.pasword".into()]).unwrap_err().to_string();
        assert!(
            error.ends_with("Valid settings: wifi.ssid, wifi.password, wifi.country"),
            "{error}"
        );
        assert!(unset(text, &["hostname.x".into()]).is_err());
    }
}
