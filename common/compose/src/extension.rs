//! `x-bramble` on a service, which sets any field of its app.

use crate::app::AppDraft;
use crate::error::TranslateError;
use crate::yaml::{self, Node, pairs};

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
                _ => {
                    _ = self
                        .overrides
                        .insert(field.clone(), node.json(field, &|key| TEXT_FIELDS.contains(&key)))
                }
            }
        }
        Ok(())
    }
}
