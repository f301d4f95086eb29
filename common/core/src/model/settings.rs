//! Cluster-wide settings, and the network dropout tolerance derived from them.

use super::{AgentId, Ipv4Cidr, OverlayTransport, State, Time};
use ::core::net::Ipv4Addr;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The attribute name and value that an agent reports if its only uplink is Wi-Fi.
pub const WIFI_ATTRIBUTE: (&str, &str) = ("uplink", "wifi");
pub const DEFAULT_API_PORT: u16 = 8080;
/// The port that errors suggest for the API. Clients that find nothing at their port try it.
pub const ALTERNATIVE_API_PORT: u16 = 8880;
/// The automatic tolerance of nodes whose network is known to be unreliable, in milliseconds. It
/// covers roaming to another access point, or a switch port that renegotiates.
const UNRELIABLE_TOLERANCE_MS: u64 = 20_000;
/// How long a node counts as unreliable after a dropout, in milliseconds.
const DROPOUT_MEMORY_MS: u64 = 24 * 3_600_000;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterSettings {
    /// How long any node may be silent before its tasks are replaced; `None`: automatic.
    pub dropout_tolerance_ms: Option<u64>,
    /// The range from which tasks on networks get their addresses; `None`: automatic.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub network_range: Option<Ipv4Cidr>,
    /// `None`: WireGuard.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub network_transport: Option<OverlayTransport>,
    /// A LAN address that one healthy node holds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_address: Option<Ipv4Addr>,
    /// The networks, in CIDR notation, of proxies whose `X-Forwarded-*` headers gateways accept.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub trusted_proxies: Vec<String>,
    #[serde(skip_serializing_if = "NodeSettings::is_empty")]
    pub all_nodes: NodeSettings,
    /// The exceptions to `all_nodes`, by node name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub nodes: BTreeMap<String, NodeSettings>,
    /// The settings that only masters read, by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub masters: BTreeMap<String, String>,
}

/// The settings of a node that the cluster can set. A value in the node's own configuration wins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeSettings {
    pub allow_host_volumes: Option<bool>,
    pub allow_privileged: Option<bool>,
    pub api_port: Option<u16>,
    /// Whether a node on which bramble has enabled IP forwarding routes the packets of other hosts too.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub forward_all: Option<bool>,
}

impl NodeSettings {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Takes the values that are not set from `fallback`.
    #[must_use]
    pub fn or(self, fallback: Self) -> Self {
        Self {
            allow_host_volumes: self.allow_host_volumes.or(fallback.allow_host_volumes),
            allow_privileged: self.allow_privileged.or(fallback.allow_privileged),
            api_port: self.api_port.or(fallback.api_port),
            forward_all: self.forward_all.or(fallback.forward_all),
        }
    }
}

impl ClusterSettings {
    pub fn of_node(&self, name: &str) -> NodeSettings {
        self.nodes.get(name).copied().unwrap_or_default().or(self.all_nodes)
    }

    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

impl State {
    /// How long an agent may be silent before it is recorded as unreachable, in milliseconds. With
    /// 0, that happens as soon as other nodes confirm it.
    pub fn dropout_tolerance_ms(&self, id: &AgentId, now: Time) -> u64 {
        self.settings.dropout_tolerance_ms.unwrap_or_else(|| {
            let (name, wifi) = WIFI_ATTRIBUTE;
            let on_wifi =
                self.placement_attributes(id).get(name).is_some_and(|value| value == wifi);
            let dropped =
                self.dropouts.get(id).is_some_and(|at| now.since_ms(*at) < DROPOUT_MEMORY_MS);
            if on_wifi || dropped { UNRELIABLE_TOLERANCE_MS } else { 0 }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wifi_and_recent_dropouts_raise_the_automatic_tolerance() {
        let [wired, wifi, flaky] = ["wired", "wifi", "flaky"].map(AgentId::new);
        let mut state = State::default();
        let attributes = &mut state.agent_settings.entry(wifi.clone()).or_default().attributes;
        attributes.insert("uplink".into(), Some("wifi".into()));
        state.dropouts.insert(flaky.clone(), Time(0));
        let tolerances = |state: &State, now| {
            [&wired, &wifi, &flaky].map(|id| state.dropout_tolerance_ms(id, Time(now)))
        };
        assert_eq!(tolerances(&state, 1), [0, 20_000, 20_000]);
        assert_eq!(tolerances(&state, DROPOUT_MEMORY_MS), [0, 20_000, 0]);
        state.settings.dropout_tolerance_ms = Some(5_000);
        assert_eq!(tolerances(&state, 1), [5_000; 3]);
    }
}
