//! The names by which a command line can refer to a deployed app, besides its ID.

use crate::project_id;
use bramble_core::model::{LABEL_CONTAINER_NAME, LABEL_PROJECT, NETWORK_LABEL_ALIASES};
use std::collections::BTreeMap;

type Labels = BTreeMap<String, String>;

/// The parts of an app from which its names derive.
pub struct AppNames<'a> {
    pub id: &'a str,
    pub labels: &'a Labels,
    /// The labels of each of its networks.
    pub networks: Vec<&'a Labels>,
}

impl AppNames<'_> {
    /// Returns whether `name` is any of the app's names.
    pub fn contains(&self, name: &str) -> bool {
        self.is_member_of(name)
            || self.is_service(name)
            || self.is_container(name)
            || self.has_alias(name)
    }

    /// Returns whether the app is in this group or project.
    pub fn is_member_of(&self, name: &str) -> bool {
        self.id.starts_with(&format!("/{}/", name.trim_matches('/')))
            || (!name.contains('/') && self.labels.get(LABEL_PROJECT) == Some(&project_id(name)))
    }

    /// Returns whether the app is the service of this name in its project.
    pub fn is_service(&self, name: &str) -> bool {
        self.labels.contains_key(LABEL_PROJECT)
            && self.id.rsplit('/').next() == Some(&project_id(name))
    }

    /// Returns whether the app's first container has this Docker name.
    pub fn is_container(&self, name: &str) -> bool {
        let is_generated = || {
            self.labels.contains_key(LABEL_PROJECT)
                && name
                    .strip_suffix("-1")
                    .is_some_and(|base| project_id(base) == project_id(self.id))
        };
        self.labels.get(LABEL_CONTAINER_NAME).map_or_else(is_generated, |own| own == name)
    }

    pub fn has_alias(&self, name: &str) -> bool {
        let aliases = self.networks.iter().filter_map(|labels| labels.get(NETWORK_LABEL_ALIASES));
        aliases.flat_map(|all| all.split(',')).any(|alias| alias.eq_ignore_ascii_case(name))
    }
}
