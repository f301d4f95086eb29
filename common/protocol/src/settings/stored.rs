//! Reads and writes the cluster's settings as text. Those that the state machine or agents read have a field, and
//! those of [`Scope::Masters`] are stored as they were entered.

use super::*;
use bramble_core::model::{ClusterSettings, NodeSettings};

/// The value that removes a setting.
pub const DEFAULT: &str = "default";
const NONE: &str = "none";
const VALUE_BYTES_MAX: usize = 16 * 1024;

/// Returns the value that was set. `node` has those of [`Scope::EachNode`].
pub fn get(
    settings: &ClusterSettings,
    node: NodeSettings,
    setting: &Declaration,
) -> Option<String> {
    let fields = [
        (DROPOUT_TOLERANCE.name, settings.dropout_tolerance_ms.map(|ms| format!("{}s", ms / 1000))),
        (NETWORK_RANGE.name, settings.network_range.map(|range| range.to_string())),
        (
            NETWORK_TRANSPORT.name,
            settings.network_transport.map(|kind| transport_name(kind).into()),
        ),
        (CLUSTER_ADDRESS.name, settings.cluster_address.map(|ip| ip.to_string())),
        (
            TRUSTED_PROXIES.name,
            Some(settings.trusted_proxies.join(",")).filter(|list| !list.is_empty()),
        ),
        (ALLOW_HOST_VOLUMES.name, node.allow_host_volumes.map(|on| on.to_string())),
        (ALLOW_PRIVILEGED.name, node.allow_privileged.map(|on| on.to_string())),
        (API_PORT.name, node.api_port.map(|port| port.to_string())),
        (FORWARD_ALL.name, node.forward_all.map(|on| on.to_string())),
    ];
    match fields.into_iter().find(|(name, _)| *name == setting.name) {
        Some((_, value)) => value,
        None => settings.masters.get(setting.name).cloned(),
    }
}

/// Returns the value that applies to a node or to all nodes, in a form that [`set`] accepts.
pub fn show(settings: &ClusterSettings, node: Option<&str>, setting: &Declaration) -> String {
    let node = node.map_or(settings.all_nodes, |name| settings.of_node(name));
    get(settings, node, setting).unwrap_or_else(|| shown_default(setting).into())
}

fn shown_default(setting: &Declaration) -> &'static str {
    if setting.default.is_empty() { NONE } else { setting.default }
}

/// Changes a setting of one node or of the cluster. Returns the value of a secret setting, which the caller must store.
///
/// # Errors
/// Returns the rule that the value breaks.
pub fn set(
    settings: &mut ClusterSettings,
    node: Option<&str>,
    setting: &Declaration,
    text: &str,
) -> Result<Option<String>, String> {
    if node.is_some() && setting.scope != Scope::EachNode {
        let names = Vec::from_iter(in_scope(Scope::EachNode).map(|setting| setting.name));
        return Err(format!("cannot be set for one node, unlike {}", names.join(", ")));
    }
    // An empty value usually comes from an unset variable in a script.
    if setting.scope == Scope::Masters && text.is_empty() {
        return Err(format!("needs a string value. To remove the setting, use `{DEFAULT}`"));
    }
    if text.len() > VALUE_BYTES_MAX {
        return Err(format!("must have at most {VALUE_BYTES_MAX} bytes"));
    }
    // A node's `false` is an exception to a `true` for all nodes.
    let is_removal =
        text == DEFAULT || (text == shown_default(setting) && setting.scope != Scope::EachNode);
    let value = (!is_removal).then_some(text);
    match (setting.scope, value) {
        (Scope::Masters, None) => drop(settings.masters.remove(setting.name)),
        (Scope::Masters, Some(HIDDEN)) if setting.is_secret => {}
        (Scope::Masters, Some(text)) => {
            (setting.check)(text)?;
            settings
                .masters
                .insert(setting.name.into(), if setting.is_secret { HIDDEN } else { text }.into());
            return Ok(setting.is_secret.then(|| text.into()));
        }
        _ => set_field(settings, node, setting.name, value)?,
    }
    settings.nodes.retain(|_, own| !own.is_empty());
    Ok(None)
}

fn set_field(
    settings: &mut ClusterSettings,
    node: Option<&str>,
    name: &str,
    value: Option<&str>,
) -> Result<(), String> {
    let change = Change { name, value };
    change.apply(DROPOUT_TOLERANCE, |time| {
        settings.dropout_tolerance_ms = time.map(|time| time.as_secs() * 1000)
    })?;
    change.apply(NETWORK_RANGE, |range| settings.network_range = range)?;
    change.apply(NETWORK_TRANSPORT, |kind| settings.network_transport = kind.flatten())?;
    change.apply(CLUSTER_ADDRESS, |address| settings.cluster_address = address)?;
    change.apply(TRUSTED_PROXIES, |list| settings.trusted_proxies = list.unwrap_or_default())?;
    let node = match node {
        Some(name) => settings.nodes.entry(name.into()).or_default(),
        None => &mut settings.all_nodes,
    };
    change.apply(ALLOW_HOST_VOLUMES, |on| node.allow_host_volumes = on)?;
    change.apply(ALLOW_PRIVILEGED, |on| node.allow_privileged = on)?;
    change.apply(API_PORT, |port| node.api_port = port)?;
    change.apply(FORWARD_ALL, |on| node.forward_all = on)
}

struct Change<'a> {
    name: &'a str,
    value: Option<&'a str>,
}

impl Change<'_> {
    fn apply<T>(&self, setting: Setting<T>, store: impl FnOnce(Option<T>)) -> Result<(), String> {
        if setting.name == self.name {
            store(self.value.map(setting.parse).transpose()?);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_setting_can_be_set_shown_and_removed() {
        let samples = [
            "true",
            "false",
            "90s",
            "9000",
            "plain",
            "ntfy",
            "10.64.0.0/16",
            "192.0.2.1",
            "https://a.test/x",
            "a@b.test",
        ];
        for setting in of_cluster() {
            let is_new = |text: &&str| *text != setting.default && (setting.check)(text).is_ok();
            let sample = samples.into_iter().find(is_new).expect(setting.name);
            let mut settings = ClusterSettings::default();
            let secret = set(&mut settings, None, setting, sample).unwrap();
            assert_eq!(secret.as_deref(), setting.is_secret.then_some(sample));
            assert_eq!(
                show(&settings, None, setting),
                if setting.is_secret { HIDDEN } else { sample }
            );
            set(&mut settings, None, setting, DEFAULT).unwrap();
            assert!(settings.is_default(), "{}", setting.name);
        }
    }

    #[test]
    fn the_defaults_of_nodes_are_valid() {
        for setting in of_nodes() {
            assert_eq!((setting.check)(setting.default), Ok(()), "{}", setting.name);
        }
    }
}
