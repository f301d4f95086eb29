//! Parses TOML into validated values and records each error with its line number.

use super::{ConfigWarning, Setting, check};
use toml::Spanned;
use toml::de::{DeTable, DeValue};

/// Limits the reported warnings, because an unrelated file would flood the console.
const WARNINGS_MAX: usize = 20;
/// Maximum file size, in bytes. A larger file is ignored.
const TEXT_MAX: usize = 64 << 10;
/// Maximum number of characters to show from an invalid line.
const EXCERPT_CHARS_MAX: usize = 60;
/// Maximum edit distance for suggesting a known key in place of an unknown one.
const TYPO_DISTANCE_MAX: usize = 2;

/// A TOML value with its key and byte offset.
pub struct Value<'a> {
    /// The dotted key, such as `network.address`.
    name: String,
    at: usize,
    value: DeValue<'a>,
}

impl Value<'_> {
    pub fn as_text(&self) -> Option<&str> {
        self.value.as_str()
    }

    pub fn is_true(&self) -> bool {
        self.value.as_bool() == Some(true)
    }
}

/// Reads the values of one file and collects warnings.
pub struct Reader<'a> {
    text: &'a str,
    warnings: Vec<ConfigWarning>,
}

/// Blanks out lines that are not valid TOML. An invalid section header blanks the whole section,
/// whose keys would otherwise join the previous one. All other text keeps its position.
pub fn repair(text: &str) -> (String, Vec<ConfigWarning>) {
    let mut text = text.to_string();
    let mut warnings = Vec::new();
    if text.len() > TEXT_MAX {
        let message = "the file is larger than 64 KiB and is ignored".into();
        return (String::new(), vec![ConfigWarning { line: 1, text: message }]);
    }
    for _ in 0..WARNINGS_MAX {
        let Err(error) = DeTable::parse(&text) else { return (text, warnings) };
        let at = error.span().map_or(0, |span| span.start).min(text.len());
        let at = if text.is_char_boundary(at) { at } else { 0 };
        let start = text[..at].rfind('\n').map_or(0, |before| before + 1);
        let mut end = text[start..].find('\n').map_or(text.len(), |end| start + end);
        let invalid_line = text[start..end].trim().to_string();
        let line = line_of(&text, start);
        let mut action = "line ignored";
        if invalid_line.starts_with('[') {
            end = text[end..].find("\n[").map_or(text.len(), |next| end + next);
            action = "section ignored";
        }
        let excerpt: String = invalid_line.chars().take(EXCERPT_CHARS_MAX).collect();
        let excerpt =
            if is_secret(&invalid_line) { "(redacted)".into() } else { format!("{excerpt:?}") };
        let message = format!("{}: {excerpt}; {action}", error.message().replace('\n', " "));
        warnings.push(ConfigWarning { line, text: message });
        let blank: String =
            text[start..end].chars().map(|c| if c == '\n' { '\n' } else { ' ' }).collect();
        if invalid_line.is_empty() {
            break;
        }
        text.replace_range(start..end, &blank);
    }
    let message = "the rest of the file is not valid TOML and is ignored".into();
    let line = warnings.last().map_or(1, |last: &ConfigWarning| last.line);
    warnings.push(ConfigWarning { line, text: message });
    (String::new(), warnings)
}

/// Returns whether an invalid line may contain a secret, which must not be shown.
fn is_secret(line: &str) -> bool {
    holds_token(line)
        || ["password", "setup-code"].iter().any(|key| line.to_lowercase().contains(key))
}

/// Returns whether a line looks like an attempt to set a token, even unquoted, under another key or
/// in a section.
pub fn holds_token(line: &str) -> bool {
    let line = line.trim_start();
    !line.starts_with('#')
        && (line.contains("BRAMBLE-") || line.to_lowercase().starts_with("token"))
}

