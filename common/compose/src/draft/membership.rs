//! A container's network mode, networks and aliases.

use bramble_core::model::{NETWORK_LABEL_ALIASES, NETWORK_LABEL_INTERNAL, NETWORK_LABEL_KEYS};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// Docker's network mode.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum NetworkMode {
    #[default]
    Default,
    Bridge,
    Host,
    None,
    /// The network namespace of another container.
    Container,
}

/// An additional DNS name of a container.
#[derive(Clone, Debug)]
pub(crate) struct Alias {
    pub name: String,
    /// The only network on which the name resolves, as the input calls it.
    pub network: Option<String>,
}

/// An app's membership in a network.
#[derive(Clone, Debug)]
pub(crate) struct Membership {
    pub name: String,
    /// In lowercase, without the app's short name.
    pub aliases: BTreeSet<String>,
    pub internal: bool,
    /// Whether the input expects containers of other inputs on the network.
    pub shared: bool,
    /// Whether the app uses its group's key space instead of this network's.
    pub keeps_group_keys: bool,
}

impl Membership {
    pub(crate) fn new(name: String, internal: bool, shared: bool) -> Self {
        Self { name, aliases: BTreeSet::new(), internal, shared, keeps_group_keys: false }
    }

    pub(crate) fn json(&self) -> Value {
        let mut network = json!({ "mode": "container", "name": self.name });
        if !self.aliases.is_empty() {
            let aliases: Vec<&str> = self.aliases.iter().map(String::as_str).collect();
            network["labels"][NETWORK_LABEL_ALIASES] = aliases.join(",").into();
        }
        if self.internal {
            network["labels"][NETWORK_LABEL_INTERNAL] = "true".into();
        }
        if self.keeps_group_keys {
            network["labels"][NETWORK_LABEL_KEYS] = "group".into();
        }
        network
    }
}
