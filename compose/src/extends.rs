//! Resolves `extends`, which lets a service inherit the keys of another service.

use crate::error::TranslateError;
use crate::notes::{Notes, Topic};
use crate::yaml::{Node, Value};

/// Maximum length of an `extends` chain.
const CHAIN_MAX: usize = 10;
/// Keys whose value replaces the inherited value instead of being merged with it.
const REPLACED: [&str; 3] = ["command", "entrypoint", "test"];

/// Returns the service merged with the services that it extends.
pub(crate) fn extended(
    services: &[(String, Node)],
    name: &str,
    service: &Node,
    notes: &mut Notes,
) -> Result<Node, TranslateError> {
    let mut merged = service.clone();
    let mut next = service.get("extends");
    let mut count = 0;
    while let Some(extends) = next {
        let location = format!("services.{name}.extends");
        if extends.get("file").is_some() {
            notes.list(Topic::ExternalFiles, location);
            break;
        }
        let base_name = extends.text().or_else(|| extends.get("service")?.text());
        let base_name =
            base_name.ok_or_else(|| TranslateError::at(&location, "missing service name"))?;
        let base = services
            .iter()
            .find(|(service_name, _)| service_name == base_name)
            .map(|(_, base)| base);
        let base = base
            .ok_or_else(|| TranslateError::at(&location, format!("unknown service {base_name}")))?;
        merged = merge(base.clone(), merged);
        next = base.get("extends");
        count += 1;
        if count > CHAIN_MAX {
            return Err(TranslateError::at(&location, "circular or too deeply nested `extends`"));
        }
    }
    Ok(merged)
}

/// Merges `overrides` over `base`: mappings by key, lists by concatenation.
fn merge(base: Node, overrides: Node) -> Node {
    let line = overrides.line;
    let value = match (base.value, overrides.value) {
        (Value::Mapping(mut entries), Value::Mapping(override_entries)) => {
            for (name, value) in override_entries {
                let existing = entries.iter().position(|(existing, _)| *existing == name);
                let value = match existing.map(|at| entries.remove(at).1) {
                    Some(base) if name == "networks" => merge(as_mapping(base), as_mapping(value)),
                    Some(base) if !REPLACED.contains(&name.as_str()) => merge(base, value),
                    _ => value,
                };
                entries.push((name, value));
            }
            Value::Mapping(entries)
        }
        (Value::List(mut items), Value::List(override_entries)) => {
            items.extend(override_entries);
            Value::List(items)
        }
        // Variables and labels may be a mapping in one service and a list in the other.
        (Value::Mapping(entries), Value::List(override_entries)) => {
            Value::List(entries.into_iter().map(pair).chain(override_entries).collect())
        }
        (Value::List(mut items), Value::Mapping(override_entries)) => {
            items.extend(override_entries.into_iter().map(pair));
            Value::List(items)
        }
        (base, Value::Null) => base,
        (_, overrides) => overrides,
    };
    Node { line, value }
}

/// Converts a list of names into a mapping, so that it can be merged with one.
fn as_mapping(node: Node) -> Node {
    if !matches!(node.value, Value::List(_)) {
        return node;
    }
    let line = node.line;
    let entry = |name: &str| (name.to_string(), Node { line, value: Value::Null });
    Node { line, value: Value::Mapping(node.texts().into_iter().map(entry).collect()) }
}

fn pair((name, value): (String, Node)) -> Node {
    let text = value.text().map_or(name.clone(), |text| format!("{name}={text}"));
    Node { line: value.line, value: Value::Text(text) }
}
