//! The networks that an app joins, and its DNS names on each.

use crate::docker::Parameters;
use crate::model::{App, Network};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A label of an entry in `networks`: additional DNS names, separated by commas.
pub const NETWORK_LABEL_ALIASES: &str = "BRAMBLE_ALIASES";
/// A label of an entry in `networks`: with `true`, the network gives no access to the outside.
pub const NETWORK_LABEL_INTERNAL: &str = "BRAMBLE_INTERNAL";
/// A label of the first entry in `networks`: with `group`, the tasks use their group's key space instead of the network's.
pub const NETWORK_LABEL_KEYS: &str = "BRAMBLE_KEYS";
/// Ends the name of the network that stands in for Docker's default bridge.
const BRIDGE_SUFFIX: &str = ".bridge";
/// Maximum length of a network name in bytes.
const NETWORK_NAME_BYTES_MAX: usize = 200;
/// Maximum number of networks that one app can join.
pub const ATTACHMENTS_MAX: u32 = 64;
/// Maximum length of a DNS name in bytes.
const ALIAS_BYTES_MAX: usize = 253;

/// An app's membership in a network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attachment {
    pub network: String,
    /// DNS names within the network, in lowercase.
    pub names: BTreeSet<String>,
    /// A task whose networks are all internal can reach only the members of those networks.
    pub internal: bool,
}

impl App {
    /// Returns the parsed Docker parameters. Invalid ones, which validation rejects, are ignored.
    pub fn docker_parameters(&self) -> Parameters {
        let docker = self.container.as_ref().and_then(|container| container.docker.as_ref());
        Parameters::of(docker.map_or(&[], |docker| &docker.parameters))
    }

    /// Returns whether the definition names any network.
    pub fn joins_networks(&self) -> bool {
        !self.attachments().is_empty()
    }

    /// Returns the networks from `networks` and from Docker parameters, in definition order, each
    /// with the aliases and the hostname that the definition sets.
    pub fn attachments(&self) -> Vec<Attachment> {
        if self.is_host_network() {
            return Vec::new();
        }
        let parameters = self.docker_parameters();
        let mut attachments: Vec<Attachment> = Vec::new();
        let mut join = |network: &str, aliases: &[String], internal: bool| {
            let names = aliases.iter().chain(&parameters.network_aliases);
            let names = names.chain(&parameters.hostname).map(|name| name.to_ascii_lowercase());
            match attachments.iter_mut().find(|existing| existing.network == network) {
                Some(existing) => existing.names.extend(names),
                None => attachments.push(Attachment {
                    network: network.into(),
                    names: names.collect(),
                    internal,
                }),
            }
        };
        for network in &self.networks {
            if let Network::Container { name: Some(name), labels } = network {
                let internal =
                    labels.get(NETWORK_LABEL_INTERNAL).is_some_and(|value| value == "true");
                join(name, &network_aliases(labels), internal);
            }
        }
        for option in parameters.networks.iter().filter(|option| option.is_named()) {
            join(&option.name, &option.aliases, false);
        }
        attachments
    }
}

/// Returns the network of the containers that name none, for the group with this path. It is `run.bridge` outside
/// any group.
pub fn default_network(group: &str) -> String {
    match group.trim_matches('/') {
        "" => format!("run{BRIDGE_SUFFIX}"),
        group => format!("{}{BRIDGE_SUFFIX}", group.replace('/', ".")),
    }
}

/// Returns whether a name has the form of a [`default_network`].
pub fn is_default_network(name: &str) -> bool {
    name.ends_with(BRIDGE_SUFFIX)
}

/// Returns the aliases in the labels of an entry in `networks`.
pub fn network_aliases(labels: &BTreeMap<String, String>) -> Vec<String> {
    let list = labels.get(NETWORK_LABEL_ALIASES).into_iter().flat_map(|list| list.split(','));
    list.map(str::trim).filter(|alias| !alias.is_empty()).map(str::to_string).collect()
}

/// Checks a network name by Docker's rule.
///
/// # Errors
/// The rule, worded to follow the field's name.
pub fn check_network_name(name: &str) -> Result<(), String> {
    let is_valid = name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.len() <= NETWORK_NAME_BYTES_MAX
        && name.chars().all(is_name_char);
    is_valid.then_some(()).ok_or_else(|| {
        format!(
            "must start with a letter or digit, and consist of at most {NETWORK_NAME_BYTES_MAX} \
             letters, digits, '_', '.' and '-'"
        )
    })
}

/// Checks that an alias can be used as a DNS name.
///
/// # Errors
/// The rule, as a sentence that names the alias.
pub fn check_network_alias(alias: &str) -> Result<(), String> {
    let is_valid = alias.len() <= ALIAS_BYTES_MAX
        && alias.chars().all(is_name_char)
        && alias.split('.').all(|label| (1..=63).contains(&label.len()));
    is_valid.then_some(()).ok_or_else(|| {
        format!(
            "the alias {alias:?} is not a DNS name. Use letters, digits, '_' and '-', with at most \
             63 characters between dots"
        )
    })
}

fn is_name_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || "_.-".contains(c)
}
