//! The parts of a Compose project that its services refer to.

use crate::load::Project;
use crate::syntax::yaml::Node;

pub(crate) struct ComposeFile<'a> {
    /// The path of the project's group, such as `/shop`.
    pub group: String,
    /// The prefix of the project's volume names.
    pub prefix: String,
    pub project: &'a Project,
}

impl ComposeFile<'_> {
    /// Looks up an entry in a top-level section such as `volumes`, `secrets` or `configs`.
    pub(crate) fn shared(&self, kind: &str, name: &str) -> Option<&Node> {
        self.project.root.get(kind)?.get(name)
    }

    /// Returns whether a service becomes an app.
    pub(crate) fn is_active(&self, service: &str) -> bool {
        self.shared("services", service).is_some()
    }
}
