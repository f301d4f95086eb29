//! Resolves `extends`, which lets a service inherit the keys of another service.

use super::environment::Environment;
use super::loader::Loader;
use super::{merge, paths};
use crate::error::TranslateError;
use crate::syntax::yaml::Node;

/// Maximum length of an `extends` chain.
const CHAIN_MAX: usize = 20;
/// Maximum total size of all services after `extends` is resolved, in bytes.
const BYTES_MAX: usize = 8 << 20;

impl Loader<'_> {
    /// Merges each service of a file with the services that it extends.
    pub(super) fn apply_extends(
        &mut self,
        root: &mut Node,
        environment: &Environment<'_>,
    ) -> Result<(), TranslateError> {
        let file = root.clone();
        for (name, service) in root.children_mut("services") {
            let location = format!("services.{name}.extends");
            *service = self.extended(service.clone(), &file, environment, (&location, 0))?;
            self.service_bytes += service.bytes();
            if self.service_bytes > BYTES_MAX {
                return Err(TranslateError::at("services", "too large after resolving `extends`"));
            }
        }
        Ok(())
    }

    fn extended(
        &mut self,
        mut service: Node,
        file: &Node,
        environment: &Environment<'_>,
        (location, depth): (&str, usize),
    ) -> Result<Node, TranslateError> {
        let Some(extends) = service.remove("extends") else { return Ok(service) };
        let error = |problem: String| TranslateError::at(location, problem);
        if depth == CHAIN_MAX {
            return Err(error("circular or too deeply nested `extends`".into()));
        }
        let name = extends.text().or_else(|| extends.get("service")?.text());
        let name = name.ok_or_else(|| error("missing service name".into()))?;
        let other = match extends.get("file").and_then(Node::text) {
            None => None,
            Some(_) if !self.can_read(location) => return Ok(service),
            Some(path) => {
                let document = self.document(path).map_err(|error| error.within(Some(location)))?;
                Some(self.prepare(document, environment, &paths::parent(path))?)
            }
        };
        let file = other.as_ref().unwrap_or(file);
        let base = file.get("services").and_then(|services| services.get(name));
        let base = base.ok_or_else(|| error(format!("unknown service {name}")))?;
        let mut base = self.extended(base.clone(), file, environment, (location, depth + 1))?;
        merge::finish(&mut base);
        Ok(merge::services(base, service))
    }
}