fn line_of(text: &str, at: usize) -> usize {
    let before = text.as_bytes().get(..at).unwrap_or(text.as_bytes());
    1 + before.iter().filter(|byte| **byte == b'\n').count()
}

impl<'a> Reader<'a> {
    /// Creates a reader for valid TOML. `warnings` holds the warnings from [`repair`].
    pub fn new(text: &'a str, warnings: Vec<ConfigWarning>) -> Self {
        Self { text, warnings }
    }

    /// Returns all warnings, sorted by line.
    pub fn finish(mut self) -> Vec<ConfigWarning> {
        self.warnings.sort_by_key(|warning| warning.line);
        let omitted = self.warnings.len().saturating_sub(WARNINGS_MAX);
        self.warnings.truncate(WARNINGS_MAX);
        if let (Some(last), true) = (self.warnings.last_mut(), omitted > 0) {
            last.text += &format!(" (and {omitted} more)");
        }
        self.warnings
    }

    /// Returns the top-level entries.
    pub fn top(&mut self) -> Vec<(String, Value<'a>)> {
        let table = DeTable::parse(self.text).map(Spanned::into_inner).unwrap_or_default();
        entries("", table)
    }

    /// Returns the entries of a table.
    pub fn table<'b>(&mut self, value: &Value<'b>) -> Vec<(String, Value<'b>)> {
        match &value.value {
            DeValue::Table(table) => entries(&format!("{}.", value.name), table.clone()),
            _ => {
                let text = format!("{} must be a section, [{}]", value.name, value.name);
                self.warn(value, text);
                Vec::new()
            }
        }
    }

    pub fn text<T>(
        &mut self,
        value: &Value<'_>,
        check: fn(&str) -> Result<T, &'static str>,
    ) -> Option<T> {
        let result = value.as_text().ok_or("use a quoted string").and_then(check);
        result.map_err(|hint| self.reject_value(value, hint)).ok()
    }

    /// Like [`Self::text`], but omits the value from warnings.
    pub fn secret<T>(
        &mut self,
        value: &Value<'_>,
        check: fn(&str) -> Result<T, &'static str>,
    ) -> Option<T> {
        let result = value.as_text().ok_or("use a quoted string").and_then(check);
        result.map_err(|hint| self.warn(value, format!("{}: {hint}", value.name))).ok()
    }

    /// Returns the valid values of a list.
    pub fn list<T>(
        &mut self,
        value: &Value<'_>,
        check: fn(&str) -> Result<T, &'static str>,
    ) -> Vec<T> {
        let DeValue::Array(items) = &value.value else {
            // A single value without brackets is accepted too.
            return match value.as_text() {
                Some(_) => self.text(value, check).into_iter().collect(),
                None => {
                    self.reject_value(value, "use a list of strings: [\"..\", \"..\"]");
                    Vec::new()
                }
            };
        };
        let mut valid = Vec::new();
        for item in items.iter() {
            let item = Value {
                name: value.name.clone(),
                at: item.span().start,
                value: item.get_ref().clone(),
            };
            valid.extend(self.text(&item, check));
        }
        valid
    }

    /// Returns an attribute's value as a string. Integers and booleans are also accepted.
    pub fn attribute(&mut self, name: &str, value: &Value<'_>) -> Option<String> {
        if let Err(hint) = check::attribute(name) {
            self.warn(value, format!("invalid attribute name {name:?}; {hint}"));
            return None;
        }
        match &value.value {
            DeValue::Integer(number) => Some(number.as_str().to_string()),
            DeValue::Boolean(enabled) => Some(enabled.to_string()),
            _ => self.text(value, check::attribute),
        }
    }

    /// Validates and returns a setting in the `[bramble]` section.
    pub fn setting(&mut self, key: &str, value: &Value<'_>) -> Option<Setting> {
        let hint = match key {
            "data-dir" => Some("cannot be changed on a node image; set data in [disks]"),
            "run-dir" => Some("cannot be changed on a node image"),
            "name" => Some("must be set as hostname = \"..\" at the top of the file"),
            "token" => Some("must be set at the top of the file, not in [bramble]"),
            "attributes" => Some("must be set as attributes = { .. } at the top of the file"),
            _ => None,
        };
        if let Some(text) = hint {
            self.warn(value, format!("{} {text}", value.name));
            return None;
        }
        if key.is_empty() || !key.chars().all(|c| c.is_ascii_lowercase() || c == '-') {
            let name_hint = "use a name from `bramble up --help`, without --";
            self.warn(value, format!("invalid setting {:?} in [bramble]; {name_hint}", key));
            return None;
        }
        match &value.value {
            DeValue::String(text) => Some(Setting::Text(text.to_string())),
            DeValue::Boolean(enabled) => Some(Setting::Flag(*enabled)),
            DeValue::Integer(number) => {
                let number = i64::from_str_radix(number.as_str(), number.radix());
                number
                    .map(Setting::Number)
                    .map_err(|_| self.reject_value(value, "the number is too large"))
                    .ok()
            }
            _ => {
                self.reject_value(value, "use a string, a number, true or false");
                None
            }
        }
    }

    /// Reports an unknown key and suggests the closest known one.
    pub fn unknown(&mut self, value: &Value<'_>, valid_keys: &[&str]) {
        let key = value.name.rsplit('.').next().unwrap_or_default();
        let suggestion =
            valid_keys.iter().find(|valid_keys| distance(key, valid_keys) <= TYPO_DISTANCE_MAX);
        let hint = match suggestion {
            Some(suggestion) => format!("did you mean {suggestion}?"),
            None => format!("valid keys: {}", valid_keys.join(", ")),
        };
        self.warn(value, format!("unknown key {}; {hint}", value.name));
    }

    pub fn warn(&mut self, value: &Value<'_>, text: String) {
        self.push(value.at, text);
    }

    /// Reports a warning at the first occurrence of a key.
    pub fn warn_at_key(&mut self, key: &str, text: String) {
        let at = self.text.find(key).unwrap_or(0);
        self.push(at, text);
    }

    fn reject_value(&mut self, value: &Value<'_>, hint: &str) {
        let actual = match &value.value {
            DeValue::String(text) => format!("{:?}", text.as_ref()),
            DeValue::Integer(number) => number.as_str().to_string(),
            DeValue::Boolean(enabled) => enabled.to_string(),
            DeValue::Array(_) => "an array".into(),
            other => format!("a {}", other.type_str()),
        };
        // An invalid token may still contain most of the secret, so redact it.
        let actual = if value.name == "token" { "not a token".into() } else { actual };
        self.warn(value, format!("{} is {actual}; {hint}", value.name));
    }

    fn push(&mut self, at: usize, text: String) {
        self.warnings.push(ConfigWarning { line: line_of(self.text, at), text });
    }
}

fn entries<'a>(prefix: &str, table: DeTable<'a>) -> Vec<(String, Value<'a>)> {
    let entry = |(key, value): (Spanned<_>, Spanned<DeValue<'a>>)| {
        let at = key.span().start;
        let key: std::borrow::Cow<'_, str> = key.into_inner();
        let name = format!("{prefix}{key}");
        (key.into_owned(), Value { name, at, value: value.into_inner() })
    };
    table.into_iter().map(entry).collect()
}

/// Returns the Levenshtein distance between two words.
fn distance(a: &str, b: &str) -> usize {
    let mut row: Vec<usize> = (0..=b.len()).collect();
    for (i, x) in a.bytes().enumerate() {
        let mut diagonal = row[0];
        row[0] = i + 1;
        for (j, y) in b.bytes().enumerate() {
            let change = diagonal + usize::from(!x.eq_ignore_ascii_case(&y));
            diagonal = row[j + 1];
            row[j + 1] = change.min(row[j] + 1).min(diagonal + 1);
        }
    }
    row[b.len()]
}
