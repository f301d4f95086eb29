//! Interpolates variables in Compose files: `$NAME`, `${NAME:-default}` and related forms.

use crate::error::TranslateError;
use crate::syntax::yaml::{Node, Value};
use std::collections::BTreeSet;

/// Maximum nesting depth of expressions such as `${A:-${B:-c}}`.
const DEPTH_MAX: usize = 10;
/// Maximum total size of all substituted values, in bytes.
const BYTES_MAX: usize = 4 << 20;

pub(crate) struct Variables<'a> {
    value: &'a dyn Fn(&str) -> Option<String>,
    /// Names without a value or default.
    pub unset: BTreeSet<String>,
    substituted_bytes: usize,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum VariableError {
    #[error("variable {name} is not set: {reason}")]
    Unset { name: String, reason: String },
    #[error("variable values are too long")]
    TooLong,
    #[error("these variables are nested too deeply")]
    TooDeep,
    #[error("${0} has no closing }}")]
    Unclosed(String),
    #[error("${{{0}}} has no name: use $$ for a literal dollar sign")]
    NoName(String),
    #[error("invalid substitution ${{{0}}}: use $$ for a literal dollar sign")]
    Invalid(String),
}

impl<'a> Variables<'a> {
    pub(crate) fn new(value: &'a dyn Fn(&str) -> Option<String>) -> Variables<'a> {
        Variables { value, unset: BTreeSet::new(), substituted_bytes: 0 }
    }

    /// Interpolates variables in a YAML node and its descendants.
    pub(crate) fn interpolate(&mut self, node: &mut Node) -> Result<(), TranslateError> {
        let line = node.line;
        match &mut node.value {
            Value::Null => {}
            Value::Text(text) if text.contains('$') => {
                *text = self
                    .expand(text, 0)
                    .map_err(|error| TranslateError::Line { line, problem: error.to_string() })?;
            }
            Value::Text(_) => {}
            Value::List(items) => items.iter_mut().try_for_each(|item| self.interpolate(item))?,
            Value::Mapping(entries) => {
                for (_, value) in entries {
                    self.interpolate(value)?;
                }
            }
        }
        Ok(())
    }

    pub(crate) fn expand(&mut self, text: &str, depth: usize) -> Result<String, VariableError> {
        if depth > DEPTH_MAX {
            return Err(VariableError::TooDeep);
        }
        let mut output = String::new();
        let mut rest = text;
        while let Some((before, after)) = rest.split_once('$') {
            output.push_str(before);
            rest = match after.chars().next() {
                Some('$') => {
                    output.push('$');
                    &after[1..]
                }
                Some('{') => {
                    let end = closing_brace(after)
                        .ok_or_else(|| VariableError::Unclosed(after.into()))?;
                    output.push_str(&self.expand_braced(&after[1..end], depth)?);
                    &after[end + 1..]
                }
                _ => match name_length(after) {
                    0 => {
                        output.push('$');
                        after
                    }
                    length => {
                        output.push_str(&self.expand_name(&after[..length]));
                        &after[length..]
                    }
                },
            };
            if output.len() > BYTES_MAX || self.substituted_bytes > BYTES_MAX {
                return Err(VariableError::TooLong);
            }
        }
        output.push_str(rest);
        Ok(output)
    }

    fn get(&mut self, name: &str) -> Option<String> {
        let value = (self.value)(name);
        self.substituted_bytes += value.as_ref().map_or(0, String::len);
        value
    }

    fn expand_name(&mut self, name: &str) -> String {
        self.get(name).unwrap_or_else(|| {
            self.unset.insert(name.into());
            String::new()
        })
    }

    /// Evaluates `NAME`, `NAME:-default`, `NAME:?message` or `NAME:+other`. Without the colon, an
    /// empty value counts as set.
    fn expand_braced(&mut self, inner: &str, depth: usize) -> Result<String, VariableError> {
        let (name, rest) = inner.split_at(name_length(inner));
        if name.is_empty() {
            return Err(VariableError::NoName(inner.into()));
        }
        if rest.is_empty() {
            return Ok(self.expand_name(name));
        }
        let (operator, operand) = match rest.strip_prefix(':') {
            Some(rest) => (rest.chars().next(), rest.get(1..)),
            None => (rest.chars().next(), rest.get(1..)),
        };
        let value = self.get(name).filter(|value| !rest.starts_with(':') || !value.is_empty());
        let operand = operand.unwrap_or_default();
        match (operator, value) {
            (Some('-' | '?'), Some(value)) => Ok(value),
            (Some('-'), None) => self.expand(operand, depth + 1),
            (Some('?'), None) => {
                let reason = if operand.is_empty() { "required by the file" } else { operand };
                Err(VariableError::Unset { name: name.into(), reason: reason.into() })
            }
            (Some('+'), Some(_)) => self.expand(operand, depth + 1),
            (Some('+'), None) => Ok(String::new()),
            _ => Err(VariableError::Invalid(inner.into())),
        }
    }
}

fn name_length(text: &str) -> usize {
    if text.starts_with(|c: char| c.is_ascii_digit()) {
        return 0;
    }
    text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(text.len())
}

/// Returns the index of the `}` that matches the `{` at the start of `text`.
fn closing_brace(text: &str) -> Option<usize> {
    let mut depth = 0_usize;
    for (at, byte) in text.bytes().enumerate() {
        match byte {
            b'{' => depth += 1,
            b'}' if depth == 1 => return Some(at),
            b'}' => depth -= 1,
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expand(text: &str) -> Result<String, String> {
        let value = |name: &str| match name {
            "A" => Some("1".to_string()),
            "EMPTY" => Some(String::new()),
            _ => None,
        };
        Variables::new(&value).expand(text, 0).map_err(|error| error.to_string())
    }

    #[test]
    fn all_substitution_forms_are_expanded() {
        for (text, want) in [
            ("x$A-${A}y", "x1-1y"),
            ("$$A $5 $ 100$", "$A $5 $ 100$"),
            ("${NO:-d}${EMPTY:-d}${A:-d}", "dd1"),
            ("${NO-d}${EMPTY-d}", "d"),
            ("${NO:-${A:-b}}/c", "1/c"),
            ("${NO:-{\"a\": 1}}", "{\"a\": 1}"),
            ("${A:+set}${NO:+set}${EMPTY+set}", "setset"),
            ("${A:?x}", "1"),
            ("$NO", ""),
            ("ž$Až", "ž1ž"),
        ] {
            assert_eq!(expand(text).as_deref(), Ok(want), "{text}");
        }
        for (text, want) in [
            ("${NO:?set it in .env}", "NO is not set: set it in .env"),
            ("${A", "no closing"),
            ("${}", "has no name"),
            ("${A!}", "invalid substitution"),
            (&"${N:-".repeat(100), "no closing"),
            (&format!("{}{}", "${N:-".repeat(100), "}".repeat(100)), "nested"),
        ] {
            let error = expand(text).unwrap_err();
            assert!(error.contains(want), "{text}: {error}");
        }
    }
}
