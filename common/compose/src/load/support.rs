//! Reports and removes the Compose keys that bramble does not implement.
//!
//! The table in the manual is the only list of keys, so the two cannot disagree. Each heading ends
//! with the path of its keys, in which `*` stands for a name that the user chooses.

use crate::error::TranslateError;
use crate::notes::Notes;
use crate::syntax::yaml::{Node, Value};
use std::collections::BTreeMap;
use std::sync::LazyLock;

const MANUAL: &str = include_str!("../../../../docs/reference/compose.md");

/// The keys that have no short syntax.
const MAPPINGS: [&str; 7] = [
    ".deploy",
    ".healthcheck",
    ".limits",
    ".placement",
    ".reservations",
    ".resources",
    ".restart_policy",
];

/// The entry of each key, by path.
pub(crate) static KEYS: LazyLock<BTreeMap<String, Entry>> = LazyLock::new(read_manual);

/// The unsupported keys without which a service would lack its files or its address.
const ESSENTIAL: [&str; 2] = ["ipv4_address", "volumes_from"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Support {
    Implemented,
    /// The key does not affect a running container in Docker either.
    NoEffect,
    /// The user gets the details as a note.
    Ignored,
    /// The user gets the details as an error, because ignoring the key would put data at risk.
    Rejected,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry {
    pub support: Support,
    pub details: &'static str,
}

fn read_manual() -> BTreeMap<String, Entry> {
    let quoted = |text: &'static str| text.split('`').skip(1).step_by(2);
    let (mut keys, mut prefix) = (BTreeMap::new(), "");
    for line in MANUAL.lines() {
        if line.starts_with('#') {
            prefix = quoted(line).last().unwrap_or_default();
        }
        let cells: Vec<&str> = line.split('|').map(str::trim).collect();
        let ["", names, support, details, ""] = cells[..] else { continue };
        let support = match support {
            "Yes" | "Partial" => Support::Implemented,
            "No effect" => Support::NoEffect,
            "No" => Support::Ignored,
            "Rejected" => Support::Rejected,
            _ => continue,
        };
        keys.extend(quoted(names).map(|name| (child(prefix, name), Entry { support, details })));
    }
    keys
}

pub(crate) fn child(path: &str, key: &str) -> String {
    if path.is_empty() { key.into() } else { format!("{path}.{key}") }
}

/// Returns whether the manual lists keys below this path.
pub(crate) fn has_children(path: &str) -> bool {
    let prefix = child(path, "");
    KEYS.range(prefix.clone()..).next().is_some_and(|(key, _)| key.starts_with(&prefix))
}

/// Removes the keys of a project that have no effect, with a note for those that Docker would use.
///
/// # Errors
/// The project has a key that must not be ignored.
pub(crate) fn remove_unsupported(root: &mut Node, notes: &mut Notes) -> Result<(), TranslateError> {
    visit(root, ("", ""), notes)
}

/// `path` is the node's path in the manual, and `location` its path in the file.
fn visit(
    node: &mut Node,
    (path, location): (&str, &str),
    notes: &mut Notes,
) -> Result<(), TranslateError> {
    let entries = match &mut node.value {
        _ if !has_children(path) => return Ok(()),
        Value::List(_) | Value::Text(_) if MAPPINGS.iter().any(|key| path.ends_with(key)) => {
            return Err(TranslateError::at(location, "expected a mapping"));
        }
        Value::List(items) => {
            return items.iter_mut().try_for_each(|item| visit(item, (path, location), notes));
        }
        Value::Mapping(entries) => entries,
        Value::Null | Value::Text(_) => return Ok(()),
    };
    let has_names = has_children(&child(path, "*"));
    for (key, mut value) in std::mem::take(entries) {
        let (path, location) =
            (child(path, if has_names { "*" } else { &key }), child(location, &key));
        let is_default = matches!(value.text(), Some("false" | "")) || value.value == Value::Null;
        match KEYS.get(&path).map(|entry| (entry.support, entry.details)) {
            _ if has_names => {}
            Some((Support::Implemented, _)) if path == "services.*.restart" && !is_default => {
                let policy =
                    value.text().and_then(|text| text.split(':').next()).unwrap_or_default();
                if !["no", "always", "on-failure", "unless-stopped"].contains(&policy) {
                    notes.mistakes.push((
                        location.clone(),
                        "expected no, always, on-failure or unless-stopped".into(),
                    ));
                }
            }
            Some((Support::Implemented, _)) => {}
            Some((Support::Rejected, details)) if !is_default => {
                return Err(TranslateError::at(&location, format!("not supported. {details}")));
            }
            Some((Support::Ignored, details)) if !is_default => {
                if let Some(problem) = crate::load::restrictions::of_key(&path, &value) {
                    return Err(TranslateError::at(&location, problem));
                }
                if ESSENTIAL.contains(&key.as_str()) {
                    notes.mistakes.push((location.clone(), format!("not supported. {details}")));
                }
                notes.ignore(location, details);
                continue;
            }
            None if !key.starts_with("x-") || key == "x-bramble" => {
                notes.add(format!("{location}: unknown Compose key: ignored"));
                notes.unknown_keys.push(location);
                continue;
            }
            _ => continue,
        }
        visit(&mut value, (&path, &location), notes)?;
        entries.push((key, value));
    }
    Ok(())
}
