//! Parses YAML into a tree that preserves scalar text and line numbers.

use crate::error::{TranslateError, syntax_error};
use crate::special_spaces;
use crate::syntax::yaml_limits;
use saphyr::{LoadableYamlNode, MarkedYaml, Scalar, YamlData};
use std::collections::BTreeSet;

/// Maximum input size. Real Compose files are smaller, and larger input would tie up a small node.
pub(crate) const TEXT_BYTES_MAX: usize = 1 << 20;
/// Maximum length of a line in which a number's original spelling is looked up. The limit bounds
/// the cost, because each lookup scans the line from its start.
const LINE_MAX: usize = 2000;

/// A YAML node and the line on which it starts.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Node {
    pub line: usize,
    pub value: Value,
    /// Whether the node has the tag `!override` or `!reset`, so that it replaces the value of an
    /// earlier file instead of being merged with it.
    pub replaces: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Value {
    Null,
    /// A scalar. Numbers are also stored as text, because `022` and `1.10` would otherwise lose
    /// digits. `true` and `false` are normalized to lowercase.
    Text(String),
    List(Vec<Node>),
    /// A mapping, with its entries in file order.
    Mapping(Vec<(String, Node)>),
}

impl Node {
    pub(crate) fn new(line: usize, value: Value) -> Node {
        Node { line, value, replaces: false }
    }

    /// Converts the value of `key`. Scalars that look like numbers or booleans become such, except
    /// below the keys for which `is_text` is true.
    pub(crate) fn json(&self, key: &str, is_text: &dyn Fn(&str) -> bool) -> serde_json::Value {
        use serde_json::Value as Json;
        let is_text: &dyn Fn(&str) -> bool = if is_text(key) { &|_| true } else { is_text };
        match &self.value {
            Value::Null => Json::Null,
            Value::Text(text) => match serde_json::from_str(text) {
                Ok(value @ (Json::Number(_) | Json::Bool(_))) if !is_text(key) => value,
                _ => text.as_str().into(),
            },
            Value::List(items) => items.iter().map(|item| item.json("", is_text)).collect(),
            Value::Mapping(entries) => {
                entries.iter().map(|(key, node)| (key.clone(), node.json(key, is_text))).collect()
            }
        }
    }

    pub(crate) fn text(&self) -> Option<&str> {
        match &self.value {
            Value::Text(text) => Some(text),
            _ => None,
        }
    }

    pub(crate) fn mapping(&self) -> Option<&[(String, Node)]> {
        match &self.value {
            Value::Mapping(entries) => Some(entries),
            _ => None,
        }
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Node> {
        let entry = self.mapping()?.iter().find(|(name, _)| name == key);
        entry.map(|(_, node)| node).filter(|node| node.value != Value::Null)
    }

    pub(crate) fn get_mut(&mut self, key: &str) -> Option<&mut Node> {
        let entry = self.entries_mut().find(|(name, _)| *name == key);
        entry.map(|(_, node)| node).filter(|node| node.value != Value::Null)
    }

    /// Returns the entries of a mapping, or nothing for another type.
    pub(crate) fn entries_mut(&mut self) -> impl Iterator<Item = (&str, &mut Node)> {
        let entries = match &mut self.value {
            Value::Mapping(entries) => entries.as_mut_slice(),
            _ => &mut [],
        };
        entries.iter_mut().map(|(name, node)| (name.as_str(), node))
    }

    /// Returns the entries of the mapping under `key`.
    pub(crate) fn children_mut<'a>(
        &'a mut self,
        key: &str,
    ) -> impl Iterator<Item = (&'a str, &'a mut Node)> + use<'a> {
        self.get_mut(key).into_iter().flat_map(Node::entries_mut)
    }

    /// Removes the entries of a mapping whose keys do not pass the test.
    pub(crate) fn retain(&mut self, keep: impl Fn(&str) -> bool) {
        if let Value::Mapping(entries) = &mut self.value {
            entries.retain(|(name, _)| keep(name));
        }
    }

    /// Removes an entry of a mapping, and returns its value unless that is null.
    pub(crate) fn remove(&mut self, key: &str) -> Option<Node> {
        let node = self.get(key).cloned();
        self.retain(|name| name != key);
        node
    }

    /// Sets an entry of a mapping.
    pub(crate) fn set(&mut self, key: &str, node: Node) {
        self.retain(|name| name != key);
        if let Value::Mapping(entries) = &mut self.value {
            entries.push((key.into(), node));
        }
    }

    /// Returns the items of a list, or any other node as a single item.
    pub(crate) fn items(&self) -> &[Node] {
        match &self.value {
            Value::List(items) => items,
            _ => std::slice::from_ref(self),
        }
    }

    /// Like [`Node::items`].
    pub(crate) fn items_mut(&mut self) -> &mut [Node] {
        match self {
            Node { value: Value::List(items), .. } => items,
            node => std::slice::from_mut(node),
        }
    }

    /// Returns the strings in a list, or a scalar as a single item.
    pub(crate) fn texts(&self) -> Vec<&str> {
        match &self.value {
            Value::Text(text) => vec![text],
            Value::List(items) => items.iter().filter_map(Node::text).collect(),
            _ => Vec::new(),
        }
    }

    /// Returns the approximate size in bytes.
    pub(crate) fn bytes(&self) -> usize {
        let size = match &self.value {
            Value::Null => 0,
            Value::Text(text) => text.len(),
            Value::List(items) => items.iter().map(Node::bytes).sum(),
            Value::Mapping(entries) => entries.iter().map(|(k, v)| k.len() + v.bytes()).sum(),
        };
        size + std::mem::size_of::<Node>()
    }

    /// Describes the node's type for error messages.
    pub(crate) fn kind(&self) -> &'static str {
        match self.value {
            Value::Null => "nothing",
            Value::Text(_) => "a string",
            Value::List(_) => "a list",
            Value::Mapping(_) => "a mapping",
        }
    }
}

