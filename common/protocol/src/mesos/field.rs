//! Reads JSON as loosely as Mesos does: unknown fields and `null` are ignored, numbers and booleans
//! may be strings, and a single value may stand for a list.

use serde_json::Value;
use thiserror::Error;

/// Maximum length of an id, a name or a role.
const NAME_BYTES_MAX: usize = 255;

#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("'{path}' {problem}")]
pub struct Invalid {
    path: String,
    problem: String,
}

/// A value that may be absent, with its path for error messages.
#[derive(Clone, Debug)]
pub struct Field<'a> {
    pub value: &'a Value,
    path: String,
}

impl<'a> Field<'a> {
    pub fn root(value: &'a Value) -> Self {
        Self { value, path: String::new() }
    }

    /// Returns a descendant by its dotted path.
    pub fn get(&self, names: &str) -> Field<'a> {
        let value = names.split('.').fold(self.value, |value, name| &value[name]);
        let separator = if self.path.is_empty() { "" } else { "." };
        Field { value, path: format!("{}{separator}{names}", self.path) }
    }

    pub fn is_set(&self) -> bool {
        !self.value.is_null()
    }

    /// Returns whether the field holds a value at any depth.
    pub fn has_content(&self) -> bool {
        fn has_content(value: &Value) -> bool {
            match value {
                Value::Null => false,
                Value::Array(items) => items.iter().any(has_content),
                Value::Object(fields) => fields.values().any(has_content),
                _ => true,
            }
        }
        has_content(self.value)
    }

    pub fn invalid(&self, problem: impl Into<String>) -> Invalid {
        Invalid { path: self.path.clone(), problem: problem.into() }
    }

    /// # Errors
    /// The field is absent.
    pub fn required(self) -> Result<Self, Invalid> {
        if self.is_set() { Ok(self) } else { Err(self.invalid("is required")) }
    }

    pub fn list(&self) -> Vec<Field<'a>> {
        let item = |(index, value)| Field { value, path: format!("{}[{index}]", self.path) };
        match self.value {
            Value::Null => Vec::new(),
            Value::Array(items) => items.iter().enumerate().map(item).collect(),
            _ => vec![self.clone()],
        }
    }

    /// Returns the text, which is empty if the field is absent.
    ///
    /// # Errors
    /// The field is not a string.
    pub fn text(&self) -> Result<&'a str, Invalid> {
        match self.value {
            Value::Null => Ok(""),
            Value::String(text) => Ok(text),
            _ => Err(self.invalid("must be a string")),
        }
    }

    /// Returns a short text that is safe to print.
    ///
    /// # Errors
    /// The field is not such a string.
    pub fn name(&self) -> Result<String, Invalid> {
        match self.text()? {
            text if text.len() > NAME_BYTES_MAX => {
                Err(self.invalid(format!("must have at most {NAME_BYTES_MAX} bytes")))
            }
            text if text.contains(char::is_control) => {
                Err(self.invalid("must not contain control characters"))
            }
            text => Ok(text.into()),
        }
    }

    /// Returns the text of an id such as `{"value": "a"}`.
    ///
    /// # Errors
    /// The id is absent or invalid.
    pub fn id(&self) -> Result<String, Invalid> {
        let value = self.get("value");
        match value.name()? {
            id if id.is_empty() => Err(value.invalid("is required")),
            id => Ok(id),
        }
    }

    /// # Errors
    /// The field is not a finite number.
    pub fn number(&self) -> Result<Option<f64>, Invalid> {
        let number = match self.value {
            Value::Null => return Ok(None),
            Value::String(text) => text.trim().parse().ok(),
            value => value.as_f64(),
        };
        number
            .filter(|number| number.is_finite())
            .map(Some)
            .ok_or_else(|| self.invalid("must be a number"))
    }

    /// Returns a number multiplied by `unit`.
    ///
    /// # Errors
    /// The field is not a number, or is negative.
    pub fn amount(&self, unit: u64) -> Result<Option<u64>, Invalid> {
        match self.number()? {
            Some(number) if number < 0.0 => Err(self.invalid("must not be negative")),
            number => Ok(number.map(|number| (number * unit as f64).round() as u64)),
        }
    }

    /// # Errors
    /// The field is not a port number.
    pub fn port(&self) -> Result<u16, Invalid> {
        let port = self.amount(1)?.and_then(|port| port.try_into().ok());
        port.ok_or_else(|| self.invalid("must be a port from 0 to 65535"))
    }

    /// # Errors
    /// The field is not a boolean.
    pub fn flag(&self, default: bool) -> Result<bool, Invalid> {
        match self.value {
            Value::Null => Ok(default),
            Value::Bool(flag) => Ok(*flag),
            Value::String(text) if text.eq_ignore_ascii_case("true") => Ok(true),
            Value::String(text) if text.eq_ignore_ascii_case("false") => Ok(false),
            _ => Err(self.invalid("must be true or false")),
        }
    }
}
