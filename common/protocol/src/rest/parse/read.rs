//! Reads JSON values and collects all errors, each with its path and Marathon error code.

use super::super::error::FieldError;
use super::super::number::{self, ConversionError};
use super::super::update::Field;
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum errors reported per request. Further errors would only be repetitive.
const ERRORS_MAX: usize = 200;

/// The errors found so far.
#[derive(Default)]
pub(super) struct Errors {
    pub(super) found: Vec<FieldError>,
    /// Paths of the keys that have not been read yet. Tracked only if the caller enables it.
    pub(super) unread: Option<BTreeSet<String>>,
}

impl Errors {
    /// Adds an error, with a hint if the code is not self-explanatory. Always returns `None`, so
    /// that a parser can return the result directly.
    pub(super) fn add<T>(&mut self, path: &str, code: &str, fix: Option<String>) -> Option<T> {
        if self.found.len() < ERRORS_MAX {
            let path = if path.is_empty() { "/" } else { path };
            let errors = std::iter::once(code.to_string()).chain(fix).collect();
            self.found.push(FieldError { path: path.to_string(), errors });
        }
        None
    }
}

/// Builds a hint that states the expected type and the actual value.
fn must_be(expected: &str, value: &Value) -> Option<String> {
    const CHARS_MAX: usize = 40;
    let actual = match value {
        Value::Object(_) => "an object".to_string(),
        Value::Array(_) => "a list".to_string(),
        value => value.to_string(),
    };
    let actual = match actual.char_indices().nth(CHARS_MAX) {
        Some((end, _)) => format!("{}...", &actual[..end]),
        None => actual,
    };
    Some(format!("must be {expected}, not {actual}"))
}

pub(super) fn text(errors: &mut Errors, path: &str, value: &Value) -> Option<String> {
    match value.as_str() {
        Some(text) => Some(text.to_string()),
        None => errors.add(path, "error.expected.jsstring", must_be("a string", value)),
    }
}

/// Parses a non-empty string.
pub(super) fn non_empty(errors: &mut Errors, path: &str, value: &Value) -> Option<String> {
    let text = text(errors, path, value)?;
    if text.is_empty() {
        return errors.add(path, "error.minLength", Some("must not be empty".into()));
    }
    Some(text)
}

pub(super) fn boolean(errors: &mut Errors, path: &str, value: &Value) -> Option<bool> {
    match value.as_bool() {
        Some(value) => Some(value),
        None => errors.add(path, "error.expected.jsboolean", must_be("true or false", value)),
    }
}

/// Parses an integer within inclusive bounds.
pub(super) fn integer(
    errors: &mut Errors,
    path: &str,
    value: &Value,
    (min, max): (u64, u64),
) -> Option<u64> {
    let Value::Number(number) = value else {
        return errors.add(path, "error.expected.jsnumber", must_be("a number", value));
    };
    match number::whole(number) {
        Ok(n) => bounded(errors, path, n, n, (min, max), (min, max)),
        Err(ConversionError::NotWhole) => {
            errors.add(path, "error.expected.int", Some("must be a whole number".into()))
        }
        Err(ConversionError::Negative) => below(errors, path, min),
        Err(ConversionError::TooLarge) => above(errors, path, max),
    }
}

/// Parses a decimal and returns `number * factor`, rounded. The bounds apply before scaling.
pub(super) fn decimal(
    errors: &mut Errors,
    path: &str,
    value: &Value,
    factor: u64,
    (min, max): (u64, u64),
) -> Option<u64> {
    let Value::Number(number) = value else {
        return errors.add(path, "error.expected.jsnumber", must_be("a number", value));
    };
    match number::scaled(number, factor) {
        Ok(n) => {
            let scaled = (min.saturating_mul(factor), max.saturating_mul(factor));
            bounded(errors, path, n, n, scaled, (min, max))
        }
        Err(ConversionError::Negative) => below(errors, path, min),
        Err(ConversionError::TooLarge | ConversionError::NotWhole) => above(errors, path, max),
    }
}

fn bounded(
    errors: &mut Errors,
    path: &str,
    value: u64,
    compared: u64,
    (low, high): (u64, u64),
    (min, max): (u64, u64),
) -> Option<u64> {
    if compared < low {
        below(errors, path, min)
    } else if compared > high {
        above(errors, path, max)
    } else {
        Some(value)
    }
}

fn below<T>(errors: &mut Errors, path: &str, min: u64) -> Option<T> {
    errors.add(path, "error.min", Some(format!("must be at least {min}")))
}

fn above<T>(errors: &mut Errors, path: &str, max: u64) -> Option<T> {
    errors.add(path, "error.max", Some(format!("must be at most {max}")))
}

