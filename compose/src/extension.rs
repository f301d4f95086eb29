//! `x-bramble` on a service, which sets any field of its app.

use crate::app::AppDraft;
use crate::error::TranslateError;
use crate::yaml::{self, Node, pairs};
use serde_json::{Map, Value};

/// The fields whose values are strings, even if they look like numbers or booleans.
const TEXT_FIELDS: [&str; 16] = [
    "acceptedResourceRoles",
    "args",
    "cmd",
    "constraints",
    "dependencies",
    "env",
    "image",
    "labels",
    "name",
    "networkNames",
    "parameters",
    "portName",
    "secret",
    "source",
    "user",
    "value",
];

impl AppDraft {
    /// Applies `x-bramble`. The fields that affect the translation of other keys are set at once.
    pub(crate) fn apply_extension(
        &mut self,
        extension: &Node,
        location: &str,
    ) -> Result<(), TranslateError> {
        let Some(fields) = extension.mapping() else {
            let problem = format!("expected a mapping of app fields, found {}", extension.kind());
            return Err(TranslateError::at(location, problem));
        };
        for (field, node) in fields {
            let location = format!("{location}.{field}");
            match (field.as_str(), node.text()) {
                ("id", _) => {
                    let problem = "cannot be set: rename the service or the project instead";
                    return Err(TranslateError::at(&location, problem));
                }
                ("labels", _) if node.value != yaml::Value::Null => {
                    for pair in pairs(node, &location, "=")? {
                        match pair.split_once('=') {
                            Some((name, value)) => self.labels.insert(name.into(), value.into()),
                            None => self.labels.remove(&pair),
                        };
                    }
                }
                ("instances", Some(count)) => self.set_replicas(count, &location)?,
                _ => _ = self.overrides.insert(field.clone(), json(field, node, false)),
            }
        }
        Ok(())
    }
}

fn json(field: &str, node: &Node, is_text: bool) -> Value {
    let is_text = is_text || TEXT_FIELDS.contains(&field);
    match &node.value {
        yaml::Value::Null => Value::Null,
        yaml::Value::Text(text) => match serde_json::from_str(text) {
            Ok(value @ (Value::Number(_) | Value::Bool(_))) if !is_text => value,
            _ => text.as_str().into(),
        },
        yaml::Value::List(items) => items.iter().map(|item| json("", item, is_text)).collect(),
        yaml::Value::Mapping(entries) => {
            let entries = entries.iter().map(|(key, node)| (key.clone(), json(key, node, is_text)));
            Value::Object(entries.collect::<Map<_, _>>())
        }
    }
}
