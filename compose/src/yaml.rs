//! Parses YAML into a tree that preserves scalar text and line numbers.

use crate::error::{TranslateError, syntax_error};
use crate::yaml_limits;
use saphyr::{LoadableYamlNode, MarkedYaml, Scalar, YamlData};
use std::collections::BTreeSet;

/// Maximum length of a line in which a number's original spelling is looked up. The limit bounds
/// the cost, because each lookup scans the line from its start.
const LINE_MAX: usize = 2000;

/// A YAML node and the line on which it starts.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Node {
    pub line: usize,
    pub value: Value,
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

/// Parses the first YAML document in a text.
pub(crate) fn read(text: &str) -> Result<Node, TranslateError> {
    yaml_limits::check(text)?;
    let documents = MarkedYaml::load_from_str(text).map_err(|error| syntax_error(text, &error))?;
    let lines: Vec<&str> = text.lines().collect();
    let first = documents.into_iter().next();
    first.map_or(Ok(Node { line: 1, value: Value::Null }), |first| node(first, &lines))
}

fn node(yaml: MarkedYaml<'_>, lines: &[&str]) -> Result<Node, TranslateError> {
    let (line, column) = (yaml.span.start.line(), yaml.span.start.col());
    let value = match yaml.data {
        YamlData::Value(Scalar::Null) => Value::Null,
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
                let problem = || format!("{} cannot be a key: use a string", name.kind());
                let name =
                    name.text().ok_or_else(|| TranslateError::Line { line, problem: problem() })?;
                parsed.push((name.to_string(), value?));
            }
            Value::Mapping(resolve_merge_keys(parsed)?)
        }
        YamlData::Tagged(_, inner) => return node(*inner, lines),
        _ => return Err(TranslateError::Line { line, problem: "unsupported value".into() }),
    };
    Ok(Node { line, value })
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
    let mut keys: BTreeSet<String> = match merges.is_empty() {
        true => return Ok(entries),
        false => entries.iter().map(|(name, _)| name.clone()).collect(),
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
