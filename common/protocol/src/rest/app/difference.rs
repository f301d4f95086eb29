//! Human-readable differences between two versions of an app.

use super::canonical;
use bramble_core::model::App;
use serde_json::{Map, Value};
use std::collections::BTreeSet;

/// Fields that change with every version.
const IGNORED_FIELDS: [&str; 2] = ["version", "versionInfo"];
/// Maximum length, in characters, of a value that is shown.
const VALUE_CHARS_MAX: usize = 60;
/// The length of `sha256:` and twelve digits.
const DIGEST_CHARS: usize = 19;

/// Returns the fields that differ, for example `instances: 1 -> 3`. Secret values are never
/// included.
pub fn differences(before: &App, after: &App) -> Vec<String> {
    let fields = |app: &App| match serde_json::to_value(canonical(app)) {
        Ok(Value::Object(fields)) => fields,
        _ => Map::new(),
    };
    let mut changes = Vec::new();
    collect("", &fields(before), &fields(after), &mut changes);
    let kept_tags =
        after.tagged_images().filter(|tag| before.tagged_images().any(|old| old == *tag));
    for tag in kept_tags {
        let [old, new] = [before, after].map(|app| match app.image_digests.get(&tag) {
            Some(digest) => digest.chars().take(DIGEST_CHARS).collect(),
            None => "first pull".to_string(),
        });
        changes.extend((old != new).then(|| format!("{tag}: {old} -> {new}")));
    }
    changes
}

fn collect(
    path: &str,
    before: &Map<String, Value>,
    after: &Map<String, Value>,
    changes: &mut Vec<String>,
) {
    let names: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    for name in names.into_iter().filter(|name| !IGNORED_FIELDS.contains(&name.as_str())) {
        let (old, new) = (before.get(name), after.get(name));
        let path = format!("{path}{name}");
        match (old, new) {
            _ if old == new => {}
            (Some(Value::Object(old)), Some(Value::Object(new))) => {
                collect(&format!("{path}."), old, new, changes);
            }
            _ => changes.push(match (short_value(old), short_value(new)) {
                (Some(old), Some(new)) => format!("{path}: {old} -> {new}"),
                _ => path,
            }),
        }
    }
}

/// Formats a value, or returns `None` if it is too long.
fn short_value(value: Option<&Value>) -> Option<String> {
    match value {
        None | Some(Value::Null) => Some("none".into()),
        Some(value) => Some(value.to_string()).filter(|t| t.chars().count() <= VALUE_CHARS_MAX),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_core::model::{AppId, Time};

    #[test]
    fn shows_short_values_and_only_names_long_ones() {
        let app = |instances, tag: &str, command: String| {
            let mut app = App { instances, ..App::with_defaults(AppId::new("/a")) };
            app.version = Time(u64::from(instances));
            app.labels.insert("tag".into(), tag.into());
            app.cmd = Some(command);
            app
        };
        let (first, second) = (app(1, "a", "x".into()), app(3, "b", "y".repeat(99)));
        assert_eq!(
            differences(&first, &second),
            ["cmd", "instances: 1 -> 3", "labels.tag: \"a\" -> \"b\""]
        );
        assert!(differences(&first, &first).is_empty());
    }
}
