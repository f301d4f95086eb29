//! The table of settings. Flags, variables, file keys, `bramble settings`, the settings page and the tables of
//! `docs/reference/configuration.md` derive from it.

mod hints;
mod network;
mod parse;
pub mod stored;
mod table;

pub use hints::{how_to_allow, turn_on};
pub use network::transport_name;
pub use parse::WebhookFormat;
pub use table::*;

use std::ops::Deref;
use thiserror::Error;

/// The prefix of the secrets that hold the values of secret settings.
pub const SECRETS_PREFIX: &str = "bramble-settings/";
/// Is shown in place of a secret value.
pub const HIDDEN: &str = "(hidden)";

/// The scope of a setting. A node's own configuration always wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// In a node's configuration.
    Node,
    /// Like `Node`. Commands such as `down` also need it, to find the node's files.
    Location,
    /// For the whole cluster, or in a master's configuration unless it has no flag. The leader's value applies.
    Masters,
    /// For the whole cluster.
    Cluster,
    /// In the cluster, for all nodes or for one.
    EachNode,
}

/// The form of the value in a node's configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flag {
    /// `--name VALUE`, with this placeholder.
    Value(&'static str),
    /// `--name` means `true`.
    Switch,
    /// `--no-name` means `false`.
    Negated,
    /// Only as a variable or a key of the file.
    KeyOnly,
    /// Not at all.
    Absent,
}

pub struct Declaration {
    pub name: &'static str,
    pub default: &'static str,
    pub scope: Scope,
    pub flag: Flag,
    pub is_secret: bool,
    pub section: &'static str,
    pub description: &'static str,
    pub check: fn(&str) -> Result<(), String>,
}

/// A setting with the type of its value.
pub struct Setting<T> {
    pub declaration: &'static Declaration,
    /// The error is a rule that does not repeat a secret value.
    pub parse: fn(&str) -> Result<T, String>,
}

#[derive(Debug, Error)]
#[error("invalid {name}: {rule}")]
pub struct InvalidSetting {
    pub name: &'static str,
    pub rule: String,
}

impl<T> Deref for Setting<T> {
    type Target = Declaration;

    fn deref(&self) -> &Declaration {
        self.declaration
    }
}

/// Returns the settings that a node's configuration can have.
pub fn of_nodes() -> impl Iterator<Item = &'static Declaration> {
    ALL.iter().copied().filter(|setting| setting.flag != Flag::Absent)
}

/// Returns the settings that the cluster stores.
pub fn of_cluster() -> impl Iterator<Item = &'static Declaration> {
    [Scope::Cluster, Scope::EachNode, Scope::Masters].into_iter().flat_map(in_scope)
}

pub fn in_scope(scope: Scope) -> impl Iterator<Item = &'static Declaration> {
    ALL.iter().copied().filter(move |setting| setting.scope == scope)
}

impl Declaration {
    pub fn variable(&self) -> String {
        format!("BRAMBLE_{}", self.name.to_uppercase().replace('-', "_"))
    }

    pub fn secret_name(&self) -> String {
        format!("{SECRETS_PREFIX}{}", self.name)
    }

    pub fn invalid(&self, rule: impl Into<String>) -> InvalidSetting {
        InvalidSetting { name: self.name, rule: rule.into() }
    }

    /// Returns the description without its links.
    pub fn help(&self) -> String {
        let mut text = self.description.to_string();
        while let Some((before, after)) = text.split_once("](")
            && let Some((start, label)) = before.rsplit_once('[')
            && let Some((_, end)) = after.split_once(')')
        {
            text = format!("{start}{label}{end}");
        }
        text
    }
}
