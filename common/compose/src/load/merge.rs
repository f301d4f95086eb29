//! Merges Compose files and services by the rules of the Compose specification.

use crate::syntax::mount::Mount;
use crate::syntax::yaml::{Node, Value};
use std::collections::BTreeMap;

/// Merges a file over another one.
pub(super) fn files(base: Node, overrides: Node) -> Node {
    merge(base, overrides, &[])
}

/// Merges a service over the one that it extends.
pub(super) fn services(base: Node, overrides: Node) -> Node {
    merge(base, overrides, &["services", ""])
}

/// Merges two sets of `NAME=VALUE`, each a list or a mapping. A name without a value also replaces
/// an earlier value.
pub(super) fn pairs(base: Node, overrides: Node) -> Node {
    let (base, overrides) = (as_pairs(base), as_pairs(overrides));
    combine(base, overrides, &|_, _, value| value, &|_| None)
}

/// Removes the entries with `!reset`, and the tags of all others, once nothing is left to override.
pub(super) fn finish(node: &mut Node) {
    node.replaces = false;
    let keep = |child: &mut Node| {
        let is_reset = child.replaces && child.value == Value::Null;
        finish(child);
        !is_reset
    };
    match &mut node.value {
        Value::List(items) => items.retain_mut(keep),
        Value::Mapping(entries) => entries.retain_mut(|(_, value)| keep(value)),
        Value::Null | Value::Text(_) => {}
    }
}

fn merge(base: Node, overrides: Node, path: &[&str]) -> Node {
    let key = match path {
        ["services", _, key @ ..] => key,
        _ => &[],
    };
    if overrides.replaces {
        return overrides;
    }
    let normalize: fn(Node) -> Node = match key {
        ["command" | "entrypoint"] | ["healthcheck", "test"] | ["ulimits", _] => return overrides,
        ["environment" | "labels" | "sysctls"] | ["build", "args" | "labels"] => {
            return pairs(base, overrides);
        }
        ["x-bramble", "labels"] => return pairs(base, overrides),
        ["x-bramble", _, ..] if overrides.mapping().is_none() => return overrides,
        ["depends_on"] => as_dependencies,
        ["networks"] => |node| from_list(node, |name, line| (name.into(), null(line))),
        ["build"] => as_build,
        ["extra_hosts"] | ["build", "extra_hosts"] => as_hosts,
        ["dns" | "dns_search" | "tmpfs" | "env_file" | "label_file"] => as_list,
        _ => |node| node,
    };
    let merge_entry = |name: &str, base, value| merge(base, value, &[path, &[name]].concat());
    combine(normalize(base), normalize(overrides), &merge_entry, &|item| identity(key, item))
}

/// Merges mappings by key. Appends lists, except that an item replaces one with its `identity`.
fn combine(
    base: Node,
    overrides: Node,
    merge_entry: &dyn Fn(&str, Node, Node) -> Node,
    identity: &dyn Fn(&Node) -> Option<String>,
) -> Node {
    let value = match (base.value, overrides.value) {
        (Value::Mapping(mut entries), Value::Mapping(others)) => {
            let names = entries.iter().map(|(name, _)| name.clone());
            let positions: BTreeMap<String, usize> = names.zip(0..).collect();
            for (name, value) in others {
                match positions.get(&name) {
                    Some(&at) => {
                        let base = std::mem::replace(&mut entries[at].1, null(0));
                        entries[at].1 = merge_entry(&name, base, value);
                    }
                    None => entries.push((name, value)),
                }
            }
            Value::Mapping(entries)
        }
        (Value::List(items), Value::List(others)) => {
            let (mut merged, mut positions) = (Vec::new(), BTreeMap::new());
            for item in items.into_iter().chain(others) {
                match identity(&item).map(|key| *positions.entry(key).or_insert(merged.len())) {
                    Some(at) if at < merged.len() => merged[at] = item,
                    _ => merged.push(item),
                }
            }
            Value::List(merged)
        }
        (value, Value::Null) | (_, value) => value,
    };
    // A tag of the base still applies to the files below both.
    let replaces = base.replaces;
    Node { line: overrides.line, value, replaces }
}

/// Returns what makes an item unique in the list under a service's `key`.
fn identity(key: &[&str], item: &Node) -> Option<String> {
    let get = |key: &str| item.get(key).and_then(Node::text);
    let identity = match (key, item.text()) {
        (["volumes"], Some(text)) => return Some(Mount::short(text).target),
        (["devices"], Some(text)) => text.split(':').nth(1).unwrap_or(text),
        (["volumes" | "devices"], None) => get("target")?,
        ([kind @ ("secrets" | "configs")], text) => {
            let directory = if *kind == "secrets" { "/run/secrets" } else { "" };
            let default = || Some(format!("{directory}/{}", text.or(get("source"))?));
            return get("target").map(str::to_string).or_else(default);
        }
        (["env_file"], None) => get("path")?,
        (_, text) => text?,
    };
    Some(identity.into())
}

fn null(line: usize) -> Node {
    Node::new(line, Value::Null)
}

fn text(line: usize, text: &str) -> Node {
    Node::new(line, Value::Text(text.into()))
}

/// Converts a list of strings into a mapping, in which the last entry for a name wins.
fn from_list(node: Node, entry: impl Fn(&str, usize) -> (String, Node)) -> Node {
    let Value::List(items) = &node.value else { return node };
    // The translation reports an item of another type.
    if items.iter().any(|item| item.text().is_none()) {
        return node;
    }
    let (mut entries, mut positions) = (Vec::new(), BTreeMap::new());
    for (name, value) in node.texts().into_iter().map(|item| entry(item, node.line)) {
        match *positions.entry(name.clone()).or_insert(entries.len()) {
            at if at < entries.len() => entries[at] = (name, value),
            _ => entries.push((name, value)),
        }
    }
    Node { value: Value::Mapping(entries), ..node }
}

/// Converts a list of `NAME=VALUE` and `NAME` into a mapping.
pub(super) fn as_pairs(node: Node) -> Node {
    from_list(node, |item, line| match item.split_once('=') {
        Some((name, value)) => (name.into(), text(line, value)),
        None => (item.into(), null(line)),
    })
}

fn as_dependencies(node: Node) -> Node {
    from_list(node, |name, line| {
        let defaults = [("condition", "service_started"), ("required", "true")];
        let settings = defaults.map(|(key, value)| (key.to_string(), text(line, value)));
        (name.into(), Node::new(line, Value::Mapping(settings.into())))
    })
}

/// Converts the short form of `build`, which is the context, into the long form.
pub(super) fn as_build(node: Node) -> Node {
    match node.text() {
        Some(context) => {
            let entries = vec![("context".into(), text(node.line, context))];
            Node { value: Value::Mapping(entries), ..node }
        }
        None => node,
    }
}

fn as_hosts(node: Node) -> Node {
    let Some(entries) = node.mapping() else { return node };
    let items = entries.iter().flat_map(|(host, addresses)| {
        let item = move |address| text(addresses.line, &format!("{host}={address}"));
        addresses.texts().into_iter().map(item)
    });
    Node { value: Value::List(items.collect()), ..node }
}

fn as_list(node: Node) -> Node {
    match node.text() {
        Some(item) => Node { value: Value::List(vec![text(node.line, item)]), ..node },
        None => node,
    }
}