/// Checks the size of an input.
pub(crate) fn checked_input(text: &str) -> Result<&str, TranslateError> {
    if text.len() > TEXT_BYTES_MAX {
        return Err(TranslateError::TooLong);
    }
    Ok(text)
}

/// Parses the first YAML document in a text.
pub(crate) fn read(text: &str) -> Result<Node, TranslateError> {
    let text = &*yaml_limits::check(checked_input(text)?)?;
    let documents = MarkedYaml::load_from_str(text).map_err(|error| syntax_error(text, &error))?;
    let lines: Vec<&str> = text.lines().collect();
    let first = documents.into_iter().next();
    first.map_or(Ok(Node::new(1, Value::Null)), |first| node(first, &lines))
}

/// Whether a line is the first of a block scalar.
fn is_in_block(lines: &[&str], line: usize) -> bool {
    let header = lines[..line - 1].iter().rfind(|text| !text.trim().is_empty());
    header.is_some_and(|header| header.contains(['|', '>']))
}

fn node(yaml: MarkedYaml<'_>, lines: &[&str]) -> Result<Node, TranslateError> {
    let (line, column) = (yaml.span.start.line(), yaml.span.start.col());
    let value = match yaml.data {
        YamlData::Value(Scalar::Null) => Value::Null,
        // A string that begins its line, and is neither quoted nor a block, was meant as a key or an item.
        YamlData::Value(Scalar::String(text))
            if lines.get(line - 1).is_some_and(|source| {
                special_spaces::is_in_syntax(source)
                    && text.starts_with(source.trim_matches(' '))
                    && !is_in_block(lines, line)
            }) =>
        {
            return Err(TranslateError::special_space(line));
        }
        YamlData::Value(Scalar::String(text)) => Value::Text(text.into_owned()),
        YamlData::Value(Scalar::Boolean(flag)) => Value::Text(flag.to_string()),
        YamlData::Value(Scalar::Integer(number)) => {
            let is_same_number = |text: &str| text.parse() == Ok(number);
            Value::Text(
                source_number(lines, line, column, is_same_number)
                    .unwrap_or_else(|| number.to_string()),
            )
        }
        YamlData::Value(Scalar::FloatingPoint(number)) => {
            let is_same_number = |text: &str| text.parse() == Ok(number.into_inner());
            Value::Text(
                source_number(lines, line, column, is_same_number)
                    .unwrap_or_else(|| number.to_string()),
            )
        }
        YamlData::Sequence(items) => {
            let items = items.into_iter().map(|item| node(item, lines));
            Value::List(items.collect::<Result<_, _>>()?)
        }
        YamlData::Mapping(entries) => {
            let entries = entries.into_iter().map(|(key, value)| (key, node(value, lines)));
            let mut parsed = Vec::new();
            for (key, value) in entries {
                let name = node(key, lines)?;
                if name.text().is_some_and(|text| text.starts_with(special_spaces::is_special)) {
                    return Err(TranslateError::special_space(name.line));
                }
                let problem = || format!("{} cannot be a key: use a string", name.kind());
                let name =
                    name.text().ok_or_else(|| TranslateError::Line { line, problem: problem() })?;
                parsed.push((name.to_string(), value?));
            }
            Value::Mapping(resolve_merge_keys(parsed)?)
        }
        YamlData::Tagged(tag, inner) => {
            let value =
                if tag.suffix == "reset" { Value::Null } else { node(*inner, lines)?.value };
            return Ok(Node {
                line,
                value,
                replaces: ["reset", "override"].contains(&&*tag.suffix),
            });
        }
        _ => return Err(TranslateError::Line { line, problem: "unsupported value".into() }),
    };
    Ok(Node::new(line, value))
}

