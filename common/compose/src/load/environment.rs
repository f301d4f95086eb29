//! The variables that a Compose file can use.

use std::collections::BTreeMap;

/// The shell's variables, and those from env files.
#[derive(Clone)]
pub(super) struct Environment<'a> {
    shell: &'a dyn Fn(&str) -> Option<String>,
    /// Values that take precedence over the shell's.
    fixed: BTreeMap<String, String>,
    defaults: BTreeMap<String, String>,
}

impl<'a> Environment<'a> {
    pub fn of(shell: &'a dyn Fn(&str) -> Option<String>) -> Self {
        Self { shell, fixed: BTreeMap::new(), defaults: BTreeMap::new() }
    }

    pub fn get(&self, name: &str) -> Option<String> {
        let fixed = self.fixed.get(name).cloned();
        fixed.or_else(|| (self.shell)(name)).or_else(|| self.defaults.get(name).cloned())
    }

    pub fn set(&mut self, name: &str, value: String) {
        self.fixed.insert(name.into(), value);
    }

    /// Returns a copy that also has those of `values` that are not set yet.
    pub fn with_defaults(&self, mut values: BTreeMap<String, String>) -> Self {
        values.extend(self.defaults.clone());
        Self { defaults: values, ..self.clone() }
    }
}
