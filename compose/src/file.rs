//! The parts of a Compose file that its services refer to.

use crate::yaml::Node;
use std::collections::BTreeSet;

/// File-level context that services refer to.
pub(crate) struct ComposeFile<'a> {
    /// The path of the project's group, such as `/shop`.
    pub group: String,
    pub root: &'a Node,
    pub variable: &'a dyn Fn(&str) -> Option<String>,
    /// Services that become apps.
    pub services: BTreeSet<String>,
}

impl ComposeFile<'_> {
    /// Looks up an entry in a top-level section such as `volumes`, `secrets` or `configs`.
    pub(crate) fn shared(&self, kind: &str, name: &str) -> Option<&Node> {
        self.root.get(kind)?.get(name)
    }
}
