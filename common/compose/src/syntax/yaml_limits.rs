//! Rejects YAML alias bombs and excessive nesting before the document is expanded.
//!
//! The library limits how many nodes aliases may add, but not their size or the content of keys. So
//! the text is first parsed into nodes that only record their size, which is cheap for any input.

use crate::error::{TranslateError, syntax_error};
use saphyr::{AnnotatedMapping, LoadableYamlNode, Marker, Scalar, Tag, Yaml};
use std::borrow::Cow;
use std::hash::{Hash, Hasher};
use std::rc::Rc;

/// Maximum size after all aliases are expanded, in bytes.
const BYTES_MAX: u64 = 4 << 20;
/// Estimated overhead of a node in addition to its text, in bytes.
const NODE_BYTES: u64 = 32;
/// Maximum nesting depth. Compose files have about eight levels.
const DEPTH_MAX: usize = 64;

/// Rejects a document that would be too large or too deeply nested once expanded. Returns the text to
/// parse.
pub(crate) fn check(text: &str) -> Result<Cow<'_, str>, TranslateError> {
    let too_deep = || TranslateError::at("the file", "nested too deeply");
    if indentation_depth(text) > DEPTH_MAX {
        return Err(too_deep());
    }
    let (text, documents) = crate::syntax::yaml_repair::parse(text, SizedNode::load_from_str)
        .map_err(|error| syntax_error(text, &error))?;
    let bytes = documents.iter().fold(0_u64, |sum, document| sum.saturating_add(document.bytes));
    let depth = documents.iter().map(|document| document.depth).max().unwrap_or_default();
    if bytes > BYTES_MAX {
        return Err(TranslateError::at(
            "the file",
            "its aliases (*name) expand to more than 4 MiB",
        ));
    }
    if depth > DEPTH_MAX { Err(too_deep()) } else { Ok(text) }
}

/// Returns the indentation depth. The library recurses for each level and could overflow the stack;
/// it only limits bracket nesting.
fn indentation_depth(text: &str) -> usize {
    let mut columns: Vec<usize> = Vec::new();
    let mut max_depth = 0;
    for line in text.lines() {
        let mut column = line.len() - line.trim_start().len();
        for word in line.split_whitespace() {
            columns.truncate(columns.partition_point(|indent| *indent < column));
            columns.push(column);
            max_depth = max_depth.max(columns.len());
            column += word.len() + 1;
            // Only these tokens can be followed by another nesting level on the same line.
            if !["-", "?", ":"].contains(&word) && !word.starts_with(['&', '!']) {
                break;
            }
        }
    }
    max_depth
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Kind {
    #[default]
    Bad,
    Scalar,
    List,
    Table,
}

/// A YAML node that discards its content once it is complete, retaining only its size and depth.
#[derive(Clone, Debug, Default)]
struct SizedNode {
    kind: Kind,
    bytes: u64,
    depth: usize,
    items: Vec<SizedNode>,
    entries: AnnotatedMapping<'static, SizedNode>,
    /// Makes each node equal only to itself. Duplicate keys are detected in the real parse.
    identity: Rc<u8>,
}

impl PartialEq for SizedNode {
    fn eq(&self, other: &SizedNode) -> bool {
        Rc::ptr_eq(&self.identity, &other.identity)
    }
}

impl Eq for SizedNode {}

impl Hash for SizedNode {
    fn hash<H: Hasher>(&self, state: &mut H) {
        Rc::as_ptr(&self.identity).hash(state);
    }
}

impl<'input> LoadableYamlNode<'input> for SizedNode {
    type HashKey = SizedNode;

    fn from_bare_yaml(yaml: Yaml<'input>) -> SizedNode {
        let (kind, length) = match &yaml {
            Yaml::Sequence(_) => (Kind::List, 0),
            Yaml::Mapping(_) => (Kind::Table, 0),
            Yaml::BadValue => (Kind::Bad, 0),
            Yaml::Value(Scalar::String(text)) => (Kind::Scalar, text.len()),
            _ => (Kind::Scalar, 0),
        };
        SizedNode { kind, bytes: NODE_BYTES + length as u64, depth: 1, ..SizedNode::default() }
    }

    fn is_sequence(&self) -> bool {
        self.kind == Kind::List
    }

    fn is_mapping(&self) -> bool {
        self.kind == Kind::Table
    }

    fn is_badvalue(&self) -> bool {
        self.kind == Kind::Bad
    }

    fn sequence_mut(&mut self) -> &mut Vec<SizedNode> {
        &mut self.items
    }

    fn mapping_mut(&mut self) -> &mut AnnotatedMapping<'static, SizedNode> {
        &mut self.entries
    }

    fn into_tagged(self, _: Cow<'input, Tag>) -> SizedNode {
        self
    }

    fn take(&mut self) -> SizedNode {
        std::mem::take(self)
    }

    fn with_end_marker(mut self, _: Marker) -> SizedNode {
        let items = std::mem::take(&mut self.items);
        let entries = std::mem::take(&mut self.entries);
        let entries = entries.into_iter().flat_map(|(key, value)| [key, value]);
        for part in items.into_iter().chain(entries) {
            self.bytes = self.bytes.saturating_add(part.bytes);
            self.depth = self.depth.max(part.depth.saturating_add(1));
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error_message(text: &str) -> String {
        check(text).unwrap_err().to_string()
    }

    #[test]
    fn alias_bombs_are_rejected_quickly() {
        check("a: &a {b: [1, 2]}\nc: *a\nd: {<<: *a}").unwrap();
        // Each level references the previous level nine times, in lists or in keys.
        let lists = (1..12).fold("l0: &l0 [x]\n".to_string(), |text, n| {
            let before = format!("*l{}, ", n - 1).repeat(9);
            format!("{text}l{n}: &l{n} [{before}]\n")
        });
        assert!(error_message(&lists).contains("alias"), "{}", error_message(&lists));
        let keys = (1..20).fold("l0: &l0 [x]\n".to_string(), |text, n| {
            let keys: String = (0..9).map(|k| format!("? [{k}, *l{}]\n  : 1\n  ", n - 1)).collect();
            format!("{text}l{n}: &l{n}\n  {keys}\n")
        });
        assert!(error_message(&keys).contains("alias"), "{}", error_message(&keys));
        let long = format!("a: &a {}\nb: [{}]", "x".repeat(100_000), "*a, ".repeat(10_000));
        assert!(error_message(&long).contains("4 MiB"), "{}", error_message(&long));
        let blocks: String = (0..60).map(|n| format!("{}a:\n", " ".repeat(n))).collect();
        let mixed = format!("{blocks}{}{}", " ".repeat(60), "[".repeat(255));
        for deep in [mixed, "- ".repeat(100_000), "[".repeat(200), "? ".repeat(50_000)] {
            check(&deep).unwrap_err();
        }
    }
}