/// Parses one of the given keywords, ignoring case.
pub(super) fn one_of<T: Copy>(
    errors: &mut Errors,
    path: &str,
    value: &Value,
    choices: &[(&str, T)],
) -> Option<T> {
    let text = text(errors, path, value)?;
    if let Some((_, meaning)) =
        choices.iter().find(|(keyword, _)| keyword.eq_ignore_ascii_case(&text))
    {
        return Some(*meaning);
    }
    let all: Vec<&str> = choices.iter().map(|(keyword, _)| *keyword).collect();
    let fix = format!("must be one of: {}", all.join(", "));
    errors.add(path, "error.unknown.enum.literal", Some(fix))
}

/// Parses a list. Continues after an invalid item, so that all errors are reported.
pub(super) fn list<T>(
    errors: &mut Errors,
    path: &str,
    value: &Value,
    mut read: impl FnMut(&mut Errors, &str, &Value) -> Option<T>,
) -> Option<Vec<T>> {
    let Value::Array(items) = value else {
        return errors.add(path, "error.expected.jsarray", must_be("a list", value));
    };
    let read: Vec<Option<T>> = items
        .iter()
        .enumerate()
        .map(|(i, item)| read(errors, &format!("{path}({i})"), item))
        .collect();
    read.into_iter().collect()
}

pub(super) fn texts(errors: &mut Errors, path: &str, value: &Value) -> Option<Vec<String>> {
    list(errors, path, value, text)
}

/// Parses an object with arbitrary keys.
pub(super) fn map<T>(
    errors: &mut Errors,
    path: &str,
    value: &Value,
    mut read: impl FnMut(&mut Errors, &str, &Value) -> Option<T>,
) -> Option<BTreeMap<String, T>> {
    let Value::Object(entries) = value else {
        return errors.add(path, "error.expected.jsobject", must_be("an object", value));
    };
    let read: Vec<Option<(String, T)>> = entries
        .iter()
        .map(|(key, value)| read(errors, &format!("{path}/{key}"), value).map(|v| (key.clone(), v)))
        .collect();
    read.into_iter().collect()
}

pub(super) fn text_map(
    errors: &mut Errors,
    path: &str,
    value: &Value,
) -> Option<BTreeMap<String, String>> {
    map(errors, path, value, text)
}

/// An object with known keys; unknown ones are ignored (Marathon's contract, section 1).
pub(super) struct Object<'a> {
    map: &'a Map<String, Value>,
    path: String,
}

impl<'a> Object<'a> {
    pub(super) fn open(errors: &mut Errors, path: &str, value: &'a Value) -> Option<Self> {
        match value.as_object() {
            Some(map) => {
                if let Some(unread) = &mut errors.unread {
                    unread.extend(map.keys().map(|key| format!("{path}/{key}")));
                }
                Some(Self { map, path: path.to_string() })
            }
            None => errors.add(path, "error.expected.jsobject", must_be("an object", value)),
        }
    }

    pub(super) fn has(&self, key: &str) -> bool {
        self.map.get(key).is_some_and(|v| !v.is_null())
    }

    pub(super) fn path(&self, key: &str) -> String {
        format!("{}/{key}", self.path)
    }

    /// Parses a key whose absence is significant. `null` counts as absent.
    pub(super) fn field<T>(
        &self,
        errors: &mut Errors,
        key: &str,
        read: impl FnOnce(&mut Errors, &str, &Value) -> Option<T>,
    ) -> Field<T> {
        self.optional(errors, key, read).map_or(Field::Absent, Field::Given)
    }

    /// Parses an optional key. `null` counts as absent.
    pub(super) fn optional<T>(
        &self,
        errors: &mut Errors,
        key: &str,
        read: impl FnOnce(&mut Errors, &str, &Value) -> Option<T>,
    ) -> Option<T> {
        let value = self.value(errors, key)?;
        read(errors, &self.path(key), value)
    }

    fn value(&self, errors: &mut Errors, key: &str) -> Option<&'a Value> {
        if let Some(unread) = &mut errors.unread {
            unread.remove(&self.path(key));
        }
        self.map.get(key).filter(|value| !value.is_null())
    }

    /// Parses a required key.
    pub(super) fn required<T>(
        &self,
        errors: &mut Errors,
        key: &str,
        read: impl FnOnce(&mut Errors, &str, &Value) -> Option<T>,
    ) -> Option<T> {
        match self.value(errors, key) {
            Some(value) => read(errors, &self.path(key), value),
            None => errors.add(&self.path(key), "error.path.missing", None),
        }
    }
}