/// Returns a number as written in the source, or `None` if an alias is at that position.
fn source_number(
    lines: &[&str],
    line: usize,
    column: usize,
    is_same_number: impl Fn(&str) -> bool,
) -> Option<String> {
    let text = lines.get(line.checked_sub(1)?)?;
    let text = Some(text).filter(|text| text.len() <= LINE_MAX)?;
    let (start, _) = text.char_indices().nth(column)?;
    let is_delimiter = |c: char| !c.is_ascii_alphanumeric() && !"+-._".contains(c);
    let token = text[start..].split(is_delimiter).next()?;
    is_same_number(token).then(|| token.to_string())
}

/// Resolves YAML merge keys (`<<`). Explicit keys take precedence, followed by the merged mappings
/// in order.
fn resolve_merge_keys(entries: Vec<(String, Node)>) -> Result<Vec<(String, Node)>, TranslateError> {
    let (merges, mut entries): (Vec<_>, Vec<_>) =
        entries.into_iter().partition(|(name, _)| name == "<<");
    let mut keys: BTreeSet<String> = if merges.is_empty() {
        return Ok(entries);
    } else {
        entries.iter().map(|(name, _)| name.clone()).collect()
    };
    for (_, merge) in merges {
        let line = merge.line;
        let mappings = match merge.value {
            Value::List(mappings) => mappings,
            _ => vec![merge],
        };
        for mapping in mappings {
            let Value::Mapping(merged_entries) = mapping.value else {
                let problem = "<< requires an alias (*name) of a mapping, or a list of them".into();
                return Err(TranslateError::Line { line, problem });
            };
            for (name, value) in merged_entries {
                if keys.insert(name.clone()) {
                    entries.push((name, value));
                }
            }
        }
    }
    Ok(entries)
}

pub(crate) fn text<'a>(node: &'a Node, location: &str) -> Result<&'a str, TranslateError> {
    node.text().ok_or_else(|| {
        TranslateError::at(location, format!("expected a string, found {}", node.kind()))
    })
}

/// Returns `NAME=VALUE` (with the given separator) for each entry of a list or mapping, or just
/// `NAME` if the entry has no value.
pub(crate) fn pairs(
    node: &Node,
    location: &str,
    separator: &str,
) -> Result<Vec<String>, TranslateError> {
    let mut pairs = Vec::new();
    match &node.value {
        Value::List(items) => {
            for item in items {
                pairs.push(text(item, location)?.to_string());
            }
        }
        Value::Mapping(entries) => {
            for (name, value) in entries {
                pair(name, value, &format!("{location}.{name}"), separator, &mut pairs)?;
            }
        }
        _ => {
            let problem = format!("expected a mapping or a list, found {}", node.kind());
            return Err(TranslateError::at(location, problem));
        }
    }
    Ok(pairs)
}

fn pair(
    name: &str,
    value: &Node,
    location: &str,
    separator: &str,
    pairs: &mut Vec<String>,
) -> Result<(), TranslateError> {
    match &value.value {
        Value::Null => pairs.push(name.into()),
        // An `extra_hosts` entry with several addresses.
        Value::List(items) => {
            for item in items {
                pairs.push(format!("{name}{separator}{}", text(item, location)?));
            }
        }
        // A `ulimits` entry with soft and hard limits.
        Value::Mapping(_) => {
            let get = |key: &str| value.get(key).and_then(Node::text);
            let limits = get("soft").zip(get("hard"));
            let (soft, hard) =
                limits.ok_or_else(|| TranslateError::at(location, "expected `soft` and `hard`"))?;
            pairs.push(format!("{name}{separator}{soft}:{hard}"));
        }
        Value::Text(text) => pairs.push(format!("{name}{separator}{text}")),
    }
    Ok(())
}
