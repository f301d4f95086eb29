//! The registries for which the cluster has a login or a CA. Both are secrets, whose names include the registry.

use super::State;
use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

pub const REGISTRY_SECRETS_PREFIX: &str = "bramble-registries/";
const DOCKER_HUB: &str = "docker.io";
/// Leaves room for the rest of a secret's name.
const NAME_BYTES_MAX: usize = 200;

/// `HOST[:PORT]` in lower case. Docker Hub is `docker.io`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RegistryName(String);

impl RegistryName {
    pub fn docker_hub() -> Self {
        Self(DOCKER_HUB.into())
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The secret with `USER:PASSWORD`.
    pub fn login_secret(&self) -> String {
        self.secret("login")
    }

    /// The secret with PEM certificates.
    pub fn ca_secret(&self) -> String {
        self.secret("ca")
    }

    /// A secret's name has no `:`, and a registry's has no `_`.
    fn secret(&self, kind: &str) -> String {
        format!("{REGISTRY_SECRETS_PREFIX}{}/{kind}", self.0.replace(':', "_"))
    }

    pub fn of_secret(name: &str) -> Option<Self> {
        name.strip_prefix(REGISTRY_SECRETS_PREFIX)?
            .split_once('/')?
            .0
            .replace('_', ":")
            .parse()
            .ok()
    }
}

impl FromStr for RegistryName {
    type Err = &'static str;

    /// Also accepts the URLs that `docker login` does.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim().to_ascii_lowercase();
        let name = text.trim_start_matches("https://").trim_start_matches("http://");
        let name = name.trim_end_matches('/').trim_end_matches("/v1").trim_end_matches("/v2");
        if ["index.docker.io", "registry-1.docker.io"].contains(&name) {
            return Ok(Self::docker_hub());
        }
        let (host, port) =
            name.split_once(':').map_or((name, None), |(host, port)| (host, Some(port)));
        let is_label = |label: &str| {
            !label.is_empty()
                && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        };
        let is_port = |port: &str| is_label(port) && port.parse::<u16>().is_ok_and(|port| port > 0);
        if !host.split('.').all(is_label)
            || !port.is_none_or(is_port)
            || name.len() > NAME_BYTES_MAX
        {
            return Err(
                "expected a hostname or an IPv4 address with an optional port and no path, such as ghcr.io or nas.lan:5000",
            );
        }
        // An image's name would not be taken for this registry.
        if !name.contains(['.', ':']) && name != "localhost" {
            return Err("a registry's name has a dot or a port, such as docker.io or nas:443");
        }
        Ok(Self(name.into()))
    }
}

impl fmt::Display for RegistryName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl State {
    pub fn registries(&self) -> BTreeSet<RegistryName> {
        self.secrets.keys().filter_map(|name| RegistryName::of_secret(name)).collect()
    }

    pub fn has_registry_login(&self, registry: &RegistryName) -> bool {
        self.secrets.contains_key(&registry.login_secret())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_normalized_and_survive_in_secret_names() {
        for (text, expected) in [
            ("https://index.docker.io/v1/", "docker.io"),
            ("NAS.lan:5000/", "nas.lan:5000"),
            ("localhost", "localhost"),
        ] {
            let name: RegistryName = text.parse().unwrap();
            assert_eq!(name.as_str(), expected);
            assert!(crate::model::secret_name(&name.login_secret()).is_some());
            assert_eq!(RegistryName::of_secret(&name.ca_secret()), Some(name));
        }
        for invalid in [
            "",
            "nas",
            "ghcr.io/me",
            "a_b.lan",
            "a.lan:",
            "a.lan:+5",
            "[::1]:5000",
            "u@a.lan",
            "..",
        ] {
            assert!(invalid.parse::<RegistryName>().is_err(), "{invalid}");
        }
    }
}
